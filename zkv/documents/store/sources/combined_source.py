"""Reads all buckets of a sharded collection."""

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
    """The documents of several sources. With `sort_key`, all of them have this order, and the result has it, too.

    `is_one_by_one`: a source is read only when those before it are finished.
    """

    def __init__(
        self, sources: Sequence[Source], sort_key: SortKey | None, run_all: RunAll, *, is_one_by_one: bool
    ) -> None:
        self._at_once = 1 if is_one_by_one else len(sources)
        self.is_finished = False
        self._sources = sources
        self._sort_key = sort_key
        self._run_all = run_all
        self._pages: list[Sequence[Stored]] = [[] for _ in sources]

    def next_page(self, limit: int) -> Steps[Sequence[Stored]]:
        """See Source."""
        yield from self._read(limit if self._sort_key is not None else limit // self._at_once + 1)
        found = self._merged(self._sort_key) if self._sort_key is not None else self._all()
        self.is_finished = all(source.is_finished for source in self._sources) and not any(self._pages)
        return found

    def _read(self, limit: int) -> Steps[None]:
        """Read a page of each source that has no documents left here. To merge, each unfinished one needs some."""
        while True:
            empty = [
                place for place, source in enumerate(self._sources) if not self._pages[place] and not source.is_finished
            ][: self._at_once]
            if not empty:
                return
            pages = yield from self._run_all([self._sources[place].next_page(limit) for place in empty])
            for place, page in zip(empty, pages, strict=True):
                self._pages[place] = page if self._sort_key is None else list(page)  # a merge decodes each once
            if self._sort_key is None:
                return

    def _all(self) -> Sequence[Stored]:
        found = joined(self._pages)
        self._pages = [[] for _ in self._sources]
        return found

    def _merged(self, sort_key: SortKey) -> list[Stored]:
        """The documents up to the end of the first page that ends: its source may have the next document."""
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
