"""Leftover replicas: the cached answer whether there are any is updated with each relevant change."""

from msgspec import structs

from tests.core.coordinator.builders import membership, node, shard, snapshot, table
from zkv.core.coordinator.nodes.replica_reports import ReplicaReports
from zkv.core.coordinator.state.indexed_map import IndexedMap
from zkv.core.protocol import messages as m
from zkv.ids import NodeId, ReplicaId, ShardId

NODE = NodeId("n2")
NEXT = ShardId(9)
SHOWN = snapshot(5, tables=(table(1),), shards=(shard(1),))
STRAY = m.ShardReport(ReplicaId(22), shard(2), False, 1, -1, -1)


def test_report_of_dropped_shard_is_leftover_until_deleted() -> None:
    shown, reports = IndexedMap(SHOWN), ReplicaReports()
    reports.registered(NODE, (), shown)
    assert not reports.has_leftovers(shown, NEXT, ())
    reports.update(NODE, (STRAY,), shown)
    assert reports.has_leftovers(shown, NEXT, ())
    reports.replica_deleted(NODE, ReplicaId(22))
    assert not reports.has_leftovers(shown, NEXT, ())


def test_register_or_removal_clears_leftovers() -> None:
    shown, reports = IndexedMap(SHOWN), ReplicaReports()
    reports.registered(NODE, (STRAY,), shown)
    assert reports.has_leftovers(shown, NEXT, ())
    reports.registered(NODE, (), shown)
    assert not reports.has_leftovers(shown, NEXT, ())
    reports.update(NODE, (STRAY,), shown)
    assert reports.has_leftovers(shown, NEXT, ())
    reports.forget(NODE)
    assert not reports.has_leftovers(shown, NEXT, ())
    reports.registered(NODE, (STRAY,), shown)
    assert reports.has_leftovers(shown, NEXT, ())
    reports.clear()
    assert not reports.has_leftovers(shown, NEXT, ())


def test_changed_map_ids_or_splits_update_leftovers() -> None:
    shown, reports = IndexedMap(SHOWN), ReplicaReports()
    reports.registered(NODE, (STRAY,), shown)
    assert reports.has_leftovers(shown, NEXT, ())
    assert not reports.has_leftovers(shown, ShardId(2), ())  # this id was not assigned yet
    assert not reports.has_leftovers(shown, NEXT, (ShardId(2),))  # a split is creating this shard
    later = IndexedMap(structs.replace(SHOWN, version=6, shards=(shard(1), shard(2))))
    assert reports.has_leftovers(shown, NEXT, ())
    assert not reports.has_leftovers(later, NEXT, ())


def test_late_report_does_not_replace_newer_one() -> None:
    """The node knows that the newer report arrived and does not repeat it.

    Otherwise a removed replica would never be deleted.
    """

    def report(replica: int, version: int) -> m.ShardReport:
        first = structs.replace(shard(1), membership=membership(version, learners=(4,) if version == 1 else ()))
        return m.ShardReport(ReplicaId(replica), first, False, 1, -1, -1)

    nodes = tuple(node(name) for name in ("n1", "n2", "n3", "n4"))
    shown = IndexedMap(snapshot(5, tables=(table(1),), shards=(report(1, 2).info,), nodes=nodes))
    reports = ReplicaReports()
    for number in range(1, 5):
        reports.registered(NodeId(f"n{number}"), (report(number, 1),), shown)
    for number in (1, 3, 4):
        reports.update(NodeId(f"n{number}"), (report(number, 2),), shown)
    assert reports.has_leftovers(shown, NEXT, ())
    reports.update(NodeId("n1"), (report(1, 1),), shown)
    assert [member.replica for member, _ in reports.removed_members(shown)] == [4]


def test_leader_report_of_deleted_shard_is_dropped() -> None:
    """Otherwise the memory of a coordinator would grow with each dropped table and each merge."""
    shown, reports = IndexedMap(SHOWN), ReplicaReports()
    reports.registered(NODE, (), shown)
    first, other = ReplicaId(2), ReplicaId(3)
    reports.update(NODE, (m.ShardReport(first, structs.replace(shard(1), term=1), True, 1, -1, -1),), shown)
    reports.update(NODE, (m.ShardReport(other, structs.replace(shard(1), term=2), True, 1, -1, -1),), shown)
    reports.replica_deleted(NODE, first)
    assert reports.leading[shard(1).shard].replica == other
    reports.replica_deleted(NODE, other)
    assert not reports.leading
