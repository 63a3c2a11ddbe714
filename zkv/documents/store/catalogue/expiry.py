"""Decides which documents have expired, for the deleter and for the stores that hide them (rule 111).

A document has expired if it is in a ready TTL index with a date that is at least `expireAfterSeconds` old. In an array,
the earliest date counts. Other values never expire. A handle that declares a TTL index counts it before it is ready.

Only stored values count. If a document has expired only in a caller's form, its deletion could lose what another model
still reads, and no deleter would follow a caller that hid it. So that caller's query is refused, as it is if the
form has a value there that cannot be compared, such as a time without its zone.
"""

from collections.abc import Callable, Sequence
from functools import cached_property, partial
from typing import Any

from bson.datetime_ms import DatetimeMS

from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.collation.icu_limits import on_indexed_texts
from zkv.documents.collation.scopes import filter_in
from zkv.documents.errors import Code, DocumentError
from zkv.documents.query import compile_filter
from zkv.documents.query.used_paths import Paths, filter_paths, united
from zkv.documents.scalars.types import shown
from zkv.documents.store.catalogue.due_records import dates_prefix, has_ttl, is_ttl, ttl_ms
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.page_decoding import decoded_page
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.values import encode_key


class Expiry:
    """What has expired in one state of a collection at the time `now_ms`.

    A reader takes the time before it reads the documents. Otherwise it could miss one whose date was renewed meanwhile.
    Unless `has_entries`, one of the `indexes` is only `awaited`, so documents can expire without an entry.
    """

    def __init__(self, collection: Collection, now_ms: int, awaited: Sequence[Index] = ()) -> None:
        self.indexes = [*filter(is_ttl, collection.ready_indexes), *awaited]
        self.has_entries = not awaited
        self._now_ms = now_ms

    def filter_of(self, index: Index) -> dict[str, Any]:
        """Build the filter of the documents that have expired by one of the `indexes`. It needs its collation."""
        ((path, _),) = index.fields
        due = {"$lte": DatetimeMS(self._last_ms(index))}
        given: dict[str, Any] = dict(index.partial_filter or {})
        if path in given:
            given["$and"] = [{path: given.pop(path)}, *given.get("$and", ())]
        return {path: due, **given}

    def entries_of(self, index: Index) -> tuple[bytes, bytes]:
        """Return the range of encoded values in which these documents, and no others, have entries."""
        ((_, descending),), dates, last_ms = index.fields, dates_prefix(b"", index), self._last_ms(index)
        if descending:
            return encode_key(DatetimeMS(last_ms), descending=True), after_prefix(dates)
        return dates, encode_key(DatetimeMS(last_ms + 1))

    def has(self, document: Document) -> bool:
        """Whether a stored document has expired."""
        return any(test(document) for test in self._tests)

    def are_live(self, page: Sequence[Stored]) -> list[bool]:
        """Return for each document of a page whether it has not expired."""
        return [not self.has(document) for document in decoded_page(page, self._paths)]

    def has_in(self, form: Form | None, document: Document) -> bool:
        """Whether a stored document has expired as it is stored, or may have expired in this form."""
        if self.has(document):
            return True
        if form is None or (lens := form.lens(self._paths, True)).passes((document,)):
            return False
        try:
            return self.has(lens.shown(document))
        except DocumentError:
            return True

    def require_live_in(self, form: Form | None, page: Sequence[Stored]) -> None:
        """Raise DocumentError if one of these live documents may have expired in the form."""
        if form is None or (lens := form.lens(self._paths, True)).passes(list(decoded_page(page, self._paths))):
            return
        for document in decoded_page(page, None):
            try:
                read = lens.shown(document)
            except DocumentError as error:
                what = f"the document with the _id {shown(document['_id'])} may have expired"
                raise DocumentError(f"{what}: {error.what}", error.code) from None
            if self.has(read):
                what = f"the document with the _id {shown(document['_id'])} has expired only as its model reads it"
                advice = "run `zkv migrate` to store those values and let it be deleted, or change it through `raw`"
                raise DocumentError(f"{what}, by a default or a conversion; {advice}", Code.IllegalOperation)

    @cached_property
    def _paths(self) -> Paths:
        return united([filter_paths(self.filter_of(index)) for index in self.indexes])

    def _last_ms(self, index: Index) -> int:
        return self._now_ms - ttl_ms(index)

    @cached_property
    def _tests(self) -> list[Callable[[Document], bool]]:
        return [self._test_of(index) for index in self.indexes]

    def _test_of(self, index: Index) -> Callable[[Document], bool]:
        compile = partial(compile_filter, self.filter_of(index))
        if index.partial_filter is None:
            return compile().matches
        return partial(on_indexed_texts, filter_in(index.collation, compile).matches)


def can_expire(state: StoreState, collection: Collection) -> bool:
    """Whether the store hides expired documents, and this collection can have some. Each call of an app asks that."""
    if state.hides_expired:
        for index in collection.indexes:
            if "expireAfterSeconds" in index.options and has_ttl(collection):
                return True
        return state.awaited_ttls is not None and bool(state.awaited_ttls(collection))
    return False


def see_the_same(state: StoreState, other: StoreState, collection: Collection) -> bool:
    """Whether the same documents expire for two stores, so that one can compute a write of the other."""
    if can_expire(state, collection) != can_expire(other, collection):
        return False
    return _awaited(state, collection) == _awaited(other, collection)


def read_expiry(state: StoreState, collection: Collection) -> Steps[Expiry]:
    """Return what has expired by now. That needs a request only if the clocks must be compared."""
    return Expiry(collection, (yield from state.time.read_ms()), _awaited(state, collection))


def known_expiry(state: StoreState, collection: Collection) -> Expiry | None:
    """Return what `read_expiry` does, or None if that needs a request."""
    now_ms = state.time.known_ms()
    return None if now_ms is None else Expiry(collection, now_ms, _awaited(state, collection))


def _awaited(state: StoreState, collection: Collection) -> Sequence[Index]:
    return (state.awaited_ttls(collection) or ()) if state.awaited_ttls else ()
