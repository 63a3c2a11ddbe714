"""Keeps documents in the order of an index, even if they change between the reads of the entry and the document."""

from collections.abc import Sequence
from itertools import compress, groupby
from operator import add, attrgetter, gt, itemgetter
from typing import Any

from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import Hold, each, ordered
from zkv.documents.store.indexes.entries import KEPT_BYTES, entries_of
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.sources.combined_source import SortKey
from zkv.documents.store.sources.sources import IndexSource, Scan, Source

Place = bytes  # the encoded values, then the encoded `_id`


class OrderedSource:
    """Wraps a `source` that reads the index `entries`, and returns its documents in the index's order.

    A document that has changed comes at its new position if that is still ahead, and is left out otherwise. An entry
    has only the beginning of a long value, so documents with the same beginning are sorted by `sort_key`.
    """

    def __init__(self, source: Source, entries: IndexSource, scans: Sequence[Scan], sort_key: SortKey | None) -> None:
        self._source = source
        self._entries = entries
        self._scans = scans
        self._sort_key = sort_key
        self._kept = KEPT_BYTES - max(scan.skipped for scan in scans)
        self._waiting: list[tuple[Place, Stored]] = []
        self._passed: Place | None = None
        self._hold = Hold()

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return self._source.is_finished

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """Read a page, and return the documents whose position in the index order the read has reached."""
        page = yield from self._source.next_page(limit)
        ids = list(map(attrgetter("encoded_id"), page))
        values, versions = self._entries.take_entries(ids)
        places: list[Any] = list(map(add, values, ids))
        end = places[-1] if places else self._passed
        # A document is written before its entries. So an older one has not changed since.
        are_newer = map(gt, map(attrgetter("row.version"), page), versions)
        for at in compress(range(len(page)), are_newer):
            place = self._place(page[at], values[at])
            is_ahead = place is not None and (self._passed is None or self._is_after(place, self._passed))
            places[at] = place if is_ahead or place == places[at] else None
            if places[at] is None:
                self._entries.note_left_out()
        self._waiting += compress(zip(places, page, strict=True), places)
        self._passed = end
        self._waiting.sort(key=itemgetter(0), reverse=self._entries.reverse)
        count = len(self._waiting)
        while count and end is not None and not self.is_finished and self._is_after(self._waiting[count - 1][0], end):
            count -= 1
        if self._sort_key is not None and end is not None and not self.is_finished:
            count = self._before_long(count, self._beginning(end))
        ready, self._waiting = self._waiting[:count], self._waiting[count:]
        return self._sorted(ready)

    def _beginning(self, place: Place) -> bytes | None:
        """The beginning of a long place, which alone has the right order. Returns None if the place is not long."""
        return place[: self._kept] if len(place) > self._kept else None

    def _before_long(self, count: int, beginning: bytes | None) -> int:
        """Reduce `count`, the number of waiting documents to return, by the last ones that have this long `beginning`.

        These must wait, because they are sorted together with later ones. Raises DocumentError if they exceed
        SORT_BYTES_MAX.
        """
        size = 0
        while beginning is not None and count and self._beginning(self._waiting[count - 1][0]) == beginning:
            count -= 1
            size += len(self._waiting[count][1].row.value) + KEPT_BYTES
        if size > limits.SORT_BYTES_MAX:
            what = f"Sort exceeded memory limit of {limits.SORT_BYTES_MAX} bytes"
            why = f"too many indexed values have the same first {self._kept} bytes; add the hint {{_id: 1}}"
            raise DocumentError(f"{what}: {why}", Code.QueryExceededMemoryLimitNoDiskUseAllowed)
        self._hold.add(size - self._hold.size)
        return count

    def _sorted(self, ready: Sequence[tuple[Place, Stored]]) -> list[Stored]:
        sort_key = self._sort_key
        if sort_key is None or max(map(len, map(itemgetter(0), ready)), default=0) <= self._kept:
            return list(map(itemgetter(1), ready))
        found: list[Stored] = []
        for beginning, alike in groupby(ready, lambda one: self._beginning(one[0])):
            some = [stored for _, stored in alike]
            found += some if beginning is None else ordered(some, lambda one: sort_key(one.document))
        return found

    def _place(self, stored: Stored, before: bytes) -> Place | None:
        """The position that a changed document now has in the order, or None if it has left the scanned ranges."""
        indexes = {scan.by.number: scan.by for scan in self._scans}
        values = {number: entries_of(index, stored.document).values for number, index in indexes.items()}
        inside = [
            scan.order_part(one)
            for scan in self._scans
            for one in each(values[scan.by.number])
            if any(low <= one and (not high or one < high) for low, high in scan.ranges)
        ]
        if before in inside:
            return before + stored.encoded_id
        return (max if self._entries.reverse else min)(inside) + stored.encoded_id if inside else None

    def _is_after(self, place: Place, other: Place) -> bool:
        return place < other if self._entries.reverse else place > other
