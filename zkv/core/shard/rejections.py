"""The rejections of a request group that follow from the state of its shard. They have no effect on the shard."""

from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN, Reason, Rejected
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.request_groups import Group, WritingGroup

_RETRY_MS = 20


def frozen(group: Group) -> Rejected:
    """Reject a request to the source of a merge."""
    detail = "the shard is being merged with its neighbour"
    return Rejected(group.id, Reason.UNAVAILABLE, EFFECT_NONE, detail, retry_ms=_RETRY_MS)


def closed(group: WritingGroup) -> Rejected:
    """Reject a write to a closed shard. The client retries it until the table has left its map."""
    return Rejected(group.id, Reason.UNAVAILABLE, EFFECT_NONE, "the table is being dropped", retry_ms=_RETRY_MS)


def stale_range(group: Group, present: ShardDescriptor) -> Rejected:
    """Reject a request for another range version than the `present` one."""
    return Rejected(group.id, Reason.STALE_RANGE, EFFECT_NONE, "the shard's range has changed", descriptor=present)


def outside_window(group: WritingGroup) -> Rejected:
    """Reject a write whose result the session cannot store. An earlier attempt may have taken effect."""
    effect = EFFECT_UNKNOWN if group.retry else EFFECT_NONE
    return Rejected(group.id, Reason.WINDOW, effect, "the sequence numbers are outside the client's window")
