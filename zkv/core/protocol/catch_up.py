"""What followers and leaders tell each other about lagging members. All are hints that may be lost."""

from zkv.core.message import Message, Report
from zkv.ids import ReplicaId


class LogFloorRequest(Message, tag=115, frozen=True, gc=False):
    """Follower to leader: which entries may a member still need?"""

    sender: ReplicaId
    target: ReplicaId


class LogFloor(Message, tag=116, frozen=True, gc=False):
    """Leader to follower: no member needs the entries up to `index`, so they need not be kept on the disk."""

    target: ReplicaId
    index: int


class Backlog(Report, tag=117, frozen=True, gc=False):
    """Node to the nodes that lead its replicas, repeated while it has a backlog, and once more at its end.

    `in_memory`: entries wait to be applied, or rows wait for the engine. `compactions`: the engine's compactions lag.
    `lacks_space`: the disk has only the part of its reserve left that it needs to free space (rule 6).
    """

    in_memory: bool
    compactions: bool
    lacks_space: bool

    @property
    def lags(self) -> bool:
        """Whether bulk writes must wait for the node."""
        return self.in_memory or self.compactions


CatchUpMessage = LogFloorRequest | LogFloor | Backlog
