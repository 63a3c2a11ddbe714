"""Plans that replace replicas step by step. They are replicated, resumable and listed by `zkv operators`.

A plan stores its goal, not its progress. The next step follows from the shard's membership in the map, so a new leader
continues at the right step.

Each step is a command with the membership version that it was decided on. The shard's leader refuses it if the version
has changed (rule 24).

Leftovers, such as the data of a removed replica or a late learner, are no part of the plan: see `ReplicaReports`.
"""

from collections.abc import Callable
from enum import IntEnum
from typing import Literal, NamedTuple

from msgspec import structs

from zkv.core.coordinator.state.merge_plan import MergePlan
from zkv.core.coordinator.state.split_plan import SplitPlan
from zkv.core.message import Message
from zkv.core.protocol.messages import ChangeMember, TransferLeader
from zkv.core.raft.membership import find
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.ids import NodeId, ShardId

ReplaceStep = Literal["learn", "promote", "transfer", "remove", "done"]


class Cause(IntEnum):
    """Why a plan was created. The numbers are the wire format."""

    LOST = 0  # the replica's disk is lost (rule 1)
    DEAD = 1  # the node was removed, or down for longer than the grace period
    DRAIN = 2  # the node is being drained
    BALANCE = 3  # another node holds less than its fair share
    ORPHAN = 4  # a learner without a plan, added by a late command
    GROW = 5  # the shard has fewer replicas than its table wants; none is removed
    REQUESTED = 6  # an administrator has named the target

    @property
    def is_repair(self) -> bool:
        """Whether the plan restores missing redundancy. Such a plan removes no healthy replica."""
        return self in (Cause.LOST, Cause.DEAD, Cause.GROW)

    @property
    def rank(self) -> tuple[bool, int]:
        """Sort key: the smallest rank runs first: repairs, then requested moves."""
        return not self.is_repair, -1 if self is Cause.REQUESTED else int(self)


class ReplacePlan(Message, frozen=True, gc=False):
    """Replace replicas of one shard by a new replica with a new id (rule 1).

    The new replica is added as a learner, promoted once it has caught up, and then the old ones are removed. The shard
    has one voter more during the change, never one fewer (rule 11).

    `old_replicas`: the replica to replace, and earlier new replicas of this plan that were lost. Empty if the shard
    only gets one more replica. `was_added`: the new replica was a member; once removed, it is never added again.
    `rolling_back`: the plan runs backwards: `old_replicas` are removed, `new_replica` stays.
    """

    id: int
    shard: ShardId
    old_replicas: tuple[Member, ...]
    new_replica: Member
    why: str
    cause: Cause = Cause.LOST
    was_added: bool = False
    rolling_back: bool = False

    @property
    def source(self) -> Member:
        """The replica that the plan was created to replace, or the new replica if there is none.

        A rollback exchanges the two roles, so the original replica is then `new_replica`, and stays.
        """
        return self.new_replica if self.rolling_back or not self.old_replicas else self.old_replicas[0]

    @property
    def target(self) -> Member:
        """The replica that the plan was created to add."""
        return self.old_replicas[-1] if self.rolling_back else self.new_replica


class NextStep(NamedTuple):
    """The next step of a plan, and the member that it changes."""

    step: ReplaceStep
    member: Member


def next_step(plan: ReplacePlan, membership: Membership, leader: int = 0, wanted: int = 0) -> NextStep:
    """Return the next step, given the last reported membership and leader.

    No voter is removed while the shard has `wanted` voters or fewer. An earlier command may have removed another voter.
    The plan then counts as done, and the schedulers create a new one if necessary.
    """
    if plan.rolling_back and plan.new_replica not in membership.voters:
        return NextStep("done", plan.new_replica)  # the replica to keep was removed before the rollback began
    for learner in membership.learners:
        if learner in plan.old_replicas:  # a learner does not count for the quorum, so it is removed first
            return NextStep("remove", learner)
    if plan.new_replica in membership.learners:
        return NextStep("promote", plan.new_replica)
    if plan.new_replica not in membership.voters:
        return NextStep("learn", plan.new_replica)
    for voter in membership.voters:
        if voter in plan.old_replicas and len(membership.voters) > wanted:
            return NextStep("transfer" if voter.replica == leader else "remove", voter)
    return NextStep("done", plan.new_replica)


def has_begun(plan: ReplacePlan, membership: Membership) -> bool:
    """Whether the plan has changed the shard's membership, or has nothing left to do."""
    return next_step(plan, membership).step != "learn"


def order_for(plan: ReplacePlan, info: ShardDescriptor, wanted: int = 0) -> ChangeMember | TransferLeader | None:
    """Return the command for the next step. None: the plan is done. `wanted`: see `next_step`.

    A healthy replica is removed only while all others are live and caught up.
    """
    step, member = next_step(plan, info.membership, info.leader, wanted)
    if step == "done":
        return None
    if step == "transfer":
        return TransferLeader(info.shard, plan.new_replica.replica)
    is_of_use = step == "remove" and (plan.rolling_back or not plan.cause.is_repair)
    kept = len(info.membership.voters) - 1 if is_of_use and member in info.membership.voters else 0
    return ChangeMember(info.shard, info.membership.version, step, member, kept)


def with_new_target(plan: ReplacePlan, new_replica: Member) -> ReplacePlan:
    """Return the plan with another new replica, after the last one was lost."""
    return structs.replace(
        plan, old_replicas=(*plan.old_replicas, plan.new_replica), new_replica=new_replica, was_added=False
    )


def keep_recovered(plan: ReplacePlan, recovered: Member) -> ReplacePlan:
    """Return the plan after a replica that was considered lost came back. That replica is kept."""
    return structs.replace(
        plan,
        old_replicas=tuple(old for old in plan.old_replicas if old != recovered),
        new_replica=recovered,
        was_added=True,
    )


def roll_back(plan: ReplacePlan, membership: Membership) -> ReplacePlan | None:
    """Return the plan in reverse: the new replica is removed again. None: no old replica is left as a voter.

    A plan that is being rolled back already is returned as it is.
    """
    if plan.rolling_back:
        return plan
    kept_replica = next((member for member in plan.old_replicas if member in membership.voters), None)
    if kept_replica is None:
        return None
    extra = (*(member for member in plan.old_replicas if member != kept_replica), plan.new_replica)
    return structs.replace(plan, old_replicas=extra, new_replica=kept_replica, was_added=True, rolling_back=True)


def retarget(plan: ReplacePlan, failed: Member, cause: Cause, why: str) -> ReplacePlan:
    """Return the plan changed so that the replica that it adds replaces the `failed` voter instead.

    A rollback ends by this.
    """
    return structs.replace(
        plan, old_replicas=(failed,), new_replica=plan.target, cause=cause, why=why, rolling_back=False
    )


def extra_learners(info: ShardDescriptor, plans: tuple[ReplacePlan, ...]) -> tuple[Member, ...]:
    """Return the learners that no plan of the shard names."""
    named = {member for plan in plans for member in (*plan.old_replicas, plan.new_replica)}
    return tuple(member for member in info.membership.learners if member not in named)


def describe_plan(plan: ReplacePlan) -> str:
    """Return the log line for the plan."""
    if plan.rolling_back:
        what = f"removing replica {plan.target.replica} on {plan.target.node}"
        return f"shard {plan.shard}: {what}, keeping {plan.new_replica.replica}: {plan.why}"
    where = f"replica {plan.new_replica.replica} on {plan.new_replica.node}"
    if not plan.old_replicas:
        return f"shard {plan.shard}: adding {where}: {plan.why}"
    return f"shard {plan.shard}: replacing {plan.old_replicas[-1].replica} by {where}: {plan.why}"


class OperatorRow(NamedTuple):
    """One row of `zkv operators`.

    `step`: the next step. `on`: the node that it changes. `source`: the node that loses the replica. `id`: the argument
    of `zkv operators cancel`; 0: it cannot be cancelled.
    """

    kind: str
    shard: ShardId
    step: str
    on: NodeId | None
    why: str
    id: int = 0
    source: NodeId | None = None


def operator_row(plan: ReplacePlan, info: ShardDescriptor | None, *, waits: bool = False) -> OperatorRow:
    """Return the row of a replica plan. `waits` is true if the limit of plans for each node delays it."""
    step: str = "done"
    if info is not None:
        step = next_step(plan, info.membership, info.leader).step
        if find(info.membership, plan.new_replica.replica) is None and waits:
            step = "wait"
    if not plan.old_replicas:
        return OperatorRow("add-replica", plan.shard, step, plan.target.node, plan.why, plan.id)
    kind = "undo-replace" if plan.rolling_back else "replace-replica"
    return OperatorRow(kind, plan.shard, step, plan.target.node, plan.why, plan.id, plan.source.node)


def split_row(plan: SplitPlan, child: ShardDescriptor | None, is_known: Callable[[Member], bool]) -> OperatorRow:
    """Return the row of a split plan. After the split it shows the first node without a reported new replica."""
    if not plan.is_applied or child is None:
        return OperatorRow("split-shard", plan.shard, "abandon" if plan.abandon else "split", None, plan.why, plan.id)
    waited = next((voter.node for voter in child.membership.voters if not is_known(voter)), None)
    return OperatorRow("split-shard", plan.shard, "settle", waited, plan.why)


def merge_row(plan: MergePlan) -> OperatorRow:
    """Return the row of a merge plan."""
    step = "abandon" if plan.abandon else "merge"
    return OperatorRow("merge-shard", plan.merge.target, step, None, plan.why, plan.id)


def shard_state_row(info: ShardDescriptor, waiting_for: NodeId | None) -> OperatorRow | None:
    """Return the row of a shard that is being created or dropped. None: it is active.

    There is no plan for these: the shard's state in the map is enough.
    """
    if info.state == ShardState.CREATING:
        return OperatorRow("create-shard", info.shard, "create", waiting_for, "its table was created")
    if info.state == ShardState.DROPPING:
        return OperatorRow("drop-shard", info.shard, "drop", waiting_for, "its table was dropped")
    return None
