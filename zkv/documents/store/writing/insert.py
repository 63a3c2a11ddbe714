"""Inserts documents, many in one log entry."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from zkv.core.client.transactions.transaction import operation_bytes
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import Put, PutIf
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store import limits, requests
from zkv.documents.store.change_streams.records import describe_inserts
from zkv.documents.store.collection import Collection, Namespace
from zkv.documents.store.keys import DESCRIPTION
from zkv.documents.store.reading.sources import ChangedCollection, check_indexes
from zkv.documents.store.requests import Steps
from zkv.documents.store.sessions import RetryId
from zkv.documents.store.state import StoreState
from zkv.documents.store.stored_documents import NewDocument, new_document
from zkv.documents.store.validation import require_valid
from zkv.documents.store.writing.changes import change, count_change, duplicate
from zkv.documents.store.writing.commits import AGAIN, Recorded, commit, known_answer, until_done
from zkv.errors import NoSuchTable

Change = tuple[NewDocument, list[AtomicOperation]]
Errors = dict[int, DocumentError]  # by the place of the document


def insert(
    state: StoreState,
    namespace: Namespace,
    documents: Sequence[bytes | Mapping[str, Any]],
    *,
    ordered: bool,
    retry: RetryId | None,
) -> Steps[tuple[int, Errors]]:
    """Insert documents. The result: the number of inserted documents, and the errors."""
    new_id = state.environment().new_object_id
    errors: Errors = {}
    prepared: list[NewDocument] = []
    for place, given in enumerate(documents):
        try:
            prepared.append(new_document(place, given, new_id))
        except DocumentError as error:
            errors[place] = error
            if ordered:
                break
    collection = yield from state.catalogue.find_or_create(namespace)
    inserted = 0
    for batch in _batches(collection, prepared, ordered=ordered):
        failed: Errors = {}
        inserted += yield from _insert_batch(state, namespace, batch, failed, ordered=ordered, retry=retry)
        errors.update(failed)
        if failed and ordered:
            first = min(failed)
            return inserted, {first: failed[first]}
    return inserted, errors


def _batches(collection: Collection, documents: Iterable[NewDocument], *, ordered: bool) -> Iterable[list[NewDocument]]:
    """Divide documents by size, and by bucket if their order does not matter."""
    if collection.is_sharded and not ordered:
        by_bucket: dict[int, list[NewDocument]] = {}
        for document in documents:
            by_bucket.setdefault(collection.bucket(document.encoded_id), []).append(document)
        groups: Iterable[Iterable[NewDocument]] = by_bucket.values()
    else:
        groups = (documents,)
    for group in groups:
        batch: list[NewDocument] = []
        size = 0
        for document in group:
            size += len(document.content)
            if batch and (size > limits.WRITE_BYTES or len(batch) >= limits.WRITE_OPERATIONS):
                yield batch
                batch, size = [], len(document.content)
            batch.append(document)
        if batch:
            yield batch


def _insert_batch(
    state: StoreState,
    namespace: Namespace,
    batch: Sequence[NewDocument],
    errors: Errors,
    *,
    ordered: bool,
    retry: RetryId | None,
) -> Steps[int]:
    """Insert documents, as many at once as fit into one log entry. The result: the number of inserted documents."""
    inserted = 0
    pending = list(batch)

    def attempt(collection: Collection) -> Steps[bool | None]:
        nonlocal inserted, pending
        home = collection.bucket(batch[0].encoded_id)
        known = [one for one in pending if known_answer(state, collection, retry, home, one.place) is not None]
        inserted += len(known)
        pending = _remaining(pending, known, errors, ordered=ordered)
        changes = _changes(state, collection, pending, errors)
        if not (yield from _confirm_refusals(state, collection, errors)):
            return None
        changes = [one for one in changes if not ordered or not errors or one[0].place < min(errors)]
        if not changes:
            return True
        answers = {document.place: {"n": 1} for document, _ in changes}
        recorded = [Recorded(retry, home, answers)] if retry is not None else []
        failed = yield from commit(state, collection, *_batch(collection, changes), recorded)
        if failed is None:
            inserted += len(changes)
            pending = _remaining(pending, [document for document, _ in changes], errors, ordered=ordered)
        elif failed != AGAIN:
            yield from _find_duplicates(collection, changes, errors)
        return None

    yield from until_done(state, namespace, attempt, creates=True)
    return inserted


def _confirm_refusals(state: StoreState, collection: Collection, errors: Errors) -> Steps[bool]:
    """Whether the collection still has the validator by which documents were refused. If not, drop these errors."""
    refused = [place for place, error in errors.items() if error.code == Code.DocumentValidationFailure]
    if not refused:
        return True
    try:
        yield from check_indexes(collection, [0])
    except (ChangedCollection, NoSuchTable):
        state.catalogue.forget(collection.namespace)
        for place in refused:
            del errors[place]
        return False
    return True


def _remaining(
    pending: Iterable[NewDocument], done: Sequence[NewDocument], errors: Errors, *, ordered: bool
) -> list[NewDocument]:
    """The documents that must still be inserted. If their order matters, none after an error."""
    places = {document.place for document in done}
    end = min(errors) if errors and ordered else None
    return [
        one
        for one in pending
        if one.place not in places and one.place not in errors and (end is None or one.place < end)
    ]


def _changes(
    state: StoreState, collection: Collection, documents: Iterable[NewDocument], errors: Errors
) -> list[Change]:
    """The operations of as many documents as fit into one log entry."""
    changes: list[Change] = []
    count = size = 0
    for document in documents:
        try:
            if state.validates:
                require_valid(collection.validation, None, document.document)
            bucket = collection.bucket(document.encoded_id)
            operations = change(collection, bucket, document.encoded_id, None, document)
        except DocumentError as error:
            errors[document.place] = error
            continue
        count += len(operations)
        size += sum(map(operation_bytes, operations))
        if changes and (count > limits.WRITE_OPERATIONS or size > limits.WRITE_BYTES):
            break
        changes.append((document, operations))
    return changes


def _batch(collection: Collection, changes: Sequence[Change]) -> tuple[list[int], list[AtomicOperation]]:
    """The buckets and all operations, with the number of documents."""
    numbers = Counter(collection.bucket(document.encoded_id) for document, _ in changes)
    operations: list[AtomicOperation] = []
    for document, part in changes:
        if len(document.content) > limits.ROW_BYTES:
            key = collection.prefixes[collection.bucket(document.encoded_id)] + DESCRIPTION
            operations.append(Put(key, describe_inserts([document.document["_id"]])))
        operations += part
    counts = [count_change(collection, bucket, number) for bucket, number in sorted(numbers.items())]
    return sorted(numbers), [*operations, *counts]


def _find_duplicates(collection: Collection, changes: Sequence[Change], errors: Errors) -> Steps[None]:
    """Find the documents whose `_id` or other unique value another document has."""
    keys = [operation.key for _, part in changes for operation in part if isinstance(operation, PutIf)]
    taken = set()
    for start in range(0, len(keys), limits.READ_ROWS):
        rows = yield requests.read_rows(keys[start : start + limits.READ_ROWS])
        taken |= {key for key, row in rows.items() if row is not None}
    for document, operations in changes:
        own = [operation.key for operation in operations if isinstance(operation, PutIf)]
        key = next((key for key in own if key in taken), None)
        if key is None:
            taken.update(own)
        else:
            errors[document.place] = duplicate(collection, key, document.document)
