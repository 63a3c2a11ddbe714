"""The right to read one tenant permits the rows of its collections at the nodes, and nothing else (rule 123)."""

from itertools import count

import bson
import pytest
from msgspec.structs import replace

from tests.core.node.app_users import CLIENT_ID, HEAD, OWN, UUID, AppNodes, filled, name_row, range_reads
from tests.core.node.three_nodes import CLUSTER, NAMES
from tests.core.node.users import POLICY, TOKEN, adopt, answer, reason_of
from zkv import limits
from zkv.core.access.rules import AccessRules, Grant, Right, Role
from zkv.core.access.tenant_rights import tenant_grant, tenant_rights
from zkv.core.formats import apps, tenants, upkeep
from zkv.core.formats.collection_ids import new_id_in
from zkv.core.protocol.access_messages import UserRequest
from zkv.core.protocol.frames import RequestFrame
from zkv.core.protocol.messages import HeartbeatAck
from zkv.core.shard import atomic_batch as atomic
from zkv.core.shard.changefeed.messages import ReadChanges
from zkv.core.shard.changefeed.timed_messages import ReadSelectedChanges, ReadTimedChanges, Wanted
from zkv.core.shard.commands import Delete, Put, Reason, ScanGroup
from zkv.core.shard.grants.messages import CachedRead
from zkv.core.shard.grants.reservations import Reserve, Reserved
from zkv.core.shard.large_values.piece_reads import ReadPiece
from zkv.core.shard.read_views import messages as views
from zkv.core.shard.request_groups import Group
from zkv.core.shard.waiting.messages import WaitForChange
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.layout.keys import former_key, loss_key, name_key, sessions_of_name
from zkv.ids import NodeId
from zkv.wire import codec

pytestmark = pytest.mark.rule(123)

PARTITION = tenants.partition_of("shop", "acme")
NEIGHBOUR = next(name for name in map("acme{}".format, count()) if tenants.partition_of("shop", name) == PARTITION)
ID, NEIGHBOURS_ID, NEXT_ID = "0123456789abcdef", "0123456789abcdf0", "f" * 16
GRANT = Grant(Right.READ, tenant_grant("shop", "acme", ID).pattern)
DATA, ROW = tenants.data_prefix(PARTITION, ID), tenants.row_key("shop", "acme")
NAME = name_key("shop:acme", "orders")


def collection(tenant_id: str = ID) -> bytes:
    return new_id_in(tenants.data_prefix(PARTITION, tenant_id), UUID)


def rows_of(name: str, tenant_id: str) -> list[Put]:
    row = Put(tenants.row_key("shop", name), tenants.encode_record(tenants.Record(tenant_id, 0)))
    return [row, name_row(f"shop:{name}", "orders", collection(tenant_id)), Put(collection(tenant_id) + b"/d1", b"")]


def with_grants(nodes: AppNodes, *grants: Grant) -> AppNodes:
    for name in NAMES:
        version = nodes.machines[name].node.access.version + 1
        adopt(nodes, name, replace(POLICY, version=version, roles=(Role("reader", grants),)))
    return nodes


@pytest.fixture
def nodes() -> AppNodes:
    nodes = with_grants(filled(AppNodes()), GRANT)
    nodes.store(*rows_of("acme", ID), *rows_of(NEIGHBOUR, NEIGHBOURS_ID))
    return nodes


def pin(nodes: AppNodes) -> None:
    assert isinstance(answer(nodes, nodes.first, views.PauseWrites(*HEAD, 7)), views.WritesPaused)
    answer(nodes, nodes.first, views.ResumeWrites(*HEAD, 7, NodeId(nodes.first), ()))


def pinned_read(nodes: AppNodes, key: bytes) -> Group:
    return views.ReadPinned(*HEAD, 7, NodeId(nodes.first), (key,))


def key_reads(nodes: AppNodes, key: bytes) -> list[Group]:
    check = atomic.CheckVersion(key, 99)
    plain = [nodes.read(key), nodes.read(key, any_replica=True), replace(nodes.read(key), keys=(ROW, key))]
    return [*plain, pinned_read(nodes, key), nodes.batch(check), WaitForChange(*HEAD, (check,))]


OWN_KEYS = [ROW, NAME, former_key("shop:acme", "orders"), loss_key("shop:acme", "orders"), collection() + b"/d1"]
OWN_KEYS += [b"catalogue/d" + collection(), upkeep.app_key("shop") + b"orders", name_key("shop", "absent")]
OWN_KEYS += [apps.result_key("shop", b"")]
OTHER_KEYS = [one.key for one in rows_of(NEIGHBOUR, NEIGHBOURS_ID)]
OTHER_KEYS += [tenants.row_key("shop", "absent"), tenants.row_key("bank", "acme"), ROW + b"\xff", ROW[:-1]]
OTHER_KEYS += [DATA + b"r.f/", apps.queue_prefix(PARTITION, b"tasks:default") + ID.encode(), upkeep.work_key(DATA)]
OTHER_KEYS += [sessions_of_name("shop:acme", "orders") + b"s", tenants.catalogue_prefix(PARTITION) + b"nshop:\xff\0a"]
OTHER_KEYS += [name_key("shop", "orders"), name_key("bank", "absent"), upkeep.app_key("bank"), OWN + b"/d1"]
OTHER_KEYS += [
    b"catalogue/d" + collection(NEIGHBOURS_ID),
    b"catalogue/hw" + collection(NEIGHBOURS_ID),
    b"f" * 16 + b"/d",
]
OTHER_KEYS += [
    apps.result_key("shop", b"f"),
    b"0000" + ROW[apps.DIGITS :],
    collection().replace(b"shop", b"bank") + b"/d1",
]


@pytest.mark.parametrize(("keys", "is_own"), [(OWN_KEYS, True), (OTHER_KEYS, False)], ids=["own", "others"])
def test_keys(nodes: AppNodes, keys: list[bytes], *, is_own: bool) -> None:
    pin(nodes)
    for key in keys:
        assert {nodes.permits(one) for one in key_reads(nodes, key)} == {is_own}, key


def test_pieces_and_cached_reads_of_others_are_refused(nodes: AppNodes) -> None:
    key = collection(NEIGHBOURS_ID) + b"/d1"
    assert not nodes.permits(ReadPiece(*HEAD, False, (key,), 1, 0))
    assert not nodes.permits(CachedRead(*HEAD, False, (key,), CLIENT_ID, 1))


@pytest.mark.parametrize("prefix", [collection(), name_key("shop:acme", "")], ids=["collection", "names"])
def test_a_range_ends_with_the_collection_or_the_names(nodes: AppNodes, prefix: bytes) -> None:
    assert all(map(nodes.permits, range_reads(nodes, prefix, after_prefix(prefix))))
    for start, end in (prefix, after_prefix(prefix) + b"\0"), (prefix, b""), (prefix[:-1], after_prefix(prefix)):
        assert not any(map(nodes.permits, range_reads(nodes, start, end)))


def test_other_ranges_and_whole_shards_are_refused(nodes: AppNodes) -> None:
    for prefix in ROW, DATA, collection(NEIGHBOURS_ID), name_key(f"shop:{NEIGHBOUR}", ""), name_key("shop", ""):
        assert not any(map(nodes.permits, range_reads(nodes, prefix, after_prefix(prefix))))
    pin(nodes)
    assert not nodes.permits(views.SnapshotPage(*HEAD, 7, NodeId(nodes.first), 1))


def test_nothing_can_be_changed(nodes: AppNodes) -> None:
    for key in OWN_KEYS:
        writes = [nodes.batch(Put(key, b"")), nodes.batch(Delete(key)), Reserve(*HEAD, 1, 1, (), (key,), ())]
        assert not any(map(nodes.permits, writes))


def test_the_right_adds_to_that_on_another_app(nodes: AppNodes) -> None:
    with_grants(nodes, GRANT, Grant(Right.WRITE, "documents.bank.*"))
    other = apps.result_key("bank", b"f")
    assert nodes.permits(nodes.batch(atomic.CheckVersion(NAME, 0), Put(other, b"")))
    assert not nodes.permits(nodes.batch(Put(collection() + b"/d1", b"")))
    assert not any(nodes.permits(replace(nodes.read(other), keys=(other, key))) for key in OTHER_KEYS[:3])


def test_the_right_does_not_pass_to_a_later_tenant_of_the_name(nodes: AppNodes) -> None:
    nodes.store(*rows_of("acme", NEXT_ID))
    nodes.pass_ms(300)
    pin(nodes)
    for key in [one.key for one in rows_of("acme", NEXT_ID)]:
        assert not any(nodes.permits(one, node) for node in NAMES for one in key_reads(nodes, key))
    assert not any(map(nodes.permits, range_reads(nodes, NAME, NAME + b"\0")))
    nodes.store(*rows_of("acme", ID))
    assert (nodes.permits(nodes.read(NAME)), nodes.permits(pinned_read(nodes, NAME))) == (True, False)


def test_a_read_that_waits_gets_no_row_of_a_later_tenant(nodes: AppNodes, monkeypatch: pytest.MonkeyPatch) -> None:
    reads, waiting = nodes.machines[nodes.first].node.service.reads, list[tuple[object, ...]]()
    groups = (nodes.read(ROW), nodes.read(NAME), ScanGroup(*HEAD, False, NAME, NAME + b"\0", b"", 1, False))
    with monkeypatch.context() as patch:
        patch.setattr(type(reads), "accept", lambda _, *arguments: waiting.append(arguments))
        nodes.machines[nodes.first].inbox.append(codec.encode(UserRequest(TOKEN, RequestFrame(CLUSTER, 1, groups))))
        nodes.run(lambda: len(waiting) == len(groups))
    nodes.store(*rows_of("acme", NEXT_ID))
    for arguments in waiting:
        reads.accept(*arguments)
    nodes.pass_ms(20)
    assert [*map(reason_of, nodes.answers[nodes.first][-3:])] == [Reason.ACCESS_DENIED] * 3


def test_a_reservation_has_no_rows(nodes: AppNodes) -> None:
    assert nodes.reply_to(Reserve(*HEAD, 1, 1, (ROW,), (), ())) == Reserved(HEAD[0], True)


def test_a_refusal_does_not_show_whether_a_tenant_exists(nodes: AppNodes) -> None:
    replies = [nodes.reply_to(nodes.read(tenants.row_key("shop", name))) for name in (NEIGHBOUR, "absent")]
    assert replies[0] == replies[1]


def begin_feeds(nodes: AppNodes) -> bytes:
    for name in NAMES:
        nodes.machines[name].node.from_coordinator(HeartbeatAck(0, True, 1_700_000_000_000, 0, 10))
    return nodes.reply_to(ReadTimedChanges(*HEAD, b"", b"", DATA, b"", 60_000, 0, 0)).position


def refresh(position: bytes, *prefixes: bytes) -> Group:
    wanted = Wanted(tuple(sorted(prefixes)), b"", is_one_of_several=False)
    return ReadSelectedChanges(*HEAD, b"", b"", b"", position, 60_000, 0, 0, wanted)


def test_a_feed_has_no_longer_name_earlier_tenant_or_cached_result(nodes: AppNodes) -> None:
    position, secret = begin_feeds(nodes), name_row("shop:acme", "orders of the earlier one", collection(NEXT_ID))
    nodes.store(*rows_of(NEIGHBOUR, NEIGHBOURS_ID), *rows_of("acme", NEXT_ID), secret)
    nodes.store(Delete(secret.key), Delete(tenants.row_key("shop", NEIGHBOUR)))
    nodes.store(*rows_of("acme", ID), Put(DATA + b"r.f/", bson.encode({})))
    for node in NAMES:
        page = nodes.reply_to(refresh(position, ROW, NAME, DATA), node)
        assert sorted((key, value) for key, _, value in page.changes) == [
            (one.key, one.value) for one in rows_of("acme", ID)
        ]
        assert len(page.times) == 3


def test_other_feeds_are_refused(nodes: AppNodes) -> None:
    position = begin_feeds(nodes)
    for prefix in DATA[:-1], ROW[:-1], collection(NEIGHBOURS_ID), upkeep.app_key("shop"), name_key("shop", "absent"):
        assert not nodes.permits(refresh(position, collection(), prefix))
        assert not nodes.permits(ReadTimedChanges(*HEAD, b"", b"", prefix, position, 60_000, 0, 0))
    assert reason_of(nodes.reply_to(ReadChanges(*HEAD, b"", b"", DATA, position, 60_000))) is Reason.ACCESS_DENIED


def test_only_the_exact_grant_names_a_tenant_and_it_names_no_table() -> None:
    near = [Grant(Right.READ, one) for one in ("tenant.*", GRANT.tables[:-1] + "*", GRANT.tables + "\n")]
    rules = AccessRules(replace(POLICY, roles=(Role("reader", (*near, Grant(Right.WRITE, GRANT.tables))),)))
    assert tenant_rights(rules, "ann").grants == []
    shortest = tenant_grant("a", "b", ID).pattern
    assert len(shortest) > limits.TABLE_NAME_CHARACTERS_MAX
    assert not AccessRules(replace(POLICY, roles=(Role("reader", (GRANT,)),))).permits_some_database("ann", Right.READ)
