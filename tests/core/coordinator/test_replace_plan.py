"""Replica plans, resumed from each step at which they can be interrupted."""

import pytest
from msgspec import structs

from tests.core.coordinator.builders import member, membership, node, shard, snapshot, table
from zkv.core.coordinator.nodes.node_eligibility import NodeEligibility
from zkv.core.coordinator.operators.replace import update_replace_plans
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.indexed_map import IndexedMap
from zkv.core.coordinator.state.replace_plan import (
    Cause,
    ReplacePlan,
    extra_learners,
    next_step,
    operator_row,
    order_for,
    retarget,
    roll_back,
    shard_state_row,
    with_new_target,
)
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.messages import ChangeMember, TransferLeader
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.descriptor import ShardState
from zkv.core.shardmap.messages import NodeAdminState, NodeState
from zkv.ids import NodeId, ReplicaId, ShardId

FRESH = member(9, "n3", 333)
PLAN = ReplacePlan(1, ShardId(1), (member(3),), FRESH, "lost")


class Group:
    """The membership of a shard, changed only by commands with the expected version."""

    def __init__(self, start: Membership) -> None:
        self.members = start

    def apply(self, order: ChangeMember) -> bool:
        if order.expected != self.members.version:
            return False
        voters, learners = self.members.voters, self.members.learners
        match order.action:
            case "learn":
                learners = (*learners, order.member)
            case "promote":
                learners = tuple(learner for learner in learners if learner != order.member)
                voters = (*voters, order.member)
            case _:
                voters = tuple(voter for voter in voters if voter != order.member)
                learners = tuple(learner for learner in learners if learner != order.member)
        self.members = Membership(self.members.version + 1, voters, learners)
        return True


def run(plan: ReplacePlan, group: Group, steps_max: int = 20) -> list[str]:
    """Run the plan until it is done. Return its steps."""
    steps: list[str] = []
    while order := order_for(plan, shard(1, members=group.members)):
        assert len(steps) < steps_max
        assert isinstance(order, ChangeMember)
        assert group.apply(order)
        steps.append(f"{order.action} {order.member.replica}")
    return steps


def test_old_replica_is_removed_after_new_one_is_promoted() -> None:
    group = Group(membership(4))
    assert run(PLAN, group) == ["learn 9", "promote 9", "remove 3"]
    assert group.members == Membership(7, (member(1), member(2), FRESH))


@pytest.mark.parametrize("done", [0, 1, 2, 3])
def test_plan_resumed_after_any_step_continues(done: int) -> None:
    group, steps = Group(membership(4)), ["learn 9", "promote 9", "remove 3"]
    for _ in range(done):
        order = order_for(PLAN, shard(1, members=group.members))
        assert order is not None
        group.apply(order)
    assert run(PLAN, group) == steps[done:]
    assert next_step(PLAN, group.members).step == "done"
    assert group.members.version == 7


@pytest.mark.parametrize("done", [0, 1, 2])
def test_late_or_repeated_command_has_no_effect(done: int) -> None:
    group = Group(membership(4))
    for _ in range(done):
        order = order_for(PLAN, shard(1, members=group.members))
        assert order is not None
        assert group.apply(order)
        assert not group.apply(order)
    stale = order_for(PLAN, shard(1, members=membership(3)))
    assert stale is not None
    assert not group.apply(stale)


@pytest.mark.parametrize(("done", "steps"), [
    (0, ["learn 10", "promote 10", "remove 3"]),
    (1, ["remove 9", "learn 10", "promote 10", "remove 3"]),
    (2, ["learn 10", "promote 10", "remove 3", "remove 9"]),
    (3, ["learn 10", "promote 10", "remove 9"]),
])  # fmt: skip
def test_new_replica_lost_after_any_step_is_replaced(done: int, steps: list[str]) -> None:
    group = Group(membership(4))
    for _ in range(done):
        order = order_for(PLAN, shard(1, members=group.members))
        assert order is not None
        group.apply(order)
    again = with_new_target(PLAN, member(10, "n3", 444))
    assert run(again, group) == steps
    assert set(group.members.voters) == {member(1), member(2), member(10, "n3", 444)}
    assert group.members.learners == ()


def test_no_step_reduces_live_voters() -> None:
    group = Group(membership(4))
    while order := order_for(PLAN, shard(1, members=group.members)):
        group.apply(order)
        live = [voter for voter in group.members.voters if voter not in PLAN.old_replicas]
        assert len(live) > len(group.members.voters) // 2


# Moves of healthy replicas, and their rollback ------------------------------------------------------------------------

MOVE = ReplacePlan(2, ShardId(1), (member(1),), FRESH, "n1 is being drained", Cause.DRAIN)


@pytest.mark.parametrize(("done", "steps"), [(0, []), (1, ["remove 9"]), (2, ["remove 9"]), (3, [])])
def test_rollback_after_any_step_leaves_three_voters(done: int, steps: list[str]) -> None:
    group = Group(membership(4))
    for _ in range(done):
        order = order_for(MOVE, shard(1, members=group.members))
        assert isinstance(order, ChangeMember)
        group.apply(order)
    back = (
        roll_back(MOVE, group.members)
        if done < 3
        else structs.replace(MOVE, old_replicas=(FRESH,), new_replica=member(1), rolling_back=True)
    )
    assert back is not None
    assert (back.source, back.target) == (member(1), FRESH)
    assert run(back, group) == steps, "after the last step the old replica is removed, and is never added again"
    assert len(group.members.voters) == 3
    assert group.members.learners == ()


def test_leader_is_transferred_before_its_removal() -> None:
    members = Membership(6, (member(1), member(2), member(3), FRESH))
    led = shard(1, members=members, leader=1)
    assert order_for(MOVE, led) == TransferLeader(ShardId(1), FRESH.replica)
    assert order_for(MOVE, shard(1, members=members, leader=2)) == ChangeMember(ShardId(1), 6, "remove", member(1), 3)
    lost = structs.replace(MOVE, cause=Cause.LOST)
    assert order_for(lost, shard(1, members=members, leader=2)) == ChangeMember(ShardId(1), 6, "remove", member(1), 0)
    back = roll_back(MOVE, members)
    assert back is not None
    assert order_for(back, shard(1, members=members, leader=2)) == ChangeMember(ShardId(1), 6, "remove", FRESH, 3)


def test_plan_removes_no_voter_below_replica_count() -> None:
    """A removal that an earlier state of the plan had ordered removed another voter."""
    three = Membership(7, (member(1), member(2), FRESH))
    for plan in (MOVE, structs.replace(MOVE, cause=Cause.LOST), roll_back(MOVE, three)):
        assert plan is not None
        assert order_for(plan, shard(1, members=three), wanted=3) is None
        assert next_step(plan, three, wanted=3).step == "done"
        four = Membership(7, (*three.voters, member(3)))
        assert order_for(plan, shard(1, members=four), wanted=3) is not None


def test_started_plan_is_retargeted_to_failed_voter() -> None:
    members = Membership(5, (member(1), member(2), member(3)), (FRESH,))
    other = retarget(MOVE, member(3), Cause.DEAD, "n3 failed")
    group = Group(members)
    assert run(other, group) == ["promote 9", "remove 3"]
    assert set(group.members.voters) == {member(1), member(2), FRESH}


def test_learner_without_plan_is_extra() -> None:
    members = Membership(5, (member(1), member(2), member(3)), (FRESH, member(8)))
    assert extra_learners(shard(1, members=members), (MOVE,)) == (member(8),)
    assert extra_learners(shard(1, members=members), ()) == (FRESH, member(8))


def test_operator_row_shows_next_step() -> None:
    assert operator_row(PLAN, shard(1, members=membership(4))) == ("replace-replica", 1, "learn", "n3", "lost", 1, "n3")
    learning = Membership(5, (member(1), member(2), member(3)), (FRESH,))
    assert operator_row(PLAN, shard(1, members=learning)).step == "promote"
    assert operator_row(PLAN, None).step == "done"


def test_creating_and_dropping_shards_are_listed() -> None:
    creating, dropping = (shard(1, state=state) for state in (ShardState.CREATING, ShardState.DROPPING))
    assert shard_state_row(creating, NodeId("n2")) == (
        "create-shard",
        1,
        "create",
        "n2",
        "its table was created",
        0,
        None,
    )
    assert shard_state_row(dropping, None) == ("drop-shard", 1, "drop", None, "its table was dropped", 0, None)
    assert shard_state_row(shard(1), None) is None


def test_member_identity_includes_data_directory() -> None:
    other_folder = Member(ReplicaId(9), NodeId("n3"), 334)
    assert next_step(PLAN, Membership(5, (member(1), member(2), member(3)), (other_folder,))).step == "learn"


def test_rolled_back_plan_keeps_replica_on_draining_node_for_failed_voter() -> None:
    """The node is only being drained, so its replica is usable until another one replaces it."""
    fresh = member(9, "n4", 104)
    back = ReplacePlan(1, ShardId(1), (fresh,), member(1), "n1 is being drained", Cause.DRAIN, True, rolling_back=True)
    nodes = [structs.replace(node(f"n{number}"), incarnation=100 + number) for number in range(1, 5)]
    nodes[1] = structs.replace(nodes[1], state=NodeState.DOWN)
    nodes[3] = structs.replace(nodes[3], admin_state=NodeAdminState.DRAINING)
    members = Membership(5, (member(1), member(2), member(3), fresh))
    state = CoordinatorState()
    state.map = IndexedMap(snapshot(1, tables=(table(1),), nodes=tuple(nodes), shards=(shard(1, members=members),)))
    state.operators[1] = back
    changeset = Changeset(state)
    update_replace_plans(changeset, NodeEligibility(changeset, (), (NodeId("n2"),)))
    (plan,) = changeset.operators()
    assert (plan.rolling_back, plan.old_replicas, plan.new_replica) == (False, (member(2),), fresh)


@pytest.mark.parametrize("learners", [(), (member(10, "n3", 333),)])
def test_lost_disk_is_replaced_by_the_voter_that_a_lost_plan_has_added(learners: tuple[Member, ...]) -> None:
    nodes = [structs.replace(node(f"n{number}"), incarnation=100 + number) for number in (1, 2)]
    nodes.append(structs.replace(node("n3"), incarnation=333))
    group = Group(Membership(5, (member(1), member(2), member(3), FRESH), learners))
    state = CoordinatorState()
    shards = (shard(1, members=group.members),)
    state.map = IndexedMap(snapshot(1, tables=(table(1),), nodes=tuple(nodes), shards=shards))
    state.operators[1] = structs.replace(PLAN, new_replica=member(10, "n3", 333))
    changeset = Changeset(state)
    update_replace_plans(changeset, NodeEligibility(changeset, (), ()))
    (plan,) = changeset.operators()
    run(plan, group)
    assert (group.members.voters, group.members.learners) == ((member(1), member(2), FRESH), ())
