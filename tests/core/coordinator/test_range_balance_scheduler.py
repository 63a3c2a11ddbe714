"""Balancing of range tables by size and requests: from the reports of leaders to plans and commands."""

from collections import Counter

import pytest

from tests.core.coordinator.range_cluster import MIB, RangeCluster, with_new_node
from zkv.core.coordinator.schedulers.range_balance import EVERY_MS, FIRST_MS
from zkv.core.coordinator.state.replace_plan import Cause
from zkv.core.protocol import messages as m
from zkv.core.protocol.settings import SetSettings
from zkv.ids import NodeId


@pytest.mark.slow
def test_new_node_gets_its_share_of_bytes_then_moves_stop() -> None:
    cluster = with_new_node()
    cluster.run(FIRST_MS + 12 * EVERY_MS)
    assert cluster.replica_counts()["n4"] in (6, 7)  # of 27 replicas of equal size
    assert all(plan.new_replica.node == "n4" and plan.cause == Cause.BALANCE for plan in cluster.plans)
    assert cluster.plans[0].why == "n1 holds 1.33 times its share (387M), n4 0.00 times (0)"
    done = len(cluster.plans)
    cluster.run(30 * EVERY_MS)
    assert len(cluster.plans) == done
    assert not cluster.state.operators


@pytest.mark.slow
def test_one_huge_shard_stays_and_small_ones_move() -> None:
    cluster = with_new_node()
    large = cluster.shards_of("ordered")[0].shard
    cluster.size, cluster.bytes = MIB, {large: 10_000 * MIB}
    cluster.run(FIRST_MS + 6 * EVERY_MS)
    moved = Counter(plan.shard for plan in cluster.plans)
    assert moved
    assert moved[large] <= 1


@pytest.mark.slow
def test_concurrent_moves_to_node_are_limited() -> None:
    cluster = with_new_node()
    most = 0
    for _ in range(1_500):
        cluster.turn()
        most = max(most, sum(cluster.is_range_shard(plan.shard) for plan in cluster.state.operators.values()))
    assert most == cluster.state.map.tuning.moves_per_node


@pytest.mark.slow
def test_disabled_balancing_moves_nothing() -> None:
    cluster = with_new_node()
    cluster.ask(SetSettings(70, {"balance": 0}))
    cluster.run(FIRST_MS + 3 * EVERY_MS)
    assert cluster.plans == []
    cluster.ask(SetSettings(71, {"balance": 1}))
    cluster.run(3 * EVERY_MS)
    assert cluster.plans != []


@pytest.mark.slow
def test_drain_or_outage_pauses_balancing() -> None:
    cluster = with_new_node()
    cluster.kill("n3")
    cluster.run(FIRST_MS)
    assert cluster.plans == []
    cluster.restart("n3")
    cluster.run(2_000)
    cluster.ask(m.ChangeNode(70, NodeId("n3"), "drain"))
    cluster.run(EVERY_MS)
    assert all(plan.cause == Cause.DRAIN for plan in cluster.plans)
    assert cluster.replica_counts()["n3"] == 0


def test_new_leader_waits_for_statistics() -> None:
    cluster = with_new_node()
    for name in cluster.nodes:
        cluster.restart(name)
    cluster.start_coordinator()
    began_ms = cluster.now_ms
    cluster.run_until(lambda: bool(cluster.plans), FIRST_MS + 3 * EVERY_MS)
    assert cluster.now_ms - began_ms >= FIRST_MS


@pytest.mark.slow
def test_cancelled_move_excludes_its_shard() -> None:
    cluster = with_new_node()
    cluster.on_order = lambda node, order: (
        not (isinstance(order, m.ChangeMember) and cluster.is_range_shard(order.shard))
    )
    cluster.run_until(lambda: bool(cluster.plans), FIRST_MS + 3 * EVERY_MS)
    plan = cluster.plans[0]
    cluster.ask(m.CancelOperator(70, plan.id))
    cluster.on_order = lambda node, order: True
    cluster.run(4 * EVERY_MS)
    assert [other_plan.id for other_plan in cluster.plans if other_plan.shard == plan.shard] == [plan.id]


@pytest.mark.slow
def test_leaders_follow_requests() -> None:
    """Three of the nine shards get nearly all requests: each node must lead one of them."""
    cluster = RangeCluster("n1", "n2", "n3")
    hot = [info.shard for info in cluster.shards_of("ordered")][:3]
    cluster.requests = dict.fromkeys(hot, 10_000)
    for shard in hot:
        group = cluster.groups[shard]
        first = next(voter for voter in group.info.membership.voters if voter.node == "n1")
        group.change_leader(first.replica)
    cluster.run(FIRST_MS + 6 * EVERY_MS)
    leaders = {
        leader.node for info in cluster.shards_of("ordered") if info.shard in hot and (leader := info.leader_member())
    }
    assert leaders == {"n1", "n2", "n3"}
    assert cluster.plans == []
    asked = len(cluster.orders_to("n1", m.TransferLeader))
    cluster.run(30 * EVERY_MS)
    assert len(cluster.orders_to("n1", m.TransferLeader)) == asked


@pytest.mark.slow
def test_idle_leaders_are_balanced_by_count() -> None:
    cluster = RangeCluster("n1", "n2", "n3")
    cluster.asked = 0
    for info in cluster.shards_of("ordered"):
        first = next(voter for voter in info.membership.voters if voter.node == "n1")
        cluster.groups[info.shard].change_leader(first.replica)
    cluster.run(FIRST_MS + 12 * EVERY_MS)
    assert max(cluster.leader_counts().values()) <= 4


@pytest.mark.slow
def test_unknown_statistics_count_as_average() -> None:
    """A node of the previous version reports no request rate, and one that is never idle reports no size."""
    cluster = with_new_node()
    for info in cluster.shards_of("ordered")[:4]:
        cluster.bytes[info.shard] = cluster.requests[info.shard] = -1
    cluster.run(FIRST_MS + 12 * EVERY_MS)
    assert cluster.replica_counts()["n4"] in (6, 7)


@pytest.mark.release
@pytest.mark.parametrize("heavy", ["n1", "n4"])
def test_heavier_node_gets_more_bytes(heavy: str) -> None:
    cluster = with_new_node()
    cluster.run_until(lambda: "n4" in cluster.state.map.nodes)
    cluster.ask(m.ChangeNode(70, NodeId(heavy), "set", weight=3.0))
    cluster.run(FIRST_MS + 20 * EVERY_MS)
    assert cluster.replica_counts()[heavy] in (8, 9)  # of 9 shards; the last can bring it too many requests


@pytest.mark.release
def test_undrain_plan_matches_actual_moves() -> None:
    cluster = with_new_node()
    cluster.run(FIRST_MS + 12 * EVERY_MS)
    cluster.ask(m.ChangeNode(70, NodeId("n4"), "drain"))
    cluster.run_until(lambda: cluster.replica_counts()["n4"] == 0, 60_000)
    cluster.run(2_000)
    cluster.ask(m.PlanRequest(71, m.ChangeNode(0, NodeId("n4"), "undrain")))
    plan = cluster.answer_to(71)
    assert isinstance(plan, m.PlanAnswer)
    moves = [move for move in plan.moves if cluster.is_range_shard(move.shard)]
    assert {move.target for move in moves} == {"n4"}
    assert len(moves) in (6, 7)
    assert "times its share" in moves[0].why
    assert cluster.replica_counts()["n4"] == 0
    cluster.ask(m.ChangeNode(72, NodeId("n4"), "undrain", plan=plan.plan))
    cluster.run(FIRST_MS + 70 * EVERY_MS)
    assert abs(cluster.replica_counts()["n4"] - len(moves)) <= 1
