"""Plans that merge a shard into its left neighbour (rules 23, 24).

The coordinator sends MergeShard to the leader of the target. The target's log decides. The plan ends when the target
reports a later range version: with the range of the source if the merge was committed, with its old range if it was
aborted.

To cancel a plan, the coordinator orders the target to abort the merge. Only the target can confirm that, and a late
MergeShard has no effect afterwards.
"""

from collections.abc import Iterable

from zkv.core.message import Message
from zkv.core.protocol.messages import MergeShard
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shard.merge.entries import Merge
from zkv.ids import ShardId


class MergePlan(Message, frozen=True, gc=False):
    """Merge two shards as the log entry states.

    The entry's number identifies the plan. `abandon`: the target must abort.
    """

    merge: Merge
    why: str
    abandon: bool = False

    @property
    def id(self) -> int:
        """The plan's number among all plans."""
        return self.merge.number


def describe_merge(plan: MergePlan) -> str:
    """Return the log line for the plan."""
    merge = plan.merge
    if plan.abandon:
        return f"shard {merge.target}: aborting the merge of shard {merge.source}"
    return f"shard {merge.target}: merging shard {merge.source}, which starts at {merge.at!r}: {plan.why}"


def order_for_merge(plan: MergePlan, target: ShardDescriptor) -> MergeShard | None:
    """Return the command for the target's leader. None: the outcome is known, or the target is not active."""
    if target.state != ShardState.ACTIVE or target.range_version > plan.merge.target_version:
        return None
    return MergeShard(plan.merge, plan.abandon)


def shards_in_merge(plans: Iterable[MergePlan]) -> set[ShardId]:
    """Return the shards that take part in a merge. No other change of them may start."""
    return {shard for plan in plans for shard in (plan.merge.target, plan.merge.source)}
