"""A page of documents in columns, so that counts, filters and `$group` need no Python object for each document."""

from collections.abc import Callable, Iterator, Sequence
from itertools import compress
from operator import attrgetter
from typing import Any, NamedTuple, overload

from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.stored_documents import CONTENT_OF, Stored


class Reduced(NamedTuple):
    """The documents of a page as BSON and decoded, possibly without the fields that none of the `paths` needs."""

    paths: frozenset[str]
    contents: Sequence[bytes]
    documents: Sequence[Document]

    def part(self, places: slice) -> "Reduced":
        """Return the documents at these positions."""
        return Reduced(self.paths, self.contents[places], self.documents[places])


class Page(Sequence[Stored]):
    """A sequence of documents that creates each `Stored` object only when a caller asks for it.

    To create one, it calls `make` with the item of `origins` at that position. `contents` has the BSON or the header of
    each document. `documents` has their decoded forms if all are known, and is empty otherwise. `reduced` has what a
    filter has decoded of them instead.
    """

    __slots__ = ("_make", "_origins", "contents", "documents", "reduced")

    def __init__(
        self,
        origins: Sequence[Any],
        make: Callable[[Any], Stored],
        contents: Sequence[bytes],
        documents: Sequence[Document] = (),
        reduced: Reduced | None = None,
    ) -> None:
        self.reduced = reduced
        self.contents = contents
        self.documents = documents
        self._origins = origins
        self._make = make

    def __len__(self) -> int:
        return len(self.contents)

    def __iter__(self) -> Iterator[Stored]:
        made = map(self._make, self._origins)
        return map(Stored.with_document, made, self.documents) if self.documents else made

    @overload
    def __getitem__(self, place: int) -> Stored: ...
    @overload
    def __getitem__(self, place: slice) -> "Page": ...
    def __getitem__(self, place: int | slice) -> "Stored | Page":
        if isinstance(place, slice):
            reduced = self.reduced and self.reduced.part(place)
            return Page(self._origins[place], self._make, self.contents[place], self.documents[place], reduced)
        stored = self._make(self._origins[place])
        return stored.with_document(self.documents[place]) if self.documents else stored

    def only(
        self, passes: Sequence[object], documents: Sequence[Document] = (), reduced: Reduced | None = None
    ) -> "Page":
        """Return the documents for which `passes` is true. The other arguments describe only these."""
        origins, contents = [*compress(self._origins, passes)], [*compress(self.contents, passes)]
        return Page(origins, self._make, contents, documents, reduced)


def as_page(found: Sequence[Stored]) -> Page:
    """Return the documents as a `Page`."""
    if isinstance(found, Page):
        return found
    documents = [one.document for one in found] if all(map(attrgetter("is_decoded"), found)) else ()
    return Page(found, lambda stored: stored, list(map(CONTENT_OF, found)), documents)


def joined(pages: Sequence[Sequence[Stored]]) -> Page:
    """Return the documents of the pages, one page after the other."""
    origins = [(page, place) for page in pages for place in range(len(page))]
    contents = [content for page in pages for content in as_page(page).contents]
    return Page(origins, lambda origin: origin[0][origin[1]], contents)
