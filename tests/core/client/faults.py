"""Faults of write groups, and what the client sent."""

from tests.core.client.fake_cluster import FakeCluster
from tests.core.client.fake_shards import Fault
from zkv.core.protocol.frames import ReplyFrame
from zkv.core.shard.commands import Reason, Rejected, WriteGroup
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.ids import NodeId


def reject(
    reason: Reason, effect: int = 0, *, times: int = 1_000_000, only: type = WriteGroup, floor: bytes = b""
) -> Fault:
    """Reject the first `times` groups of this kind."""
    left = [times]

    def fault(address: str, group: Group) -> GroupReply | None:
        if not isinstance(group, only) or not left[0]:
            return None
        left[0] -= 1
        return Rejected(group.id, reason, effect, f"injected: {reason.name}", 10, None, floor)

    return fault


def lose(word: str, *, times: int = 1_000_000) -> Fault:
    """Lose the first `times` write groups (REQUEST_LOST) or their replies (REPLY_LOST)."""
    left = [times]

    def fault(address: str, group: Group) -> str | None:
        if not isinstance(group, WriteGroup) or not left[0]:
            return None
        left[0] -= 1
        return word

    return fault


def in_order(*faults: Fault) -> Fault:
    """Apply one fault to each write group, in order; later groups have none."""
    queue = list(faults)

    def fault(address: str, group: Group) -> GroupReply | str | None:
        return queue.pop(0)(address, group) if isinstance(group, WriteGroup) and queue else None

    return fault


def numbers(cluster: FakeCluster) -> list[tuple[bytes, int, int]]:
    """(client, first, last) of every write group that was sent."""
    return [(group.client, group.first, group.first + len(group.operations) - 1) for _, group in cluster.groups()]


def reply_frame(cluster: FakeCluster, *given: GroupReply) -> ReplyFrame:
    """A frame of replies, as a node sends it."""
    return ReplyFrame(cluster.version, NodeId("n1"), given)
