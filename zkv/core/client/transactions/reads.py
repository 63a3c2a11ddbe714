"""How a transaction reads rows and ranges: from the store, or in a repeated attempt under its reservation."""

from collections.abc import Sequence
from typing import Any, NamedTuple

from zkv import limits
from zkv.core.client import operations as ops
from zkv.core.client.operations import VersionedValue
from zkv.core.client.scan import Scan, ScanPage
from zkv.core.client.steps import Steps, Together
from zkv.core.client.transactions.hot_rows import HotReads, ReadPlaces
from zkv.core.client.transactions.reservation import KeyRange, Reservation, RowKey
from zkv.core.shardmap.messages import Partitioner
from zkv.errors import InvalidRequest


class ReadValue(NamedTuple):
    """The value of a row when the transaction read it. `version` 0: there was no row."""

    value: Any  # bytes or None, or a LargeValue if the client keeps headers; compiled code would check a narrower type
    version: int


class ReservedReads:
    """The reads of an attempt with a reservation: it reserves each key and range first, and reads each only once.

    Once `is_reserving` is False, it reserves nothing further, but still returns what it has read before. A first
    attempt has `hot` reads, and reserves only these.
    """

    def __init__(self, reservation: Reservation, hot: HotReads | None = None) -> None:
        self.reservation = reservation
        self.is_reserving = hot is None
        self.places = ReadPlaces(hot or {})
        self._rows: dict[RowKey, ReadValue] = {}
        self._pages: dict[KeyRange, list[ScanPage]] = {}

    def rows(self, table: str, keys: Sequence[bytes]) -> Steps[list[ReadValue]]:
        """Return the rows of these keys, each read only once. While `is_reserving`, the keys are reserved first.

        Otherwise only the hot reads are reserved. Rows that came with the reservation need no further read.
        """
        hot = {key: to_write for key in keys if (to_write := self.places.add(table, (table, key))) is not None}
        if self.is_reserving:
            yield from self.reservation.keys(table, keys)
        elif hot:
            yield from self.reservation.keys(table, [key for key in hot if hot[key]], to_write=True)
            yield from self.reservation.keys(table, hot)
        known, given = self._rows, self.reservation.rows
        for key in keys:
            if (table, key) in given:
                known.setdefault((table, key), ReadValue(*given[table, key]))
        unread = [key for key in keys if (table, key) not in known]
        rows = yield from read_rows(table, unread)
        for key, row in zip(unread, rows, strict=True):
            known[table, key] = row
        return [known[table, key] for key in keys]

    def pages(self, table: str, start: bytes, end: bytes) -> Steps[list[ScanPage]]:
        """Return all pages of [start, end), which are read only once. While `is_reserving`, reserve them first."""
        scan = Scan(table, start=start, end=end)  # it refuses the bounds that a node could not decode
        if (table, start, end) not in self._pages:
            if self.is_reserving:
                yield from self.reservation.range(table, start, end)
            pages = yield from _pages_of(scan, table)
            self._pages[table, start, end] = pages
        return self._pages[table, start, end]

    def forget(self) -> None:
        """Drop all rows that were read, because some of them have changed."""
        self.reservation.rows.clear()
        self._rows.clear()
        self._pages.clear()


def read_rows(table: str, keys: Sequence[bytes]) -> Steps[list[ReadValue]]:
    """Read the rows of these keys. Each batch of them has the whole timeout."""
    rows: list[ReadValue] = []
    for first in range(0, len(keys), limits.BATCH_OPERATIONS_MAX):
        some = keys[first : first + limits.BATCH_OPERATIONS_MAX]
        entries = yield Together([ops.get_entry(key, table=table) for key in some])
        for entry in entries:
            if isinstance(entry, BaseException):
                raise entry
            rows.append(read_value(entry))
    return rows


def read_pages(table: str, start: bytes, end: bytes) -> Steps[list[ScanPage]]:
    """Read all rows of [start, end). Raises InvalidRequest for a hash table, in which a range has no condition."""
    return _pages_of(Scan(table, start=start, end=end), table)


def _pages_of(scan: Scan, table: str) -> Steps[list[ScanPage]]:
    pages: list[ScanPage] = []
    while (request := scan.next_request()) is not None:
        page: ScanPage = yield request
        if page.partitioner != Partitioner.RANGE:
            raise InvalidRequest(f"table {table} is not a range table, so a transaction cannot scan it")
        scan.add_page(page)
        pages.append(page)
    return pages


def read_value(entry: VersionedValue | None) -> ReadValue:
    """Convert the result of `get_entry` to a ReadValue. A missing row has the value None and the version 0."""
    found: Any = entry  # its value can be a LargeValue
    return ReadValue(found.value, found.version) if entry is not None else ReadValue(None, 0)
