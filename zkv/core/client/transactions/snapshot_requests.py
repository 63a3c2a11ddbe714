"""The requests of consistent snapshots, and the rules for which writes a snapshot includes (rule 35)."""

from bisect import bisect_left, bisect_right
from collections.abc import Container, Iterable, Mapping, Sequence
from operator import attrgetter
from typing import Any, NamedTuple

from zkv.core.client.request import Request
from zkv.core.client.transactions.open_snapshot import OpenSnapshot, ShardPin, ShardPosition
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import FLAGS_AT, ROW_HEADER_BYTES, VERSION_BYTES, unpack_row_with_ttl
from zkv.core.shard.key_tallies import TallyPinned
from zkv.core.shard.large_values.rows import value_of
from zkv.core.shard.read_views.messages import (
    ChangesAndClockPinned,
    ChangesPinned,
    DirectRead,
    PinnedPage,
    ReadPinned,
    ScanPinned,
    WritesPaused,
)
from zkv.core.shard.transactions.records import TransactionId, masked
from zkv.errors import InvalidRequest
from zkv.ids import NodeId, ShardId, TableId


class SnapshotEntry(NamedTuple):
    """A row of a snapshot. `ttl_s` is the time to live that it had left then, or None without a TTL."""

    key: bytes
    value: bytes
    version: int
    ttl_s: float | None


class SnapshotRequest(Request[OpenSnapshot]):
    """Take a snapshot of these tables; () means all. The client renews it until it is closed.

    With `wants_spares`, followers pin the rows too, so that direct reads and a reader of headers outlast the restart of
    a node. With a `prefix` of partition keys, the snapshot may lack the shards that own no such key.
    """

    __slots__ = ("prefix", "tables", "wants_spares")

    def __init__(self, tables: Iterable[str] = (), *, wants_spares: bool = False, prefix: bytes = b"") -> None:
        super().__init__()
        self.prefix = prefix
        self.wants_spares = wants_spares
        self.tables = tuple(dict.fromkeys(tables))
        if not all(isinstance(table, str) for table in self.tables):
            raise InvalidRequest("the tables of a snapshot are given by their names")


class PointRequest(SnapshotRequest):
    """Take a snapshot of all tables for a point of a continuous backup (rule 70).

    A shard that still has its changes since the last point's `positions` returns only those. The shards keep their
    further changes for `keep_ms`.
    """

    __slots__ = ("keep_ms", "positions")

    def __init__(self, positions: Mapping[TableId, Sequence[ShardPosition]], keep_ms: int) -> None:
        super().__init__(wants_spares=not positions)  # only a full backup takes long
        self.positions = positions
        self.keep_ms = keep_ms

    def since(self, info: ShardDescriptor, tables: Container[TableId]) -> tuple[tuple[bytes, int], ...]:
        """Return the positions from which this shard's changes are wanted, or () for all its rows; see PinChanges.

        `tables` has the tables that exist. If the table of a commit shard was dropped, prepared writes of the last
        point may never have been applied, so all rows are needed.
        """
        own = self._overlapping(info)
        if any(one.has_old_records or not all(table in tables for table in one.deciding) for one in own):
            return ()
        return tuple([(one.start, one.counter) for one in own])

    def has_clock_of(self, info: ShardDescriptor) -> bool:
        """Whether the shard's rows have kept the same shard clock since the last point read it.

        A split keeps the clock, but a merge moves rows to another clock. Two steps of the range version can be a split
        and a merge that leave the same range, so at most one step is accepted.
        """
        own = self._overlapping(info)
        return len(own) == 1 and own[0].clock_ms is not None and info.range_version - own[0].range_version in (0, 1)

    def _overlapping(self, info: ShardDescriptor) -> Sequence[ShardPosition]:
        known, start = self.positions.get(info.table, ()), attrgetter("start")
        after = bisect_left(known, info.end, key=start) if info.end else len(known)
        return known[max(0, bisect_right(known, info.start, key=start) - 1) : after]


class EntryPage(NamedTuple):
    """Some rows of a shard. `more`: the shard may have further ones."""

    entries: tuple[SnapshotEntry, ...]
    more: bool


class PageRequest(Request[EntryPage]):
    """Read page `number` of a shard, from 1 on.

    `after` is the last key of the earlier pages, or b"". Only a request that has it can be served by a spare pin.
    """

    __slots__ = ("after", "number", "pin", "snapshot", "table")

    def __init__(self, snapshot: int, pin: ShardPin, number: int, table: str) -> None:
        super().__init__()
        self.table = table
        self.snapshot = snapshot
        self.pin = pin
        self.number = number
        self.after: bytes | None = None


class PinnedWindow(NamedTuple):
    """The arguments of ScanPinned, or with `most` those of TallyPinned."""

    start: bytes
    end: bytes
    limit: int
    reverse: bool
    most: int = 0
    name_part: bytes | None = None


class DirectRequest(Request[PinnedPage]):
    """Read some keys or one page of a range from a shard of a snapshot. A large value comes as its header."""

    __slots__ = ("pin", "snapshot", "wanted")

    def __init__(self, snapshot: int, pin: ShardPin, wanted: list[bytes] | PinnedWindow) -> None:
        super().__init__()
        self.snapshot = snapshot
        self.pin = pin
        self.wanted = wanted

    def make(self, node: NodeId, number: int, budget_ms: int) -> DirectRead:
        """Build the message for one attempt at this node."""
        common = (number, self.pin.info.shard, self.pin.info.range_version, budget_ms, self.snapshot, node)
        if isinstance(self.wanted, list):
            return ReadPinned(*common, tuple(self.wanted))
        return TallyPinned(*common, *self.wanted) if self.wanted.most else ScanPinned(*common, *self.wanted[:4])


class JoinRequest(Request[None]):
    """Prepare to read pages of a snapshot that another client has taken. That client renews and closes it."""

    __slots__ = ("snapshot",)

    def __init__(self, snapshot: OpenSnapshot) -> None:
        super().__init__()
        self.snapshot = snapshot


class CloseRequest(Request[None]):
    """Drop the rows of a snapshot on all nodes."""

    __slots__ = ("snapshot",)

    def __init__(self, snapshot: int) -> None:
        super().__init__()
        self.snapshot = snapshot


class TableReader:
    """Reads one table of a snapshot, shard by shard: creates the next request and consumes its page.

    `shard`: read only the shard at this place. `headers`: entries have a LargeValue in place of each large value.
    """

    def __init__(self, snapshot: OpenSnapshot, table: str, shard: int | None = None, *, headers: bool = False) -> None:
        if table not in snapshot.tables:
            raise InvalidRequest(f"the snapshot does not include table {table!r}", advice="name it in the call")
        self._snapshot, self._table, self._headers = snapshot.number, table, headers
        pins = snapshot.tables[table][1]
        self._pins = pins if shard is None else pins[shard : shard + 1]
        self._shard = 0
        self._number = 1
        self._after = b""

    def next_request(self) -> PageRequest | None:
        """The request for the page after the last one that was added. None: that was the last."""
        if self._shard == len(self._pins):
            return None
        request = PageRequest(self._snapshot, self._pins[self._shard], self._number, self._table)
        request.keeps_headers = self._headers
        request.after = self._after if self._headers else None
        return request

    def add_page(self, page: EntryPage) -> None:
        """Advance past this page: to the next page of its shard, or to the next shard after its last page."""
        if page.more:
            self._number += 1
            self._after = page.entries[-1].key if page.entries else self._after
        else:
            self._shard, self._number, self._after = self._shard + 1, 1, b""


def entry_of(key: bytes, stored: bytes) -> SnapshotEntry:
    """Decode a row of a snapshot."""
    if not stored[FLAGS_AT]:
        return SnapshotEntry(key, stored[ROW_HEADER_BYTES:], int.from_bytes(stored[:VERSION_BYTES], "big"), None)
    (version, value), ttl_ms = unpack_row_with_ttl(stored)
    # A LargeValue only for a request that keeps headers. Compiled code would check a cast to bytes.
    found: Any = value_of(stored, value)
    return SnapshotEntry(key, found, version, None if ttl_ms is None else ttl_ms / 1_000)


def committed_in(paused: Mapping[ShardId, WritesPaused]) -> dict[ShardId, tuple[TransactionId, ...]]:
    """For each shard, the transactions whose prepared writes belong to the snapshot.

    A prepared transaction is committed if its commit shard has a record of it at the same moment. That record outlives
    all prepared writes (rule 30).
    """
    commits = {one for reply in paused.values() for one in reply.commits}
    commits.update([masked(one) for one in commits])  # during an upgrade or a change of rights, only some nodes mask
    return {
        shard: tuple([one for one, _ in reply.prepared if one in commits or masked(one) in commits])
        for shard, reply in paused.items()
    }


def has_unknown_outcome(paused: Mapping[ShardId, WritesPaused]) -> bool:
    """Whether one of these shards has a prepared transaction of which none has a commit record."""
    return any(len(committed) < len(paused[shard].prepared) for shard, committed in committed_in(paused).items())


def position_of_pin(info: ShardDescriptor, paused: ChangesPinned) -> ShardPosition:
    """Build a shard's position at a point of a continuous backup from its reply to the pause."""
    deciding = tuple(commit_tables([paused]))
    clock_ms = paused.clock_ms if isinstance(paused, ChangesAndClockPinned) else None
    return ShardPosition(
        info.start, paused.counter, paused.is_whole, paused.has_old_records, deciding, info.range_version, clock_ms
    )


def commit_tables(paused: Iterable[WritesPaused]) -> dict[TableId, None]:
    """The tables of the commit shards of all prepared transactions. The snapshot must include their shards."""
    return {table: None for reply in paused for _, table in reply.prepared}


def covers_table(shards: Sequence[ShardDescriptor]) -> bool:
    """Whether the shards, in order, own each partition key once."""
    bounds = [b"", *(info.end for info in shards)]
    starts = [info.start for info in shards]
    return bool(shards) and bounds == [*starts, b""] and b"" not in starts[1:]
