"""Counts the documents with each value of an index by their entries, and reads only one of them.

That is exact, because empty partial indexes or the shard key exclude arrays, and all pages show one moment.
"""

from bisect import bisect_left
from collections.abc import Sequence

from zkv.documents.store.layout import limits
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.sources.distinct_source import DistinctSource, Jumps
from zkv.documents.store.sources.dropped_collection_checks import ChangedCollection, OpenCollection
from zkv.documents.store.sources.large_documents import CompleteSource


class Counted(Stored):
    """A document that stands for `times` documents, itself included, which have equal values in the grouped fields."""

    __slots__ = ("times",)

    def __init__(self, stored: Stored, times: int) -> None:
        super().__init__(stored.bucket, stored.encoded_id, stored.row, stored.header)
        self.times = times


class CountedSource:
    """A `Source` of `Counted` documents, which together stand for each document in the ranges of `jumps` once.

    The document supplies the type of the value, which an entry lacks. All pages must be read at one moment. A document
    stands only for itself where `DistinctSource` skips no entries, and while any document has expired.
    """

    def __init__(self, opened: OpenCollection, bucket: int, jumps: Jumps) -> None:
        assert not jumps.reverse
        self._firsts = _CountedFirsts(opened, bucket, jumps)
        self._source = CompleteSource(opened, self._firsts)

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return self._source.is_finished

    def next_page(self, limit: int) -> Steps[Sequence[Stored]]:
        """Return the next documents. A value can come again, with other documents."""
        page = yield from self._source.next_page(limit)
        return [Counted(stored, self._firsts.times.get(stored.encoded_id, 1)) for stored in page]


class _CountedFirsts(DistinctSource):
    """Reads the first document of each value in a page of entries. `times` has the counts for the last page."""

    times: dict[bytes, int]

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        if self._opened.expired is None or self._opened.expired:
            self._can_skip = False
        page = yield from self._scan()
        keys, firsts = [row[0] for row in page.rows], self._firsts(page)
        position = page.position or self._ranges[0][1]
        if len(firsts) > self._size.count:
            position = firsts[self._size.count].key
            del firsts[self._size.count :]
        self.times = {one.encoded_id: bisect_left(keys, one.end) - bisect_left(keys, one.key) for one in firsts}
        self._rows = min(2 * bisect_left(keys, position) + limits.FIRST_PAGE_ROWS, limits.PAGE_ROWS)
        found = yield from self._read(list(self.times))
        if self._index not in self._opened.collection.indexes:
            raise ChangedCollection  # it may have become multikey
        self._go_to(position)
        return found
