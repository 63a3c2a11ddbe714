"""Client requests to one shard, and the replies.

A request group contains all that one client requests of one shard in one turn. Its `id` is chosen by the client and
returned in the reply. A WriteGroup of n operations uses the n sequence numbers from `first` on (rule 12). Keys are user
keys. The shard computes the partition keys itself, and checks its range again when it applies the entry (rule 14).
"""

from enum import IntEnum
from typing import Annotated, Final

from msgspec import Meta

from zkv import limits
from zkv.core.message import Message
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import ROW_HEADER_BYTES
from zkv.core.shard.large_values.messages import StoredValue
from zkv.ids import ClientId, ShardId

Key = Annotated[bytes, Meta(min_length=1, max_length=limits.KEY_BYTES_MAX)]
Value = Annotated[bytes, Meta(max_length=limits.VALUE_BYTES_MAX)]
Bound = Annotated[bytes, Meta(max_length=limits.KEY_BYTES_MAX + 16)]
StoredRow = Annotated[bytes, Meta(min_length=ROW_HEADER_BYTES)]
ClientIdBytes = Annotated[bytes, Meta(min_length=16, max_length=16)]
Count = Annotated[int, Meta(ge=0, le=2**63 - 1)]
Signed = Annotated[int, Meta(ge=-(2**63), le=2**63 - 1)]

ALL = 0  # WriteGroup.copies: every voter
MAJORITY = -1

OPERATION_BYTES: Final = 24  # upper bound on an operation's size in a frame or an entry, beside its key and value
GROUP_BYTES: Final = 128  # upper bound on the size of a request group, beside its operations


class Put(Message, tag=1, frozen=True, gc=False):
    """Store `value` under `key`, and remove any TTL of the row. Result: the new version."""

    key: Key
    value: Value


class PutIf(Message, tag=2, frozen=True, gc=False):
    """Put only if the row has version `version` (0: only if there is no row). Result: the new version, or Failed.

    Like Put, it removes any TTL of the row.
    """

    key: Key
    value: Value
    version: Count


class Delete(Message, tag=3, frozen=True, gc=False):
    """Delete the row if it has `version`; -1: in any case; 0: there must be no row. Result: Deleted, or Failed."""

    key: Key
    version: Annotated[int, Meta(ge=-1, le=2**63 - 1)] = -1


class Increment(Message, tag=4, frozen=True, gc=False):
    """Add `by` to the decimal integer stored under `key` (no row: 0). Result: Incremented, or Failed.

    The row keeps its TTL. The operation fails if the value or the sum is no 64-bit integer.
    """

    key: Key
    by: Signed


Operation = Put | PutIf | Delete | Increment


class Deleted(Message, tag=1, frozen=True, gc=False):
    """The result of a Delete: whether a row `existed`, and the `version` that the deletion has taken."""

    existed: bool
    version: int


class Incremented(Message, tag=2, frozen=True, gc=False):
    """The result of an Increment: the value after the addition, and the row's new version."""

    value: int
    version: int


class ConditionError(IntEnum):
    """Why an operation has the result Failed: its own condition or value, or the state of its batch or shard."""

    VERSION = 1  # the row has another version, exists unexpectedly, or is missing
    NOT_AN_INTEGER = 2
    OVERFLOW = 3  # the sum does not fit into 64 bits
    NOT_APPLIED = 4  # another operation of the same atomic batch failed
    RANGE = 5  # rows of the range were added, changed or deleted
    LOCKED = 6  # another transaction has locked a key
    ABORTED = 7  # the transaction was aborted, because it did not commit in time
    PIECES = 10  # the upload of a large value is incomplete, deleted, or the value of another row
    BORDER = 11  # the next shard begins between the key and the place of its pieces


class Failed(Message, tag=3, frozen=True, gc=False):
    """The result of an operation that changed nothing, for `reason`. It is stored like any other (rule 12).

    After a failed condition on a row, `version` is the version that the row has; 0: there is no row.
    """

    reason: ConditionError
    version: int


Result = int | Deleted | Incremented | Failed  # int: the new version after a put


class WriteGroup(Message, tag=1, frozen=True, gc=False):
    """Writes of one client to one shard, in order.

    - `range_version`: the shard's range version that the client knows. A request with an older one is rejected.
    - `lowest`: the lowest sequence number of this client that still waits for a reply.
    - `budget_ms`: the remaining time. It is not a clock reading, because the clocks of two machines differ.
    - `copies`: the number of replicas that must have the writes on disk before the reply: MAJORITY, ALL, or a count. A
      count below the majority is answered before the commit and without versions (rule 18).
    - `retry`: one of the operations may have been sent before, so the effect of a rejection is unknown.
    """

    id: Count
    shard: ShardId
    range_version: Count
    budget_ms: Annotated[int, Meta(ge=0, le=limits.DEADLINE_MS_MAX)]
    client: ClientIdBytes
    first: Annotated[int, Meta(ge=1, lt=2**62)]
    lowest: Annotated[int, Meta(ge=1, lt=2**62)]
    copies: Annotated[int, Meta(ge=-1, le=limits.REPLICAS_MAX)]
    retry: bool
    operations: Annotated[tuple[Operation, ...], Meta(min_length=1, max_length=limits.BATCH_OPERATIONS_MAX)]

    @property
    def count(self) -> int:
        """The number of operations."""
        return len(self.operations)

    @property
    def last(self) -> int:
        """The sequence number of the last operation."""
        return self.first + len(self.operations) - 1


def is_below_majority(copies: int, voters: int) -> bool:
    """Whether a write level of `copies` is below a majority, so that the reply can come before the commit.

    Half of an even number does not count as below. During a move a shard has one more voter, and a former majority must
    remain valid.
    """
    return 0 < 2 * copies < voters


def invalid_write_level(group: WriteGroup, voters: int) -> str:
    """Return why the request group cannot have its write level `copies`, or "".

    It cannot exceed the number of `voters`. Below a majority, only puts and deletes without a condition are allowed.
    """
    if group.copies in (MAJORITY, ALL):
        return ""
    if group.copies > voters:
        return f"w={group.copies}, but the shard has {voters} replicas"
    if is_below_majority(group.copies, voters) and not all(
        isinstance(operation, Put) or (isinstance(operation, Delete) and operation.version == -1)
        for operation in group.operations
    ):
        return "w below the majority allows only unconditional put and delete"
    return ""


class ReadGroup(Message, tag=26, frozen=True, gc=False):
    """A request to read the rows of `keys` from one shard. The reply is Values.

    With `any_replica`, the client accepts a stale reply, which includes a staleness bound. A row of the reply can
    have the flag LARGE_HEADER.
    """

    id: Count
    shard: ShardId
    range_version: Count
    budget_ms: Annotated[int, Meta(ge=0, le=limits.DEADLINE_MS_MAX)]
    any_replica: bool
    keys: Annotated[tuple[Key, ...], Meta(min_length=1, max_length=limits.BATCH_OPERATIONS_MAX)]

    @property
    def count(self) -> int:
        """The number of operations."""
        return len(self.keys)


class GetWithTtl(ReadGroup, tag=21, frozen=True, gc=False):
    """As ReadGroup. The rows of the reply also have their remaining time (`key_layout.unpack_row_with_ttl`)."""


class ScanGroup(Message, tag=22, frozen=True, gc=False):
    """A request for one page of the shard's rows in partition-key order, within its range. The reply is a Page.

    The page covers start <= partition key < end (`end` b"": no end). `reverse` scans down from `end`. `prefix` selects
    the user keys that begin with it. On hash tables the scan reads all rows; on range tables the caller also narrows
    start and end. A page has at most `limit` rows, and ends with the row that takes it above
    limits.SCAN_PAGE_BYTES_MAX. A value of the page can be a LargeValue.
    """

    id: Count
    shard: ShardId
    range_version: Count
    budget_ms: Annotated[int, Meta(ge=0, le=limits.DEADLINE_MS_MAX)]
    any_replica: bool
    start: Bound
    end: Bound
    prefix: Annotated[bytes, Meta(max_length=limits.KEY_BYTES_MAX)]
    limit: Annotated[int, Meta(ge=1, le=limits.SCAN_PAGE_ROWS_MAX)]
    reverse: bool

    @property
    def count(self) -> int:
        """The number of operations."""
        return 1


class Written(Message, tag=1, frozen=True, gc=False):
    """The reply to a request group of writes, with the result of each operation in order.

    `committed` False: w is below the majority, and the versions are 0. `holders`: the replicas known to have the writes
    on disk at the time of the reply.
    """

    id: int
    results: tuple[Result, ...]
    committed: bool
    holders: tuple[int, ...]


class TimedWritten(Written, tag=65, frozen=True, gc=False):
    """As Written, with the commit time of each write or atomic batch by its first sequence number.

    A repeated write that gets its stored result has no time.
    """

    times: dict[int, int]


class Values(Message, tag=2, frozen=True, gc=False):
    """The requested rows, in order, in stored format (`key_layout.unpack_row`). None: there is no row.

    `stale_ms` -1: linearizable.
    """

    id: int
    rows: tuple[StoredRow | None, ...]
    stale_ms: int = -1


class Page(Message, tag=3, frozen=True, gc=False):
    """The reply to a scan: rows in scan order, and whether there may be `more`.

    `resume` is the partition key where the next page starts, exclusive if reverse. It also advances if no row matched.
    """

    id: int
    rows: tuple[tuple[bytes, int, StoredValue], ...]  # user key, version, value
    more: bool
    resume: bytes
    stale_ms: int = -1


class Reason(IntEnum):
    """Why a request group was rejected. The number is the wire format."""

    NOT_LEADER = 1  # retry at `descriptor.leader`; effect none
    STALE_RANGE = 2  # the range has changed: `descriptor` is the shard as the node knows it; effect none
    NO_SHARD = 3  # the node has no replica of the shard; effect none
    OVERLOADED = 4  # rejected before the append; effect none; retry after `retry_ms`
    DISK_FULL = 5  # rejected before the append; effect none
    UNAVAILABLE = 6  # no known leader, or the leadership was lost; see `effect`
    TIMEOUT = 7  # the time budget was exceeded on this node; see `effect`
    SESSION_EXPIRED = 8  # no session, and the client id is not newer than `floor` (rule 13)
    WINDOW = 9  # below the client's own `lowest`, or above the window
    LEVEL_NOT_REACHED = 10  # w=all: committed, but some voters lack the write; effect done
    TOO_LARGE = 11  # effect none
    BAD_REQUEST = 12  # effect none
    WRONG_CLUSTER = 13  # the node belongs to another cluster; effect none
    HISTORY_GONE = 15  # the shard has dropped changes that the request needs
    ACCESS_DENIED = 16  # the user has no right to do this, or the client has not logged in; effect none


EFFECT_NONE, EFFECT_DONE, EFFECT_UNKNOWN = 0, 1, 2


# The detail of OVERLOADED for a read that finds no room among the waiting reads
REPLY_LIMIT: Final = "the reply limit for this client is reached; retry"
WRITE_QUEUE_FULL: Final = "the write queue of the shard leader is full"  # another detail of OVERLOADED
# The start of the detail of DISK_FULL for a full table, which has no Reason of its own.
ABOVE_QUOTA: Final = "the table is above its quota"


class Rejected(Message, tag=4, frozen=True, gc=False):
    """A request group was rejected. `effect` covers only this attempt: an earlier attempt may have taken effect."""

    id: int
    reason: Reason
    effect: int
    detail: str
    retry_ms: int = 0
    descriptor: ShardDescriptor | None = None
    floor: bytes = b""  # SESSION_EXPIRED: a new client id must have a later creation time


class Evict(Message, frozen=True, gc=False):
    """Log entry: evict these sessions, and raise the shard's floor to the newest creation time among them (rule 13)."""

    clients: tuple[ClientId, ...]
