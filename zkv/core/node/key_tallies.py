"""How a node passes the rows of a range for TallyKeys and TallyPinned."""

from collections.abc import Callable, Iterator
from functools import partial
from itertools import islice
from operator import itemgetter
from typing import Final

from zkv import limits
from zkv.core.formats.queues import is_in_section
from zkv.core.formats.redis import (
    REDIS_HEADER_BYTES,
    REDIS_KIND_AT,
    REDIS_METADATA,
    REDIS_PAGE,
    after_redis_pages,
)
from zkv.core.node.redis_key_reads import type_and_expiry
from zkv.core.shard.commands import Page
from zkv.core.shard.expiry.visibility import ExpiryFilter
from zkv.core.shard.key_layout import (
    FLAGS_AT,
    ROW_HEADER_BYTES,
    SPACE_BYTES,
    VERSION_BYTES,
    KvReader,
    unpack_row_with_ttl,
)
from zkv.core.shard.key_tallies import TallyKeys, TallyPinned
from zkv.core.shard.large_values.messages import StoredValue
from zkv.core.shard.large_values.rows import USER_ENGINE_KEY_BYTES_MAX, is_piece, pieces_around, value_of
from zkv.core.shard.queue_heads import QueueReader
from zkv.core.shard.space_map import SpaceMap, scan
from zkv.core.shard.state_machine import ShardStateMachine

Row = tuple[bytes, bytes]
Shows = Callable[[bytes, bytes], bool]  # whether the stored row with a partition key exists for a reader
_SEEK_ROWS: Final = 32  # a new iterator costs as much as so many rows
_KIND_AT: Final = SPACE_BYTES + REDIS_KIND_AT
_HEADER_END: Final = ROW_HEADER_BYTES + REDIS_HEADER_BYTES
_STORED_OF: Final = itemgetter(1)
_FLAGS_OF: Final = itemgetter(FLAGS_AT)


class PassedRows:
    """The stored `rows` of one step of a tally, by engine key.

    `size` has the bytes that were read. `resume` is as in Page, or b"" if the range has no further row.
    """

    def __init__(self, group: TallyKeys | TallyPinned, is_late: Callable[[], bool] | None = None) -> None:
        self.rows: list[Row] = []
        self.size = 0
        self.resume = b""
        self._selected: list[Row] = []
        self._group = group
        self._is_late = is_late
        self._most = group.most  # each leap lowers it

    def read(self, rows_of: Callable[[bytes, bytes], Iterator[Row]], start: bytes, end: bytes) -> None:
        """Pass the rows of the partition keys [start, end) until the step is full.

        Of the pieces of a large value and of the pages in a hash slot of Redis, it reads only the first.
        """
        is_reverse = self._group.reverse
        while not self.resume and (not end or start < end):
            first, after = self._read_until_leap(rows_of(start, end))
            if not after:
                return
            start, end = (start, first) if is_reverse else (after, end)
            self._most -= _SEEK_ROWS
            if (not end or start < end) and self._is_full():
                self.resume = end if is_reverse else start

    def _read_until_leap(self, scanned: Iterator[Row]) -> tuple[bytes, bytes]:
        """Read up to a piece of a large value or a page of Redis, and return the bounds of the keys to skip there.

        The bounds are empty if the step is full or the range has ended.
        """
        while True:
            count, size = len(self.rows), self.size
            size_max = min(size + limits.SCAN_STEP_BYTES, limits.SCAN_PAGE_BYTES_MAX)
            if (key := self._read_some(islice(scanned, self._most - count), size_max)) is not None:
                if is_piece(key):
                    return pieces_around(key)
                return b"", after_redis_pages(key)
            if self._is_full() and self.rows:
                if (following := next(scanned, None)) is not None:
                    self.size += len(following[1])
                    last = partition_key_of(self.rows[-1])
                    self.resume = last if self._group.reverse else last + b"\0"
                return b"", b""
            if self.size <= size_max:
                return b"", b""

    def _read_some(self, scanned: Iterator[Row], size_max: int) -> bytes | None:
        """Pass rows until `size` exceeds `size_max` or the selection is full. Return the key of a row to leap from."""
        rows, selected, part, limit = self.rows, self._selected, self._group.name_part, self._group.limit
        size, leap, has_pages = self.size, None, not self._group.reverse
        for row in scanned:
            key, stored = row
            length = len(key)
            size += length + len(stored)
            if length > USER_ENGINE_KEY_BYTES_MAX:
                leap = key[SPACE_BYTES:]
                break
            if part is not None and length > _KIND_AT:
                if key[_KIND_AT] == REDIS_PAGE and has_pages:
                    leap = key[SPACE_BYTES:]
                    break
                if key.find(part) >= 0 and key[_KIND_AT] == REDIS_METADATA:  # `in` takes twice as long
                    selected.append(row)
                    size_max = size_max if len(selected) < limit else 0
            rows.append(row)
            if size > size_max:
                break
        self.size = size
        return leap

    def _is_full(self) -> bool:
        if len(self.rows) >= self._most or len(self._selected) == self._group.limit:
            return True
        return self.size > limits.SCAN_PAGE_BYTES_MAX or (self._is_late is not None and self._is_late())

    def leave_out_gone(self, shows: Shows, *, flags_show_ttls: bool) -> None:
        """Forget the rows that have expired."""
        if not flags_show_ttls or any(map(_FLAGS_OF, map(_STORED_OF, self.rows))):
            self.rows = [row for row in self.rows if shows(row[0][SPACE_BYTES:], row[1])]
            self._selected = [row for row in self._selected if shows(row[0][SPACE_BYTES:], row[1])]

    def reply_rows(self, user: Callable[[bytes], bytes]) -> tuple[tuple[bytes, int, StoredValue], ...]:
        """Return the selected rows and the summary. `user` converts a partition key to a user key."""
        rows: list[tuple[bytes, int, StoredValue]] = [
            (user(key[SPACE_BYTES:]), 0, _first_bytes(row) if row[FLAGS_AT] else row[ROW_HEADER_BYTES:_HEADER_END])
            for key, row in self._selected
        ]
        newest = max(map(_STORED_OF, self.rows), default=b"")[:VERSION_BYTES]  # a stored row begins with its version
        rows.append((b"", int.from_bytes(newest, "big"), len(self.rows).to_bytes(4, "big")))
        return tuple(rows)


def partition_key_of(row: Row) -> bytes:
    """Return the partition key of one of the passed rows."""
    return row[0][SPACE_BYTES:]


def tally_page(
    machine: ShardStateMachine,
    rows: KvReader,
    group: TallyKeys,
    expiry_filter: ExpiryFilter | None,
    is_late: Callable[[], bool] | None = None,
) -> tuple[Page, PassedRows]:
    """Do one step within the shard's range. It ends after many tombstones of expired rows, as a forward scan does."""
    own = machine.descriptor
    start, end = max(own.start, group.start), min(filter(None, (own.end, group.end)), default=b"")
    stop = end if group.reverse else machine.rows.expired.slice_end(start, end)
    if is_in_section(start) and machine.is_stored():
        rows = QueueReader(machine.rows.queues, rows, learns=False)
    passed = PassedRows(group, is_late)
    passed.read(partial(_scan, rows, machine.spaces, group.reverse), start, stop)
    if expiry_filter is not None:
        passed.leave_out_gone(expiry_filter.shows, flags_show_ttls=not expiry_filter.has_old_records)
    found = passed.reply_rows(machine.user)
    resume = passed.resume or (b"" if stop == end else stop)
    return Page(group.id, found, bool(resume), resume), passed


def _scan(rows: KvReader, spaces: SpaceMap, is_reverse: bool, start: bytes, end: bytes) -> Iterator[Row]:
    return scan(rows, spaces.ranges(start, end), reverse=is_reverse)


def _first_bytes(stored: bytes) -> bytes:
    return type_and_expiry(value_of(stored, unpack_row_with_ttl(stored)[0].value))
