"""The shortcut for a query by `_id`. That is the most frequent query, so it usually takes one read and no plan."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

from zkv.core.client.request import KeyRequest
from zkv.core.shard.key_layout import Row
from zkv.documents.store.catalogue.catalogue import is_current
from zkv.documents.store.catalogue.expiry import can_expire, read_expiry
from zkv.documents.store.catalogue.forms import encoded_other_ids, required_id
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import Document, decode, encode
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.exact_bson import exact_document
from zkv.documents.store.layout.keys import INDEXES
from zkv.documents.store.layout.piece_headers import is_header
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored, document_key
from zkv.documents.store.queries.cursors import BATCH_BYTES_MAX, FindCursor, Projection
from zkv.documents.store.queries.form_matches import matches_of
from zkv.documents.store.reading.intercepted_requests import with_answers
from zkv.documents.store.reading.query_execution import Query
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection, read_checked
from zkv.documents.store.sources.large_documents import complete_some, read_documents
from zkv.documents.store.sources.text_searches import with_text_id


class IdCursor:
    """The `Cursor` of a query by `_id`.

    It returns at most one document. The exception is a collection with an approximate index of `_id`, in which several
    `_id`s can be equal in the default collation. If the caller's form sees a text as the same `_id`, its limit is 1.
    """

    def __init__(
        self, state: StoreState, namespace: Namespace, encoded_id: bytes, query: Query, project: Projection | None
    ) -> None:
        self._project = project
        self._query = query
        self.is_exhausted = False
        self._state = state
        self._namespace = namespace
        self._encoded_id = encoded_id
        self._other_ids: list[bytes] = []
        self._rest: FindCursor | None = None  # of the documents that match, if there can be several

    def next_batch(self, count: int, byte_limit: int = BATCH_BYTES_MAX) -> Steps[list[bytes]]:
        """Return the document with the `_id` as a batch, which is empty if there is none, or if `count` is 0.

        With an approximate index of `_id`, the batch can have several documents, and further batches can follow.
        """
        if not count or self.is_exhausted:
            return []
        if self._rest is not None:
            found = yield from self._rest.next_batch(count, byte_limit)
        else:
            nothing: list[bytes] = []
            read = partial(self._read, count, byte_limit)
            found = yield from read_checked(self._state.catalogue, self._namespace, read, nothing)
        self.is_exhausted = self._rest is None or self._rest.is_exhausted
        return found

    def _read(self, count: int, byte_limit: int, opened: OpenCollection) -> Steps[list[bytes]]:
        """Read the document with the `_id`, and return a list with its BSON, or an empty list if there is none.

        If the default collation affects the `_id`, a general query runs instead, which can find several documents.
        """
        self._rest = None
        if opened.collection.folds_id(self._encoded_id):
            is_unique = not any(index.is_approximate for index in opened.collection.indexes)
            query = self._query._replace(limit=1) if is_unique else self._query
            cursor = FindCursor(matches_of(self._state, self._namespace, query), self._project)
            self._rest = None if is_unique else cursor
            return (yield from cursor.next_batch(count, byte_limit))
        expiry = None
        if can_expire(self._state, opened.collection):
            expiry = yield from read_expiry(self._state, opened.collection)
        if (form := self._state.form) is not None and opened.collection.may_have_text_id:
            self._other_ids = encoded_other_ids(form, self._query.filter)
        found = yield from (self._read_placed(opened) if opened.collection.placement else self._read_row(opened))
        if not found and form is not None:
            if form.ids_need_plan:
                return (yield from self._by_plan(count, byte_limit))
            if form.reads_text_ids and opened.collection.may_have_text_id:
                ids = [required_id(self._query.filter)]
                found = self._limited((yield from with_text_id(form, opened.collection, ids, self._state.run_all)))
        if expiry is not None and any(expiry.has_in(form, decode(content)) for content in found):
            has_twins = form is not None and (form.ids_need_plan or form.reads_text_ids)
            is_absent = not has_twins and expiry.has(decode(found[0]))
            return [] if is_absent else (yield from self._by_plan(count, byte_limit))
        if self._project is None or not found:
            return found
        if self._state.reads is not None:
            self._state.reads.documents += 1
        return [encode(self._project(exact_document(found[0])))]

    def _by_plan(self, count: int, byte_limit: int) -> Steps[list[bytes]]:
        cursor = FindCursor(matches_of(self._state, self._namespace, self._query), self._project)
        return cursor.next_batch(count, byte_limit)

    def _read_row(self, opened: OpenCollection) -> Steps[list[bytes]]:
        read = IdRead(self._state, opened.collection, self._encoded_id, self._other_ids)
        rows = yield read.request
        yield from opened.confirm(read.bucket, rows[read.index_key])
        if self._other_ids and rows[read.key] is None and read.may_have_other_id(rows):
            return (yield from self._read_other_ids(opened))
        if (batch := read.whole_batch(rows)) is not None:
            if not batch:
                yield from opened.confirm_absence([read.bucket])
            return batch
        found, _ = yield from complete_some(opened, [Stored(read.bucket, self._encoded_id, rows[read.key])])
        return [stored.row.value for stored in found]

    def _read_placed(self, opened: OpenCollection) -> Steps[list[bytes]]:
        """Read a document that its shard key places, first in the bucket in which it was last seen."""
        recent, collection_id, encoded = self._state.rows.documents, opened.collection.id, self._encoded_id
        bucket = recent.take_bucket(collection_id, encoded)
        found = yield from read_documents(opened, [encoded], None if bucket is None else {encoded: bucket})
        recent.learn_bucket(collection_id, encoded, found[0].bucket if found else None)
        if self._other_ids and not found:
            return (yield from self._read_other_ids(opened))
        return [stored.row.value for stored in found]

    def _read_other_ids(self, opened: OpenCollection) -> Steps[list[bytes]]:
        return self._limited((yield from read_documents(opened, [self._encoded_id, *self._other_ids])))

    def _limited(self, found: list[Stored]) -> list[bytes]:
        return [stored.row.value for stored in found[: self._query.limit or None]]


def reads_other_ids_at_once(state: StoreState, collection: Collection, key: bytes) -> bool:
    """Whether a read of the document at `key` can include the other forms of its `_id` without a further request."""
    return collection.is_in_one_shard and (state.transaction is None or not state.transaction.overlay.has_read(key))


class IdRead:
    """The one `request` of a query by `_id`: it reads the document's row and the index row of its bucket.

    The caller sees the encoded `others` as the same `_id`. The request also reads them if that adds no request.
    None says that it sees no text as this `_id`. `checked_batch` returns no document that `is_expired`.
    """

    def __init__(
        self,
        state: StoreState,
        collection: Collection,
        encoded_id: bytes,
        others: Sequence[bytes] | None = None,
        is_expired: Callable[[Document], bool] | None = None,
    ) -> None:
        self._is_expired = is_expired
        self._state = state
        self._collection = collection
        self.bucket = bucket = collection.bucket(encoded_id)
        self.key, self.index_key = document_key(collection, bucket, encoded_id), collection.roots[bucket] + INDEXES
        self._others = others
        keys = [self.index_key, self.key]
        if others and reads_other_ids_at_once(state, collection, self.key):
            keys += map(self.key.removesuffix(encoded_id).__add__, others)
        self.request = requests.read_rows(keys)

    def may_have_other_id(self, rows: Mapping[bytes, Row | None]) -> bool:
        """Whether the reply to `request` leaves it possible that the document has one of the other `_id`s."""
        keys = [document_key(self._collection, self.bucket, one) for one in self._others or ()]
        return any(key not in rows or rows[key] is not None for key in keys)

    def checked_batch(self, rows: Mapping[bytes, Row | None]) -> list[bytes] | None:
        """Turn the reply to `request` into the batch, or return None if the caller needs `DocumentStore.find`.

        That is so if the cached collection may be out of date, or if the document is stored in pieces or has expired.
        """
        if rows[self.key] is None and (self._collection.has_roots or self._others is not None):
            return None
        batch = self.whole_batch(rows) if is_current(self._collection, self.bucket, rows[self.index_key]) else None
        if self._is_expired is not None and batch and self._is_expired(decode(batch[0])):
            return None
        if self._state.catalogue.tenancy.tenant is not None and batch is not None:
            self._state.catalogue.tenancy.confirm(self._collection)
        return batch

    def continued[T](self, steps: Steps[T], outcome: object) -> Steps[T]:
        """Run the steps of the same query. If they begin with `request`, its result or error `outcome` answers that."""
        unused = [outcome]

        def answer_to(request: Any) -> "Steps[Any]":
            if unused and isinstance(request, KeyRequest) and request.items == self.request.items:
                return unused.pop()
            unused.clear()
            return (yield request)

        return with_answers(steps, answer_to)

    def whole_batch(self, rows: Mapping[bytes, Row | None]) -> list[bytes] | None:
        """Return the document as a batch, which is empty if there is none. Returns None if it is stored in pieces.

        A returned document is also cached for a following update. The index row is not checked.
        """
        row = rows[self.key]
        if row is None:
            return []
        if is_header(row.value):
            return None
        self._state.rows.documents.add(self.key, row)  # an update often follows, and then needs no read
        return [row.value]
