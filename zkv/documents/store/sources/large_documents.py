"""Fetches the pieces of documents that are too large for one row, so that readers get whole documents."""

from collections.abc import Mapping, Sequence

from zkv.documents.store.catalogue.catalogue import incomplete
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.large_values import read_pieces
from zkv.documents.store.layout.pages import as_page
from zkv.documents.store.layout.piece_headers import has_header, size_of
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored, document_key
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.sources import Source, read_by_ids
from zkv.errors import TooLarge


def complete_some(opened: OpenCollection, page: Sequence[Stored]) -> Steps[tuple[Sequence[Stored], Sequence[Stored]]]:
    """Fetch the pieces of large documents from the start of a page, up to PAGE_BYTES but for at least one.

    Returns the complete documents, without large ones that were deleted meanwhile, and the rest of the page. A page
    without large documents is returned whole.
    """
    if not has_header(as_page(page).contents):
        return page, ()
    found: list[Stored] = []
    size = 0
    for place, stored in enumerate(page):
        size += size_of(stored.row.value)
        if place and size > limits.PAGE_BYTES:
            return found, page[place:]
        complete = yield from _complete(opened, stored)
        found += [complete] if complete is not None else []
    return found, ()


class CompleteSource:
    """Wraps a `Source`, and replaces the headers of large documents by their content."""

    def __init__(self, opened: OpenCollection, source: Source) -> None:
        self._opened = opened
        self._source = source
        self._unread: Sequence[Stored] = ()

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return self._source.is_finished and not self._unread

    def next_page(self, limit: int) -> Steps[Sequence[Stored]]:
        """Return the next documents with their full content. Those beyond PAGE_BYTES wait for the next page."""
        page = self._unread or (yield from self._source.next_page(limit))
        found, self._unread = yield from complete_some(self._opened, page)
        return found


def read_documents(
    opened: OpenCollection, ids: Sequence[bytes], guesses: Mapping[bytes, int] | None = None
) -> Steps[list[Stored]]:
    """Read complete documents by their encoded `_id`s, as `read_by_ids` finds them.

    Raises ChangedCollection if the collection is out of date, and TooLarge if several documents together exceed four
    times PAGE_BYTES.
    """
    found = yield from read_by_ids(opened, ids, guesses)
    if len(found) > 1 and sum(size_of(stored.row.value) for stored in found) > 4 * limits.PAGE_BYTES:
        raise TooLarge(f"the documents have more than {4 * limits.PAGE_BYTES} bytes")
    complete: list[Stored] = []
    for stored in found:
        one = stored if stored.is_complete else (yield from _complete(opened, stored))
        complete += [one] if one is not None else []
    return complete


def _complete(opened: OpenCollection, stored: Stored) -> Steps[Stored | None]:
    """Return the document with its pieces fetched, or None if it was deleted meanwhile.

    If it was replaced meanwhile, the result is the new document. Raises ChangedCollection, and DocumentError if the
    pieces of an unchanged document are missing.
    """
    while not stored.is_complete:
        bucket, encoded = stored.bucket, stored.encoded_id
        content = yield from read_pieces(document_key(opened.collection, bucket, encoded), stored.header)
        if content is not None:
            return Stored(bucket, encoded, stored.row._replace(value=content), stored.header)
        found = yield from read_by_ids(opened, [encoded], {encoded: bucket})  # it was replaced
        if not found:
            return None
        if found[0].row == stored.row:
            raise incomplete(opened.collection.namespace)
        stored = found[0]
    return stored
