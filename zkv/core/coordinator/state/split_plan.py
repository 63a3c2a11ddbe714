"""Plans that split a shard in two (rules 22, 24).

The coordinator assigns the ids of the new shard and sends SplitShard. The shard decides, and its replicas report the
new range. A plan names the range version and membership version that it was made for, so a late or repeated command has
no effect.

New ids are assigned only after the membership has changed, because the old entry can never apply then. To cancel a
plan, the shard's leader increments the membership version for the same reason. Only the shard can confirm that the
entry was not applied before.

The plan stays until each replica of the new shard is reported: one that does not exist yet is not lost.
"""

from collections.abc import Collection, Iterable

from zkv.core.message import Message
from zkv.core.protocol.messages import ChangeMember, SplitShard
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shard.split import Split
from zkv.ids import ShardId


class SplitPlan(Message, frozen=True, gc=False):
    """Split `shard` as the log entry states.

    `is_applied`: the map shows both halves, but not all replicas of the new shard are reported. `abandon`: the plan is
    being cancelled.
    """

    id: int
    shard: ShardId
    split: Split
    why: str
    is_applied: bool = False
    abandon: bool = False


def describe_split(plan: SplitPlan) -> str:
    """Return the log line for the plan."""
    if plan.is_applied:
        return f"shard {plan.shard}: split at {plan.split.at!r}, new shard {plan.split.shard}"
    if plan.abandon:
        return f"shard {plan.shard}: cancelling the split at {plan.split.at!r}"
    return f"shard {plan.shard}: splitting at {plan.split.at!r}, new shard {plan.split.shard}: {plan.why}"


def order_for_split(plan: SplitPlan, info: ShardDescriptor, leader: Member) -> SplitShard | ChangeMember | None:
    """Return the command for the shard's leader. None: the split is applied or outdated, or the shard is inactive.

    If the plan is abandoned, the command renews the membership, so that the split can never be applied.
    """
    if plan.is_applied or can_never_apply(plan, info) or info.state != ShardState.ACTIVE:
        return None
    if plan.abandon:
        return ChangeMember(plan.shard, plan.split.member_version, "renew", leader)
    return SplitShard(plan.shard, plan.split)


def shards_being_created(plans: Iterable[SplitPlan]) -> Collection[ShardId]:
    """Return the new shards of all running splits."""
    return {plan.split.shard for plan in plans}


def can_never_apply(plan: SplitPlan, info: ShardDescriptor) -> bool:
    """Whether the split entry is outdated, because the shard's membership or range version has risen since.

    An aborted merge raises the range version without changing the range.

    The entry cannot have been applied before either: the reporting replica has applied all earlier entries, so its
    range would show the split.
    """
    entry = plan.split
    return info.membership.version > entry.member_version or info.range_version > entry.range_version
