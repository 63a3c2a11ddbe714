"""Combines the sources of all buckets of a sharded collection into one source."""

from collections.abc import Callable, Sequence
from typing import Any

from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.pages import joined
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.sources.sources import Source

SortKey = Callable[[Document], Any]


class CombinedSource:
    """A `Source` that reads several sources side by side.

    With `sort_key`, each source must have that order, and their documents are merged into it. Otherwise
    `is_paged` returns them source by source, so that their order does not depend on the size of the pages.
    """

    def __init__(
        self, sources: Sequence[Source], sort_key: SortKey | None, run_all: RunAll, *, is_paged: bool = False
    ) -> None:
        self.is_finished = False
        self._is_paged = is_paged
        self._sources = sources
        self._sort_key = sort_key
        self._run_all = run_all
        self._pages: list[Sequence[Stored]] = [[] for _ in sources]

    def next_page(self, limit: int) -> Steps[Sequence[Stored]]:
        """Read a page from each source that needs one, and return the documents that are ready."""
        yield from self._read(limit)
        found = self._merged(self._sort_key) if self._sort_key is not None else self._unsorted()
        self.is_finished = all(source.is_finished for source in self._sources) and not any(self._pages)
        return found

    def _read(self, limit: int) -> Steps[None]:
        """Read a page of each source whose documents are used up. A merge repeats that until each has some, or ends."""
        while True:
            empty = [
                place for place, source in enumerate(self._sources) if not self._pages[place] and not source.is_finished
            ]
            if not empty:
                return
            rows = limit if self._sort_key is not None else limit // len(empty) + 1
            pages = yield from self._run_all([self._sources[place].next_page(rows) for place in empty])
            for place, page in zip(empty, pages, strict=True):
                self._pages[place] = page if self._sort_key is None else list(page)  # a merge decodes each once
            if self._sort_key is None:
                return

    def _unsorted(self) -> Sequence[Stored]:
        count = len(self._sources)
        if self._is_paged:
            count = next((place + 1 for place, source in enumerate(self._sources) if not source.is_finished), count)
        found = joined(self._pages[:count])
        self._pages[:count] = [[] for _ in range(count)]
        return found

    def _merged(self, sort_key: SortKey) -> list[Stored]:
        """Take and sort the documents that are safe to return.

        These reach up to the earliest last document among the pages of unfinished sources, whose next page could follow
        it.
        """
        open_ends = [
            sort_key(page[-1].document)
            for page, source in zip(self._pages, self._sources, strict=True)
            if not source.is_finished
        ]
        end = min(open_ends, default=None)
        merged: list[Stored] = []
        for place, page in enumerate(self._pages):
            self._pages[place] = later = list[Stored]()
            for stored in page:
                (later if end is not None and end < sort_key(stored.document) else merged).append(stored)
        merged.sort(key=lambda one: sort_key(one.document))
        return merged
