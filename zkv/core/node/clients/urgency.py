"""Says which requests of a user with a rate limit are urgent, and which earlier ones they must not overtake."""

from collections.abc import Container
from typing import Final

from zkv.core.shard.atomic_batch import AtomicGroup, CheckRange, DeleteOnward, ExtendTtl, PutBlock, ReleaseLocks
from zkv.core.shard.commands import Delete, WriteGroup
from zkv.core.shard.grants.messages import ReleaseGrants, RenewLease
from zkv.core.shard.grants.reservations import EndReservation, Reserve
from zkv.core.shard.read_views.messages import PauseWrites, RenewSnapshot, ResumeWrites
from zkv.core.shard.read_views.spares import PinSpare, ReleasePin, SharePin
from zkv.core.shard.request_groups import Group
from zkv.core.shard.waiting.messages import WaitForChange
from zkv.ids import ShardId

USUAL: Final = 0
BEGINS: Final = 1  # it locks, reserves or pauses one of several shards, so the others must follow quickly
ENDS: Final = 2  # it ends a transaction whose locks or reservations other users can wait for
AT_ONCE: Final = 3

RENEWAL: Final = "renewal"
RELEASE: Final = "release"
WAIT: Final = "wait"

# These read and write no rows, and the writes of other users can wait for them.
NEVER_DELAYED: Final = (ReleaseGrants, RenewLease, EndReservation, ResumeWrites, RenewSnapshot, ReleasePin)


def urgency_of(group: Group, reserved: Container[ShardId]) -> int:
    """Return USUAL, BEGINS or ENDS. In the `reserved` shards, the frame has announced the commit of a reservation."""
    if isinstance(group, WriteGroup | AtomicGroup) and group.shard in reserved:
        return ENDS
    if isinstance(group, AtomicGroup):
        if any(batch.participants or isinstance(batch.operations[0], ReleaseLocks) for batch in group.batches):
            return ENDS
        return BEGINS if group.prepares else USUAL
    return BEGINS if isinstance(group, Reserve | PauseWrites | SharePin | PinSpare) else USUAL


def lease_step_of(group: Group) -> str:
    """Return which step of a lock, a lease or a job the group can contain, or "".

    A late RENEWAL or RELEASE loses the lease. A WAIT has a short budget, however long its caller is willing to wait.
    """
    if isinstance(group, AtomicGroup) and any(isinstance(one.operations[0], ExtendTtl) for one in group.batches):
        return RENEWAL
    if isinstance(group, WriteGroup | AtomicGroup):
        return RELEASE if any(isinstance(one, Delete) and one.version > 0 for one in group.operations) else ""
    return WAIT if isinstance(group, WaitForChange) else ""


def subjects_of(group: Group) -> set[bytes | int] | None:
    """Return the keys of a write, and the numbers of its transactions. None: it concerns the whole shard.

    Two requests of one connection for one shard keep their order if they have a subject in common.
    """
    subjects: set[bytes | int] = set()
    if not isinstance(group, WriteGroup | AtomicGroup):
        return None if isinstance(group, PauseWrites) else subjects
    for operation in group.operations:
        if isinstance(operation, CheckRange | DeleteOnward | PutBlock):
            return None
        subjects.add(operation.sequence if isinstance(operation, ReleaseLocks) else operation.key)
    if isinstance(group, AtomicGroup):
        subjects.update([batch.transaction(group.client).sequence for batch in group.batches if batch.is_part])
    return subjects
