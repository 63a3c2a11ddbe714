"""The request groups that a client can send to a shard, by kind, and their replies.

A request group is one message with operations of one client for one shard. It is answered as a whole.
"""

from collections.abc import Iterable

from zkv.core.shard.atomic_batch import AtomicGroup, PartGroup, PutBlock, batch_overhead_bytes
from zkv.core.shard.changefeed.messages import (
    BeginChanges,
    CausedChanges,
    Changes,
    ChangesBegun,
    ReadCauses,
    ReadChanges,
)
from zkv.core.shard.changefeed.timed_messages import (
    ReadSelectedChanges,
    ReadTimedChanges,
    SelectedChanges,
    TimedChanges,
)
from zkv.core.shard.commands import (
    GROUP_BYTES,
    OPERATION_BYTES,
    GetWithTtl,
    Page,
    ReadGroup,
    Rejected,
    ScanGroup,
    TimedWritten,
    Values,
    WriteGroup,
    Written,
)
from zkv.core.shard.garbage_scan import ScanGarbage
from zkv.core.shard.grants.messages import (
    CachedRead,
    Granted,
    Invalidate,
    ReleaseGrants,
    Renewed,
    RenewLease,
    RenewWithHits,
    WantsHits,
)
from zkv.core.shard.grants.reservations import (
    AgeClock,
    CompareAgeClock,
    EndReservation,
    RenewReservation,
    Reserve,
    Reserved,
)
from zkv.core.shard.job_scan import ScanJobs
from zkv.core.shard.key_counts import CountKeys
from zkv.core.shard.key_reads import ReadKeys, ScanKeys
from zkv.core.shard.key_tallies import TallyKeys, TallyPinned
from zkv.core.shard.large_values.piece_reads import ReadPiece
from zkv.core.shard.read_views.messages import PauseWrites, PinChanges, PinChangesAndClock, PinnedGroup, SnapshotReply
from zkv.core.shard.read_views.spares import Digest, SpareGroup, StatePinned
from zkv.core.shard.stamped_reads import (
    StampedPage,
    StampedRead,
    StampedReserve,
    StampedReserved,
    StampedScan,
    StampedValues,
)
from zkv.core.shard.ttl_scan import PageWithTtls, ScanWithTtls
from zkv.core.shard.waiting.messages import Changed, WaitForChange, WaitInLine

WritingGroup = WriteGroup | AtomicGroup | PartGroup  # stands in a BATCH entry of the log
_Scans = ScanGroup | CountKeys | ScanKeys | ScanGarbage | ScanJobs | ScanWithTtls | StampedScan | TallyKeys
_Reads = ReadGroup | GetWithTtl | ReadKeys | ReadPiece | CachedRead | StampedRead
_OfChanges = ReadChanges | ReadCauses | BeginChanges | ReadTimedChanges | ReadSelectedChanges
ReadingGroup = _Reads | _Scans | WaitForChange | WaitInLine | _OfChanges
LeaderGroup = WritingGroup | ReadingGroup | PauseWrites | PinChanges | PinChangesAndClock  # for the leader of the shard
_OfPins = PinnedGroup | SpareGroup | TallyPinned
ReservationGroup = Reserve | StampedReserve | EndReservation | RenewReservation | CompareAgeClock
_OfCaches = RenewLease | RenewWithHits | ReleaseGrants
Group = LeaderGroup | _OfPins | _OfCaches | ReservationGroup
_Changes = Changes | ChangesBegun | CausedChanges | TimedChanges | SelectedChanges
_OfGrants = Granted | Renewed | WantsHits | Invalidate | Reserved | AgeClock
PinReply = SnapshotReply | StatePinned | Digest
_Stamped = StampedValues | StampedPage | StampedReserved
_Rows = Values | Page | PageWithTtls
GroupReply = Written | TimedWritten | _Rows | _Stamped | Changed | _Changes | PinReply | Rejected | _OfGrants


def entry_bytes(group: WritingGroup) -> int:
    """Upper bound on the size of the request group in a log entry, beside its keys and values."""
    size = GROUP_BYTES + OPERATION_BYTES * group.count
    if isinstance(group, AtomicGroup):
        size += sum([batch_overhead_bytes(batch.commit_shard, batch.participants) for batch in group.batches])
    return size


def requests_in(group: Group) -> int:
    """Return the number of requests that rate limits and `zkv top` count. Each row of a block is one."""
    count: int = group.count
    if isinstance(group, AtomicGroup):
        for batch in group.batches:
            first = batch.operations[0]  # a block that is not alone is declined
            if isinstance(first, PutBlock):
                count += first.row_count - 1
    return count


def sequences_of(group: WritingGroup) -> Iterable[int]:
    """The sequence numbers of the operations, in order."""
    if type(group) is WriteGroup:
        return range(group.first, group.last + 1)
    assert isinstance(group, AtomicGroup)
    return [batch.first + place for batch in group.batches for place in range(len(batch.operations))]
