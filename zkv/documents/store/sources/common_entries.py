"""Intersects the entries of several scans, each of which has all matches of a search.

If these scans decide the filter, a count reads no document. With a limit, an index in the order of the sort competes
with this plan, and a sort in memory tests only the texts that can be among its results.
"""

from collections.abc import Sequence
from itertools import chain
from typing import Final

from zkv.documents.store.layout import limits
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.sources import IndexSource

_ENTRIES_PER_GUESS: Final = 16  # so many entries cost as much as a document that is read and tested


class CommonEntries(IndexSource):
    """Names the documents that all scans have. `scans` has the sources of each, which share their `seen`.

    The scans are read side by side. Once one has ended, only its documents are `_open`. If testing these costs less
    than the entries so far, the source names them without reading on, and `has_guessed`.
    """

    def __init__(self, opened: OpenCollection, scans: Sequence[Sequence[IndexSource]], run_all: RunAll) -> None:
        super().__init__(opened, opened.buckets[0], (), run_all)
        self._scans = scans
        self._open: set[bytes] | None = None
        self._rows = 0  # that each unfinished scan was asked for

    @property
    def has_entries(self) -> bool:
        """Whether `next_ids` can name further documents."""
        return self._open is None or bool(self._open)

    def next_ids(self, limit: int) -> Steps[list[bytes]]:
        """Read a page of each scan. The pages grow, because few of their entries may be common."""
        rows = min(max(limit, self._rows), limits.PAGE_ROWS)
        self._rows += rows
        unfinished = [[one for one in sources if not one.is_finished] for sources in self._scans]
        pages = yield from self.run_all([one.next_ids(rows // len(some) or 1) for some in unfinished for one in some])
        found = set(chain.from_iterable(pages))
        for sources in self._scans:
            found &= sources[0].seen
        self._seen |= found
        for sources, some in zip(self._scans, unfinished, strict=True):
            if some and all(one.is_finished for one in some):
                self._open = sources[0].seen - self._seen if self._open is None else self._open & sources[0].seen
        if self._open is not None:
            self._open -= found
            if self._open and _ENTRIES_PER_GUESS * len(self._open) <= self._rows:
                found, self._open, self.has_guessed = found | self._open, set(), True
        return sorted(found)
