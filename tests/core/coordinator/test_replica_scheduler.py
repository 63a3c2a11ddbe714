"""Replica moves when nodes join, leave and fail: the placement driver from outside, with fake nodes."""

from collections import Counter
from collections.abc import Callable

import msgspec
import pytest

from tests.core.coordinator.fake_cluster import CLIENT, FakeCluster
from zkv import limits
from zkv.core.coordinator.nodes.node_eligibility import NodeEligibility
from zkv.core.coordinator.schedulers import replica_targets, replicas
from zkv.core.coordinator.schedulers.replica_index import ReplicaIndex
from zkv.core.coordinator.state.replace_plan import Cause
from zkv.core.message import Message
from zkv.core.protocol import messages as m
from zkv.core.protocol.settings import SetSettings
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import Member
from zkv.core.shard.commands import EFFECT_NONE
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.messages import NodeAdminState, NodeState
from zkv.ids import NodeId, ReplicaId

FOUR = ("n1", "n2", "n3", "n4")


def serving_cluster(*names: str) -> FakeCluster:
    cluster = FakeCluster(*names)
    cluster.run_until(lambda: cluster.serves("default") and is_settled(cluster))
    cluster.run(4_000)
    return cluster


def is_settled(cluster: FakeCluster) -> bool:
    """Whether no plan is left and every group has exactly the three live voters that the map shows."""
    return not cluster.state.operators and all(
        len(info.membership.voters) == 3
        and not info.membership.learners
        and all(map(cluster.is_alive, info.membership.voters))
        and cluster.groups[info.shard].info.membership == info.membership
        for info in cluster.map.shards
    )


def replica_counts(cluster: FakeCluster) -> Counter[str]:
    return Counter(voter.node for info in cluster.map.shards for voter in info.membership.voters)


def change(cluster: FakeCluster, action: str, node: str, number: int = 70, **more: object) -> Message | None:
    cluster.ask(m.ChangeNode(number, NodeId(node), action, **more))  # type: ignore[arg-type]
    cluster.turn()
    return cluster.answer_to(number)


def has_voter_on(info: ShardDescriptor, node: str) -> bool:
    return any(voter.node == node for voter in info.membership.voters)


def drop_commands(action: str, but_of: int = 0) -> Callable[[object, Message], bool]:
    """Drop all commands of this type, except those for one shard."""

    def is_delivered(node: object, order: Message) -> bool:
        return not isinstance(order, m.ChangeMember) or order.action != action or order.shard == but_of

    return is_delivered


def replicas_of(cluster: FakeCluster) -> list[tuple[str, int]]:
    return sorted((node.name, replica) for node in cluster.nodes.values() for replica in node.replicas)


def members(cluster: FakeCluster) -> list[tuple[str, int]]:
    return sorted((voter.node, voter.replica) for info in cluster.map.shards for voter in info.membership.voters)


# Joins ----------------------------------------------------------------------------------------------------------------


@pytest.mark.rule(11, 22)
def test_new_node_gets_its_share_and_others_get_nothing() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    before = {info.shard: {voter.node for voter in info.membership.voters} for info in cluster.map.shards}
    cluster.join("n4")
    cluster.run_until(lambda: replica_counts(cluster)["n4"] == 9 and is_settled(cluster), ms=60_000)
    assert sorted(replica_counts(cluster).values()) == [9, 9, 9, 9]
    for info in cluster.map.shards:
        assert {voter.node for voter in info.membership.voters} - before[info.shard] <= {"n4"}
    cluster.run(5_000)
    assert replicas_of(cluster) == members(cluster), "replicas are deleted after the move"
    commands = len(cluster.commands)
    cluster.run(30_000)
    assert not any(command.operators for command in cluster.commands[commands:]), "and there are no more moves"


def test_concurrent_moves_per_node_are_limited() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    cluster.join("n4")
    most = 0
    while replica_counts(cluster)["n4"] < 9:
        cluster.turn()
        learning = [learner.node for group in cluster.groups.values() for learner in group.info.membership.learners]
        extra = [group for group in cluster.groups.values() if len(group.info.membership.voters) > 3]
        most = max(most, len(learning) + len(extra))
    assert most == cluster.map.tuning.moves_per_node == 1


def test_disabled_balancing_ignores_new_node() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    cluster.ask(SetSettings(60, {"balance": 0}))
    assert cluster.answer_to(60) == m.AdminOk(60, cluster.map.version)
    cluster.join("n4")
    cluster.run(20_000)
    assert replica_counts(cluster)["n4"] == 0
    cluster.ask(SetSettings(61, {"balance": 1}))
    cluster.run_until(lambda: replica_counts(cluster)["n4"] == 9 and is_settled(cluster), ms=60_000)


def test_three_joins_move_each_share_once() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    before = {info.shard: {voter.node for voter in info.membership.voters} for info in cluster.map.shards}
    for name in ("n4", "n5", "n6"):
        cluster.join(name)
        cluster.run(500)
    cluster.run_until(lambda: is_settled(cluster) and set(replica_counts(cluster).values()) == {6}, ms=90_000)
    learnt = [order for _, order in cluster.sent if isinstance(order, m.ChangeMember) and order.action == "learn"]
    moved = {(order.shard, order.member.replica) for order in learnt}
    assert len(moved) == 18, "half of 36 replicas, which is the minimum"
    assert len(before) == 12


# Drains ---------------------------------------------------------------------------------------------------------------


def test_drained_node_is_emptied_with_three_live_voters() -> None:
    cluster = serving_cluster(*FOUR)
    assert isinstance(change(cluster, "drain", "n2"), m.AdminOk)
    while not (is_settled(cluster) and replica_counts(cluster)["n2"] == 0):
        cluster.turn()
        assert cluster.now_ms < 200_000
        for group in cluster.groups.values():
            assert len(group.info.membership.voters) >= 3
            assert group.info.leader
    cluster.run(1_000)
    assert cluster.nodes["n2"].replicas == {}
    assert cluster.orders_to("n2", m.TransferLeader), "leadership is transferred before the replica is removed"


def test_drain_without_enough_nodes_is_refused() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    answer = change(cluster, "drain", "n2")
    assert isinstance(answer, m.AdminError)
    assert answer.error == "NotPossible"
    assert "without it there would be 2 nodes: add a node first" in answer.what
    assert cluster.map.nodes[1].admin_state == NodeAdminState.SERVING


def test_extra_voter_during_move_does_not_block_drain() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    cluster.join("n4")
    cluster.on_order = drop_commands("remove")
    cluster.run_until(lambda: any(len(info.membership.voters) == 4 for info in cluster.map.shards), ms=60_000)
    assert isinstance(change(cluster, "drain", "n1"), m.AdminOk)
    cluster.on_order = lambda node, order: True
    cluster.run_until(lambda: is_settled(cluster) and replica_counts(cluster)["n1"] == 0, ms=120_000)


def test_undrain_rolls_back_started_moves() -> None:
    cluster = serving_cluster(*FOUR)
    before = members(cluster)
    cluster.on_order = drop_commands("promote")
    change(cluster, "drain", "n2")
    cluster.run_until(lambda: any(group.info.membership.learners for group in cluster.groups.values()))
    change(cluster, "undrain", "n2", 71)
    cluster.run_until(lambda: is_settled(cluster), ms=20_000)
    assert members(cluster) == before
    cluster.run(3_000)
    assert replicas_of(cluster) == before


def test_new_table_avoids_drained_node() -> None:
    cluster = serving_cluster(*FOUR)
    change(cluster, "drain", "n2")
    cluster.ask(m.CreateTable(80, 5, "t", 0, 3, 4))  # type: ignore[arg-type]
    cluster.run_until(lambda: cluster.serves("t"))
    assert all(voter.node != "n2" for info in cluster.shards_of("t") for voter in info.membership.voters)


def test_node_that_dies_during_balancing_is_filled_on_return() -> None:
    cluster = serving_cluster(*FOUR)
    change(cluster, "drain", "n2")
    cluster.run_until(lambda: any(group.info.membership.learners for group in cluster.groups.values()))
    target = next(learner.node for group in cluster.groups.values() for learner in group.info.membership.learners)
    cluster.kill(target)
    cluster.run(5_000)
    cluster.restart(target)
    cluster.run_until(lambda: is_settled(cluster) and replica_counts(cluster)["n2"] == 0, ms=60_000)


def test_replaced_node_gives_all_replicas_to_replacement() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.ask(SetSettings(60, {"balance": 0}))
    cluster.join("n5")
    cluster.run(1_000)
    had = {info.shard for info in cluster.map.shards if any(voter.node == "n2" for voter in info.membership.voters)}
    change(cluster, "replace", "n2", replacement=NodeId("n5"))
    cluster.run_until(lambda: is_settled(cluster) and replica_counts(cluster)["n2"] == 0, ms=60_000)
    got = {info.shard for info in cluster.map.shards if any(voter.node == "n5" for voter in info.membership.voters)}
    assert got == had


def test_replacement_without_enough_nodes_is_refused() -> None:
    """The replacement has a replica of every shard already, and a node holds one replica of a shard.

    The plan would never end.
    """
    cluster = serving_cluster("n1", "n2", "n3")
    answer = change(cluster, "replace", "n1", replacement=NodeId("n2"))
    assert isinstance(answer, m.AdminError)
    assert "without it there would be 2 nodes: add a node first" in answer.what
    cluster.join("n4")
    cluster.run(1_000)
    assert isinstance(change(cluster, "replace", "n1", 71, replacement=NodeId("n4")), m.AdminOk)
    cluster.run_until(lambda: is_settled(cluster) and replica_counts(cluster)["n1"] == 0, ms=60_000)


def test_removed_node_may_get_replacement() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    cluster.kill("n1")
    cluster.run(3_000)
    assert isinstance(change(cluster, "remove", "n1"), m.AdminOk)
    cluster.join("n4")
    cluster.run(200)
    assert isinstance(change(cluster, "replace", "n1", 71, replacement=NodeId("n4")), m.AdminOk)
    cluster.run_until(
        lambda: is_settled(cluster) and replica_counts(cluster)["n4"] == len(cluster.map.shards), ms=60_000
    )


# Failures -------------------------------------------------------------------------------------------------------------


def test_dead_node_is_rebuilt_after_grace_period() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.ask(SetSettings(60, {"grace_ms": 20_000}))
    cluster.kill("n2")
    cluster.run(19_000)
    assert not cluster.state.operators
    cluster.run_until(lambda: is_settled(cluster) and replica_counts(cluster)["n2"] == 0, ms=30_000)
    cluster.restart("n2")
    cluster.run(6_000)
    assert cluster.nodes["n2"].replicas == {} or replica_counts(cluster)["n2"] > 0
    assert replicas_of(cluster) == members(cluster), "the groups have deleted the replicas of the node"


def test_node_back_within_grace_period_moves_nothing() -> None:
    cluster = serving_cluster(*FOUR)
    before = members(cluster)
    cluster.kill("n2")
    cluster.run(50_000)
    cluster.restart("n2")
    cluster.run(30_000)
    assert members(cluster) == before
    assert not any(isinstance(order, m.ChangeMember) for _, order in cluster.sent[-200:])


def test_node_back_during_rebuild_keeps_remaining_replicas() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.ask(SetSettings(60, {"grace_ms": 5_000, "balance": 0}))
    cluster.on_order = drop_commands(
        "promote", but_of=next(info.shard for info in cluster.map.shards if has_voter_on(info, "n2"))
    )
    cluster.kill("n2")
    cluster.run_until(lambda: replica_counts(cluster)["n2"] == 8)
    cluster.restart("n2")
    cluster.run_until(lambda: is_settled(cluster), ms=30_000)
    cluster.run(3_000)
    assert replica_counts(cluster)["n2"] == 8
    assert replicas_of(cluster) == members(cluster)


def test_new_leader_grants_full_grace_period() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.ask(SetSettings(60, {"grace_ms": 10_000}))
    cluster.kill("n2")
    cluster.run(9_000)
    cluster.start_coordinator()
    for node in cluster.nodes.values():
        node.registered = False
    cluster.run(9_000)
    assert not cluster.state.operators
    cluster.run_until(lambda: is_settled(cluster) and replica_counts(cluster)["n2"] == 0, ms=30_000)


def test_removed_dead_node_is_rebuilt_at_once_and_dropped() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.kill("n2")
    cluster.run(3_000)
    assert isinstance(change(cluster, "remove", "n2"), m.AdminOk)
    cluster.run_until(lambda: is_settled(cluster) and all(node.node != "n2" for node in cluster.map.nodes), ms=30_000)
    assert "node n2 left the cluster" in cluster.events
    cluster.restart("n2")
    cluster.run(500)
    assert "was removed from the cluster" in cluster.nodes["n2"].refused


def test_live_node_with_replicas_is_not_removed() -> None:
    cluster = serving_cluster(*FOUR)
    assert change(cluster, "remove", "n2") is None, "the node may have just stopped"
    # the node has sent a heartbeat by now, and the client has not repeated its request
    cluster.run(2 * limits.REGISTER_MS)
    answer = cluster.answer_to(70)
    assert isinstance(answer, m.AdminError)
    assert answer.what == "n2 is up and holds replicas: drain it first, or stop it if it will not return"


def test_node_that_registers_during_removal_is_removed() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    cluster.ask(SetSettings(60, {"balance": 0}))
    node = cluster.join("n4")
    cluster.run(3_000)
    incarnation, name = node.incarnation, NodeId("n4")
    register = m.Register(name, incarnation, node.cluster, node.address, "cellar", 1.0, PROTOCOL_VERSION, ())
    cluster.coordinator.receive(node.source, register)
    cluster.ask(m.ChangeNode(70, name, "remove"))
    assert isinstance(cluster.answer_to(70), m.AdminOk)
    cluster.run(3_000)
    assert name not in cluster.state.map.nodes
    assert "was removed" in node.refused


def test_node_that_returns_with_replicas_is_not_removed() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.kill("n2")
    cluster.run(3_000)
    cluster.restart("n2")
    # in the same turn as the messages of the nodes
    cluster.coordinator.receive(CLIENT, m.ChangeNode(70, NodeId("n2"), "remove"))
    cluster.run(500)
    answer = cluster.answer_to(70)
    assert isinstance(answer, m.AdminError)
    assert "is up and holds replicas" in answer.what
    assert answer.effect == EFFECT_NONE
    cluster.run(3_000)
    assert not cluster.nodes["n2"].refused
    assert is_settled(cluster)


def test_just_stopped_node_is_removed_once_marked_down() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.kill("n2")
    assert change(cluster, "remove", "n2") is None
    cluster.run(2_500)
    assert isinstance(cluster.answer_to(70), m.AdminOk)


def test_removal_that_would_lose_rows_is_refused() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.kill("n2")
    cluster.kill("n3")
    cluster.run(3_000)
    answer = change(cluster, "remove", "n2")
    assert isinstance(answer, m.AdminError)
    assert "has no live majority without n2: its rows would be lost" in answer.what


@pytest.mark.parametrize("action", ["remove", "drain"])
def test_node_with_the_only_sound_copies_stays_until_the_repair(action: str) -> None:
    cluster = serving_cluster(*FOUR)
    cluster.damaged = {"n1", "n3", "n4"}
    cluster.kill("n2")
    cluster.run(3_000)
    answer = change(cluster, action, "n2")
    assert isinstance(answer, m.AdminError)
    assert "is damaged on n" in answer.what
    cluster.damaged = set()
    cluster.run(1_000)
    assert isinstance(change(cluster, action, "n2", number=71), m.AdminOk)


def test_second_simultaneous_drain_is_refused() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.coordinator.receive(CLIENT, m.ChangeNode(70, NodeId("n1"), "drain"))
    cluster.ask(m.ChangeNode(71, NodeId("n2"), "drain"))
    assert isinstance(cluster.answer_to(70), m.AdminOk)
    refused = cluster.answer_to(71)
    assert isinstance(refused, m.AdminError)
    assert "without it there would be 2 nodes" in refused.what
    cluster.run_until(lambda: replica_counts(cluster)["n1"] == 0 and is_settled(cluster), ms=60_000)


def test_voter_that_dies_during_move_gets_its_new_replica() -> None:
    cluster = serving_cluster(*FOUR, "n5")
    cluster.ask(SetSettings(60, {"grace_ms": 5_000, "balance": 0}))
    change(cluster, "drain", "n2")
    cluster.run_until(lambda: any(group.info.membership.learners for group in cluster.groups.values()))
    group = next(group for group in cluster.groups.values() if group.info.membership.learners)
    victim = next(voter.node for voter in group.info.membership.voters if voter.node != "n2")
    cluster.kill(victim)
    cluster.run_until(
        lambda: replica_counts(cluster)[victim] == 0 and replica_counts(cluster)["n2"] == 0 and is_settled(cluster),
        ms=90_000,
    )


def test_move_removes_replica_only_above_replica_count() -> None:
    cluster = serving_cluster(*FOUR)
    orders: list[object] = []
    cluster.on_order = lambda node, order: orders.append(order) is None
    change(cluster, "drain", "n2")
    cluster.run_until(lambda: replica_counts(cluster)["n2"] == 0 and is_settled(cluster), ms=60_000)
    kept = [order.voters_min for order in orders if isinstance(order, m.ChangeMember) and order.action == "remove"]
    assert kept
    assert set(kept) == {3}


def test_change_of_node_removed_meanwhile_is_refused() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.ask(SetSettings(60, {"balance": 0}))
    cluster.join("n5")
    cluster.run_until(lambda: "n5" in cluster.state.map.nodes)
    cluster.kill("n5")
    cluster.run_until(lambda: cluster.state.map.nodes[NodeId("n5")].state == NodeState.DOWN, ms=60_000)
    cluster.coordinator.receive(CLIENT, m.ChangeNode(70, NodeId("n5"), "drain"))
    cluster.ask(m.ChangeNode(71, NodeId("n5"), "remove"))
    cluster.run(1_000)
    assert "n5" not in cluster.state.map.nodes
    assert isinstance(cluster.answer_to(71), m.AdminOk)
    refused = cluster.answer_to(70)
    assert isinstance(refused, m.AdminError)
    assert refused.what == "n5 was removed meanwhile"


# Operators -----------------------------------------------------------------------------------------------------------


def test_cancelled_operator_is_rolled_back_and_excluded() -> None:
    cluster = serving_cluster(*FOUR)
    change(cluster, "drain", "n2")
    cluster.run_until(lambda: any(group.info.membership.learners for group in cluster.groups.values()))
    shard = next(group.info.shard for group in cluster.groups.values() if group.info.membership.learners)
    plan = next(plan for plan in cluster.state.operators.values() if plan.shard == shard)
    cluster.ask(m.CancelOperator(90, plan.id))
    cluster.run(1_000)
    assert isinstance(cluster.answer_to(90), m.AdminOk)
    cluster.run_until(lambda: replica_counts(cluster)["n2"] == 1 and is_settled(cluster), ms=60_000)
    cluster.run(5_000)
    assert replica_counts(cluster)["n2"] == 1
    change(cluster, "undrain", "n2", 91)
    change(cluster, "drain", "n2", 92)
    cluster.run_until(lambda: replica_counts(cluster)["n2"] == 0 and is_settled(cluster), ms=60_000)


def test_cancellation_survives_later_cancellation() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    cluster.on_order = drop_commands("learn")
    cluster.join("n4")
    cluster.run_until(lambda: bool(cluster.state.operators))
    cancelled = list(cluster.state.operators.values())
    for number, plan in enumerate(cancelled, 90):
        cluster.ask(m.CancelOperator(number, plan.id))
        cluster.run(100)
        assert isinstance(cluster.answer_to(number), m.AdminOk)
    cluster.run(5_000)
    assert not {plan.shard for plan in cancelled} & {plan.shard for plan in cluster.state.operators.values()}


def test_repair_or_unknown_operator_cannot_be_cancelled() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.wipe("n2")
    cluster.run_until(lambda: bool(cluster.state.operators))
    plan = next(iter(cluster.state.operators.values()))
    assert plan.cause == Cause.LOST
    cluster.ask(m.CancelOperator(90, plan.id))
    cluster.ask(m.CancelOperator(91, 999))
    first, second = cluster.answer_to(90), cluster.answer_to(91)
    assert isinstance(first, m.AdminError)
    assert "restores a missing replica" in first.what
    assert isinstance(second, m.AdminError)
    assert second.what == "there is no operator 999"


@pytest.mark.slow
@pytest.mark.parametrize("stop_after", range(0, 60, 3))
def test_drain_survives_coordinator_restart_at_any_time(stop_after: int) -> None:
    cluster = serving_cluster(*FOUR)
    change(cluster, "drain", "n2")
    for _ in range(stop_after):
        cluster.turn()
    cluster.start_coordinator()
    for node in cluster.nodes.values():
        node.registered = False
    cluster.run_until(lambda: is_settled(cluster) and replica_counts(cluster)["n2"] == 0, ms=60_000)
    cluster.run(3_000)
    assert replicas_of(cluster) == members(cluster)


def test_removed_replica_is_deleted_by_its_group() -> None:
    cluster = serving_cluster(*FOUR)
    change(cluster, "drain", "n2")
    cluster.run_until(lambda: is_settled(cluster) and replica_counts(cluster)["n2"] == 0, ms=60_000)
    cluster.run_until(lambda: not cluster.nodes["n2"].replicas, ms=5_000)
    assert any(isinstance(order, m.NotifyRemovedReplica) for _, order in cluster.sent)


def test_removed_replica_stays_until_majority_knows() -> None:
    """A voter that does not know of the removal may need the removed replica's vote when another voter fails."""
    cluster = serving_cluster(*FOUR)
    cluster.without_membership_change = {"n1", "n3", "n4"}
    change(cluster, "drain", "n2")
    cluster.run_until(lambda: is_settled(cluster) and replica_counts(cluster)["n2"] == 0, ms=60_000)
    cluster.run(2_000)
    assert not any(isinstance(order, m.NotifyRemovedReplica) for _, order in cluster.sent)
    assert cluster.nodes["n2"].replicas
    cluster.without_membership_change.clear()
    cluster.run_until(lambda: not cluster.nodes["n2"].replicas, ms=2_000)


def test_late_command_leaves_no_learner() -> None:
    """The command to add a learner is on its way when the plan is cancelled. It is still valid, so it takes effect."""
    cluster = serving_cluster(*FOUR)
    late: list[m.ChangeMember] = []

    def is_delivered(node: object, order: Message) -> bool:
        if isinstance(order, m.ChangeMember) and order.action == "learn" and not late:
            late.append(order)
            return False
        return True

    cluster.on_order = is_delivered
    change(cluster, "drain", "n2")
    (order,) = late
    change(cluster, "undrain", "n2", 71)
    cluster.run(1_000)
    cluster.groups[order.shard].change(order)
    cluster.run_until(lambda: order.member in cluster.members_of(order.shard), ms=100)
    cluster.run_until(lambda: is_settled(cluster), ms=10_000)


@pytest.mark.parametrize("leaves", ["", "n1", "n4"])
def test_extra_voter_without_plan_is_removed(leaves: str) -> None:
    """The plan was retargeted and has ended, or a command arrived late.

    If a voter fails meanwhile, the extra one replaces it.
    """
    cluster = serving_cluster(*FOUR)
    info = next(
        info for info in cluster.shards_of("default") if not has_voter_on(info, "n4") and has_voter_on(info, "n1")
    )
    new_replica = Member(ReplicaId(900), NodeId("n4"), cluster.nodes["n4"].incarnation)
    for step, action in enumerate(("learn", "promote")):
        cluster.groups[info.shard].change(
            m.ChangeMember(info.shard, info.membership.version + step, action, new_replica)
        )
    if leaves:
        cluster.kill(leaves)
        cluster.run(cluster.state.map.tuning.grace_ms)
    cluster.run_until(lambda: is_settled(cluster), ms=60_000)
    assert has_voter_on(cluster.state.map.shards[info.shard], "n4") is (leaves == "n1")


def test_replica_removed_by_late_command_is_never_readded() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.on_order = drop_commands("promote")
    change(cluster, "drain", "n2")
    cluster.run_until(lambda: any(plan.was_added for plan in cluster.state.operators.values()))
    plan = next(plan for plan in cluster.state.operators.values() if plan.was_added)
    version = cluster.groups[plan.shard].info.membership.version
    cluster.groups[plan.shard].change(m.ChangeMember(plan.shard, version, "remove", plan.new_replica))
    cluster.on_order = lambda node, message: True
    cluster.run_until(lambda: is_settled(cluster) and replica_counts(cluster)["n2"] == 0, ms=60_000)
    assert plan.new_replica.replica not in [replica for _, replica in members(cluster)]


# Plans ---------------------------------------------------------------------------------------------------------------


def test_plan_lists_exactly_the_later_moves() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.ask(m.PlanRequest(40, m.ChangeNode(0, NodeId("n2"), "drain")))
    plan = cluster.answer_to(40)
    assert isinstance(plan, m.PlanAnswer)
    assert {move.source for move in plan.moves} == {"n2"}
    assert len(plan.moves) == replica_counts(cluster)["n2"]
    assert cluster.map.version == plan.version
    assert change(cluster, "drain", "n2", 41, plan=plan.plan) == m.AdminOk(41, plan.version + 1)
    cluster.run_until(lambda: is_settled(cluster) and replica_counts(cluster)["n2"] == 0, ms=60_000)
    now = {info.shard: {voter.node for voter in info.membership.voters} for info in cluster.map.shards}
    assert all(move.target in now[move.shard] for move in plan.moves)


def test_plan_from_older_map_is_refused() -> None:
    cluster = serving_cluster(*FOUR)
    cluster.ask(m.PlanRequest(40, m.ChangeNode(0, NodeId("n2"), "drain")))
    plan = cluster.answer_to(40)
    assert isinstance(plan, m.PlanAnswer)
    cluster.join("n5")
    cluster.run(500)
    answer = change(cluster, "drain", "n2", 41, plan=plan.plan)
    assert isinstance(answer, m.AdminError)
    assert answer.what == "the shard map has changed since the plan was made: make a new plan"


# Weight and zone -----------------------------------------------------------------------------------------------------


def test_configured_weight_survives_node_restart() -> None:
    cluster = serving_cluster(*FOUR)
    change(cluster, "set", "n1", weight=3.0)
    cluster.run_until(lambda: replica_counts(cluster)["n1"] == 12 and is_settled(cluster), ms=60_000)
    cluster.restart("n1")
    cluster.run(2_000)
    info = next(node for node in cluster.map.nodes if node.node == "n1")
    assert (info.weight, info.fixed_weight) == (3.0, True)


def test_new_zones_spread_replicas() -> None:
    cluster = serving_cluster(*FOUR)
    for number, (name, zone) in enumerate([("n1", "a"), ("n2", "a"), ("n3", "b"), ("n4", "c")]):
        change(cluster, "set", name, 100 + number, zone=zone)
    zones = {"n1": "a", "n2": "a", "n3": "b", "n4": "c"}

    def in_separate_zones() -> bool:
        return all(len({zones[voter.node] for voter in info.membership.voters}) == 3 for info in cluster.map.shards)

    cluster.run_until(lambda: in_separate_zones() and is_settled(cluster), ms=90_000)


# Cost -----------------------------------------------------------------------------------------------------------------


def test_leader_changes_cause_no_new_computation(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = serving_cluster(*FOUR)
    computed: list[bool] = []

    def record(index: ReplicaIndex, eligibility: NodeEligibility, *, balance: bool) -> list[replica_targets.Move]:
        computed.append(balance)
        return replica_targets.wanted_moves(index, eligibility, balance=balance)

    monkeypatch.setattr(replicas, "wanted_moves", record)
    for group in list(cluster.groups.values()):
        successor = next(voter for voter in group.info.membership.voters if voter.replica != group.info.leader)
        group.info = msgspec.structs.replace(group.info, leader=successor.replica, term=group.info.term + 1)
        cluster.run(200)
    assert computed == []
    change(cluster, "drain", "n2")
    assert computed


def test_large_cluster_computes_moves_at_intervals(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(replicas, "PLAN_PAUSE_SHARDS", 4)
    monkeypatch.setattr(replicas, "PLAN_PAUSE_MS", 3_000)  # twelve shards: every 9 s
    monkeypatch.setattr("zkv.limits.SHARDS_PER_TURN", 2)
    cluster = serving_cluster(*FOUR)
    change(cluster, "drain", "n2")
    cluster.run_until(lambda: is_settled(cluster) and replica_counts(cluster)["n2"] == 0, ms=90_000)
