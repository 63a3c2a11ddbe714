"""Merge plans: creation, completion and timeout."""

from typing import Final

from msgspec import structs

from zkv import limits
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.merge_plan import MergePlan, shards_in_merge
from zkv.core.coordinator.state.replace_plan import has_begun
from zkv.core.protocol import settings
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shard.merge.entries import Merge

# A merge plan older than this is aborted. The coordinator only asks for the abort. The target's log decides, and the
# plan stays until the outcome is reported.
MERGE_MS_MAX: Final = 60_000


def plan_merge(
    changeset: Changeset, left: ShardDescriptor, right: ShardDescriptor, why: str, map_version: int
) -> MergePlan | None:
    """Add and return a plan that merges the shard `right` into its neighbour `left`.

    Return None if either shard is not active, lacks its table's exact replica count, or has another change in progress.
    """
    if not (_is_stable(changeset, left) and _is_stable(changeset, right)):
        return None
    entry = Merge(
        number=changeset.new_operator(),
        target=left.shard,
        source=right.shard,
        at=right.start,
        end=right.end,
        target_version=left.range_version,
        source_version=right.range_version,
        member_version=right.membership.version,
        members=right.membership,
        bytes_max=changeset.setting(settings.MERGE_BYTES) or limits.MERGE_BYTES,
        map_version=map_version,
    )
    plan = MergePlan(entry, why)
    changeset.put_merge(plan)
    return plan


def _is_stable(changeset: Changeset, info: ShardDescriptor) -> bool:
    """Whether the shard is active, has exactly its wanted voters and no learner, and is in no split, merge or move.

    A planned move that has not begun counts only if it is a repair.
    """
    members = info.membership
    if info.state != ShardState.ACTIVE or members.learners or len(members.voters) != changeset.replicas_of(info):
        return False
    splitting = {shard for plan in changeset.splits() for shard in (plan.shard, plan.split.shard)}
    moving = {plan.shard for plan in changeset.operators() if has_begun(plan, members) or plan.cause.is_repair}
    return info.shard not in splitting | moving | shards_in_merge(changeset.merges())


class MergeTimeouts:
    """Ends the merge plans that have an outcome or a dropped shard, and abandons those that take too long.

    The age of a plan is counted from when this coordinator first saw it.
    """

    def __init__(self) -> None:
        self._since_ms: dict[int, int] = {}

    def apply_to(self, changeset: Changeset, now_ms: int) -> None:
        """Finish the merge plans that have an outcome or a dropped shard; abandon those older than MERGE_MS_MAX."""
        plans = changeset.merges()
        self._since_ms = {plan.id: self._since_ms.get(plan.id, now_ms) for plan in plans}
        for plan in plans:
            target, source = changeset.shard(plan.merge.target), changeset.shard(plan.merge.source)
            is_dropped = any(info is None or info.state == ShardState.DROPPING for info in (target, source))
            if is_dropped or (target is not None and target.range_version > plan.merge.target_version):
                changeset.finish_merge(plan)
            elif not plan.abandon and now_ms - self._since_ms[plan.id] >= MERGE_MS_MAX:
                changeset.put_merge(structs.replace(plan, abandon=True))
