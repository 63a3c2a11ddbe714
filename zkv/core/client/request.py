"""Requests as the router processes them. The constructors are in `operations` and `admin`."""

from collections.abc import Callable
from enum import IntEnum
from typing import Any, ClassVar, Final, Generic, NamedTuple, TypeVar

from zkv import limits
from zkv.core.protocol import messages as m
from zkv.core.protocol.access_messages import PolicyChange, PolicyRequest
from zkv.core.protocol.backups import RecordBackup
from zkv.core.protocol.coordinator_group import ChangeCoordinators
from zkv.core.protocol.drops import ForceDrop
from zkv.core.protocol.features import OLDEST_PROTOCOL
from zkv.core.protocol.gathering import SetGathering
from zkv.core.protocol.messages import MoveLeadership, MoveReplica
from zkv.core.protocol.quotas import QuotaRequest, SetQuota
from zkv.core.protocol.spreading import AllowSpreading, SpreadRequest
from zkv.core.shard.atomic_batch import AtomicOperation, ReleaseLocks
from zkv.core.shard.transactions.records import CommitShard, Participant
from zkv.errors import InvalidRequest
from zkv.ids import ShardId, TableId

T_co = TypeVar("T_co", covariant=True)  # a Request[int] is also a Request[object]

WRITE: Final = 1
READ: Final = 2
SCAN: Final = 3
WAIT: Final = 4
WATCH: Final = 5
PIECE: Final = 6
LINEARIZABLE: Final = 0  # the level of a read; the level of a write is its number of copies
ANY_REPLICA: Final = 1
WITH_TTL: Final = 2  # linearizable, with the remaining time of each row
CACHED: Final = 4  # a flag beside LINEARIZABLE or WITH_TTL: the reply may fill the read cache
ONLY_KEYS: Final = 8  # linearizable, and the strings of a Redis database can lack their content; see ReadKeys

TableOrder = m.CreateTable | m.DropTable | m.SplitTable | m.MergeTable | m.SetSplitThresholds | m.SetMergeThresholds
AdminCommand = (
    TableOrder
    | m.ChangeNode
    | m.CancelOperator
    | m.ChangeSettings
    | m.PlanRequest
    | ChangeCoordinators
    | m.RecoverShard
    | ForceDrop
    | MoveReplica
    | MoveLeadership
    | SetGathering
    | RecordBackup
    | AllowSpreading
    | SpreadRequest
    | SetQuota
    | QuotaRequest
    | PolicyRequest
    | PolicyChange
)


class ReplyInfo(NamedTuple):
    """Which node replied for a group, and which replicas have the write. `stale_ms` -1: linearizable."""

    shard: int
    node: str
    holders: tuple[int, ...] = ()
    committed: bool = True
    stale_ms: int = -1


class PieceOf(NamedTuple):
    """The item of a request for a piece of a large value. `key`: that of the upload."""

    key: bytes
    upload: int
    place: int


# Converts the result of one operation from the reply into the caller's result or a ZkvError. For a batch, it converts
# a sequence of results into a sequence.
Convert = Callable[[Any, ReplyInfo], object]


class Request(Generic[T_co]):
    """One call. `submit` sets `token`, which identifies the caller, and `deadline_ms`.

    `keeps_headers`: the result of a read has a LargeValue in place of each large value.
    """

    __slots__ = ("deadline_ms", "keeps_headers", "token")

    def __init__(self) -> None:
        self.token: object = None
        self.deadline_ms = 0
        self.keeps_headers = False


class KeyRequest(Request[T_co]):
    """A call on keys: operations, keys or one ScanWindow, all of one kind, level and table.

    `single`: the result is that of the only item; otherwise it is a dict by key. `remaining` counts unfinished items.
    `is_atomic`: the items must stay together in one group (rule 29). `is_separate`: each item is an atomic batch of its
    own. `protocol`: a node must have stated it; only requests with the same one share a group.
    """

    is_atomic: ClassVar[bool] = False
    is_separate: ClassVar[bool] = False
    protocol: ClassVar[int] = 0

    __slots__ = ("convert", "items", "kind", "level", "remaining", "results", "single", "size", "submitted_ms", "table")

    def __init__(
        self,
        kind: int,
        table: object,
        level: int,
        items: tuple[object, ...],
        convert: Convert,
        size: int,
        *,
        single: bool = True,
    ) -> None:
        if not isinstance(table, str):  # the caller's argument is unchecked
            raise InvalidRequest(f"the table name must be a str, not {table!r}")
        self.token = None
        self.deadline_ms = 0
        self.keeps_headers = False
        self.kind = kind
        self.table = table
        self.level = level
        self.items = items
        self.convert = convert
        self.size = size
        self.single = single
        self.remaining = len(items)
        self.submitted_ms = 0
        self.results: dict[bytes, object] = {}


class LongBatch(KeyRequest[T_co]):
    """A batch that does not fit one request. It has no `items`: `long_batches` sends its `rows` as `part_class`.

    No two rows have the same key. `is_stopped`: the caller does not wait any more, so no further round is sent.
    """

    __slots__ = ("is_stopped", "part_class", "rows")

    def __init__(
        self,
        part_class: type[KeyRequest[Any]],
        kind: int,
        table: object,
        level: int,
        rows: tuple[object, ...],
        convert: Convert,
    ) -> None:
        super().__init__(kind, table, level, (), convert, 0, single=False)
        self.part_class = part_class
        self.rows = rows
        self.is_stopped = False

    def stop(self, _future: object = None) -> None:
        """Any thread may call this, and so may a future when it is done."""
        self.is_stopped = True


class InnerToken:
    """The token of a request that is a step of another one. Its result does not go to the caller.

    `must_restart`: the step had no effect, and can succeed only with other shards or sequence numbers. `is_poll`: it is
    a request of a changefeed, otherwise of a transaction. `table_id`: the only table that may get it; 0: any table of
    the name.
    """

    is_poll: ClassVar[bool] = False

    __slots__ = ("must_restart", "table_id")

    def __init__(self) -> None:
        self.must_restart = False
        self.table_id = TableId(0)

    @property
    def gives_way(self) -> bool:
        """Whether the step fails with Conflict if it meets a reservation. Otherwise it waits."""
        return False


class BatchRole(IntEnum):
    """What an atomic batch does for its transaction: all of it, or one step in one shard."""

    SINGLE = 1
    PREPARE = 2
    COMMIT = 3
    RELEASE = 4


class AtomicRequest(KeyRequest[T_co]):
    """An atomic batch in one shard. `convert` gets all results at once and returns the caller's result.

    `commit_shard` and `participants`: see AtomicBatch. They are set for the parts of a transaction over several shards.
    `is_unchanged`: it is a wait for which the leader had no change near the deadline (see `wait_probes`).
    """

    __slots__ = ("commit_shard", "is_unchanged", "participants")
    is_atomic: ClassVar[bool] = True
    protocol: ClassVar[int] = OLDEST_PROTOCOL

    def __init__(
        self,
        kind: int,
        table: object,
        level: int,
        items: tuple[object, ...],
        convert: Convert,
        size: int,
        *,
        single: bool = True,
    ) -> None:
        super().__init__(kind, table, level, items, convert, size, single=single)
        self.commit_shard: CommitShard | None = None
        self.participants: tuple[Participant, ...] = ()
        self.is_unchanged = False

    @property
    def role(self) -> BatchRole:
        """Only batches of one role share a group, so that a commit or a release never waits for a lock."""
        if self.commit_shard is not None:
            return BatchRole.PREPARE
        if self.participants:
            return BatchRole.COMMIT
        return BatchRole.RELEASE if type(self.items[0]) is ReleaseLocks else BatchRole.SINGLE

    @property
    def is_part(self) -> bool:
        """Whether the batch is part of a transaction over several shards. Its numbers are never replaced (rule 29).

        ReleaseLocks names a transaction of its own session. In another session, it would name another transaction.
        """
        return self.role is not BatchRole.SINGLE


class SeparateBatches(AtomicRequest[T_co]):
    """Writes that need an atomic batch, each on its own. `convert` and the result are those of other batches."""

    __slots__ = ()
    is_separate: ClassVar[bool] = True


class PartRequest(AtomicRequest[T_co]):
    """A part of a large transaction, or the release of its locks. `part_count`: see PartGroup."""

    __slots__ = ("part_count",)
    part_count: int


class Holding:
    """What the router keeps of a Reservation. It sets `holder` and `began_ms` for the first request.

    `shards`: those that may have the reservation. `is_held`: each request so far has got its keys.
    """

    def __init__(self, age_ms: int) -> None:
        self.age_ms = age_ms
        self.holder = self.began_ms = 0
        self.shards: dict[ShardId, None] = {}
        self.is_held = True


class CommitRequest(Request[T_co]):
    """A transaction: operations on any tables, with the conditions on what it has read first.

    `items`: (table, operation). `convert` gets all results in the order of the items.
    `extension_ms`: by how much `extend` can still postpone the deadline.
    `reservation`: that of the attempt. The commit passes it, and ends it.
    `gives_way`: fail with Conflict if another transaction has reserved a written key, because the caller will repeat
    the transaction with a reservation. Others wait. A commit whose reservation is held gives way in the first second
    of its transaction. Later it waits too, so a holder that claims to be older cannot refuse it for ever.
    """

    __slots__ = ("convert", "extension_ms", "gives_way", "items", "reservation", "size", "submitted_ms", "timeout_ms")

    def __init__(self, items: tuple[tuple[str, AtomicOperation], ...], convert: Convert, size: int) -> None:
        super().__init__()
        self.items = items
        self.convert = convert
        self.size = size
        self.submitted_ms = self.timeout_ms = 0
        self.extension_ms = limits.TIMEOUT_EXTENSION_MS_MAX
        self.gives_way = False
        self.reservation: Holding | None = None

    def extend(self, now_ms: int) -> None:
        """A step has succeeded, so the next one has the whole timeout again."""
        if now_ms < self.deadline_ms:
            added_ms = max(0, min(now_ms + self.timeout_ms - self.deadline_ms, self.extension_ms))
            self.deadline_ms += added_ms
            self.extension_ms -= added_ms


class NewUploadId(Request[int]):
    """Get a random id for an upload. Nothing is sent."""

    __slots__ = ()


class AdminRequest(Request[T_co]):
    """A command for the coordinator; its message id is set when it is sent.

    Without a command, the request reads the shard map, or with `all_nodes` the statistics of every process. With
    `database`, the name of a table, it reads only its DatabaseLook.
    """

    __slots__ = ("all_nodes", "command", "database")

    def __init__(self, command: AdminCommand | None = None, *, all_nodes: bool = False, database: str = "") -> None:
        super().__init__()
        self.command = command
        self.all_nodes = all_nodes
        self.database = database
