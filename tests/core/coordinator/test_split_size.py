"""The split size grows with the cluster, except for shards whose writes would outrun a copy."""

import pytest

from tests.core.coordinator.builders import node, shard, snapshot, table
from tests.core.coordinator.fake_cluster import FakeCluster, create
from tests.core.coordinator.range_tables import ranges, with_range_table
from zkv import limits
from zkv.core.coordinator.schedulers.splits import split_size
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.replace_plan import Cause, ReplacePlan
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import messages as m
from zkv.core.protocol import settings
from zkv.core.protocol.settings import SetSettings
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId
from zkv.lab.sim.faults.swarm import small_limits

MIB = 1024 * 1024


@pytest.mark.parametrize(
    ("nodes", "shards", "first", "expected"),
    [
        (3, 767, 64, 64),
        (3, 768, 64, 128),
        (100, 8_192, 64, 256),
        (100, 33_000, 64, 8_192),
        (3, 768, 0, 0),
        (3, 768, 10_000, 10_000),
    ],
)
def test_split_size_doubles_with_the_shards(nodes: int, shards: int, first: int, expected: int) -> None:
    parts = snapshot(
        tables=(table(1),),
        nodes=tuple(node(f"n{number}") for number in range(nodes)),
        shards=tuple(shard(number) for number in range(shards)),
    )
    assert split_size(first * MIB, ShardMap(parts)) == expected * MIB


def splits_after_report(cluster: FakeCluster, size: int, *, is_too_fast: bool) -> bool:
    (info,) = cluster.shards_of("ordered")
    stats = (m.ShardStats(info.shard, info.range_version, b"m", size),)
    cluster.ask(m.StatsWithFastWrites(NodeId("n1"), stats, (info.shard,) if is_too_fast else ()))
    cluster.run(500)
    return len(ranges(cluster)) > 1


def test_shard_below_the_doubled_size_is_split_only_for_fast_writes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SPLIT_DOUBLING_SHARDS_MAX", 4)
    cluster = with_range_table()
    assert not splits_after_report(cluster, 100 * MIB, is_too_fast=False)
    assert not splits_after_report(cluster, 60 * MIB, is_too_fast=True)
    assert splits_after_report(cluster, 100 * MIB, is_too_fast=True)


def test_table_grows_beyond_the_shard_limit_of_a_new_table(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = with_range_table()
    monkeypatch.setattr(limits, "SHARDS_PER_TABLE_MAX", 1)
    assert splits_after_report(cluster, 100 * MIB, is_too_fast=False)


@pytest.mark.parametrize(
    ("cause", "size", "is_split"),
    [(Cause.BALANCE, 130, True), (Cause.BALANCE, 100, False), (Cause.REQUESTED, 130, False)],
)
def test_a_move_for_balance_yields_to_the_split_of_a_growing_shard(cause: Cause, size: int, is_split: bool) -> None:
    cluster = with_range_table("n1", "n2", "n3", "n4")
    cluster.ask(SetSettings(90, {"split_bytes": 64 * MIB}))
    (info,) = cluster.shards_of("ordered")
    (free,) = {*cluster.nodes} - {voter.node for voter in info.membership.voters}
    cluster.on_order = lambda node, order: getattr(order, "action", "") != "promote"  # the copy never ends
    changeset = Changeset(cluster.state)
    new_replica = changeset.new_member(changeset.node(NodeId(free)))
    changeset.put_operator(
        ReplacePlan(changeset.new_operator(), info.shard, info.membership.voters[-1:], new_replica, "a test", cause)
    )
    cluster.rows.apply(cluster.state.changes(command := changeset.command()))
    cluster.coordinator.applied(command, cluster.state.apply(command))
    cluster.run_until(lambda: bool(cluster.shards_of("ordered")[0].membership.learners))
    for _ in range(4):
        if len(ranges(cluster)) == 1:
            splits_after_report(cluster, size * MIB, is_too_fast=False)
    assert (len(ranges(cluster)) > 1) == is_split


def test_only_a_split_size_that_was_set_is_stored() -> None:
    """So a cluster follows the default of its release until an operator chooses a size."""
    cluster = with_range_table()
    cluster.ask(SetSettings(90, {"split_requests": 5_000}))
    assert cluster.rows.get(b"cb") is None
    cluster.ask(SetSettings(91, {"split_bytes": 64 * MIB}))
    assert CoordinatorState.load(cluster.rows).setting(settings.SPLIT_BYTES) == 64 * MIB


@pytest.mark.parametrize("shards", [6, 12, 13, 14, 16])
def test_fourth_node_gets_its_share_of_few_shards(shards: int) -> None:
    cluster = FakeCluster("n1", "n2", "n3")
    cluster.run_until(lambda: cluster.serves("default"))
    cluster.ask(m.DropTable(1, "default"))
    cluster.ask(create(2, "t", shards=shards))
    cluster.run_until(lambda: cluster.serves("t"))
    cluster.join("n4")
    for _ in range(200):
        cluster.turn(300)
    held = [voter.node for info in cluster.shards_of("t") for voter in info.membership.voters]
    assert held.count(NodeId("n4")) >= 0.9 * len(held) / 4


def test_simulator_can_lower_the_least_split_size() -> None:
    assert settings.SPLIT_BYTES.reject_reason(1_000)
    with small_limits({"SPLIT_BYTES_MIN": 1_000}):
        assert not settings.SPLIT_BYTES.reject_reason(1_000)
