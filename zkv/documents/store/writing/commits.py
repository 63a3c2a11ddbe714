"""Commits a change of documents: on condition that the indexes and the session's row are as the client knows them."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple, TypeVar, cast

from zkv.core.client import operations as ops
from zkv.core.shard.atomic_batch import AtomicOperation, ExtendTtl, PutWithTtl
from zkv.core.shard.commands import PutIf
from zkv.core.shard.key_layout import Row
from zkv.documents.store import limits, requests
from zkv.documents.store.catalogue import check
from zkv.documents.store.collection import Collection, Namespace
from zkv.documents.store.keys import DOCUMENT, INDEXES, PIECE, SESSION, TABLE, group_of, kind_of
from zkv.documents.store.large_values import WRITE_MS, piece_keys, write_pieces
from zkv.documents.store.reading.sources import ChangedCollection
from zkv.documents.store.requests import LOCKED, Steps
from zkv.documents.store.sessions import TTL_S, Answer, RetryId, SessionRow, put_session, session_key
from zkv.documents.store.state import StoreState, attempts
from zkv.documents.store.writing.changes import NewMultikey, change, count_change, description
from zkv.documents.store.writing.effects import Effect
from zkv.errors import NoSuchTable, ZkvError

T = TypeVar("T")
_WITH_VALUE: Final = (PutIf, PutWithTtl)
_LOCKED_READ: Final = 20  # rows
AGAIN: Final = b""  # instead of a key: something else has changed, so read and compute again


class Recorded(NamedTuple):
    """The answers that a commit stores for a repetition of the write. `bucket`: that of the session's row."""

    retry: RetryId
    bucket: int
    answers: Mapping[int, Answer]


def until_done(
    state: StoreState, namespace: Namespace, attempt: Callable[[Collection], Steps[T | None]], *, creates: bool
) -> Steps[T | None]:
    """Repeat an attempt with the present collection until it returns a result. None: there is no collection."""
    for _ in attempts():
        if creates:
            collection: Collection | None = yield from state.catalogue.find_or_create(namespace)
        else:
            collection = yield from state.catalogue.find(namespace)
        if collection is None:
            break
        try:
            result = yield from attempt(collection)
        except NewMultikey as found:
            yield from mark_multikey(state, collection, found)
        except (ChangedCollection, NoSuchTable):
            state.catalogue.forget(namespace)
        else:
            if result is not None:
                return result
    return None


def operations_of(collection: Collection, bucket: int, effects: Sequence[Effect]) -> list[AtomicOperation]:
    """The description, the documents with their index entries, and the count. Each effect is on another document."""
    operations = description(collection, bucket, effects)
    added = 0
    for before, after, is_changed, _ in effects:
        document = before or after
        if is_changed and document is not None:
            operations += change(collection, bucket, document.encoded_id, before, after)
            added += (after is not None) - (before is not None)
    return [*operations, count_change(collection, bucket, added)] if added else operations


def known_answer(
    state: StoreState, collection: Collection, retry: RetryId | None, bucket: int, statement: int
) -> Answer | None:
    """The answer to a statement that took effect before, as far as this client knows. A commit finds out the rest."""
    if retry is None:
        return None
    return state.sessions.known(session_key(collection.prefixes[bucket], retry)).answer(retry, statement)


def commit(
    state: StoreState,
    collection: Collection,
    buckets: Sequence[int],
    operations: Sequence[AtomicOperation],
    recorded: Sequence[Recorded] = (),
) -> Steps[bytes | None]:
    """Write to these buckets. The result: None, or the key of the operation whose condition did not hold, or AGAIN."""
    rows: dict[bytes, SessionRow] = {}
    for retry, bucket, answers in recorded:
        key = session_key(collection.prefixes[bucket], retry)
        rows[key] = state.sessions.known(key).with_answers(retry, answers)
    conditions = [check(collection, bucket) for bucket in buckets]
    puts = [put_session(key, row) for key, row in rows.items()]
    batch = [*conditions, *puts, *operations]
    if any(isinstance(one, _WITH_VALUE) and len(one.value) > limits.ROW_BYTES for one in batch):
        batch = yield from _in_pieces(state, batch)
    try:
        outcome: requests.Outcome = yield requests.write(batch)
    except ZkvError as error:
        for key in rows:
            state.sessions.forget(key)
        if isinstance(error, NoSuchTable):  # it was dropped with all documents: begin again in a new one
            state.catalogue.forget(collection.namespace)
            return AGAIN
        raise
    if outcome.failed is None:
        versions = outcome.results[len(conditions) :]
        yield from _sessions_written(state, rows, puts, versions)
        if len(operations) <= limits.CACHED_WRITE_OPERATIONS:
            _remember(state, operations, versions[len(rows) :])
        return None
    if outcome.failed == LOCKED:
        # A read waits until the outcome of the other transaction is known.
        yield requests.read_rows([cast(PutIf, operation).key for operation in batch[:_LOCKED_READ]])
        return AGAIN
    failed = cast(PutIf, batch[outcome.failed]).key
    if kind_of(failed) == PIECE:
        return AGAIN
    if kind_of(failed) == INDEXES:
        state.catalogue.forget(collection.namespace)
        return AGAIN
    if kind_of(failed) == SESSION:
        yield from state.sessions.read(failed)
        return AGAIN
    return failed


def mark_multikey(state: StoreState, collection: Collection, found: NewMultikey) -> Steps[None]:
    """Mark the index before the first document with several entries is stored."""
    indexes = [
        index._replace(is_multikey=True) if index.number == found.index.number else index
        for index in collection.indexes
    ]
    yield from state.catalogue.change_indexes(collection, indexes)


def _in_pieces(state: StoreState, batch: Sequence[AtomicOperation]) -> Steps[list[AtomicOperation]]:
    """Write the pieces of large values, and put headers in their place. The batch keeps the pieces of documents."""
    groups = {group_of(cast(PutIf, operation).key) for operation in batch}
    random = state.environment().random
    changed: list[AtomicOperation] = []
    kept: list[AtomicOperation] = []
    for operation in batch:
        if not isinstance(operation, _WITH_VALUE) or len(operation.value) <= limits.ROW_BYTES:
            changed.append(operation)
            continue
        prefix = group_of(operation.key) + b"/"
        if isinstance(operation, PutWithTtl):
            header = yield from write_pieces(prefix, operation.value, random, operation.ttl_ms)
            changed.append(PutWithTtl(operation.key, header, operation.ttl_ms, operation.version))
            continue
        # A transaction over several shards cannot change an end, so the pieces have none from the beginning.
        has_end = len(groups) == 1
        header = yield from write_pieces(prefix, operation.value, random, WRITE_MS if has_end else None)
        changed.append(PutIf(operation.key, header, operation.version))
        kept += [ExtendTtl(key, 0) for key in piece_keys(prefix, header)] if has_end else []
    return [*changed, *kept]


def _remember(state: StoreState, operations: Sequence[AtomicOperation], results: Sequence[object]) -> None:
    """Keep the written documents for the next update, but no large ones.

    A transaction over several shards returns no versions.
    """
    for operation, version in zip(operations, results, strict=False):
        if not isinstance(operation, PutIf) or not isinstance(version, int) or not version:
            continue
        if kind_of(operation.key) == DOCUMENT and len(operation.value) <= limits.ROW_BYTES:
            state.recent.add(operation.key, Row(version, operation.value))


def _sessions_written(
    state: StoreState, rows: Mapping[bytes, SessionRow], puts: Sequence[PutWithTtl], versions: Sequence[object]
) -> Steps[None]:
    """Keep the sessions' rows, but no large ones.

    A transaction over several shards returns no version, and sets no end.
    """
    for (key, row), put, version in zip(rows.items(), puts, versions, strict=False):
        if isinstance(version, int) and version and len(put.value) <= limits.CACHED_SESSION_BYTES:
            state.sessions.learn(key, SessionRow(row.number, row.codes, row.answers, version))
        else:
            state.sessions.forget(key)
        if not version:
            yield ops.expire(key, TTL_S, table=TABLE)
