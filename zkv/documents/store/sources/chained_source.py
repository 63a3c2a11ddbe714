"""Reads several sources, one after the other."""

from collections.abc import Sequence

from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.sources.sources import Source


class ChainedSource:
    """A `Source` that reads several sources one after the other.

    If they can `overlap`, it returns each document only the first time.
    """

    def __init__(self, sources: Sequence[Source], *, overlap: bool) -> None:
        self._sources = list(sources)
        self._seen: set[bytes] | None = set() if overlap else None

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return not self._sources

    def next_page(self, limit: int) -> Steps[Sequence[Stored]]:
        """Return the next page of the first source that is not finished."""
        page = yield from self._sources[0].next_page(limit)
        if self._sources[0].is_finished:
            del self._sources[0]
        if self._seen is not None:
            page = [stored for stored in page if stored.encoded_id not in self._seen]
            self._seen.update([stored.encoded_id for stored in page])
        return page
