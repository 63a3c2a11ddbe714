"""Merges in the coordinator: plans, commands and the map."""

import pytest
from msgspec import structs

from tests.core.coordinator.fake_cluster import FakeCluster, status_of
from tests.core.coordinator.range_tables import HALVES, WHOLE, ranges, request_split, with_range_table
from zkv.core.coordinator.operators.merge import MERGE_MS_MAX
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import messages as m
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN
from zkv.ids import NodeId


def with_two_shards(*names: str) -> FakeCluster:
    """Return a cluster with a range table of two shards."""
    cluster = with_range_table(*names)
    request_split(cluster)
    cluster.run_until(lambda: cluster.serves("ordered") and ranges(cluster) == HALVES and not cluster.state.splits)
    return cluster


def request_merge(cluster: FakeCluster, at: bytes = b"m", number: int = 6) -> None:
    cluster.ask(m.MergeTable(number, "ordered", at))


def drop_merges(cluster: FakeCluster) -> list[m.MergeShard]:
    """Drop all merge commands from now on, and collect them."""
    lost: list[m.MergeShard] = []

    def is_delivered(node: object, order: object) -> bool:
        if isinstance(order, m.MergeShard):
            lost.append(order)
        return not isinstance(order, m.MergeShard)

    cluster.on_order = is_delivered
    return lost


@pytest.mark.rule(24)
def test_merged_shard_and_removed_source_share_one_map_version() -> None:
    cluster = with_two_shards()
    left, right = cluster.shards_of("ordered")
    request_merge(cluster)
    cluster.run_until(lambda: ranges(cluster) == WHOLE)
    command = next(command for command in cluster.commands if right.shard in command.delta.dropped_shards)
    (shown,) = [info for info in command.delta.shards if info.shard == left.shard]
    assert (shown.end, shown.range_version) == (b"", 3)
    cluster.run_until(lambda: cluster.answer_to(6) is not None)
    assert cluster.answer_to(6) == m.AdminOk(6, command.delta.version)
    assert cluster.state.merges == {}
    cluster.run(2_000)
    assert all(right.shard not in node.replicas.values() for node in cluster.nodes.values())
    assert CoordinatorState.load(cluster.rows).merges == {}


def test_merge_without_border_changes_nothing() -> None:
    cluster = with_two_shards()
    request_merge(cluster, b"n")
    assert cluster.answer_to(6) == m.AdminOk(6, cluster.state.map.version)
    cluster.run(1_000)
    assert ranges(cluster) == HALVES


def test_merge_of_unknown_table_is_refused_at_once() -> None:
    cluster = with_two_shards()
    cluster.ask(m.MergeTable(6, "nothing", b"m"))
    assert cluster.answer_to(6) == m.AdminError(6, "NoSuchTable", "there is no table 'nothing'", EFFECT_NONE)


def test_merge_plan_survives_coordinator_restart() -> None:
    cluster = with_two_shards()
    drop_merges(cluster)
    request_merge(cluster)
    cluster.run(1_000)
    (plan,) = cluster.state.merges.values()
    cluster.on_order = lambda node, order: True
    cluster.start_coordinator()
    assert cluster.state.merges == {plan.id: plan}
    for name in list(cluster.nodes):
        cluster.restart(name)
    cluster.run_until(lambda: ranges(cluster) == WHOLE)
    cluster.run(500)
    assert cluster.state.merges == {}


def test_aborted_merge_is_reported_and_can_be_retried() -> None:
    """The membership of the source has changed since the plan, so its log would refuse the PrepareMerge entry."""
    cluster = with_two_shards()
    orders = drop_merges(cluster)
    request_merge(cluster)
    cluster.run(200)
    source = cluster.groups[cluster.shards_of("ordered")[1].shard]
    members = source.info.membership
    source.info = structs.replace(source.info, membership=structs.replace(members, version=members.version + 1))
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: cluster.answer_to(6) is not None)
    answer = cluster.answer_to(6)
    assert isinstance(answer, m.AdminError)
    assert (answer.error, answer.effect) == ("NotPossible", EFFECT_NONE)
    assert len({order.merge.number for order in orders}) == 1, "one request creates one plan"
    assert ranges(cluster) == HALVES
    request_merge(cluster, number=7)
    cluster.run_until(lambda: ranges(cluster) == WHOLE)


def test_merge_timeout_is_confirmed_by_target() -> None:
    cluster = with_two_shards()
    orders = drop_merges(cluster)
    request_merge(cluster)
    cluster.run_until(lambda: cluster.answer_to(6) is not None, 30_000)
    answer = cluster.answer_to(6)
    assert isinstance(answer, m.AdminError)
    assert (answer.error, answer.effect) == ("Timeout", EFFECT_UNKNOWN)
    cluster.run_until(lambda: orders[-1].abort, MERGE_MS_MAX + 1_000)
    assert cluster.state.merges, "a late command could still start it"
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: not cluster.state.merges)
    first = next(order for order in orders if not order.abort)
    cluster.merge_groups(first)
    cluster.run(1_000)
    assert ranges(cluster) == HALVES


def test_merge_can_be_cancelled() -> None:
    cluster = with_two_shards()
    drop_merges(cluster)
    request_merge(cluster)
    cluster.run(200)
    (row,) = [row for row in status_of(cluster)["operators"] if row["kind"] == "merge-shard"]
    assert (row["shard"], row["step"]) == (cluster.shards_of("ordered")[0].shard, "merge")
    cluster.on_order = lambda node, order: not isinstance(order, m.MergeShard) or order.abort
    cluster.ask(m.CancelOperator(8, int(str(row["id"]))))
    cluster.run_until(lambda: cluster.answer_to(8) is not None)
    assert isinstance(cluster.answer_to(8), m.AdminOk)
    cluster.run_until(lambda: not cluster.state.merges)
    assert ranges(cluster) == HALVES


def test_shards_in_merge_are_excluded_from_moves() -> None:
    cluster = with_two_shards("n1", "n2", "n3", "n4")
    drop_merges(cluster)
    request_merge(cluster)
    cluster.run(200)
    request_split(cluster, b"c", 9)
    cluster.run(500)
    assert not cluster.state.splits
    (plan,) = cluster.state.merges.values()
    holder = cluster.shards_of("ordered")[1].membership.voters[0].node
    cluster.ask(m.ChangeNode(10, NodeId(holder), "drain"))
    cluster.run(2_000)
    now = {info.shard: info.membership.version for info in cluster.shards_of("ordered")}
    assert now[plan.merge.source] == plan.merge.member_version, "no move starts meanwhile"
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: not cluster.state.merges)
    assert plan.merge.source not in cluster.state.map.shards


def test_returning_node_deletes_its_replica_of_source() -> None:
    cluster = with_two_shards()
    right = cluster.shards_of("ordered")[1]
    away = right.membership.voters[-1].node
    cluster.without_split.add(away)
    request_merge(cluster)
    cluster.run_until(lambda: ranges(cluster) == WHOLE)
    cluster.run_until(lambda: right.shard not in cluster.nodes[away].replicas.values())


def test_late_report_about_merged_source_is_ignored() -> None:
    cluster = with_two_shards()
    right = cluster.shards_of("ordered")[1]
    voter = right.membership.voters[0]
    info = structs.replace(right, term=right.term + 1, leader=voter.replica)
    report = m.ShardReport(voter.replica, info, True, 1, -1, -1)
    reports = cluster.coordinator.reports
    assert reports.update(voter.node, (report,), cluster.state.map), "the report is accepted for a shard in the map"
    request_merge(cluster)
    cluster.run_until(lambda: ranges(cluster) == WHOLE)
    reports.update(voter.node, (report,), cluster.state.map)
    assert reports.newer_descriptors(cluster.state.map) == []


def test_node_without_replica_of_merged_source_lost_nothing() -> None:
    """The node deleted its replica after the merge, before the map shows it."""
    cluster = with_two_shards()
    drop_merges(cluster)
    request_merge(cluster)
    cluster.run(200)
    right = cluster.shards_of("ordered")[1]
    deleted = right.membership.voters[0]
    del cluster.nodes[deleted.node].replicas[deleted.replica]
    cluster.restart(deleted.node)
    cluster.run(1_000)
    assert deleted.replica not in cluster.coordinator.node_registry.lost_replicas
    assert not cluster.state.operators
