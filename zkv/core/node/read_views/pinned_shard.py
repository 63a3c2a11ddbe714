"""The rows of one shard as of one moment, for a read view."""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from itertools import chain
from operator import gt, lt
from typing import Final

from zkv import limits
from zkv.core.node.key_tallies import PassedRows
from zkv.core.raft.ready import EntryId
from zkv.core.shard.expiry.visibility import ExpiryFilter
from zkv.core.shard.key_layout import (
    FLAGS_AT,
    HAS_EXPIRY,
    ROW_HEADER_BYTES,
    SPACE_BYTES,
    VERSION_BYTES,
    PinnedRange,
    PinningReader,
    expiry_of,
    pack_row,
    unpack_row_with_ttl,
    with_expiry,
)
from zkv.core.shard.key_tallies import TallyPinned
from zkv.core.shard.large_values.messages import StoredValue, size_of
from zkv.core.shard.large_values.rows import PADDED_BYTES, has_header, is_piece, pieces_around, value_of, with_flags
from zkv.core.shard.read_views.messages import DirectRead, PinnedPage, ReadPinned, ScanPinned
from zkv.core.shard.read_views.spares import PinnedState
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import TransactionId, masked

_SKIPPED_PAGES: Final = 4  # for one request; skipping a row costs much less than sending it

RowPage = tuple[tuple[tuple[bytes, bytes], ...], bool]  # rows in the reply format, and whether there may be more
StoredRows = Iterator[tuple[bytes, bytes]]  # (partition key, stored row)


class PinnedShard:
    """The rows, prepared writes and TTLs of a shard when this object was created.

    `last` is the last applied entry, and the engine must have its changes. The pages can be read once: either by
    their numbers, or by keys. Direct reads are independent of them and of each other.
    """

    def __init__(self, machine: ShardStateMachine, rows: PinningReader, last: EntryId) -> None:
        self.last = last
        self.counter = machine.counter
        self.state = PinnedState(last.index, last.term, machine.counter)
        self.prepared = {
            transaction: [*machine.transactions.parts_of(transaction)] for transaction in machine.transactions.prepared
        }
        self.commits = tuple(machine.transactions.commits)
        self.has_old_records = bool(machine.expirations.old.by_key)
        self._applying = [
            transaction for transaction, is_committed in machine.transactions.decided.items() if is_committed
        ]
        self._user = machine.user
        self._partition = machine.partition
        self.clock_ms = machine.expirations.clock_ms
        self._expiry_filter: ExpiryFilter | None = None
        if machine.expirations.has_ttls:
            old = dict(machine.expirations.old.by_key)
            self._expiry_filter = ExpiryFilter(self.clock_ms, old, machine.transactions.kept_rows())
        self._ttls: dict[bytes, int] = {}  # as committed transactions change them
        self._writes: dict[bytes, StoredValue | None] = {}  # of these transactions
        self._written_keys: list[bytes] = []  # sorted
        self._ranges: list[tuple[bytes, bytes, PinnedRange]] = []  # by engine keys; a split or merge changes none
        self._borders: list[bytes] = []  # the partition keys between them
        # Open all iterators now, so that they show the same state.
        self._scans = self._open_scans(machine, rows)
        self._rows: StoredRows = iter(())
        self._ahead: list[tuple[bytes, bytes]] = []  # the row at which `_skip` has stopped
        self._number = 0
        self._is_read_by_key = False
        self._after = b""  # `_page` has all rows between this partition key and the next one of `_rows`
        self._page: RowPage | None = ((), True)  # None after `release`

    def open(self, committed: Iterable[TransactionId]) -> None:
        """Begin to read the rows.

        They include the prepared writes of `committed`, and of transactions partly applied.
        """
        unmasked = {masked(one): one for one in self.prepared}
        committed = [unmasked.get(one, one) for one in committed]
        held = [
            part.held for one in dict.fromkeys([*committed, *self._applying]) for part in self.prepared.get(one, ())
        ]
        self._writes = {key: value for one in held for key, value in one.writes}
        self._written_keys = sorted(self._writes)
        self._ttls = {key: ttl_ms for one in held for key, ttl_ms in one.new_ttls().items()}
        self._rows = self._with_prepared(self._writes)
        self.prepared = {}

    def _open_scans(self, machine: ShardStateMachine, rows: PinningReader) -> list[StoredRows]:
        self._ranges = [(start, end, rows.pin(start, end)) for start, end in machine.row_slices()]
        self._borders = [start[SPACE_BYTES:] for start, _, _ in self._ranges[1:]]
        return [pinned.scan(start, end) for start, end, pinned in self._ranges]

    def _with_prepared(self, writes: Mapping[bytes, StoredValue | None]) -> StoredRows:
        stored = _by_partition_key(self._scans)
        return with_writes(stored, writes, self.counter + 1) if writes else stored

    def release(self) -> None:
        """Drop the iterators, which keep old files of the engine. No page can be read afterwards."""
        self._ranges, self._scans, self._rows, self._page = [], [], iter(()), None

    def read_directly(self, group: DirectRead) -> tuple[PinnedPage, int] | None:
        """Return the reply, and the bytes that were read for it. None: the pin has no rows."""
        if not self._ranges:
            return None
        return self._read_keys(group) if isinstance(group, ReadPinned) else self._read_range(group)

    def _read_keys(self, group: ReadPinned) -> tuple[PinnedPage, int]:
        found: list[tuple[bytes, bytes]] = []
        size, resume = 0, b""
        for user_key in group.keys:
            if size >= limits.SCAN_PAGE_BYTES_MAX:
                resume = user_key
                break
            key = self._partition(user_key)
            size += len(key)
            if row := next(self._between(key, key + b"\0", reverse=False), None):
                found.append(row)
                size += len(row[1])
        return PinnedPage(group.id, self._visible(found), resume), size

    def _read_range(self, group: ScanPinned) -> tuple[PinnedPage, int]:
        """Read one page. It ends at the next border, so that it passes few tombstones."""
        low, high, resume = group.start, group.end, b""
        borders = _inside(self._borders, low + b"\0", high)
        if borders and group.reverse:
            low = resume = borders[-1]
        elif borders:
            high = resume = borders[0]
        if isinstance(group, TallyPinned):
            passed = PassedRows(group)
            passed.read(partial(self._engine_rows, reverse=group.reverse), low, high)
            passed.leave_out_gone(self._shows, flags_show_ttls=not self.has_old_records)
            rows = passed.reply_rows(self._user)
            return PinnedPage(group.id, rows, passed.resume or resume), passed.size
        found: list[tuple[bytes, bytes]] = []
        size, limit, bytes_max = 0, group.limit, limits.SCAN_PAGE_BYTES_MAX
        for row in self._between(low, high, reverse=group.reverse):
            if len(found) == limit or size >= bytes_max:
                last = found[-1][0]
                below, above = pieces_around(last) if is_piece(last) else (last, last + b"\0")
                resume = below if group.reverse else above
                break
            found.append(row)
            size += len(row[0]) + len(row[1])
        return PinnedPage(group.id, self._visible(found), resume), size

    def _between(self, low: bytes, high: bytes, *, reverse: bool) -> StoredRows:
        """The rows of the partition keys [low, high), after the committed writes. No border may divide them."""
        return _by_partition_key([self._engine_rows(low, high, reverse=reverse)])

    def _engine_rows(self, low: bytes, high: bytes, *, reverse: bool) -> StoredRows:
        """As `_between`, but by engine key."""
        start, end, pinned = self._ranges[bisect_right(self._borders, low)]
        space = start[:SPACE_BYTES]
        first, after = max(start, space + low), min(end, space + high) if high else end
        stored: StoredRows = pinned.scan(first, after, reverse=reverse) if first < after else iter(())
        writes = {space + key: self._writes[key] for key in _inside(self._written_keys, low, high)}
        return with_writes(stored, writes, self.counter + 1, reverse=reverse) if writes else stored

    def _visible(self, found: list[tuple[bytes, bytes]]) -> tuple[tuple[bytes, int, StoredValue], ...]:
        """Decode stored rows for a PinnedPage, without pieces and without the rows that are gone."""
        rows: list[tuple[bytes, int, StoredValue]] = []
        user = self._user
        for key, stored in found:
            if not stored[FLAGS_AT] and len(key) <= PADDED_BYTES:
                rows.append((user(key), int.from_bytes(stored[:VERSION_BYTES], "big"), stored[ROW_HEADER_BYTES:]))
            elif not is_piece(key) and self._with_ttl(key, stored) is not None:
                version, value = unpack_row_with_ttl(stored)[0]
                rows.append((user(key), version, value_of(stored, value)))
        return tuple(rows)

    def page(self, number: int) -> RowPage | None:
        """Return the next page, or the last one again. None: the page was dropped, or never existed."""
        if self._is_read_by_key:
            return None
        if number == self._number + 1 and self._page is not None and self._page[1]:
            self._number = number
            self._page = self._read()
        return self._page if number == self._number else None

    def page_after(self, key: bytes) -> RowPage | None:
        """Return the rows that follow this user key, or the first ones for b"". None: they were dropped.

        The page is empty while earlier rows remain to be skipped. A repeated call returns the same rows again.
        """
        after = self._partition(key) if key else b""
        if self._page is None or self._number or after < self._after:
            return None
        self._after, self._is_read_by_key = after, True
        rows, more = self._page
        if rows and self._partition(rows[-1][0]) > after:
            return tuple([row for row in rows if self._partition(row[0]) > after]), more
        is_next = not key or (bool(rows) and rows[-1][0] == key)
        self._page = self._read() if is_next or self._skip(after) else ((), True)
        return self._page

    def _skip(self, after: bytes) -> bool:
        """Skip some of the rows up to this partition key, and return whether none of them is left."""
        count = size = 0
        rows_max, bytes_max = _SKIPPED_PAGES * limits.SCAN_PAGE_ROWS_MAX, _SKIPPED_PAGES * limits.SCAN_PAGE_BYTES_MAX
        for key, stored in self._rows:
            if key > after:
                self._ahead = [(key, stored)]
                return True
            count, size = count + 1, size + len(stored)
            if count >= rows_max or size >= bytes_max:
                return False
        return True

    def _read(self) -> RowPage:
        ahead, self._ahead = self._ahead, []
        rows: list[tuple[bytes, bytes]] = []
        size = 0
        user, rows_max, bytes_max = self._user, limits.SCAN_PAGE_ROWS_MAX, limits.SCAN_PAGE_BYTES_MAX
        flags_show_ttls = not (self.has_old_records or self._ttls)
        for key, stored in chain(ahead, self._rows):
            size += len(key) + len(stored)
            if flags_show_ttls and not stored[FLAGS_AT] and len(key) <= PADDED_BYTES:  # the usual row needs no call
                rows.append((user(key), stored))
            elif not is_piece(key) and (row := self._with_ttl(key, stored)) is not None:
                rows.append((user(key), row))
                if has_header(row):  # a client may load all values of a page
                    size += size_of(value_of(row, unpack_row_with_ttl(row)[0].value))
            if len(rows) == rows_max or size >= bytes_max:
                return tuple(rows), True
        return tuple(rows), False

    def _shows(self, key: bytes, stored: bytes) -> bool:
        return self._with_ttl(key, stored) is not None

    def _with_ttl(self, key: bytes, stored: bytes) -> bytes | None:
        """The row with its remaining time, which is at least 1 ms. None: it is gone."""
        if key in self._ttls:
            return with_expiry(stored, self._ttls[key] or None)
        if self._expiry_filter is None:
            return stored
        if not self._expiry_filter.shows(key, stored):
            return None
        expires_at = self._expiry_filter.expiry(key, stored)
        return stored if expires_at is None else with_expiry(stored, max(1, expires_at - self.clock_ms))


def _inside(keys: list[bytes], low: bytes, high: bytes) -> list[bytes]:
    """Those of the sorted keys with low <= key < high. A `high` of b"" means no end."""
    return keys[bisect_left(keys, low) : bisect_left(keys, high) if high else None]


def _by_partition_key(scans: list[StoredRows]) -> StoredRows:
    for scan in scans:
        for key, row in scan:
            yield key[SPACE_BYTES:], row


def with_writes(
    stored: StoredRows, writes: Mapping[bytes, StoredValue | None], version: int, *, reverse: bool = False
) -> StoredRows:
    """The stored rows in order, with these values in place of the old ones; expiry times stay. None: deleted."""
    keys = sorted(writes, reverse=not reverse)  # the next one is the last element
    precedes = gt if reverse else lt
    for key, row in stored:
        while keys and precedes(keys[-1], key):
            yield from _written(keys.pop(), writes, version)
        if keys and keys[-1] == key:
            yield from _written(keys.pop(), writes, version, expiry_of(row) if row[FLAGS_AT] & HAS_EXPIRY else None)
        else:
            yield key, row
    while keys:
        yield from _written(keys.pop(), writes, version)


def _written(
    key: bytes, writes: Mapping[bytes, StoredValue | None], version: int, expires_at: int | None = None
) -> StoredRows:
    value = writes[key]
    if value is not None:
        yield key, with_expiry(pack_row(version, *with_flags(value)), expires_at)
