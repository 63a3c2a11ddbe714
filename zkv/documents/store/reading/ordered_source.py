"""Keeps documents in the order of an index, also those that change after their entry was read."""

from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.reading.sources import IndexSource, Scan, Source
from zkv.documents.store.requests import Steps
from zkv.documents.store.stored_documents import Stored

Place = tuple[bytes, bytes]  # the encoded values and `_id`


class OrderedSource:
    """The documents of `source`, which reads `entries`. A changed one comes at its new place, if that is ahead."""

    def __init__(self, source: Source, entries: IndexSource, scan: Scan) -> None:
        self._source = source
        self._entries = entries
        self._by, self._ranges = scan.by, scan.ranges
        self._waiting: list[tuple[Place, Stored]] = []
        self._passed: Place | None = None

    @property
    def is_finished(self) -> bool:
        """See Source."""
        return self._source.is_finished

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """See Source."""
        end = self._passed
        for stored in (yield from self._source.next_page(limit)):
            values, version = self._entries.take_entry(stored.encoded_id)
            end = (values, stored.encoded_id)
            # A document is written before its entries. So an older one has not changed since.
            place = end if stored.row.version <= version else self._place(stored, values)
            if place is not None and (place == end or self._passed is None or self._is_after(place, self._passed)):
                self._waiting.append((place, stored))
        self._passed = end
        self._waiting.sort(key=lambda one: one[0], reverse=self._entries.reverse)
        count = len(self._waiting)
        while count and end is not None and not self.is_finished and self._is_after(self._waiting[count - 1][0], end):
            count -= 1
        ready, self._waiting = self._waiting[:count], self._waiting[count:]
        return [stored for _, stored in ready]

    def _place(self, stored: Stored, before: bytes) -> Place | None:
        """The present place of the document; None: it is outside of the ranges."""
        found = entries_of(self._by, stored.document).values
        if before in found:
            return before, stored.encoded_id
        inside = [one for one in found if any(low <= one and (not high or one < high) for low, high in self._ranges)]
        return ((max if self._entries.reverse else min)(inside), stored.encoded_id) if inside else None

    def _is_after(self, place: Place, other: Place) -> bool:
        return place < other if self._entries.reverse else place > other
