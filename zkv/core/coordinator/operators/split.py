"""Split plans: creation, renewal and completion."""

from collections.abc import Callable, Iterable

from msgspec import structs

from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.merge_plan import shards_in_merge
from zkv.core.coordinator.state.split_plan import SplitPlan, can_never_apply
from zkv.core.raft.messages import Member, Membership
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shard.split import Split, right_of


def plan_split(changeset: Changeset, info: ShardDescriptor, at: bytes, why: str) -> SplitPlan | None:
    """Add and return a plan that splits the shard at this partition key.

    Return None if `can_split` is False, the shard is in a merge, or the map is full. The caller has checked that the
    key lies inside the shard, and that no other split of the shard is planned.
    """
    if not can_split(changeset, info) or info.shard in shards_in_merge(changeset.merges()) or not changeset.has_room():
        return None
    plan = SplitPlan(changeset.new_operator(), info.shard, _entry(changeset, info, at), why)
    changeset.put_split(plan)
    return plan


def update_descriptors(changeset: Changeset, descriptors: Iterable[ShardDescriptor]) -> None:
    """Write the descriptors that nodes reported. After a split or merge, also add or drop the other shard.

    Only a plan changes a range. A changed range without a plan is ignored: it would leave a gap in the map.
    """
    splits = {plan.shard: plan for plan in changeset.splits() if not plan.is_applied}
    merges = {plan.merge.target: plan for plan in changeset.merges()}
    for info in descriptors:
        current = changeset.shard(info.shard)
        if current is None:
            continue  # the shard has just been merged into another
        if (info.start, info.end) != (current.start, current.end):
            split, merge = splits.get(info.shard), merges.get(info.shard)
            if merge is not None and info.end == merge.merge.end and current.end == merge.merge.at:
                changeset.drop_shard(merge.merge.source)
                changeset.finish_merge(merge)
            elif split is not None:
                changeset.put_shard(right_of(current, split.split))
                changeset.put_split(structs.replace(split, is_applied=True))
            else:
                continue
        changeset.put_shard(info)


def update_split_plans(changeset: Changeset, has_reported: Callable[[Member], bool]) -> None:
    """Finish the split plans whose new replicas all exist or whose shard is gone, and renew outdated ones.

    `has_reported` tells whether the node of a replica has reported it.
    """
    for plan in changeset.splits():
        parent, child = changeset.shard(plan.shard), changeset.shard(plan.split.shard)
        if parent is None:
            changeset.finish_split(plan)
        elif plan.is_applied:
            if _is_complete(child, has_reported):
                changeset.finish_split(plan)
        elif can_never_apply(plan, parent):
            _renew_plan(changeset, plan, parent)


def _renew_plan(changeset: Changeset, plan: SplitPlan, parent: ShardDescriptor) -> None:
    """Give an outdated split plan a new entry if the shard can split now, or finish it if it is abandoned."""
    if plan.abandon:
        changeset.finish_split(plan)
    elif can_split(changeset, parent):
        changeset.put_split(structs.replace(plan, split=_entry(changeset, parent, plan.split.at)))


def _is_complete(child: ShardDescriptor | None, has_reported: Callable[[Member], bool]) -> bool:
    return child is None or child.state != ShardState.ACTIVE or all(map(has_reported, child.membership.voters))


def can_split(changeset: Changeset, info: ShardDescriptor) -> bool:
    """Whether the shard is active, and has no learner and exactly as many voters as its table wants."""
    members = info.membership
    return (
        info.state == ShardState.ACTIVE and not members.learners and len(members.voters) == changeset.replicas_of(info)
    )


def _entry(changeset: Changeset, info: ShardDescriptor, at: bytes) -> Split:
    """Return the log entry for a split at `at`, with new ids for a shard and for a replica beside each voter."""
    members = tuple(changeset.new_member_beside(voter) for voter in info.membership.voters)
    return Split(at, info.range_version, info.membership.version, changeset.new_shard(), Membership(1, members))
