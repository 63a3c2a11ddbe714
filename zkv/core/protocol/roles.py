"""The messages that read and change the role of the cluster (rule 120)."""

from typing import Annotated, NamedTuple

from msgspec import Meta

from zkv.core.message import Message
from zkv.core.shard.commands import Count
from zkv.core.shard.roles import RoleKind, ShardRole
from zkv.ids import ShardId

__all__ = [
    "ApplyRole",
    "ChangeRole",
    "ClusterRole",
    "Progress",
    "ReportProgress",
    "RoleAnswer",
    "RoleApplied",
    "RoleKind",
    "RoleMessage",
    "RoleNotes",
    "RoleRequest",
]


class Progress(Message, frozen=True, gc=False):
    """What the follower of a standby reports.

    `point` names its last whole point, and `point_ms` is the source's time of day at that point, or 0 without one.
    `every_ms` is the time between two points. `problem` says why it cannot follow.
    """

    point: str = ""
    point_ms: Count = 0
    every_ms: Count = 0
    problem: str = ""


class RoleNotes(Message, frozen=True, gc=False):
    """The part of the role that only the coordinators store.

    `nonce` is that of the last ChangeRole. `contact_ms` is the time of day of that change, or of the last report.
    """

    nonce: int = 0
    progress: Progress = Progress()
    contact_ms: int = 0


class ClusterRole(NamedTuple):
    """The role of a cluster. `epoch` is also the token of its follower. See ShardRole and RoleNotes."""

    kind: RoleKind
    epoch: int
    source: int
    progress: Progress
    contact_ms: int


class RoleRequest(Message, tag=224, frozen=True, gc=False):
    """Client to coordinator: read the role."""

    id: int


class ChangeRole(Message, tag=225, frozen=True, gc=False):
    """Client to coordinator: change the role if it still has the epoch `expected`. Idempotent by `nonce`.

    The reply follows when all shards have applied the role. STANDBY always begins a new epoch. Any other kind that the
    cluster has already only waits for the shards.
    """

    id: int
    kind: RoleKind
    expected: Count
    nonce: Annotated[int, Meta(ge=1)]
    source: Count


class ReportProgress(Message, tag=226, frozen=True, gc=False):
    """Follower to coordinator: store the progress, and the time of this contact."""

    id: int
    progress: Progress


RoleMessage = ChangeRole | ReportProgress


class RoleAnswer(Message, tag=228, frozen=True, gc=False):
    """The reply to each of these requests. `version` is that of the map."""

    id: int
    version: int
    role: ShardRole
    notes: RoleNotes

    def cluster_role(self) -> ClusterRole:
        """Return both parts as one record."""
        role, notes = self.role, self.notes
        return ClusterRole(role.kind, role.epoch, role.source, notes.progress, notes.contact_ms)


class ApplyRole(Message, tag=229, frozen=True, gc=False):
    """Coordinator to leader: put the role into the shard's log, unless the shard has it or a later one, and report."""

    shard: ShardId
    role: ShardRole


class RoleApplied(Message, tag=231, frozen=True, gc=False):
    """Node to coordinator: the shard has applied this role for the keys [start, end)."""

    shard: ShardId
    start: bytes
    end: bytes
    member_version: int
    role: ShardRole
