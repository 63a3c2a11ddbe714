"""Reads a capped collection in the order of insertion."""

from collections.abc import Sequence
from typing import NamedTuple

from zkv.documents.errors import Code, DocumentError
from zkv.documents.store.capped.rows import Place, order_key, read_places, read_totals, totals_key, totals_of
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import CompleteSource
from zkv.documents.store.sources.sources import IdSource, Source


class OrderedPage(NamedTuple):
    """One page of a capped collection in the order of insertion: the documents with their numbers.

    - `last`: the number up to which the page reaches.
    - `is_last`: no document followed the page.
    - `has_start`: the document after which the page was to begin still exists.
    - `evicted`: the number of the last evicted document.
    """

    documents: list[tuple[int, Stored]]
    last: int
    is_last: bool
    has_start: bool
    evicted: int


def read_in_order(opened: OpenCollection, passed: int, limit: int, *, reverse: bool = False) -> Steps[OrderedPage]:
    """Read the documents after the number `passed`, or from the beginning if it is 0. Raises ChangedCollection.

    The rows of the order are read again after the documents. No number is given twice, so a row that still exists
    proves that the document was not deleted and inserted again.
    """
    collection = opened.collection
    totals = yield from read_totals(collection)
    low, high = (totals.evicted, passed - 1 if passed else totals.newest) if reverse else (passed, totals.newest)
    limit = max(1, min(limit, limits.READ_ROWS - 2))
    places = _first_bytes((yield from read_places(collection, max(low, totals.evicted), high, limit, reverse=reverse)))
    source = CompleteSource(opened, IdSource(opened, [place.encoded_id for place in places]))
    found: dict[bytes, Stored] = {}
    while not source.is_finished:
        found |= {stored.encoded_id: stored for stored in (yield from source.next_page(limit))}
    keys = {number: order_key(collection, number) for number in (passed, *[place.number for place in places])}
    rows = yield requests.read_rows([totals_key(collection), *keys.values()])
    yield from opened.check()
    present = [place for place in places if rows[keys[place.number]] is not None and place.encoded_id in found]
    last = places[-1].number if places else passed
    return OrderedPage(
        [(place.number, found[place.encoded_id]) for place in present],
        last,
        not places or last == (low + 1 if reverse else high),
        rows[keys[passed]] is not None,
        totals_of(rows[totals_key(collection)]).evicted,
    )


def position_lost(opened: OpenCollection) -> DocumentError:
    """Build the error for a cursor that would miss documents, because they were evicted before it read them."""
    what = f"CollectionScan died due to position in capped collection {opened.collection.namespace} being deleted"
    return DocumentError(f"{what}; read faster, or enlarge the collection", Code.CappedPositionLost)


def _first_bytes(places: list[Place]) -> list[Place]:
    size = 0
    for count, place in enumerate(places):
        size += place.size
        if count and size > limits.READ_BYTES:
            return places[:count]
    return places


class InsertionOrder(NamedTuple):
    """A `Reader` of all documents of a capped collection, in the order of insertion or its reverse."""

    reverse: bool

    @property
    def indexes(self) -> Sequence[Index]:
        """No index is read, so the result is empty."""
        return ()

    def source(self, opened: OpenCollection, run_all: RunAll) -> Source:
        """Create a source of all documents in this order. Going forward, it fails if eviction overtakes it."""
        return _InOrder(opened, reverse=self.reverse)

    def stage(self) -> Document:
        """Describe the read as a `COLLSCAN` stage for `explain`."""
        return {"stage": "COLLSCAN", "direction": "backward" if self.reverse else "forward"}


class _InOrder:
    """The `Source` of InsertionOrder. It fails if documents after those that it has returned were evicted."""

    def __init__(self, opened: OpenCollection, *, reverse: bool) -> None:
        self.is_finished = False
        self._opened = opened
        self._reverse = reverse
        self._passed = 0
        self._has_returned = False

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """Return the next documents in the order of insertion, or in its reverse.

        If a forward read has returned documents, and the next ones were evicted meanwhile, this raises DocumentError.
        """
        page = yield from read_in_order(self._opened, self._passed, limit, reverse=self._reverse)
        if self._has_returned and not self._reverse and page.evicted > self._passed:
            raise position_lost(self._opened)
        self._passed, self.is_finished = page.last, page.is_last
        self._has_returned |= bool(page.documents)
        return [stored for _, stored in page.documents]
