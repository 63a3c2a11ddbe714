"""The retry loop and the commit that all writes of documents share.

Writes are optimistic. An attempt computes its changes from what it has read or cached, and `commit` sends them as one
atomic write. That write requires the versions that the attempt has seen: those of the index rows, the documents and the
session rows. If a condition fails, nothing is written, and `until_done` starts another attempt.

So an attempt can safely start from caches. But a reply without a commit, such as an error, has no conditions. It must
rest on rows that were read for it: see `confirm`.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from functools import partial
from operator import attrgetter
from typing import Final, NamedTuple

from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, CheckVersion
from zkv.core.shard.commands import ConditionError, Delete, Failed, PutIf
from zkv.core.shard.key_layout import Row
from zkv.documents.errors import FAILURES, Code, DocumentError, DocumentTooLarge, WriteConflict
from zkv.documents.store.capped.options import Cap, cap_of, refuse_in_transaction
from zkv.documents.store.catalogue import due_records
from zkv.documents.store.catalogue.catalogue import check, is_current
from zkv.documents.store.catalogue.expiry import can_expire
from zkv.documents.store.catalogue.forms import first_marks
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.changes.transaction_steps import commit_number
from zkv.documents.store.index_builds.optional_fields import allow_nulls
from zkv.documents.store.indexes.second_nulls import SecondNull
from zkv.documents.store.indexes.unique_keys import duplicate
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection, Index, Namespace
from zkv.documents.store.layout.keys import DOCUMENT, INDEXES, SESSION, SLASH, holds_id, key_group_of, kind_of
from zkv.documents.store.layout.moves import Move, listing_of
from zkv.documents.store.layout.requests import LOCKED, Steps
from zkv.documents.store.layout.retryable_writes import (
    UNKNOWN_VERSION,
    Answer,
    Outcome,
    RetryableWrite,
    read_sessions,
    read_versions,
    refusal_outcome,
    store_placeholders,
)
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.layout.uploads import Uploads, is_large
from zkv.documents.store.sources.dropped_collection_checks import ChangedCollection
from zkv.documents.store.writing.bucket_turns import in_turn
from zkv.documents.store.writing.capped_writes import capped_write, in_queue
from zkv.documents.store.writing.expired_owners import read_owners
from zkv.documents.store.writing.optional_copies import written_with_roots
from zkv.documents.store.writing.reservation_after_conflicts import Contention
from zkv.documents.store.writing.retries_after_drop import read_former, without_collection
from zkv.documents.store.writing.row_operations import (
    Change,
    NewMultikey,
    added_entries,
    homes_of,
    operations_of,
    record,
    shared_entries,
)
from zkv.documents.store.writing.text_conditions import text_conditions
from zkv.documents.store.writing.text_marks import text_left, with_readers, with_written_text
from zkv.errors import NoSuchTable, OutOfDiskSpace, QuotaExceeded, TooLarge, Unavailable, ZkvError

_FEW: Final = 16  # operations; a transaction buffers so many without checking the limits of one log entry
_SEARCHES: Final = attrgetter("searches")
_LOCKED_READ: Final = 20  # rows


class CommitStatus(Enum):
    """How a commit has ended, unless it has met a duplicate key. Only COMMITTED has written anything."""

    COMMITTED = auto()
    CONTENDED = auto()  # another write has changed a document or locked a row
    OUTDATED = auto()  # something else has changed, so the caller reads and computes again


class DuplicateRow(NamedTuple):
    """A commit has written nothing, because the row with this `key` had to be new but exists."""

    key: bytes


CommitResult = CommitStatus | DuplicateRow


class Interfered(Exception):
    """Something that the attempt has relied on has changed. Nothing was written, and `until_done` tries again."""


class Contended(Interfered):
    """Another write has changed or locked a document that the attempt has read.

    `documents` has all documents of the failed commit, by their keys.
    """

    def __init__(self, documents: dict[bytes, Stored]) -> None:
        super().__init__()
        self.documents = documents


class Refused(Exception):
    """The changes cannot be written as one commit, and nothing was written.

    `key` is the key that had to be new but exists. It is empty if the changes are too large, or cannot share a commit
    for another reason. If there was only one change, `error` is its answer. Otherwise the caller divides the changes.
    If expired documents are no duplicates, `taken` has those of the needed keys that live documents have.
    """

    taken: set[bytes] | None = None

    def __init__(self, error: DocumentError, key: bytes = b"") -> None:
        super().__init__(error.what)
        self.error = error
        self.key = key


class Recorded(NamedTuple):
    """The outcomes that a commit stores in the session's row under `key`, for a repetition of a retryable write."""

    write: RetryableWrite
    key: bytes
    outcomes: Mapping[int, Outcome]


class NoRoom(Exception):
    """A full table or disk has refused a commit with these outcomes of retryable writes. Nothing was written."""

    def __init__(self, error: ZkvError, recorded: Sequence[Recorded]) -> None:
        super().__init__(error.what)
        self.error = error
        self.recorded = recorded


def _nothing() -> Steps[None]:
    yield from ()


def until_done[T](
    state: StoreState,
    namespace: Namespace,
    attempt: Callable[[Collection], Steps[T]],
    *,
    creates: bool,
    retry: RetryableWrite | None = None,
    if_missing: Callable[[], Steps[T | None]] = _nothing,
    contention: Contention | None = None,
) -> Steps[T | None]:
    """Look up the collection, and repeat `attempt` on it until nothing interferes. Returns the attempt's result.

    If the collection does not exist, `creates` creates it. Otherwise `if_missing` runs in place of the attempt.
    A search passes its own `contention`, which can reserve before the first attempt.

    After ATTEMPTS_MAX attempts, this raises WriteConflict. For a retryable write it raises Unavailable instead, because
    no outcome was stored and another attempt can still take effect.
    """
    try:
        for _ in attempts():
            if creates:
                marks = None if state.form is None else first_marks(state.form)
                collection: Collection | None = yield from state.catalogue.find_or_create(namespace, marks)
            else:
                collection = yield from state.catalogue.find_to_write(namespace)
            if collection is not None and retry is not None and not retry.knows_former(collection):
                yield from read_former(state, collection, retry)
            try:
                steps = attempt(collection) if collection is not None else if_missing()
                return (yield from contention.within(collection, steps) if contention and collection else steps)
            except Contended as found:
                contention = contention or Contention(state)
                contention.add(found.documents)
            except Interfered:
                pass
            except NoRoom as refused:
                assert collection is not None
                yield from _store_refusal(state, collection, refused)
            except NewMultikey as found:
                assert collection is not None
                yield from mark_multikey(state, collection, found)
            except SecondNull as found:
                assert collection is not None
                yield from allow_nulls(state, collection, found.index)
            except ChangedCollection, NoSuchTable:
                state.catalogue.forget(namespace)
    except DocumentError as error:
        name = contention.name(namespace) if contention is not None else ""
        if error.code != Code.WriteConflict or (retry is None and not name):
            raise
        what = f"other writes changed {name} too often" if name else error.what
        if retry is not None:  # not stored, so another attempt can take effect
            raise Unavailable(what, effect="unknown") from error
        raise WriteConflict(what) from error
    return None


def _store_refusal(state: StoreState, collection: Collection, refused: NoRoom) -> Steps[None]:
    """Try once to store a refusal as the outcome of its first statement, where the next attempt finds it.

    Until then, an attempt at another gateway can take effect. Raises the refusal if it cannot be stored.
    """
    [own] = refused.recorded
    recorded = own._replace(outcomes={min(own.outcomes): refusal_outcome(refused.error)})
    yield from commit(state, collection, [collection.roots.index(_prefix(own.key))], (), [recorded])


def commit_changes(
    state: StoreState,
    collection: Collection,
    changes: Sequence[Change],
    recorded: Sequence[Recorded] = (),
    conditions: Sequence[AtomicOperation] = (),
) -> Steps[None]:
    """Commit the changes of documents and the `recorded` outcomes atomically, if the `conditions` hold.

    Without changes and outcomes, nothing is sent. An insert into a capped collection also evicts old documents. Raises
    Interfered if the attempt must be repeated, and Refused for a duplicate key or changes that cannot be one commit.
    """
    if not changes and not recorded:
        return
    try:
        if changes and (cap := cap_of(collection)) is not None:
            yield from _commit_in_queue(state, collection, cap, changes, recorded, conditions)
        else:
            yield from _commit_all(state, collection, changes, recorded, conditions, in_parts=len(changes) == 1)
    except Refused as refused:
        if refused.error.code != Code.DuplicateKey or not can_expire(state, collection):
            raise
        yield from _commit_over_expired(state, collection, changes, recorded, conditions, refused)


def _commit_over_expired(
    state: StoreState,
    collection: Collection,
    changes: Sequence[Change],
    recorded: Sequence[Recorded],
    conditions: Sequence[AtomicOperation],
    refused: Refused,
) -> Steps[None]:
    """Commit changes that have met a duplicate again, with the deletion of the expired documents in their way."""
    owners = yield from read_owners(state, collection, changes)
    if owners.removals and not owners.explain(refused.key):
        if cap_of(collection) is not None:  # its evictions depend on what is left
            yield from commit_changes(state, collection, owners.removals[:1])
            raise Interfered
        removals, in_parts = owners.removals, len(changes) == 1
        try:
            yield from _commit_all(state, collection, changes, recorded, conditions, removals, in_parts=in_parts)
            return
        except Refused as again:
            refused = again
    if len(changes) == 1 and refused.error.code == Code.DuplicateKey and not owners.explain(refused.key):
        raise Interfered  # the duplicate has changed since the commit
    refused.taken = owners.taken
    raise refused


def _commit_in_queue(
    state: StoreState,
    collection: Collection,
    cap: Cap,
    changes: Sequence[Change],
    recorded: Sequence[Recorded],
    conditions: Sequence[AtomicOperation],
) -> Steps[None]:
    if state.transaction is not None:
        yield from confirm(collection)
    refuse_in_transaction(state)
    with in_queue(state, collection) as wait:
        yield from wait
        if not (yield from _commit_capped(state, collection, cap, changes, recorded, conditions)):
            yield from _make_room(state, collection, cap)


def _commit_capped(
    state: StoreState,
    collection: Collection,
    cap: Cap,
    changes: Sequence[Change],
    recorded: Sequence[Recorded],
    conditions: Sequence[AtomicOperation],
) -> Steps[bool]:
    """Commit changes of a capped collection together with the eviction of its oldest documents.

    Returns whether the collection is then within its limits. Raises Interfered or Refused. Several changes are refused
    unless committing them together has the same effect as committing them one by one.
    """
    added = yield from capped_write(collection, cap, changes)
    if added is None:
        raise Interfered
    is_single = len(changes) <= 1
    one_by_one = Refused(DocumentError("the writes of the capped collection depend on each other", Code.WriteConflict))
    if not is_single and not added.is_complete:
        raise one_by_one
    if not changes and not added.evictions:
        return True
    try:
        operations = [*added.operations, *conditions]
        yield from _commit_all(
            state, collection, [*changes, *added.evictions], recorded, operations, in_parts=is_single
        )
    except Refused as refused:
        raise (one_by_one if added.evictions and not is_single else refused) from None
    return added.is_complete


def _make_room(state: StoreState, collection: Collection, cap: Cap) -> Steps[None]:
    """Evict the documents that did not fit into the commit of an insert.

    The insert has already succeeded, so an error is not reported and only ends the eviction.
    """
    with suppress(*FAILURES, Interfered, Refused, ChangedCollection):
        while not (yield from _commit_capped(state, collection, cap, (), (), ())):
            pass


def _commit_all(
    state: StoreState,
    collection: Collection,
    changes: Sequence[Change],
    recorded: Sequence[Recorded],
    conditions: Sequence[AtomicOperation],
    removals: Sequence[Change] = (),
    *,
    in_parts: bool,
) -> Steps[None]:
    """Build the row operations for the changes and commit them. A failure becomes Refused, Contended or Interfered."""
    if collection.has_text and (marked := with_written_text(collection, changes)):
        yield from _store_mark(state, marked, marked.indexes)
        raise Interfered
    if any(map(_SEARCHES, changes)):
        if readers := {one for change in changes for search in change.searches for one in search.unrecorded}:
            marked, pages, contested = yield from with_readers(state, collection, readers)
            if contested:
                raise Refused(text_left(collection, contested[0]))
            yield from _store_mark(state, marked, marked.indexes, pages)
            raise Interfered
        of_text = yield from text_conditions(state, collection, changes, removals)
        if isinstance(of_text, DocumentError):
            raise Refused(of_text)
        conditions = [*conditions, *of_text]
    if changes and (departure := changes[0].departure) is not None:
        [arrival] = changes
        changes = [departure, arrival]
        conditions = [*conditions, *(yield from listing_of(collection, Move(departure.bucket, departure.encoded_id)))]
    if removals:
        changes = [*removals, *changes]
    buckets = sorted({change.bucket for change in changes}) or [collection.roots.index(_prefix(recorded[0].key))]
    number = 0
    if homes := homes_of(collection, changes):
        buckets, number = sorted({*buckets, *homes}), commit_number(state.environment().random())
    shared = shared_entries(collection, changes)
    owners = (yield from requests.read_many_rows(shared, limits.READ_ROWS)) if shared else {}
    journal = None if state.transaction is None else state.transaction.journal
    try:
        operations = [
            *conditions,
            *operations_of(collection, changes, owners, number, describes=journal is None),
        ]
        if collection.indexes and due_records.is_of_tenant(collection):
            operations += due_records.of_entries(collection, added_entries(changes), state.environment().now_ms)
        steps = commit(state, collection, buckets, operations, recorded, in_parts=in_parts)
        result = yield from (in_turn(state, collection, buckets, steps) if homes else steps)
    except (OutOfDiskSpace, QuotaExceeded) as error:
        if recorded and error.effect == "none":
            raise NoRoom(error, recorded) from error
        raise
    except TooLarge as error:
        if isinstance(error, DocumentError) and error.code == Code.TransactionTooLarge:
            raise  # smaller batches do not help
        raise Refused(DocumentTooLarge(error.what, Code.BSONObjectTooLarge)) from error
    if result is CommitStatus.COMMITTED:
        if journal is not None:
            record(journal, collection, changes)
        elif collection.placement and len(operations) <= limits.CACHED_WRITE_OPERATIONS:
            for change in changes:
                bucket = change.bucket if change.after is not None else None
                state.rows.documents.learn_bucket(collection.id, change.encoded_id, bucket)
        return
    if isinstance(result, DuplicateRow):
        for change in changes:
            if change.after is not None and result.key in change.new_keys:
                raise Refused(duplicate(collection, result.key, change.after.document), result.key)
    if result is CommitStatus.OUTDATED and any(map(_SEARCHES, changes)):  # the next attempt must know of any text
        yield from text_conditions(state, collection, changes, may_assume=False)
    read = {change.key: change.before for change in changes[len(removals) :] if change.before is not None}
    raise Contended(read) if result is CommitStatus.CONTENDED and read and state.transaction is None else Interfered


def refuse(
    state: StoreState,
    collection: Collection,
    error: DocumentError,
    retry: RetryableWrite | None,
    key: bytes,
    statement: int,
) -> Steps[DocumentError]:
    """Make `error` the final outcome of a statement, and return it. Raises Interfered or ChangedCollection.

    A retryable write stores the error in the session's row, which has this `key`. Any other write only confirms that
    the cached collection which caused the error is current.
    """
    if retry is None:
        yield from confirm(collection)
    else:
        yield from commit_changes(state, collection, (), [Recorded(retry, key, {statement: error})])
    return error


def without_match(
    state: StoreState, namespace: Namespace, retry: RetryableWrite | None, answers: Mapping[int, Answer]
) -> Steps[Mapping[int, Outcome]]:
    """Decide the outcomes of statements whose collection does not exist. Raises Interfered.

    The outcomes are `answers`, unless an earlier attempt of the retryable write has stored other ones.
    """
    outcomes = answers if retry is None else (yield from without_collection(state, namespace, retry, answers))
    if outcomes is None:
        raise Interfered
    return outcomes


def confirm(collection: Collection) -> Steps[None]:
    """Raise ChangedCollection if the cached indexes or validator are outdated. Call it before refusing a write."""
    key = collection.roots[0] + INDEXES
    if not is_current(collection, 0, (yield requests.read_rows([key]))[key]):
        raise ChangedCollection


def commit(
    state: StoreState,
    collection: Collection,
    buckets: Sequence[int],
    operations: Sequence[AtomicOperation],
    recorded: Sequence[Recorded] = (),
    *,
    in_parts: bool = False,
) -> Steps[CommitResult]:
    """Send the operations as one atomic write, with the conditions on the index rows and the session rows.

    `in_parts` lets the write exceed one log entry, which needs locks. Callers allow that only for a single change,
    since several changes can be divided into smaller commits.
    """
    conditions = [check(collection, bucket) for bucket in buckets]
    batch, rows, puts = [*conditions, *operations], [], []
    if recorded:
        if not (yield from _prepare_sessions(recorded, operations)):
            return CommitStatus.OUTDATED
        rows = [write.row_with(key, outcomes) for write, key, outcomes in recorded]
        puts = [row.put(item.key) for item, row in zip(recorded, rows, strict=True)]
        parts = [put for item, row in zip(recorded, rows, strict=True) for put in item.write.new_parts(item.key, row)]
        batch = [*conditions, *puts, *operations, *parts]
    try:
        if state.transaction is not None and (len(batch) <= _FEW or any(map(is_large, batch))):
            outcome = yield requests.buffered(batch)  # the transaction's own commit uploads large documents
        elif not any(map(is_large, batch)):
            outcome = yield from _send(state, collection, batch, recorded, in_parts=in_parts)
        else:
            send = partial(_send, state, collection, recorded=recorded, in_parts=in_parts)
            uploads = Uploads()
            outcome = yield from uploads.ending_if_refused(_send_large(uploads, batch, send))
    except NoSuchTable:  # it was dropped with all documents: begin again in a new one
        state.catalogue.forget(collection.namespace)
        return CommitStatus.OUTDATED
    if outcome is None:
        return CommitStatus.OUTDATED
    if outcome.failed is None:
        if state.catalogue.tenancy.tenant is not None:
            state.catalogue.tenancy.confirm(collection)
        versions = outcome.results[len(conditions) :]
        if len(operations) <= limits.CACHED_WRITE_OPERATIONS:
            _remember(state, operations, versions[len(rows) :])
        for item, row, put, version in zip(recorded, rows, puts, versions, strict=False):
            known = version if isinstance(version, int) and version else UNKNOWN_VERSION
            item.write.learn(item.key, row._replace(version=known), len(put.value))
        return CommitStatus.COMMITTED
    return (yield from _failure(state, collection, batch, outcome.failed, recorded))


def _prepare_sessions(recorded: Sequence[Recorded], operations: Sequence[AtomicOperation]) -> Steps[bool]:
    """Make sure that the session rows exist and have known versions. Returns False if the attempt is outdated."""
    unknown = [(item.write, item.key) for item in recorded if item.write.lacks_version(item.key)]
    if unknown and not (yield from read_versions(unknown)):
        return False
    without_row = [(item.write, item.key) for item in recorded if not item.write.has_row(item.key)]
    return not without_row or (yield from store_placeholders(without_row, only_deletes=_only_deletes(operations)))


def _send(
    state: StoreState,
    collection: Collection,
    batch: Sequence[AtomicOperation],
    recorded: Sequence[Recorded],
    *,
    in_parts: bool,
) -> Steps[requests.Outcome | None]:
    """Return the steps that send the batch. Their result is None if one of its retryable writes must not go on."""
    if recorded and any(item.write.must_end or not item.write.is_newest for item in recorded):
        return _nothing()
    if collection.has_roots and state.transaction is None:
        return written_with_roots(state, batch, in_parts=in_parts)
    return requests.written(batch, in_parts=in_parts)


def _send_large(
    uploads: Uploads,
    batch: Sequence[AtomicOperation],
    send: Callable[[Sequence[AtomicOperation]], Steps[requests.Outcome | None]],
) -> Steps[requests.Outcome | None]:
    """Upload the large values, and send the batch with their headers. Returns None if the write must begin again."""
    for put in filter(is_large, batch):
        yield from uploads.add(put.key, put.value)
    outcome = yield from send(uploads.with_headers(batch))
    if outcome is not None and outcome.failed is None:
        return outcome
    yield from uploads.end()
    results = () if outcome is None else outcome.results
    has_expired = any(isinstance(result, Failed) and result.reason == ConditionError.PIECES for result in results)
    return None if has_expired else outcome


def _failure(
    state: StoreState,
    collection: Collection,
    batch: Sequence[AtomicOperation],
    place: int,
    recorded: Sequence[Recorded],
) -> Steps[CommitResult]:
    """Say why the operation at `place` has failed, and refresh the cache that it has shown to be outdated."""
    if place == LOCKED:
        # A read waits until the outcome of the other transaction is known.
        yield requests.read_rows([one.key for one in batch[:_LOCKED_READ] if not isinstance(one, CheckRange)])
        return CommitStatus.CONTENDED
    failed = batch[place]
    if isinstance(failed, CheckRange):
        return CommitStatus.OUTDATED
    kind = kind_of(failed.key)
    if kind == INDEXES:
        state.catalogue.forget(collection.namespace)
    elif kind == SESSION:
        yield from read_sessions([(item.write, item.key) for item in recorded])
    elif isinstance(failed, PutIf) and not failed.version:
        earlier = (yield from _first_failed(batch[:place])) if collection.has_roots or collection.placement else None
        if earlier is None:
            return DuplicateRow(failed.key)
        if kind_of(earlier.key) == INDEXES:
            state.catalogue.forget(collection.namespace)
        return CommitStatus.OUTDATED if earlier.version else DuplicateRow(earlier.key)
    return CommitStatus.CONTENDED if kind == DOCUMENT else CommitStatus.OUTDATED


def _only_deletes(operations: Sequence[AtomicOperation]) -> bool:
    """Whether the operations delete documents, and store none."""
    writes = [operation for operation in operations if isinstance(operation, PutIf | Delete)]
    return {type(write) for write in writes if kind_of(write.key) == DOCUMENT} == {Delete}


def _first_failed(operations: Sequence[AtomicOperation]) -> Steps[CheckVersion | PutIf | Delete | None]:
    """Read the rows again, and return the first condition on an index row, document or locator that fails.

    In a write over several shards, the committing shard does not check its conditions once another shard has failed. So
    the failure that was reported need not be the first one.
    """
    firsts: dict[bytes, CheckVersion | PutIf | Delete] = {}  # a later condition refers to the batch's own write
    for operation in operations:
        if isinstance(operation, CheckVersion | PutIf | Delete):
            firsts.setdefault(operation.key, operation)
    conditions = [one for key, one in firsts.items() if one.version >= 0 and (kind_of(key) == INDEXES or holds_id(key))]
    rows = yield from requests.read_many_rows([condition.key for condition in conditions], limits.READ_ROWS)
    return next(
        (condition for condition in conditions if (rows[condition.key] or (0, b""))[0] != condition.version), None
    )


def mark_multikey(state: StoreState, collection: Collection, found: NewMultikey) -> Steps[None]:
    """Try once to mark an index as multikey, before its first document with several entries is stored.

    If the collection has changed meanwhile, nothing is written, and the caller's next attempt finds that out.
    """
    indexes = [
        index.as_multikey(found.index.array_places or ()) if index.number == found.index.number else index
        for index in collection.indexes
    ]
    yield from _store_mark(state, collection, indexes)


def _store_mark(
    state: StoreState, collection: Collection, indexes: Sequence[Index], conditions: Sequence[CheckRange] = ()
) -> Steps[None]:
    batches = state.transaction.journal.batches if state.transaction is not None else 0
    yield from state.catalogue.change_indexes(collection, indexes, also=conditions)
    if state.transaction is not None:  # the mark changes no result, so it can be committed without the document
        state.transaction.journal.batches = batches


def _prefix(key: bytes) -> bytes:
    return key_group_of(key) + SLASH


def _remember(state: StoreState, operations: Sequence[AtomicOperation], results: Sequence[object]) -> None:
    """Cache the written documents with their new versions, so that the next update needs no read.

    Large documents are left out. So are those of a transaction over several shards, which returns no versions.
    """
    for operation, version in zip(operations, results, strict=False):
        if type(operation) is not PutIf or not isinstance(version, int) or not version:
            continue
        if kind_of(operation.key) == DOCUMENT and len(operation.value) <= limits.ROW_BYTES:
            state.rows.documents.add(operation.key, Row(version, operation.value))
