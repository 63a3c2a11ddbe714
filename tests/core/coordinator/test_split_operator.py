"""Splits in the coordinator: plans, commands and the map."""

import pytest
from msgspec import structs

from tests.core.coordinator.builders import shard, snapshot, table
from tests.core.coordinator.fake_cluster import RANGE, FakeCluster, create, serving_cluster, status_of
from tests.core.coordinator.range_tables import HALVES, WHOLE, ranges, request_split, with_range_table
from zkv.core.coordinator.nodes.replica_reports import ReplicaReports
from zkv.core.coordinator.schedulers.replicas import EXCLUDE_MS
from zkv.core.coordinator.state.indexed_map import IndexedMap
from zkv.core.coordinator.state.split_plan import SplitPlan
from zkv.core.protocol import messages as m
from zkv.core.protocol import settings
from zkv.core.protocol.settings import SetSettings
from zkv.core.raft.messages import Membership
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.ids import NodeId, ReplicaId


def drop_splits(cluster: FakeCluster) -> list[m.SplitShard]:
    """Drop all split commands from now on, and collect them."""
    lost: list[m.SplitShard] = []

    def is_delivered(node: object, order: object) -> bool:
        if isinstance(order, m.SplitShard):
            lost.append(order)
        return not isinstance(order, m.SplitShard)

    cluster.on_order = is_delivered
    return lost


def cancel_with_lost_commands(cluster: FakeCluster) -> tuple[m.SplitShard, SplitPlan]:
    """Start a split and cancel it, with all commands lost. Return the first command and the plan."""
    orders = drop_splits(cluster)
    request_split(cluster)
    cluster.run_until(lambda: bool(orders))
    cluster.on_order = lambda node, order: False
    [plan] = cluster.state.splits.values()
    cluster.ask(m.CancelOperator(9, plan.id))
    return orders[0], plan


@pytest.mark.rule(24)
def test_both_halves_appear_in_one_map_version() -> None:
    cluster = with_range_table()
    before = cluster.shards_of("ordered")[0]
    request_split(cluster)
    cluster.run_until(lambda: cluster.serves("ordered") and ranges(cluster) == HALVES)
    left, right = cluster.shards_of("ordered")
    command = next(
        command for command in cluster.commands if right.shard in {info.shard for info in command.delta.shards}
    )
    assert left.shard in {info.shard for info in command.delta.shards}
    assert (left.shard, left.range_version, right.range_version) == (before.shard, 2, 2)
    assert [voter.node for voter in right.membership.voters] == [voter.node for voter in left.membership.voters]
    assert {voter.replica for voter in right.membership.voters}.isdisjoint(
        voter.replica for voter in left.membership.voters
    )
    assert cluster.answer_to(5) == m.AdminOk(5, command.delta.version)
    cluster.run(500)
    assert cluster.state.splits == {}


def test_split_of_unknown_table_is_refused_at_once() -> None:
    cluster = with_range_table()
    cluster.ask(m.SplitTable(5, "nothing", b"m"))
    assert cluster.answer_to(5) == m.AdminError(5, "NoSuchTable", "there is no table 'nothing'", EFFECT_NONE)


def test_split_is_refused_in_a_full_map(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = with_range_table()
    monkeypatch.setattr("zkv.limits.MAP_BYTES_MAX", 1)
    request_split(cluster)
    answer = cluster.answer_to(5)
    assert isinstance(answer, m.AdminError)
    assert answer.what == "the shard map is full: drop a table or merge shards"


def test_split_at_existing_border_changes_nothing() -> None:
    cluster = with_range_table()
    request_split(cluster)
    cluster.run_until(lambda: cluster.answer_to(5) is not None)
    request_split(cluster, number=6)
    assert cluster.answer_to(6) == m.AdminOk(6, cluster.state.map.version)
    cluster.run(2_000)
    assert ranges(cluster) == HALVES


def test_lost_split_command_is_repeated_until_timeout() -> None:
    cluster = with_range_table()
    orders = drop_splits(cluster)
    request_split(cluster)
    cluster.run_until(lambda: cluster.answer_to(5) is not None)
    answer = cluster.answer_to(5)
    assert isinstance(answer, m.AdminError)
    assert (answer.error, answer.effect) == ("Timeout", EFFECT_UNKNOWN)
    assert len(orders) > 10
    assert len({order.split.shard for order in orders}) == 1, (
        "the ids stay the same, because the first command may have arrived"
    )
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: ranges(cluster) == HALVES)


def test_split_during_long_move_times_out_without_effect() -> None:
    cluster = with_range_table("n1", "n2", "n3", "n4")
    [held] = cluster.shards_of("ordered")

    def is_delivered(node: object, order: object) -> bool:
        return not isinstance(order, m.ChangeMember) or (order.shard, order.action) != (held.shard, "promote")

    cluster.on_order = is_delivered
    cluster.ask(m.ChangeNode(4, held.membership.voters[0].node, "drain"))
    cluster.run_until(lambda: bool(cluster.shards_of("ordered")[0].membership.learners))
    request_split(cluster)
    cluster.run_until(lambda: cluster.answer_to(5) is not None)
    answer = cluster.answer_to(5)
    assert isinstance(answer, m.AdminError)
    assert (answer.error, answer.effect) == ("Timeout", EFFECT_NONE)
    cluster.on_order = lambda node, order: True
    cluster.run(20_000)
    assert ranges(cluster) == WHOLE


def test_restarted_coordinator_keeps_ids_of_split() -> None:
    cluster = with_range_table()
    orders = drop_splits(cluster)
    request_split(cluster)
    cluster.run_until(lambda: bool(orders))
    cluster.start_coordinator()
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: ranges(cluster) == HALVES)
    assert cluster.shards_of("ordered")[1].shard == orders[0].split.shard


def test_new_ids_need_membership_change() -> None:
    cluster = with_range_table()
    orders = drop_splits(cluster)
    request_split(cluster)
    cluster.run_until(lambda: bool(orders))
    group = cluster.groups[cluster.shards_of("ordered")[0].shard]
    held = group.info.membership
    group.info = ShardDescriptor(
        group.info.shard, group.info.table, b"", b"", 1, Membership(held.version + 1, held.voters), partitioner=RANGE
    )
    cluster.run_until(lambda: orders[-1].split.shard != orders[0].split.shard)
    assert orders[-1].split.member_version == held.version + 1
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: ranges(cluster) == HALVES)
    assert cluster.shards_of("ordered")[1].shard == orders[-1].split.shard


def test_split_of_changed_range_is_planned_again() -> None:
    """The plan was made after a merge was aborted, before its source knew.

    The source is active again with a new range version.
    """
    cluster = with_range_table()
    orders = drop_splits(cluster)
    request_split(cluster)
    cluster.run_until(lambda: bool(orders))
    group = cluster.groups[cluster.shards_of("ordered")[0].shard]
    group.info = structs.replace(group.info, range_version=2)
    cluster.run_until(lambda: orders[-1].split.shard != orders[0].split.shard)
    assert orders[-1].split.range_version == 2
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: ranges(cluster) == HALVES)


def test_two_splits_of_one_shard_run_in_sequence() -> None:
    cluster = with_range_table()
    request_split(cluster, b"m", 5)
    request_split(cluster, b"d", 6)
    cluster.run_until(lambda: cluster.answer_to(5) is not None and cluster.answer_to(6) is not None)
    assert ranges(cluster) == [(b"", b"d"), (b"d", b"m"), (b"m", b"")]


def test_replica_reported_before_map_update_is_no_orphan() -> None:
    cluster = with_range_table()
    orders = drop_splits(cluster)
    request_split(cluster)
    cluster.run_until(lambda: bool(orders))
    member = orders[0].split.members.voters[1]
    info = ShardDescriptor(
        orders[0].split.shard, cluster.shards_of("ordered")[0].table, b"m", b"", 2, orders[0].split.members
    )
    report = m.ShardReport(member.replica, info, False, applied=1, rows=-1, bytes=-1)
    node = cluster.nodes[member.node]
    cluster.ask(m.NodeHeartbeat(NodeId(node.name), node.incarnation, 999, (report,)), source=node.source)
    cluster.run(1_000)
    assert cluster.orders_to(node.name, m.DropShard) == []


def test_early_report_counts_once_map_shows_shard() -> None:
    before = snapshot(5, tables=(table(1),), shards=(shard(1),))
    reported = structs.replace(shard(2), leader=ReplicaId(22), term=2)
    reports = ReplicaReports()
    reports.registered(NodeId("n2"), (m.ShardReport(ReplicaId(22), reported, True, 1, -1, -1),), IndexedMap(before))
    assert reports.newer_descriptors(IndexedMap(before)) == []
    after = IndexedMap(
        structs.replace(before, shards=(shard(1), structs.replace(shard(2), leader=ReplicaId(0), term=0)))
    )
    assert [(info.shard, info.leader, info.term) for info in reports.newer_descriptors(after)] == [(2, 22, 2)]


def test_node_without_applied_split_lost_nothing() -> None:
    """The node restarts with its data directory and reports no replica of the new shard, which does not exist yet."""
    cluster = with_range_table()
    cluster.without_split.add("n3")
    request_split(cluster)
    cluster.run_until(lambda: ranges(cluster) == HALVES)
    cluster.restart("n3")
    cluster.run(2_000)
    assert cluster.state.operators == {}
    rows = [row for row in status_of(cluster)["operators"] if row["kind"] == "split-shard"]
    assert [(row["step"], row["on"]) for row in rows] == [("settle", "n3")]
    right = cluster.shards_of("ordered")[1]
    mine = next(voter.replica for voter in right.membership.voters if voter.node == "n3")
    cluster.nodes["n3"].replicas[ReplicaId(mine)] = right.shard
    cluster.run(1_000)
    assert status_of(cluster)["operators"] == []
    cluster.nodes["n3"].replicas.pop(ReplicaId(mine))
    cluster.restart("n3")
    cluster.run_until(lambda: bool(cluster.state.operators))  # a replica that existed before counts as lost


def test_table_dropped_during_split_disappears_completely() -> None:
    cluster = with_range_table()
    orders = drop_splits(cluster)
    request_split(cluster)
    cluster.run_until(lambda: bool(orders))
    cluster.ask(m.DropTable(7, "ordered"))
    cluster.split_group(orders[0])  # a late command
    cluster.run_until(lambda: isinstance(cluster.answer_to(7), m.AdminOk))
    cluster.run(2_000)
    assert all(shard in cluster.state.map.shards for node in cluster.nodes.values() for shard in node.replicas.values())
    assert cluster.state.splits == {}


def report_size(cluster: FakeCluster, size: int, middle: bytes = b"m", ranges: int = 1) -> None:
    """Send the size of a shard as its leader reports it."""
    reported = m.ShardStats(cluster.shards_of("ordered")[0].shard, ranges, middle, size)
    node = cluster.nodes["n1"]
    cluster.ask(m.ShardStatsReport(NodeId("n1"), (reported,)), source=node.source)


def test_large_shard_is_split_once_for_one_report() -> None:
    cluster = with_range_table()
    cluster.ask(SetSettings(90, {"split_bytes": 1_000_000}))
    report_size(cluster, cluster.state.setting(settings.SPLIT_BYTES))
    cluster.run(1_000)
    assert ranges(cluster) == WHOLE, "the size is not above the threshold"
    report_size(cluster, cluster.state.setting(settings.SPLIT_BYTES) + 1)
    cluster.run_until(lambda: ranges(cluster) == HALVES)
    report_size(cluster, cluster.state.setting(settings.SPLIT_BYTES) + 1, b"d")  # statistics from before the split
    cluster.run(5_000)
    assert ranges(cluster) == HALVES
    report_size(cluster, cluster.state.setting(settings.SPLIT_BYTES) + 1, b"d", ranges=2)
    cluster.run_until(lambda: ranges(cluster) == [(b"", b"d"), (b"d", b"m"), (b"m", b"")])


def test_node_down_does_not_block_other_splits() -> None:
    """All replicas of a shard must be up for a split, which may take long."""
    cluster = serving_cluster("n1", "n2", "n3", "n4")
    borders = tuple(b"%02d" % number for number in range(1, 24))
    cluster.ask(create(1, "ordered", partitioner=RANGE, splits=borders))
    cluster.run_until(lambda: cluster.serves("ordered"))
    cluster.on_order = lambda node, order: (
        not isinstance(order, m.SplitShard) or all(cluster.is_alive(voter) for voter in order.split.members.voters)
    )
    cluster.kill("n4")
    cluster.run(2_000)
    shards = cluster.shards_of("ordered")
    there = [info for info in shards if "n4" not in {voter.node for voter in info.membership.voters}]
    assert 0 < len(there) < len(shards) - 4
    sizes = tuple(
        m.ShardStats(info.shard, 1, (info.start or b"00") + b"a", (1 << 40) - (info in there)) for info in shards
    )
    cluster.ask(m.ShardStatsReport(NodeId("n1"), sizes), source=cluster.nodes["n1"].source)
    cluster.run_until(lambda: len(ranges(cluster)) == len(shards) + len(there))


@pytest.mark.parametrize("middle", [b"", b"z"])
def test_shard_without_split_key_stays(middle: bytes) -> None:
    cluster = with_range_table()
    request_split(cluster)
    cluster.run_until(lambda: ranges(cluster) == HALVES)
    report_size(cluster, 1 << 40, middle, ranges=2)
    cluster.run(3_000)
    assert ranges(cluster) == HALVES


def test_split_size_is_stored_and_can_be_disabled() -> None:
    cluster = with_range_table()
    cluster.ask(SetSettings(8, {"split_bytes": 0}))
    assert isinstance(cluster.answer_to(8), m.AdminOk)
    report_size(cluster, 1 << 40)
    cluster.start_coordinator()
    cluster.run(3_000)
    assert (cluster.state.setting(settings.SPLIT_BYTES), ranges(cluster)) == (0, WHOLE)
    cluster.ask(SetSettings(9, {"split_bytes": 1}))
    assert isinstance(cluster.answer_to(9), m.AdminError)
    cluster.ask(SetSettings(10, {"split_bytes": 100_000}))
    assert isinstance(cluster.answer_to(10), m.AdminOk)
    report_size(cluster, 100_001)
    cluster.run_until(lambda: ranges(cluster) == HALVES)
    assert status_of(cluster)["tuning"]["split_bytes"] == 100_000  # type: ignore[call-overload]  # a dict, by its name


def test_cancelled_split_ignores_late_command() -> None:
    cluster = with_range_table()
    orders = drop_splits(cluster)
    request_split(cluster)
    cluster.run_until(lambda: bool(orders))
    [plan] = cluster.state.splits.values()
    cluster.ask(m.CancelOperator(9, plan.id))
    assert isinstance(cluster.answer_to(9), m.AdminOk)
    cluster.run_until(lambda: cluster.state.splits == {})
    refused = cluster.answer_to(5)
    assert isinstance(refused, m.AdminError)
    assert ("the split was aborted" in refused.what, refused.effect) == (True, EFFECT_NONE)
    cluster.split_group(orders[0])
    cluster.run(2_000)
    assert ranges(cluster) == WHOLE
    assert cluster.shards_of("ordered")[0].membership.version == plan.split.member_version + 1


@pytest.mark.rule(24)
def test_split_cancelled_too_late_completes() -> None:
    """The shard is split, its leader fails before it reports that, and the plan is cancelled meanwhile."""
    cluster = with_range_table()
    order, _ = cancel_with_lost_commands(cluster)
    cluster.split_group(order)
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: ranges(cluster) == HALVES)
    cluster.run(1_000)
    assert cluster.state.splits == {}
    assert cluster.answer_to(5) is not None


def test_finished_split_cannot_be_cancelled() -> None:
    cluster = with_range_table()
    cluster.without_split.add("n3")
    request_split(cluster)
    cluster.run_until(lambda: ranges(cluster) == HALVES)
    [plan] = cluster.state.splits.values()
    cluster.ask(m.CancelOperator(9, plan.id))
    refused = cluster.answer_to(9)
    assert isinstance(refused, m.AdminError)
    assert ("zkv table merge" in refused.what, refused.effect) == (True, EFFECT_NONE)


def test_restarted_coordinator_continues_cancellation() -> None:
    cluster = with_range_table()
    _, plan = cancel_with_lost_commands(cluster)
    cluster.run(1_000)
    row = next(row for row in status_of(cluster)["operators"] if row["kind"] == "split-shard")
    assert (row["step"], row["id"]) == ("abandon", plan.id)
    cluster.start_coordinator()
    cluster.on_order = lambda node, order: not isinstance(order, m.SplitShard)
    cluster.run_until(lambda: cluster.state.splits == {})
    assert ranges(cluster) == WHOLE


def test_cancelled_split_excludes_shard_for_a_while() -> None:
    cluster = with_range_table()
    orders = drop_splits(cluster)
    report_size(cluster, cluster.state.setting(settings.SPLIT_BYTES) + 1)
    cluster.run_until(lambda: bool(orders))
    [plan] = cluster.state.splits.values()
    cluster.ask(m.CancelOperator(9, plan.id))
    cluster.run_until(lambda: cluster.state.splits == {})
    cluster.on_order = lambda node, order: True
    report_size(cluster, cluster.state.setting(settings.SPLIT_BYTES) + 1)
    cluster.run(EXCLUDE_MS // 2)
    assert ranges(cluster) == WHOLE
    cluster.run(EXCLUDE_MS)
    report_size(cluster, cluster.state.setting(settings.SPLIT_BYTES) + 1)
    cluster.run_until(lambda: ranges(cluster) == HALVES)
