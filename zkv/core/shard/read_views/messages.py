"""Requests and replies of a read view: the rows of many shards as of one moment (rule 35).

Clients and messages call it a snapshot. It has no relation to the snapshots of Raft.

A client sends PauseWrites to the leader of each shard. The leader pins the rows. When all have replied, the client
sends ResumeWrites. If no leader has appended an entry in between, there was a moment at which all writes were paused,
and the snapshot shows it. Otherwise the client begins again. Then it reads the rows from the nodes that have pinned
them: all in order with SnapshotPage, or any of them with ReadPinned and ScanPinned.
"""

from typing import Annotated, Final

from msgspec import Meta

from zkv import limits
from zkv.core.message import Message
from zkv.core.shard.commands import Bound, Count, Key, StoredRow
from zkv.core.shard.large_values.messages import StoredValue
from zkv.core.shard.transactions.records import TransactionId
from zkv.ids import NodeId, ShardId, TableId

# A node drops the rows of a snapshot that its client has not renewed for this long. A reader that renews too late gets
# SnapshotGone, and never an incomplete result.
KEPT_MS: Final = 60_000
# This is the limit of a pause on fast links. If writes continue before a slow client has finished, the log grows, and
# the client begins again (rule 35).
PAUSE_MS: Final = 250
PAUSE_MS_MAX: Final = 2_400  # writes wait no longer for one read view, whatever its client does
REPLY_MS: Final = 150  # of the budget of PauseWrites; the rest limits the pause
NOT_PAUSED: Final = "the writes could not be paused in time"
PINNED_KEYS_MAX: Final = 256  # of one ReadPinned; the turn of the node waits for those that are not cached
Budget = Annotated[int, Meta(ge=0, le=limits.DEADLINE_MS_MAX)]


def rest_ms(paused_ms: int) -> int:
    """Return how long a shard refuses pauses above PAUSE_MS, after its writes have been paused for this long."""
    return 3 * max(0, paused_ms - 2 * PAUSE_MS)


class PauseWrites(Message, tag=9, frozen=True, gc=False):
    """Append no entry for a moment, and pin the rows. `snapshot` is a random number; a retry has the same one."""

    id: Count
    shard: ShardId
    range_version: Count
    budget_ms: Budget
    snapshot: Count

    @property
    def count(self) -> int:
        """The number of operations."""
        return 1

    @property
    def pause_ms(self) -> int:
        """After this time, the writes continue without ResumeWrites."""
        return min(max(self.budget_ms - REPLY_MS, PAUSE_MS), PAUSE_MS_MAX)


class PinChanges(PauseWrites, tag=42, frozen=True, gc=False):
    """As PauseWrites, for a continuous backup (rule 70). The shard keeps its changes for `keep_ms`.

    `since`: the first partition key of each range of the last point, in order, with its version counter at that point.
    The pages have only the rows that have changed since, if the shard knows them all. A key can come several times: the
    last one counts. A deleted row has a remaining time of 0.
    """

    keep_ms: Annotated[int, Meta(ge=1, le=limits.KEEP_CHANGES_MS_MAX)]
    since: tuple[tuple[Bound, Count], ...]


class PinChangesAndClock(PinChanges, tag=43, frozen=True, gc=False):
    """As PinChanges, and the reply has the shard clock.

    `has_clock`: the last point has read the same clock. Otherwise the age of its rows is unknown, so a shard with TTLs
    returns all rows.
    """

    has_clock: bool


class PinnedRequest(Message, frozen=True, gc=False):
    """A request to the node that has pinned the rows of a shard. This can be a former leader."""

    id: Count
    shard: ShardId
    range_version: Count
    budget_ms: Budget
    snapshot: Count
    node: NodeId

    @property
    def count(self) -> int:
        """The number of operations."""
        return 1


class ResumeWrites(PinnedRequest, tag=10, frozen=True, gc=False):
    """End the pause. `committed`: the transactions whose prepared writes belong to the snapshot."""

    committed: tuple[TransactionId, ...]


class SnapshotPage(PinnedRequest, tag=24, frozen=True, gc=False):
    """Return page `number`, from 1 on: the next one, or the last one again if its reply was lost.

    A row of the reply can have the flag LARGE_HEADER.
    """

    number: Annotated[int, Meta(ge=1, le=2**62)]


class ReadPinned(PinnedRequest, tag=157, frozen=True, gc=False):
    """Return those rows of these user keys that exist, as a PinnedPage."""

    keys: Annotated[tuple[Key, ...], Meta(min_length=1, max_length=PINNED_KEYS_MAX)]

    @property
    def count(self) -> int:
        """The number of operations."""
        return len(self.keys)


class ScanPinned(PinnedRequest, tag=158, frozen=True, gc=False):
    """Return a PinnedPage of a range of partition keys. The fields are as in ScanGroup."""

    start: Bound
    end: Bound
    limit: Annotated[int, Meta(ge=1, le=limits.SCAN_PAGE_ROWS_MAX)]
    reverse: bool


class RenewSnapshot(PinnedRequest, tag=12, frozen=True, gc=False):
    """Keep the rows of all shards of the snapshot at this node for another KEPT_MS, or drop them. There is no reply."""

    is_open: bool


class WritesPaused(Message, tag=8, frozen=True, gc=False):
    """The rows are pinned at `node`. `counter`: the shard's version counter.

    `prepared`: transactions with prepared writes, each with the table of its commit shard. `commits`: the transactions
    that have a commit record in this shard.
    """

    id: int
    node: NodeId
    counter: int
    prepared: tuple[tuple[TransactionId, TableId], ...]
    commits: tuple[TransactionId, ...]


class ChangesPinned(WritesPaused, tag=42, frozen=True, gc=False):
    """The reply to PinChanges. `is_whole`: the pages have all rows, and not only the changed ones.

    `has_old_records`: the history lacks changes of these TTLs, so the next point must have all rows too.
    """

    is_whole: bool
    has_old_records: bool


class ChangesAndClockPinned(ChangesPinned, tag=43, frozen=True, gc=False):
    """The reply to PinChangesAndClock. The remaining times of the rows count from `clock_ms` of the shard clock."""

    clock_ms: int


class WritesResumed(Message, tag=9, frozen=True, gc=False):
    """The reply to ResumeWrites.

    `is_valid` is true if the node has led the shard all the time since the pause, and its log has no new entry.
    """

    id: int
    is_valid: bool


class SnapshotRows(Message, tag=10, frozen=True, gc=False):
    """Rows in the order of partition keys: (user key, row as in the reply to GetWithTtl).

    `is_gone`: the node has no rows of this snapshot any more.
    """

    id: int
    rows: tuple[tuple[bytes, StoredRow], ...] = ()
    more: bool = False
    is_gone: bool = False


class PinnedPage(Message, tag=157, frozen=True, gc=False):
    """The reply to a DirectRead: (user key, version, value). A node without the pin replies SnapshotRows instead.

    `resume` is b"" if the reply is complete. Otherwise it is as in Page for a scan, or else the first unread key.
    """

    id: int
    rows: tuple[tuple[bytes, int, StoredValue], ...]
    resume: bytes


DirectRead = ReadPinned | ScanPinned
PinnedGroup = ResumeWrites | SnapshotPage | DirectRead | RenewSnapshot
SnapshotReply = WritesPaused | ChangesPinned | ChangesAndClockPinned | WritesResumed | SnapshotRows | PinnedPage
