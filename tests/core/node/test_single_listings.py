"""The user of an app cannot list a collection twice, so it keeps nothing of a renamed one (rule 79)."""

import pytest
from msgspec.structs import replace

from tests.core.node.app_users import CLIENT_ID, ELSEWHERE, UUID, AppNodes, name_row
from tests.core.node.three_nodes import CLUSTER, SHARD
from tests.core.node.users import TOKEN, answer, reason_of
from zkv.core.formats.collection_ids import new_id
from zkv.core.protocol.access_messages import UserRequest
from zkv.core.protocol.frames import RequestFrame
from zkv.core.protocol.owners import OWNER_LEASE_MS
from zkv.core.shard.atomic_batch import AtomicOperation, CheckNoHistory, CheckVersion, ReleaseLocks
from zkv.core.shard.commands import MAJORITY, Delete, Failed, Put, WriteGroup, Written
from zkv.core.shard.request_groups import Group
from zkv.documents.store.layout.keys import loss_key
from zkv.wire import codec

ID = new_id("shop", UUID)
FIRST, SECOND, THIRD = [name_row("shop", name, ID) for name in "abc"]
DROPPED, GARBAGE = Put(b"catalogue/d" + ID, b"shop\0a"), Put(b"catalogue/g" + ID, b"")


def succeeds(nodes: AppNodes, group: Group) -> bool:
    reply = nodes.reply_to(group)
    return isinstance(reply, Written) and Failed not in map(type, reply.results)


def send(nodes: AppNodes, *groups: Group) -> None:
    nodes.machines[nodes.first].inbox.append(codec.encode(UserRequest(TOKEN, RequestFrame(CLUSTER, 1, groups))))
    nodes.pass_ms(50)


@pytest.mark.rule(79)
@pytest.mark.parametrize("rows", [(SECOND,), (DROPPED, GARBAGE)])
def test_a_listing_must_replace_the_present_name(rows: tuple[Put, ...]) -> None:
    nodes = AppNodes()
    nodes.store(FIRST)
    version = nodes.version_of(FIRST.key)
    wrong: list[tuple[AtomicOperation, ...]] = [
        (),
        (Delete(FIRST.key),),
        (CheckVersion(FIRST.key, version),),
        (CheckNoHistory(FIRST.key, version), Delete(FIRST.key)),
        (Delete(FIRST.key, version), THIRD),
        (Delete(FIRST.key, version), FIRST),
    ]
    for others in wrong:
        assert not succeeds(nodes, nodes.batch(*others, *rows)), others
    assert not succeeds(nodes, nodes.batch(GARBAGE))
    move = nodes.batch(Delete(FIRST.key, version), *rows)
    assert succeeds(nodes, move)
    assert succeeds(nodes, replace(move, retry=True))


def test_separate_operations_are_no_rename() -> None:
    nodes = AppNodes()
    nodes.store(FIRST)
    operations = (Delete(FIRST.key, nodes.version_of(FIRST.key)), SECOND)
    assert not succeeds(nodes, WriteGroup(1, SHARD, 1, 5_000, CLIENT_ID, 99, 99, MAJORITY, False, operations))


@pytest.mark.parametrize("first_is", ["queued", "prepared", "locked"])
def test_an_id_is_created_once(first_is: str) -> None:
    nodes = AppNodes()
    assert nodes.permits(nodes.read(ID + b"/c"))
    if first_is == "locked":
        nodes.store(Delete(FIRST.key), commit=ELSEWHERE)
    groups = [nodes.batch(FIRST, commit=ELSEWHERE if first_is == "prepared" else None), nodes.batch(SECOND)]
    if first_is != "queued":
        send(nodes, groups.pop(0))
    send(nodes, *[replace(group, lowest=1) for group in groups])
    assert not nodes.version_of(SECOND.key)
    nodes.ask(nodes.first, replace(nodes.batch(ReleaseLocks(FIRST.key, ELSEWHERE.sequence)), lowest=1))
    nodes.pass_ms(100)
    assert bool(nodes.version_of(FIRST.key)) == (first_is != "prepared")


def test_an_old_lease_gives_no_name() -> None:
    nodes = AppNodes()
    nodes.store(FIRST)
    assert nodes.permits(nodes.read(ID + b"/c"))
    nodes.store(Delete(FIRST.key), name_row("bank", "a", ID), Put(loss_key("shop", "\0") + ID, b""))
    assert not succeeds(nodes, nodes.batch(FIRST))


@pytest.mark.rule(79)
def test_unlisted_ids_are_closed_during_a_restore() -> None:
    nodes, mark = AppNodes(), b"catalogue/e"
    nodes.store(Put(mark, b"1"))
    for operation in (Put(ID + b"/d1", b""), FIRST):
        assert "restore" in repr(nodes.reply_to(nodes.batch(operation)))
    assert not nodes.permits(nodes.batch(Delete(mark)))
    nodes.store(FIRST, Delete(mark))
    nodes.pass_ms(OWNER_LEASE_MS, step_ms=25)
    assert reason_of(answer(nodes, nodes.first, nodes.read(ID + b"/c"))) is None
