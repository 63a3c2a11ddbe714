"""Nodes confine the user of an app to the rows of its database (rule 79)."""

from functools import reduce
from typing import get_args

import bson
import pytest
from msgspec.structs import replace

from tests.core.node.app_users import (
    CLIENT_ID,
    DROPPED,
    ELSEWHERE,
    FOREIGN,
    HEAD,
    OWN,
    TEAM,
    TWIN,
    UNLISTED,
    UUID,
    AppNodes,
    filled,
    name_row,
    range_reads,
)
from tests.core.node.old_history import history_without_tenants
from tests.core.node.three_nodes import CLUSTER, NAMES
from tests.core.node.users import POLICY, TOKEN, answer, reason_of
from zkv.core.access.rules import AccessRules, Grant, Right, Role
from zkv.core.formats import apps
from zkv.core.formats.collection_ids import new_id
from zkv.core.formats.documents import RIGHTS_PROBE
from zkv.core.node.app_rights import catalogue_index, owner_service
from zkv.core.node.app_rights.request_needs import GROUPS, OPERATIONS
from zkv.core.protocol.access_messages import UserRequest
from zkv.core.protocol.frames import RequestFrame
from zkv.core.protocol.messages import HeartbeatAck
from zkv.core.protocol.owners import OWNER_LEASE_MS, OwnerAnswer
from zkv.core.shard import atomic_batch as atomic
from zkv.core.shard.blocks import pack_block
from zkv.core.shard.changefeed.messages import ReadChanges
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shard.changefeed.timed_messages import ReadSelectedChanges, ReadTimedChanges, Wanted
from zkv.core.shard.commands import Delete, Increment, Put, Reason
from zkv.core.shard.grants.messages import CachedRead
from zkv.core.shard.grants.reservations import EndReservation, Reserve
from zkv.core.shard.large_values.piece_reads import ReadPiece
from zkv.core.shard.read_views import messages as views
from zkv.core.shard.read_views import spares
from zkv.core.shard.request_groups import Group
from zkv.core.shard.stamped_reads import StampedRead, StampedReserve
from zkv.core.shard.transactions.records import Participant
from zkv.core.shard.waiting.messages import WaitForChange, WaitInLine
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.layout.keys import former_key, loss_key, name_key
from zkv.ids import TableId
from zkv.wire import codec

pytestmark = pytest.mark.rule(79)

NEW = new_id("shop", UUID)
JOB = apps.queue_prefix("shop", b"mail") + b"ready/"
OWN_NAME = {"database": "shop", "collection": "orders"}
FOREIGN_NAME = {"database": TWIN, "collection": "orders"}


@pytest.fixture
def nodes() -> AppNodes:
    return filled(AppNodes())


def pin(nodes: AppNodes) -> views.WritesPaused:
    paused = answer(nodes, nodes.first, views.PauseWrites(*HEAD, 7))
    assert isinstance(paused, views.WritesPaused)
    answer(nodes, nodes.first, views.ResumeWrites(*HEAD, 7, paused.node, tuple(one for one, _ in paused.prepared)))
    return paused


def test_each_kind_of_request_and_operation_has_a_rule() -> None:
    assert set(GROUPS) == set(get_args(Group))
    assert set(OPERATIONS) == set(get_args(atomic.AtomicOperation))


@pytest.mark.parametrize(
    ("pattern", "opens"),
    [(one, True) for one in ("documents.shop.*", "documents.s*.*", "documents.*", "*shop.*")]
    + [(one, False) for one in ("documents.shop.orders", "documents.shop.q*", "documents.*.orders", "shop*")],
)
def test_only_a_right_on_all_collections_opens_an_app(pattern: str, opens: bool) -> None:
    rules = AccessRules(replace(POLICY, roles=(Role("reader", (Grant(Right.READ, pattern),)),)))
    assert rules.permits_database("ann", Right.READ, "shop") == rules.permits_some_database("ann", Right.READ) == opens
    assert not rules.permits_some_database("ann", Right.WRITE)


@pytest.mark.rule(88)
@pytest.mark.parametrize(
    ("key", "rights"),
    [(key, "rw") for key in (JOB, apps.result_key("shop", b"f"), OWN + b"/d1", OWN + b"!3/n", NEW + b"/c")]
    + [(key, "r") for key in (TEAM + b"/d1", apps.result_key("team_b", b"f"))]
    + [(one + b"/d1", "") for one in (FOREIGN, DROPPED, UNLISTED)]
    + [(key, "") for key in (apps.result_key(TWIN, b"f"), name_key(TWIN, "orders"), name_key("shop.x", "c"))]
    + [(key, "") for key in (b"0000.shop.r.f/", b"gateways/member/a", b"00transactions/s", b"catalogue/t", b"k")],
)
def test_each_use_of_a_key_needs_the_right(nodes: AppNodes, key: bytes, rights: str) -> None:
    assert apps.digits_of(TWIN) == apps.digits_of("shop")
    check, node = atomic.CheckVersion(key, 99), pin(nodes).node
    reads: list[Group] = [
        nodes.read(key),
        CachedRead(*HEAD, False, (key,), CLIENT_ID, 1),
        ReadPiece(*HEAD, False, (key,), 1, 0),
        views.ReadPinned(*HEAD, 7, node, (key,)),
        nodes.batch(Put(JOB, b""), check),
        WaitForChange(*HEAD, (check,)),
        *range_reads(nodes, key, key + b"\0"),
        StampedRead(*HEAD, False, (key,), False),
        StampedReserve(*HEAD, 1, 1, (), (), (), (key,)),
        Reserve(*HEAD, 1, 1, (key,), (), ()),
    ]
    assert {nodes.permits(group) for group in reads} == {"r" in rights}
    nodes.ask(node, EndReservation(*HEAD, 1))
    changes = (Put(key, b""), Increment(key, 1), Delete(key), atomic.ExtendTtl(key, 1))
    writes: list[Group] = [
        *[nodes.batch(atomic.CheckVersion(JOB, 99), one) for one in changes],
        WaitInLine(*HEAD, (atomic.CheckVersion(JOB, 99),), key, b"t", 0),
        StampedReserve(*HEAD, 1, 1, (), (key,), (), ()),
        Reserve(*HEAD, 1, 1, (), (key,), ()),
    ]
    assert {nodes.permits(group, nodes.others(node)[0]) for group in writes} == {"w" in rights}


@pytest.mark.parametrize("prefix", [OWN, apps.app_prefix("shop"), name_key("shop", "")])
def test_a_range_must_have_one_owner(nodes: AppNodes, prefix: bytes) -> None:
    end = after_prefix(prefix)
    for wider in ((prefix, b""), (prefix + b"/d", b""), (prefix, end + b"\0"), (prefix[:-1], end)):
        assert not any(map(nodes.permits, range_reads(nodes, *wider)))
    assert all(map(nodes.permits, range_reads(nodes, prefix, end)))


@pytest.mark.parametrize(
    "operation",
    [
        *[name_row("shop", "mine", one) for one in (FOREIGN, DROPPED, UNLISTED, TEAM, b"f" * 16, OWN[:4], OWN + b"1/")],
        name_row("shop", "a\0b", OWN),
        name_row("shop", "c", OWN, options=1),
        name_row("shop", "c", OWN, options={"viewOn": "x"}),
        Put(name_key("shop", "c"), b"no BSON"),
        Increment(name_key("shop", "c"), 1),
        atomic.Append(name_key("shop", "c"), b""),
        Put(former_key("shop", "c"), OWN + b" " + FOREIGN),
        Put(b"catalogue/hnshop\0c", bson.encode({"heads": [FOREIGN + b"/"], "at": 1, "renamed": 0})),
        Put(b"catalogue/hs" + FOREIGN + b"1", bson.encode({"prefix": OWN, "cursor": ""})),
        *[Put(b"catalogue/g" + one, b"") for one in (FOREIGN, NEW, OWN[:4], b"")],
        *[Put(b"catalogue/d" + one, b"shop\0c") for one in (FOREIGN, DROPPED, NEW)],
        Put(b"catalogue/d" + OWN, b"bank\0c"),
        Put(b"catalogue/l" + OWN + b"\0\1", b"no BSON"),
        Put(b"catalogue/x12345678shop", FOREIGN),
        Put(OWN + b"/e", bson.encode({"type": "insert", "_id": 1, "ns": FOREIGN_NAME})),
        Put(OWN + b"/j", bson.encode({"type": "drop", "at": 1, "ns": FOREIGN_NAME})),
        Put(OWN + b"/r1", b"bank\0c"),
        Put(OWN, b""),
        Delete(OWN),
        Put(OWN + b"/j", b""),
        *[
            Put(OWN + b"/e", bson.encode({"type": "insert", "_id": 1, "step": [1, b"d", first, b""]}))
            for first in (FOREIGN + b"/e", OWN, 1)
        ],
        Put(b"catalogue/j", bson.encode({"type": "rename", "at": 1, "ns": OWN_NAME, "fields": {}})),
        name_row("shop", "deep", NEW, options=reduce(lambda inner, _: {"a": inner}, range(250), dict[str, object]())),
        Put(apps.queues_prefix("shop") + b"mail/e", b""),
        atomic.DeleteOnward(OWN + b"/d1", -1, len(OWN) - 1),
        atomic.RaiseVersion(JOB, 2**62),
        atomic.RaiseClock(JOB, 1),
        *[kind(JOB, pack_block([JOB], [b""]), 1) for kind in (atomic.PutBlock, atomic.PutNewBlock)],
    ],
    ids=lambda operation: repr(operation.key),
)
def test_a_write_that_would_affect_others_is_denied(nodes: AppNodes, operation: atomic.AtomicOperation) -> None:
    assert not nodes.permits(nodes.batch(operation))


def test_changes_and_backups_need_the_whole_table(nodes: AppNodes) -> None:
    changes = ReadChanges(*HEAD, OWN, after_prefix(OWN), OWN, bytes(8), 1_000)
    for group in (changes, views.SnapshotPage(*HEAD, 7, pin(nodes).node, 1), views.PinChanges(*HEAD, 8, 1_000, ())):
        assert "it needs `read` on documents" in repr(answer(nodes, nodes.first, group))


def test_the_backup_of_a_tenant_may_share_its_pin_but_not_read_all_of_it(nodes: AppNodes) -> None:
    node = pin(nodes).node
    shared = answer(nodes, nodes.first, spares.SharePin(*HEAD, 7, node))
    assert isinstance(shared, spares.StatePinned)
    assert nodes.permits(spares.PinSpare(*HEAD, 8, node, shared.state, ()))
    assert nodes.permits(views.ReadPinned(*HEAD, 8, node, (OWN + b"/d1",)))
    assert not nodes.permits(views.ReadPinned(*HEAD, 8, node, (FOREIGN + b"/d1",)))
    assert not nodes.permits(spares.PageAfter(*HEAD, 8, node, shared.state, b""))


@pytest.mark.parametrize(
    ("prefixes", "position", "is_permitted"),
    [
        ((OWN,), bytes(8), True),
        ((apps.app_prefix("shop"), OWN), bytes(8), True),
        ((OWN, apps.app_prefix(TWIN)), bytes(8), False),
        ((apps.digits_of("shop"),), bytes(8), False),
        ((b"catalogue/",), b"", False),
    ],
)
def test_timed_changes_need_the_right_on_each_prefix(
    nodes: AppNodes, prefixes: tuple[bytes, ...], position: bytes, *, is_permitted: bool
) -> None:
    fields = (position, 1_000, 0, 0)
    refresh = ReadSelectedChanges(*HEAD, b"", b"", b"", *fields, Wanted(prefixes, b"", is_one_of_several=False))
    for group in (refresh, ReadTimedChanges(*HEAD, b"", b"", prefixes[-1], *fields)):
        assert (getattr(nodes.reply_to(group), "reason", None) is not Reason.ACCESS_DENIED) == is_permitted


def history_reasons(nodes: AppNodes, collection: bytes, version: int) -> set[Reason | None]:
    """Return how a watcher and a refresh are answered that read the changes of a collection from this version on."""
    fields, wanted = (position_of(version), 1_000, 0, 0), Wanted((collection,), b"", is_one_of_several=False)
    watcher = ReadTimedChanges(*HEAD, b"", b"", collection, *fields)
    groups = (watcher, ReadSelectedChanges(*HEAD, b"", b"", b"", *fields, wanted))
    return {reason_of(nodes.reply_to(group, node)) for group in groups for node in NAMES}


@pytest.fixture
def followed(nodes: AppNodes) -> AppNodes:
    for name in NAMES:
        nodes.machines[name].node.from_coordinator(HeartbeatAck(0, True, 1_700_000_000_000, 0, 10))
    nodes.answer(nodes.first, ReadTimedChanges(*HEAD, b"", b"", b"", b"", 60_000, 0, 0))
    return nodes


def test_the_changes_of_a_forgotten_collection_belong_to_nobody(followed: AppNodes) -> None:
    followed.store(Put(UNLISTED + b"/d1", b"secret"))
    version = followed.version_of(UNLISTED + b"/d1")
    followed.store(Delete(UNLISTED + b"/d1"))
    assert history_reasons(followed, UNLISTED, version) == {Reason.HISTORY_GONE}


def departure(database: str, collection: bytes) -> Put:
    loss = {"heads": [collection + b"/"], "at": 1, "renamed": 1}
    return Put(loss_key(database, "\0") + collection, bson.encode(loss))


def move(collection: bytes, source: str, target: str) -> list[atomic.AtomicOperation]:
    return [Delete(name_key(source, "moved")), name_row(target, "moved", collection), departure(source, collection)]


def write_and_move(nodes: AppNodes, collection: bytes) -> int:
    """Write in the database `bank`, rename into `shop`, and return the version of the write."""
    nodes.store(name_row("bank", "moved", collection), Put(collection + b"/d2", b"secret"))
    version = nodes.version_of(collection + b"/d2")
    nodes.store(Delete(collection + b"/d2"))
    nodes.store(*move(collection, "bank", "shop"))
    return version


def assert_history_begins_now(nodes: AppNodes, collection: bytes, earlier: int) -> None:
    assert history_reasons(nodes, collection, earlier) == {Reason.HISTORY_GONE}
    nodes.store(Put(collection + b"/d3", b""))
    assert history_reasons(nodes, collection, nodes.version_of(collection + b"/d3")) == {None}
    assert history_reasons(nodes, collection, earlier) == {Reason.HISTORY_GONE}


def test_a_shard_without_the_root_refuses_the_changes_from_before_a_move(followed: AppNodes) -> None:
    moved = new_id("bank", UUID)
    assert_history_begins_now(followed, moved, write_and_move(followed, moved))


@pytest.mark.parametrize("origin", ["bank", "shop"])
def test_a_writer_cannot_delete_the_proof_of_a_move(followed: AppNodes, origin: str) -> None:
    moved = new_id(origin, UUID)
    version = write_and_move(followed, moved)
    assert not followed.permits(followed.batch(Delete(departure("bank", moved).key)))
    assert_history_begins_now(followed, moved, version)


def test_changes_from_the_time_when_a_move_needed_no_proof_are_refused(nodes: AppNodes) -> None:
    for name in NAMES:
        nodes.machines[name].node.from_coordinator(HeartbeatAck(0, True, 1_700_000_000_000, 0))
    start = ReadTimedChanges(*HEAD, b"", b"", NEW, b"", 60_000, 0, 0)
    with history_without_tenants():
        nodes.answer(nodes.first, start)
        nodes.store(name_row("bank", "moved", NEW), Put(NEW + b"/d2", b"secret"))
        version = nodes.version_of(NEW + b"/d2")
        nodes.store(Delete(name_key("bank", "moved")), name_row("shop", "moved", NEW))
    begun = nodes.reply_to(start)
    assert_history_begins_now(nodes, NEW, version)
    assert reason_of(nodes.reply_to(replace(start, position=begun.position))) is None


def test_a_rename_within_a_database_keeps_the_changes_readable(followed: AppNodes) -> None:
    followed.store(name_row("shop", "old", NEW), Put(NEW + b"/d2", b""))
    record = Put(loss_key("shop", "old"), bson.encode({"heads": [NEW + b"/"], "at": 1, "renamed": 1}))
    followed.store(Delete(name_key("shop", "old")), name_row("shop", "new", NEW), record)
    assert history_reasons(followed, NEW, followed.version_of(NEW + b"/d2")) == {None}


def test_an_answer_of_the_last_release_opens_rows_but_no_changes(
    followed: AppNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    followed.store(name_row("shop", "new", NEW), Put(NEW + b"/d2", b""))
    monkeypatch.setattr(owner_service, "OwnersAndMoves", lambda question, owners, _: OwnerAnswer(question, owners))
    feed = ReadTimedChanges(*HEAD, b"", b"", NEW, position_of(followed.version_of(NEW + b"/d2")), 1_000, 0, 0)
    assert followed.permits(followed.read(NEW + b"/d2"))
    assert reason_of(answer(followed, followed.first, feed)) is Reason.UNAVAILABLE


def test_a_waiting_feed_gets_no_change_after_its_collection_has_left(followed: AppNodes) -> None:
    nodes, answers = followed, followed.answers[followed.first]
    assert nodes.permits(nodes.read(OWN + b"/d1"))
    position = position_of(nodes.version_of(UNLISTED + b"/d1") + 1)
    feed = ReadTimedChanges(77, *HEAD[1:3], 60_000, b"", b"", OWN, position, 60_000, 0, 0)
    nodes.machines[nodes.first].inbox.append(codec.encode(UserRequest(TOKEN, RequestFrame(CLUSTER, 1, (feed,)))))
    nodes.pass_ms(50)
    nodes.store(Delete(name_key("shop", "orders")), name_row("bank", "orders", OWN), departure("shop", OWN))
    nodes.pass_ms(OWNER_LEASE_MS + 100, 50)
    assert not [reply for reply in answers if reply.id == feed.id]
    nodes.ask(nodes.first, nodes.batch(Put(OWN + b"/d2", b"secret")))
    nodes.pass_ms(100)
    assert [reason_of(reply) for reply in answers if reply.id == feed.id] == [Reason.ACCESS_DENIED]


def test_a_new_collection_is_usable_at_once(nodes: AppNodes) -> None:
    assert nodes.permits(nodes.batch(name_row("shop", "new", NEW), Put(NEW + b"/c", b"")))
    assert nodes.permits(nodes.read(NEW + b"/c"))


def test_a_prepared_name_lists_a_new_id(nodes: AppNodes) -> None:
    nodes.store(name_row("shop", "new", UNLISTED), commit=ELSEWHERE)
    assert nodes.permits(nodes.read(UNLISTED + b"/d1"))


def test_a_pin_does_not_open_a_collection_that_has_vanished_since(nodes: AppNodes) -> None:
    node = pin(nodes).node
    nodes.store(Delete(UNLISTED + b"/d1"))
    assert not nodes.permits(views.ReadPinned(*HEAD, 7, node, (UNLISTED + b"/d1",)))


def test_a_transaction_must_name_shards_that_can_end_it(nodes: AppNodes) -> None:
    prepare = nodes.batch(Put(JOB, b""), commit=replace(ELSEWHERE, table=TableId(99), map_version=2**60))
    assert reason_of(answer(nodes, nodes.first, prepare)) is Reason.UNAVAILABLE
    for participant in (Participant(TableId(99), b"", b""), Participant(TableId(1), b"b", b"a")):
        group = nodes.batch(Put(JOB, b""))
        commit = replace(group, batches=(replace(group.batches[0], participants=(participant,)),))
        assert reason_of(answer(nodes, nodes.first, commit)) is not None


@pytest.mark.parametrize("table", [1, 2])
def test_a_snapshot_has_prepared_writes_without_showing_their_client(nodes: AppNodes, table: TableId) -> None:
    nodes.store(Put(JOB, b"prepared"), commit=replace(ELSEWHERE, table=table))
    paused = pin(nodes)
    assert [one.client == CLIENT_ID for one, _ in paused.prepared] == [False]
    assert "prepared" in repr(answer(nodes, nodes.first, views.ReadPinned(*HEAD, 7, paused.node, (JOB,))))


@pytest.mark.parametrize("lease_reads", [True, False])
def test_an_owner_is_renewed_ahead_and_follows_a_rename(lease_reads: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(catalogue_index, "_ROWS_PER_TURN", 1)
    nodes = filled(AppNodes(lease_reads=lease_reads))
    other, read = nodes.others(nodes.first)[0], nodes.read(OWN + b"/d1")
    assert nodes.permits(read, other)
    nodes.pass_ms(2 * OWNER_LEASE_MS, step_ms=25)
    assert reason_of(answer(nodes, other, read)) is None
    nodes.store(Delete(name_key("shop", "orders")), name_row("bank", "c", OWN), departure("shop", OWN))
    nodes.store(name_row("shop", "c", UNLISTED))
    nodes.pass_ms(OWNER_LEASE_MS, step_ms=25)
    assert not nodes.permits(read, other)
    assert nodes.permits(nodes.read(UNLISTED + b"/d1"), other)


def test_an_owner_expires_without_answers(nodes: AppNodes) -> None:
    other, read = nodes.others(nodes.first)[0], nodes.read(OWN + b"/d1", any_replica=True)
    assert nodes.permits(read, other)
    nodes.lost = lambda source, target, message: isinstance(message, OwnerAnswer)
    nodes.pass_ms(OWNER_LEASE_MS, step_ms=25)
    assert reason_of(answer(nodes, other, read)) is Reason.UNAVAILABLE
    assert nodes.permits(nodes.read(JOB), other)


def test_an_isolated_leader_renews_no_owner(nodes: AppNodes) -> None:
    old = pin(nodes).node
    read = views.ReadPinned(*HEAD, 7, old, (OWN + b"/d1",))
    assert nodes.permits(read)
    for other in nodes.others(old):
        nodes.cut(old, other)
    nodes.run(lambda: not nodes.leads(old))
    nodes.pass_ms(OWNER_LEASE_MS, step_ms=25)
    assert reason_of(answer(nodes, old, read)) is Reason.UNAVAILABLE
    assert nodes.permits(nodes.read(OWN + b"/d1"), nodes.leader())


def test_only_the_probe_is_denied_without_an_audit_event(nodes: AppNodes, monkeypatch: pytest.MonkeyPatch) -> None:
    events: list[object] = []
    monkeypatch.setattr(nodes.machines[nodes.first].node.access.clients, "record", events.append)
    assert (nodes.permits(nodes.read(RIGHTS_PROBE)), len(events)) == (False, 0)
    assert (nodes.permits(nodes.read(RIGHTS_PROBE + b"g")), len(events)) == (False, 1)
