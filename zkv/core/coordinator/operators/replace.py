"""Adapts replica plans to the state of shards and nodes, and creates the plans for lost disks (rule 1).

It also activates or recreates the shards in state CREATING. The commands for the steps come from `dispatcher`.
"""

from collections.abc import Callable
from functools import partial
from operator import attrgetter

from msgspec import structs

from zkv.core.coordinator.nodes.node_eligibility import NodeEligibility
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.indexed_map import IndexedMap
from zkv.core.coordinator.state.replace_plan import (
    Cause,
    ReplacePlan,
    extra_learners,
    has_begun,
    keep_recovered,
    next_step,
    retarget,
    roll_back,
    with_new_target,
)
from zkv.core.placement.machines import on_machine_of
from zkv.core.raft.membership import find
from zkv.core.raft.messages import Member, Membership
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.ids import ReplicaId

_replica_of = attrgetter("replica")


def update_replace_plans(changeset: Changeset, eligibility: NodeEligibility) -> None:
    """Keep, retarget, roll back or finish each replica plan, and add plans for members that no plan covers.

    An active shard gets a plan to remove an extra member, or to rebuild a lost voter on a node that stays.
    """
    for plan in changeset.operators():
        _update_plan(changeset, plan, eligibility)
    covered = {member for plan in changeset.operators() for member in plan.old_replicas}
    for info in changeset.shards_among(changeset.committed.irregular | eligibility.shards_with_lost_members()):
        if info.state != ShardState.ACTIVE:
            continue
        for voter in info.membership.voters:
            if voter not in covered and eligibility.is_lost(voter):
                _replace_voter(changeset, info, voter, eligibility)
        too_many = len(info.membership.voters) > changeset.replicas_of(info)
        if info.membership.learners or too_many:
            plans = tuple(changeset.operators_of(info.shard))
            for learner in extra_learners(info, plans):
                _remove_extra_member(changeset, info, learner)
            if too_many and not plans:
                _remove_extra_member(changeset, info, max(info.membership.voters, key=_replica_of))


def _update_plan(changeset: Changeset, plan: ReplacePlan, eligibility: NodeEligibility) -> None:
    """Keep, retarget, roll back or finish one plan, by the state of its shard and nodes. It performs no step."""
    info = changeset.shard(plan.shard)
    if info is None or info.state != ShardState.ACTIVE:
        changeset.finish(plan)
        return
    wanted = changeset.replicas_of(info)
    if _is_achieved(plan, info, wanted) or next_step(plan, info.membership, wanted=wanted).step == "done":
        changeset.finish(plan)  # a learner that is left over is removed by `update_replace_plans`
        return
    if find(info.membership, plan.new_replica.replica) is not None:
        plan = structs.replace(plan, was_added=True)
    after = (
        _advance_rollback(changeset, plan, info, eligibility)
        if plan.rolling_back
        else _advance(changeset, plan, info, eligibility)
    )
    if after is None:
        changeset.finish(plan)
    else:
        changeset.put_operator(after)


def _is_achieved(plan: ReplacePlan, info: ShardDescriptor, wanted: int) -> bool:
    """Whether the plan has nothing left to achieve: no old replica is a voter, or a growing shard has enough.

    The first case does not count for a rollback, which may still have to remove a learner.
    """
    voters = info.membership.voters
    if plan.cause == Cause.GROW:
        return len(voters) >= wanted
    return not plan.rolling_back and not any(member in voters for member in plan.old_replicas)


def _advance(
    changeset: Changeset, plan: ReplacePlan, info: ShardDescriptor, eligibility: NodeEligibility
) -> ReplacePlan | None:
    """Return the plan that continues this one, possibly rolled back or with a new target. None: the plan ends."""
    members = info.membership
    plan = _with_current_cause(_keep_recovered_voter(plan, members, eligibility), eligibility)
    plan = _use_voter_on_target_node(plan, members, eligibility)
    # A removed replica id is never added again (rule 1). A command older than the plan may have removed it.
    was_removed = plan.was_added and find(members, plan.new_replica.replica) is None
    if was_removed or eligibility.is_lost(plan.new_replica):
        return _replace_lost_target(changeset, plan, info, eligibility)
    started = has_begun(plan, members)
    if not started and not _is_wanted(plan, members, eligibility):
        return None
    if not plan.cause.is_repair:
        failed = _other_failed_voter(changeset, plan, members, eligibility)
        if failed is not None:
            return retarget(plan, *failed) if started else None
    if eligibility.is_dead(plan.new_replica.node) or (not started and not eligibility.receives(plan.new_replica.node)):
        return _pick_other_target(changeset, plan, info, eligibility, started=started)
    if not _is_wanted(plan, members, eligibility):
        return _cancel_started(plan, members)
    return plan


def _advance_rollback(
    changeset: Changeset, plan: ReplacePlan, info: ShardDescriptor, eligibility: NodeEligibility
) -> ReplacePlan | None:
    """Return the plan that continues a rollback: normally the same plan.

    If a voter has failed meanwhile and the added replica is usable, the returned plan keeps that replica in place of
    the failed voter.
    """
    target = plan.target
    removal = eligibility.removal_cause(target)  # a replica on a draining node is usable until it is replaced
    is_usable = find(info.membership, target.replica) is not None and (removal is None or not removal.cause.is_repair)
    failed = _other_failed_voter(changeset, plan, info.membership, eligibility)
    if failed is None or not is_usable:
        return plan
    # A node holds one replica of a shard, so a learner beside a remaining voter would never catch up.
    others = [voter.node for voter in info.membership.voters if voter not in (target, failed[0])]
    return plan if target.node in others else retarget(plan, *failed)


def _keep_recovered_voter(plan: ReplacePlan, members: Membership, eligibility: NodeEligibility) -> ReplacePlan:
    """Return the plan changed to keep a voter that a late message wrongly reported as lost, or else as it is.

    The replacement is dropped. A node cannot hold two replicas of a shard, so it would never catch up.
    """
    if plan.cause != Cause.LOST or plan.new_replica in members.voters:
        return plan
    voters = [old for old in plan.old_replicas if old in members.voters]
    found = [voter for voter in voters if not eligibility.is_lost(voter) and not eligibility.is_dead(voter.node)]
    return keep_recovered(plan, found[-1]) if found and len(found) < len(voters) else plan


def _use_voter_on_target_node(plan: ReplacePlan, members: Membership, eligibility: NodeEligibility) -> ReplacePlan:
    """Complete a repair with the voter that its target node has already, if it has one.

    An earlier plan, which was lost with the map, may have added that voter.

    A node cannot hold two replicas of a shard, so the plan's own new replica would never catch up.
    """
    if not plan.cause.is_repair or plan.new_replica in members.voters:
        return plan
    for voter in members.voters:
        if voter.node == plan.new_replica.node and voter not in plan.old_replicas and not eligibility.is_lost(voter):
            return structs.replace(with_new_target(plan, voter), was_added=True)
    return plan


def _with_current_cause(plan: ReplacePlan, eligibility: NodeEligibility) -> ReplacePlan:
    """Return the plan with its current cause: a draining node may have failed meanwhile."""
    removal = eligibility.removal_cause(plan.source)
    if removal is None or removal.cause == plan.cause or plan.cause in (Cause.LOST, Cause.ORPHAN, Cause.GROW):
        return plan
    return structs.replace(plan, cause=removal.cause, why=removal.why)


def _is_wanted(plan: ReplacePlan, members: Membership, eligibility: NodeEligibility) -> bool:
    """Whether the cause of the plan still exists."""
    match plan.cause:
        case Cause.LOST:  # false if a late message had wrongly reported the voter as lost
            return any(
                eligibility.removal_cause(member) is not None
                for member in plan.old_replicas
                if member in members.voters
            )
        case Cause.DEAD | Cause.DRAIN:
            return eligibility.removal_cause(plan.source) is not None
        case Cause.BALANCE:
            return eligibility.changeset.tuning.balance
        case Cause.ORPHAN | Cause.GROW | Cause.REQUESTED:
            return True


def _other_failed_voter(
    changeset: Changeset, plan: ReplacePlan, members: Membership, eligibility: NodeEligibility
) -> tuple[Member, Cause, str] | None:
    """Return a lost or dead voter of the shard that no plan replaces, with the cause and its text, or None."""
    others = (
        other_plan
        for other_plan in changeset.operators_of(plan.shard)
        if other_plan.id != plan.id and not other_plan.rolling_back
    )
    covered = {member for old in others for member in old.old_replicas}
    for voter in members.voters:
        if voter in plan.old_replicas or voter == plan.target or voter in covered:
            continue
        removal = eligibility.removal_cause(voter)
        if removal is not None and removal.cause.is_repair:
            return voter, removal.cause, removal.why
    return None


def _cancel_started(plan: ReplacePlan, members: Membership) -> ReplacePlan | None:
    """Return the rollback of a started plan that is not wanted any more, or the plan if it should finish.

    A move for balance finishes, and so does the replacement of a dead node's replica once it is a voter.
    """
    if plan.cause == Cause.BALANCE or (plan.cause == Cause.DEAD and plan.new_replica in members.voters):
        return plan
    return roll_back(plan, members) or plan


def _replace_lost_target(
    changeset: Changeset, plan: ReplacePlan, info: ShardDescriptor, eligibility: NodeEligibility
) -> ReplacePlan | None:
    """Return the plan that follows after its new replica was lost. None: the plan ends.

    A repair gets another new replica, on the same node if that node stays. Other plans are rolled back.
    """
    if not plan.cause.is_repair:
        return roll_back(plan, info.membership) or plan
    node = changeset.node(plan.new_replica.node)
    if node is not None and eligibility.keeps_replicas(node):
        return with_new_target(plan, changeset.new_member(node))
    return _pick_other_target(changeset, plan, info, eligibility, started=True)


def _pick_other_target(
    changeset: Changeset, plan: ReplacePlan, info: ShardDescriptor, eligibility: NodeEligibility, *, started: bool
) -> ReplacePlan | None:
    """Return the plan that follows when its target node is unusable. None: the plan ends.

    A started repair gets another node. If there is none, the repair ends, unless its new replica is a voter already.
    Other started plans are rolled back. A plan that has not started ends, unless it is a repair whose node may still
    return.
    """
    if not started:
        # A node that came back empty and failed again gets its replica if it returns within the grace period.
        node = changeset.node(plan.new_replica.node)
        return plan if plan.cause.is_repair and node is not None and eligibility.keeps_replicas(node) else None
    if not plan.cause.is_repair:
        return roll_back(plan, info.membership) or plan
    # Each plan needs a node of its own: nodes that other plans of the shard have chosen are excluded.
    target = eligibility.pick_target(
        info,
        [other_plan.new_replica.node for other_plan in changeset.operators_of(plan.shard) if other_plan.id != plan.id],
    )
    if target is not None:
        return with_new_target(plan, changeset.new_member(target))
    return plan if plan.new_replica in info.membership.voters else None


def _replace_voter(changeset: Changeset, info: ShardDescriptor, voter: Member, eligibility: NodeEligibility) -> None:
    """Add a plan that rebuilds a lost voter on its own node, unless the node is leaving.

    For a node that is leaving, `replica_targets` chooses another node.
    """
    node = changeset.node(voter.node)
    if node is None or not eligibility.keeps_replicas(node):
        return
    same_disk = node.incarnation == voter.incarnation
    why = "the node came back without the replica" if same_disk else "the node came back with a new data directory"
    changeset.put_operator(ReplacePlan(changeset.new_operator(), info.shard, (voter,), changeset.new_member(node), why))


def _remove_extra_member(changeset: Changeset, info: ShardDescriptor, member: Member) -> None:
    why = "no plan needs it any more"
    staying = next(voter for voter in info.membership.voters if voter != member)
    plan = ReplacePlan(changeset.new_operator(), info.shard, (member,), staying, why, Cause.ORPHAN)
    changeset.put_operator(structs.replace(plan, was_added=True, rolling_back=True))


def update_creating_shards(
    changeset: Changeset,
    shard_map: IndexedMap,
    eligibility: NodeEligibility,
    is_reported: Callable[[Member], bool],
    skipped: int,
) -> None:
    """Activate or recreate each CREATING shard that is ready for it. See `update_creating_shard`."""
    for info in shard_map.in_state(ShardState.CREATING):
        current = changeset.shard(info.shard)
        assert current is not None, "a shard that is being created is in the map"
        update_creating_shard(changeset, current, eligibility, is_reported, skipped)


def update_creating_shard(
    changeset: Changeset,
    info: ShardDescriptor,
    eligibility: NodeEligibility,
    has_reported: Callable[[Member], bool],
    skipped: int,
) -> None:
    """Make a CREATING shard ACTIVE once every voter is created, or a majority is and the others are declared dead.

    The shard serves from its first election on, so it may hold acknowledged writes while the map still says CREATING.
    The shard is therefore recreated only if a majority of the disks is lost, never because nodes do not answer (promise
    1). It also becomes ACTIVE late: a missing voter of a CREATING shard can still be created. A missing voter of an
    ACTIVE shard can only be replaced, which needs a majority of the others.

    `skipped`: how many versions a recreated shard skips, because the lost one may have given them (rule 37).
    """
    voters = info.membership.voters
    failed = [voter for voter in voters if eligibility.is_permanently_lost(voter)]
    if len(voters) - len(failed) < majority(len(voters)):
        _recreate_shard(changeset, structs.replace(info, range_version=info.range_version + skipped), eligibility)
        return
    created = [voter for voter in voters if voter not in failed and has_reported(voter)]
    unavailable = [voter for voter in voters if eligibility.is_lost(voter) or eligibility.is_dead(voter.node)]
    if len(created) >= majority(len(voters)) and all(voter in created or voter in unavailable for voter in voters):
        changeset.put_shard(structs.replace(info, state=ShardState.ACTIVE))


def _recreate_shard(changeset: Changeset, info: ShardDescriptor, eligibility: NodeEligibility) -> None:
    """Replace the shard by one with a new id and new replicas, once there are enough nodes.

    Leftover replicas of the old shard are deleted when they are reported.
    """
    up = {node.node: node for node in changeset.nodes() if node.accepts_replicas}
    voters = info.membership.voters
    if len(up) < len(voters):
        return
    targets = [voter.node for voter in voters if voter.node in up]
    for position, voter in enumerate(voters):
        if voter.node not in up:
            spare = sorted(up.keys() - set(targets))
            targets.insert(position, min(spare, key=partial(on_machine_of, others=targets)))
    members = tuple(changeset.new_member(up[target]) for target in targets)
    changeset.drop_shard(info.shard)
    recreated = structs.replace(info, shard=changeset.new_shard(), membership=Membership(1, members))
    # The new Raft group starts at term 0. The old term would outrank its leaders (rule 24).
    changeset.put_shard(structs.replace(recreated, leader=ReplicaId(0), term=0))
