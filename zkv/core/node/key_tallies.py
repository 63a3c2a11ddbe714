"""How a node passes the rows of a range for TallyKeys and TallyPinned."""

from collections.abc import Callable, Iterator
from functools import partial
from itertools import compress, repeat
from operator import contains, itemgetter
from typing import Final

from zkv import limits
from zkv.core.formats.queues import is_in_section
from zkv.core.formats.redis import REDIS_HEADER_BYTES, REDIS_KIND_AT, REDIS_PAGE, after_redis_pages, is_redis_key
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
from zkv.core.shard.large_values.rows import PADDED_BYTES, pieces_around, value_of
from zkv.core.shard.queue_heads import QueueReader
from zkv.core.shard.space_map import SpaceMap, scan
from zkv.core.shard.state_machine import ShardStateMachine

Rows = Iterator[tuple[bytes, bytes]]
Shows = Callable[[bytes, bytes], bool]  # whether the stored row with a partition key exists for a reader
_SEEK_ROWS: Final = 32  # a new iterator costs as much as so many rows
_FLAGS_OF: Final = itemgetter(FLAGS_AT)


class PassedRows:
    """The stored rows of one step of a tally. Each of the `keys` has `skipped` bytes before its partition key.

    `size` has the bytes that were read. `resume` is as in Page, or b"" if the range has no further row.
    """

    def __init__(self, group: TallyKeys | TallyPinned, skipped: int) -> None:
        self.keys: list[bytes] = []
        self.size = 0
        self.resume = b""
        self._stored: list[bytes] = []
        self._group = group
        self._skipped = skipped
        self._left = group.most

    def partition_key(self, key: bytes) -> bytes:
        """Convert one of the `keys`."""
        return key[self._skipped :]

    def read(
        self,
        rows_of: Callable[[bytes, bytes], Rows],
        start: bytes,
        end: bytes,
        is_late: Callable[[], bool] | None = None,
    ) -> None:
        """Pass the rows of the partition keys [start, end) until the step is full, or `is_late`.

        Of the pieces of a large value and of the pages in a hash slot of Redis, it reads only the first.
        """
        is_reverse = self._group.reverse
        while not self.resume and (not end or start < end):
            first, after = self._read_until_gap(rows_of(start, end), is_late)
            if not after:
                return
            start, end = (start, first) if is_reverse else (after, end)
            self._left = max(0, self._left - _SEEK_ROWS)
            if (not end or start < end) and self._is_full(is_late):
                self.resume = end if is_reverse else start

    def _read_until_gap(self, rows: Rows, is_late: Callable[[], bool] | None) -> tuple[bytes, bytes]:
        """Return the bounds of the partition keys to leap over next, or empty ones if the step or the range ends."""
        keys, stored_rows, skipped = self.keys, self._stored, self._skipped
        longest, kind_at = skipped + PADDED_BYTES, skipped + REDIS_KIND_AT
        has_pages = self._group.name_part is not None and not self._group.reverse
        size, left, gap = self.size, self._left, (b"", b"")
        step_end = min(size + limits.SCAN_STEP_BYTES, limits.SCAN_PAGE_BYTES_MAX)
        for key, stored in rows:
            if not left or size > step_end:
                self.size, self._left = size, left
                if keys and self._is_full(is_late):
                    self._end_after(len(keys))
                    break
                step_end = min(size + limits.SCAN_STEP_BYTES, limits.SCAN_PAGE_BYTES_MAX)
            length = len(key)
            size += length + len(stored)
            left -= 1
            if length > longest:
                gap = pieces_around(key[skipped:])
                break
            if has_pages and length > kind_at and key[kind_at] == REDIS_PAGE:
                gap = (b"", after_redis_pages(key[skipped:]))
                break
            keys.append(key)
            stored_rows.append(stored)
        self.size, self._left = size, left
        return gap

    def _is_full(self, is_late: Callable[[], bool] | None) -> bool:
        return not self._left or self.size > limits.SCAN_PAGE_BYTES_MAX or (is_late is not None and is_late())

    def _end_after(self, count: int) -> None:
        del self.keys[count:], self._stored[count:]
        last = self.keys[-1][self._skipped :]
        self.resume = last if self._group.reverse else last + b"\0"

    def leave_out_gone(self, shows: Shows, *, flags_show_ttls: bool) -> None:
        """Forget the rows that have expired."""
        if not flags_show_ttls or any(map(_FLAGS_OF, self._stored)):
            skipped = self._skipped
            shown = [shows(key[skipped:], stored) for key, stored in zip(self.keys, self._stored, strict=True)]
            self.keys, self._stored = list(compress(self.keys, shown)), list(compress(self._stored, shown))

    def reply_rows(self, user: Callable[[bytes], bytes]) -> tuple[tuple[bytes, int, StoredValue], ...]:
        """Return the selected rows and the summary. The step ends before a selected row that exceeds the limit.

        `user` converts a partition key to a user key.
        """
        rows: list[tuple[bytes, int, StoredValue]] = []
        part, limit, keys, skipped = self._group.name_part, self._group.limit, self.keys, self._skipped
        for place in () if part is None else compress(range(len(keys)), map(contains, keys, repeat(part))):
            key = user(keys[place][skipped:])
            if not is_redis_key(key, b""):
                continue
            if len(rows) == limit:
                self._end_after(place)
                break
            rows.append((key, 0, _first_bytes(self._stored[place])))
        newest = max(self._stored, default=b"")[:VERSION_BYTES]  # a stored row begins with its version
        rows.append((b"", int.from_bytes(newest, "big"), len(self.keys).to_bytes(4, "big")))
        return tuple(rows)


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
    passed = PassedRows(group, SPACE_BYTES)
    passed.read(partial(_scan, rows, machine.spaces, group.reverse), start, stop, is_late)
    if expiry_filter is not None:
        passed.leave_out_gone(expiry_filter.shows, flags_show_ttls=not expiry_filter.has_old_records)
    found = passed.reply_rows(machine.user)
    resume = passed.resume or (b"" if stop == end else stop)
    return Page(group.id, found, bool(resume), resume), passed


def _scan(rows: KvReader, spaces: SpaceMap, is_reverse: bool, start: bytes, end: bytes) -> Rows:
    return scan(rows, spaces.ranges(start, end), reverse=is_reverse)


def _first_bytes(stored: bytes) -> bytes:
    if not stored[FLAGS_AT]:  # the usual case, for speed
        return stored[ROW_HEADER_BYTES : ROW_HEADER_BYTES + REDIS_HEADER_BYTES]
    return type_and_expiry(value_of(stored, unpack_row_with_ttl(stored)[0].value))
