"""Reads several sources, one after the other."""

from collections.abc import Sequence

from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.sources.sources import Source


class ChainedSource:
    """The documents of the sources in their order. `overlap`: several can have a document, which comes only once."""

    def __init__(self, sources: Sequence[Source], *, overlap: bool) -> None:
        self._sources = list(sources)
        self._seen: set[bytes] | None = set() if overlap else None

    @property
    def is_finished(self) -> bool:
        """See Source."""
        return not self._sources

    def next_page(self, limit: int) -> Steps[Sequence[Stored]]:
        """See Source."""
        page = yield from self._sources[0].next_page(limit)
        if self._sources[0].is_finished:
            del self._sources[0]
        if self._seen is not None:
            page = [stored for stored in page if stored.encoded_id not in self._seen]
            self._seen.update([stored.encoded_id for stored in page])
        return page
