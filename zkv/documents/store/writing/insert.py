"""Inserts documents, as many as fit into each log entry.

An insert does not look for duplicates first. It commits on condition that its keys are new. If one exists, the next
attempt reports that document as a duplicate and inserts the others, as far as `ordered` allows.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from bson import Timestamp

from zkv.core.client.transactions.size_limit import operation_bytes
from zkv.core.shard.atomic_batch import ANY_VERSION, CheckVersion
from zkv.core.shard.commands import OPERATION_BYTES
from zkv.documents.environment import Environment
from zkv.documents.errors import FAILURES, DocumentError, after_writes
from zkv.documents.meter import tick
from zkv.documents.scalars.empty_timestamps import with_timestamps
from zkv.documents.store.catalogue.expiry import Expiry, can_expire, read_expiry
from zkv.documents.store.catalogue.forms import first_marks
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.catalogue.validators import WriteCheck
from zkv.documents.store.catalogue.view import IsView
from zkv.documents.store.indexes.second_nulls import check_nulls
from zkv.documents.store.indexes.unique_keys import duplicate
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import decode, encode, encode_exactly
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.id_field import encoded_id, new_document
from zkv.documents.store.layout.placement import bucket_of_document
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import Answer, Outcome, RetryableWrite, RetryId
from zkv.documents.store.layout.stored_documents import NewDocument
from zkv.documents.store.writing.commit_room import HOME_OPERATIONS
from zkv.documents.store.writing.commits import (
    Interfered,
    Recorded,
    Refused,
    commit_changes,
    confirm,
    refuse,
    until_done,
)
from zkv.documents.store.writing.retries_after_drop import require_first_attempt
from zkv.documents.store.writing.row_operations import Change, change_of
from zkv.documents.store.writing.shared_commits import Sharing, commit_shared
from zkv.documents.store.writing.update_and_upsert_effects import Effect

Errors = dict[int, DocumentError]  # by the place of the document
_INSERTED: Answer = {"n": 1}
_PLACED_BATCHES = 10  # with a placement, a batch is so much longer, because even its last commit needs all buckets


def insert(
    state: StoreState,
    namespace: Namespace,
    documents: Sequence[bytes | Mapping[str, Any]],
    *,
    ordered: bool,
    retry: RetryId | None,
) -> Steps[tuple[int, Errors]]:
    """Insert documents. Returns how many were inserted, and the errors by the position of their document.

    An absent collection is created. With `ordered`, the first error ends the insert. With `retry`, a repetition gets
    the stored outcomes and inserts nothing twice.
    """
    write = RetryableWrite(state.client.sessions, retry) if retry is not None else None
    while True:
        try:
            collection = yield from state.catalogue.find_or_create(namespace, first_marks(state.form))
            with suppress(_OtherBuckets):
                return (yield from _insert(state, collection, documents, write, ordered=ordered))
        except IsView:
            yield from require_first_attempt(namespace, write)
            raise


class _OtherBuckets(Exception):
    """The `_layout` has changed since a retryable insert divided its documents, so it begins again."""


def _insert(
    state: StoreState,
    collection: Collection,
    documents: Sequence[bytes | Mapping[str, Any]],
    write: RetryableWrite | None,
    *,
    ordered: bool,
) -> Steps[tuple[int, Errors]]:
    namespace = collection.namespace
    new_id: Callable[[], object] = state.environment().new_object_id
    if write is not None and collection.is_sharded:
        new_id = partial(_id_in_bucket, new_id, collection, collection.bucket(b"%b%d" % write.id[:2]))
    errors: Errors = {}
    prepared: list[NewDocument] = []
    for place, given in enumerate(documents):
        if place:
            tick()
        try:
            new = new_document(place, given, new_id)
            has_timestamp = state.fills_timestamps and Timestamp in map(type, new.document.values())
            prepared.append(_with_time(new, state.environment()) if has_timestamp else new)
        except DocumentError as error:
            errors[place] = error
            if ordered:
                break
    inserted = 0
    for some in _batches(collection, prepared, ordered=ordered):
        batch = _Batch(state, some, write, ordered=ordered, layout=_layout(collection))
        while batch.pending:
            try:
                entry = yield from until_done(state, namespace, batch.attempt, creates=True, retry=write)
            except FAILURES as error:
                after_writes(error, inserted > 0 or batch.sharing.may_have_written)
                raise
            assert entry is not None
            inserted += entry.done - len(entry.errors)
            if ordered and entry.errors:
                return inserted, entry.errors
            errors |= entry.errors
            del batch.pending[: entry.done]
    return inserted, errors


def _layout(collection: Collection) -> tuple[bool, bool]:
    """What decides how an insert is divided into batches, and so which rows have its outcomes."""
    return collection.is_sharded, bool(collection.placement)


def _with_time(new: NewDocument, environment: Environment) -> NewDocument:
    """Replace the empty timestamps of a document by the present time, which rises from one document to the next."""
    content = encode_exactly(with_timestamps(new.exact, environment, new.place + 1))
    return new._replace(document=decode(content), content=content)


def id_at_home(state: StoreState, namespace: Namespace, document: Mapping[str, Any]) -> object:
    """Generate an `_id` whose home is probably the document's bucket, so that its insert needs only one shard."""
    new_id, collection = state.environment().new_object_id, state.catalogue.known(namespace)
    if collection is not None and collection.placement:
        with suppress(*FAILURES):  # the insert converts or refuses such a key
            fields = [path.partition(".")[0] for path in collection.placement]
            key = decode(encode({name: document[name] for name in fields if name in document}))
            return _id_in_bucket(new_id, collection, bucket_of_document(collection, key, b""))
    return new_id()


def _id_in_bucket(new_id: Callable[[], object], collection: Collection, bucket: int) -> object:
    """Generate an `_id` that falls into this bucket.

    Each attempt of a retryable insert generates other `_id`s, but all attempts must reach the same session row.
    """
    while True:
        identity = new_id()
        if collection.bucket(encoded_id(identity)) == bucket:
            return identity


def _batches(collection: Collection, documents: Iterable[NewDocument], *, ordered: bool) -> Iterable[list[NewDocument]]:
    """Divide documents by size, and by bucket if their order does not matter. Each attempt gets the same batches."""
    if collection.is_sharded and not collection.placement and not ordered:
        by_bucket: dict[int, list[NewDocument]] = {}
        for document in documents:
            by_bucket.setdefault(collection.bucket(document.encoded_id), []).append(document)
        parts: Iterable[Iterable[NewDocument]] = by_bucket.values()
    else:
        parts = (documents,)
    most = limits.WRITE_OPERATIONS * (_PLACED_BATCHES if collection.placement else 1)
    for part in parts:
        batch: list[NewDocument] = []
        size = 0
        for document in part:
            size += len(document.content)
            if batch and (size > limits.WRITE_BYTES or len(batch) >= most):
                yield batch
                batch, size = [], len(document.content)
            batch.append(document)
        if batch:
            yield batch


class _Entry:
    """The plan of one log entry: which documents it inserts, and which it refuses.

    The plan counts only after its commit, because a document can be refused as the duplicate of an earlier one in it.

    - `done`: the number of documents that have an outcome.
    - `new`: the outcomes that no earlier attempt has stored, which this commit stores.
    - `taken`: the keys that the previous attempt has found to exist.
    - `duplicates`: the keys of `taken` for which a document is refused. The commit requires that they still exist.

    A document that `expiry` has is no duplicate of a later one. That one is left to the next entry, which deletes it.
    """

    __slots__ = (
        "_claimed",
        "_expiry",
        "_operations",
        "_size",
        "changes",
        "done",
        "duplicates",
        "errors",
        "new",
        "taken",
    )

    def __init__(self, taken: set[bytes], operations: int, expiry: Expiry | None) -> None:
        self._expiry = expiry
        self.done = 0
        self.errors: Errors = {}
        self.new: dict[int, Outcome] = {}
        self.changes: list[Change] = []
        self.taken = taken
        self.duplicates: list[bytes] = []
        self._claimed: set[bytes] = set()
        self._operations = operations
        self._size = 0

    def add(self, collection: Collection, document: NewDocument, *, validates: bool | WriteCheck) -> Outcome | None:
        """Plan the insert of a document, and return its outcome. Raises NewMultikey.

        An invalid or duplicate document is not added, and its error is returned. If the document does not fit into the
        log entry, it is not added either, and the result is None.
        """
        try:
            change = change_of(collection, Effect(None, document, True), validates=validates)
        except DocumentError as error:
            return error
        assert change is not None
        self._operations += 1 + len(change.entries)
        self._size += len(change.key) + len(document.content) + len(change.description) + OPERATION_BYTES
        self._size += sum(map(operation_bytes, change.entries))
        self._size += len(document.content) + len(change.key) if collection.has_roots else 0  # its copy
        if self.done and (self._operations > limits.WRITE_OPERATIONS or self._size > limits.WRITE_BYTES):
            return None
        keys = change.new_keys
        for key in keys:
            if key in self.taken or key in self._claimed:
                if self._expiry is not None and self._is_claimed_by_expired(key, self._expiry):
                    return None
                self.duplicates += [key] if key in self.taken else []
                return duplicate(collection, key, document.document)
        self._claimed.update(keys)
        self.changes.append(change)
        return _INSERTED

    def _is_claimed_by_expired(self, key: bytes, expiry: Expiry) -> bool:
        return any(key in one.new_keys and one.after and expiry.has(one.after.document) for one in self.changes)


class _Batch:
    """A part of an insert. If the insert is retryable, the bucket of the first `_id` stores all outcomes.

    `pending` has the documents that have no outcome yet.
    """

    __slots__ = ("_first", "_layout", "_most", "_ordered", "_retry", "_state", "_taken", "pending", "sharing")

    def __init__(
        self,
        state: StoreState,
        documents: list[NewDocument],
        retry: RetryableWrite | None,
        *,
        ordered: bool,
        layout: tuple[bool, bool],
    ) -> None:
        self.pending = documents
        self.sharing = Sharing()
        self._layout = layout
        self._state = state
        self._retry = retry
        self._ordered = ordered
        self._first = documents[0].encoded_id
        self._most = min(len(documents), limits.WRITE_OPERATIONS)
        self._taken: set[bytes] = set()  # keys that the last attempt has found to exist

    def attempt(self, collection: Collection) -> Steps[_Entry]:
        """Insert as many pending documents as fit into one log entry, and return the `_Entry` with their outcomes.

        The caller removes them from `pending`. Raises Interfered if the attempt must be repeated.
        """
        state, retry = self._state, self._retry
        if retry is not None and _layout(collection) != self._layout:
            raise _OtherBuckets
        key = retry.key(collection.roots[collection.bucket(self._first)]) if retry is not None else b""
        expiry = (yield from read_expiry(state, collection)) if can_expire(state, collection) else None
        entry = self._decide(collection, key, expiry)
        if entry.errors:
            yield from check_nulls(state, collection, entry.new.values())
        recorded = [Recorded(retry, key, entry.new)] if retry is not None and entry.new else []
        conditions = [CheckVersion(taken, ANY_VERSION) for taken in entry.duplicates]
        if not entry.changes and not recorded and len(entry.duplicates) < len(entry.new):
            yield from confirm(collection)
        try:
            if collection.placement and not conditions:
                yield from commit_shared(state, collection, entry.changes, recorded, self.sharing)
            else:
                yield from commit_changes(state, collection, entry.changes, recorded, conditions)
            return entry
        except Refused as refused:
            if refused.key and refused.taken is not None:
                self._taken = entry.taken | refused.taken
            elif refused.key:
                self._taken = entry.taken | {refused.key} | (yield from _existing(entry.changes))
            elif entry.done > 1:
                self._most = entry.done // 2
            else:
                place = self.pending[0].place
                entry.errors[place] = yield from refuse(state, collection, refused.error, retry, key, place)
                return entry
        raise Interfered

    def _decide(self, collection: Collection, key: bytes, expiry: Expiry | None) -> _Entry:
        entry, self._taken = _Entry(self._taken, HOME_OPERATIONS if collection.placement else 0, expiry), set()
        for document in self.pending[: self._most]:
            outcome = self._retry.outcome(key, document.place) if self._retry is not None else None
            if outcome is None:
                outcome = entry.add(collection, document, validates=self._state.validates)
                if outcome is None:
                    break
                entry.new[document.place] = outcome
            entry.done += 1
            if isinstance(outcome, DocumentError):
                entry.errors[document.place] = outcome
                if self._ordered:
                    break
        return entry


def _existing(changes: Sequence[Change]) -> Steps[set[bytes]]:
    """Read which of the keys that these changes need to be new already exist.

    A failed commit names only the first such key. That is enough for a single document, so then nothing is read.
    """
    keys = [key for change in changes for key in change.new_keys] if len(changes) > 1 else []
    taken: set[bytes] = set()
    for start in range(0, len(keys), limits.READ_ROWS):
        rows = yield requests.read_rows(keys[start : start + limits.READ_ROWS])
        taken |= {key for key, row in rows.items() if row is not None}
    return taken
