"""Commits updates and deletes of single documents, and puts several of them into one commit.

Each change is a `PendingWrite`. Writes share a commit in two cases:

- They are consecutive statements of one command, as from pymongo's `bulk_write`: see `WriteBatch`.
- Several callers in this process name the same `_id`, or have queries of the same shape. Their writes form a queue,
  and the caller of the first write also commits the writes behind it. A write that computes for long leaves the queue,
  so that it delays no other caller and runs under its own limits. The write of a model is computed with its own
  caller's context variables and thread: see `callers`. If that code hangs, the other callers go on without it.

With a placement, a write that is left alone can still join the writes of other documents: see `shared_commits`.

Threads share the queues without a lock. So a queue is read from a copy, and the first write gets its outcome last:
until then, no other caller finds its own write to be the first.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import takewhile
from typing import Final

from zkv.core.client.steps import Pause
from zkv.documents.callers import call_by, call_for
from zkv.documents.errors import FAILURES, LIMITS_OF_PYTHON, Changed, DocumentError, after_writes
from zkv.documents.meter import CURRENT, NotBrief, can_pause, tick
from zkv.documents.store.catalogue.catalogue import check
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.indexes.second_nulls import check_nulls
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import INDEXES, holds_id
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import Answer, Outcome, RetryableWrite, read_sessions
from zkv.documents.store.writing.batch_documents import BatchDocuments
from zkv.documents.store.writing.batch_rows import Condition
from zkv.documents.store.writing.commits import (
    Contended,
    Interfered,
    NoRoom,
    Recorded,
    Refused,
    commit_changes,
    confirm,
    refuse,
    until_done,
    without_match,
)
from zkv.documents.store.writing.pending_documents import DocumentsById, FirstMatches, Result
from zkv.documents.store.writing.pending_writes import NEEDS_QUERY, PendingWrite
from zkv.documents.store.writing.reservation_after_conflicts import Contention
from zkv.documents.store.writing.row_operations import Change, NewMultikey
from zkv.documents.store.writing.shared_commits import Sharing, commit_shared
from zkv.documents.store.writing.update_and_upsert_effects import Effect
from zkv.errors import Conflict, NoSuchTable, OutOfDiskSpace, QuotaExceeded, Timeout, TooLarge, Unavailable, ZkvError

Documents = DocumentsById | FirstMatches | BatchDocuments
Computed = tuple[list[Outcome], list[Change]]  # the outcomes of the first writes, and their changes
_ROUND_TRIPS: Final = 30  # after so many, a waiting write also pauses: the others probably wait for a reservation
_PAUSE_S: Final = 0.01
_BLOCK_S: Final = 0.1  # a thread that has waited so long sends a request, which fails if the cluster is unavailable
_UPSERTS_MAX: Final = 3  # after so many duplicates without a matching document, the duplicate is the answer


def run_write(state: StoreState, namespace: Namespace, write: PendingWrite) -> Steps[Answer | None]:
    """Commit a write, together with those of other callers with the same target, and return `write.answer()`."""
    name = namespace, write.target, write.shape is None
    queue: list[PendingWrite] = state.rows.queues.setdefault(name, []) if write.target else []
    queue.append(write)
    waits = 0
    try:
        while write.outcome is None:
            if (first := _first(queue)) is write:
                runner = _Runner(
                    state, namespace, lambda: _next_writes(queue), limits.QUEUE_WRITES, is_shared=bool(write.target)
                )
                yield from runner.run(write)
            elif first is not None and write.gives_up_on(first):
                break
            else:
                waits += 1
                yield from _wait(state, namespace, write, pauses=waits > _ROUND_TRIPS)
    except NotBrief:
        pass
    finally:
        write.has_left = True
        queue.remove(write)
        if not queue:
            state.rows.queues.pop(name, None)
        elif (following := _first(queue)) is not None:
            following.meter.wake()
    if write.outcome is None:
        yield from _Runner(state, namespace, lambda: [write], 1).run(write)
    return write.answer()


class WriteBatch:
    """Consecutive writes of one command, which share log entries. If they are ordered, no write runs after an error."""

    def __init__(self, state: StoreState, namespace: Namespace, writes: list[PendingWrite], *, ordered: bool) -> None:
        self.left = writes
        self._runner = _BatchRunner(state, namespace, lambda: writes, len(writes), stops_at_error=ordered)

    def next_answer(self) -> Steps[Answer | None]:
        """Remove the next write from `left`, commit it unless an earlier commit has, and return its answer.

        Raises the write's error. None means that the caller must run the write as a query: see `PendingWrite.answer`.
        """
        write = self.left[0]
        try:
            if write.outcome is None:
                yield from self._runner.run(write)
        finally:
            del self.left[0]
        return write.answer()


class _Runner:
    """Commits the first of the `waiting` writes, together with following writes that fit into the same log entry.

    A commit has at most `most` writes. `is_shared` says that the writes belong to several callers. In that case, `run`
    raises NotBrief if the first write computes for long.
    """

    __slots__ = ("_duplicates", "_is_shared", "_most", "_namespace", "_state", "_stops_at_error", "_waiting")

    def __init__(
        self,
        state: StoreState,
        namespace: Namespace,
        waiting: Callable[[], Sequence[PendingWrite]],
        most: int,
        *,
        stops_at_error: bool = False,
        is_shared: bool = False,
    ) -> None:
        self._state = state
        self._namespace = namespace
        self._duplicates = 0
        self._waiting = waiting
        self._most = most
        self._stops_at_error = stops_at_error
        self._is_shared = is_shared

    def run(self, first: PendingWrite) -> Steps[None]:
        """Repeat attempts until the first write has an outcome. Further writes can end with it."""
        try:
            yield from until_done(
                self._state,
                self._namespace,
                self._attempt,
                creates=first.modification.is_upsert,
                retry=first.retry,
                if_missing=partial(self._without_collection, first),
                contention=Contention(self._state, first.target) if first.shape is not None else None,
            )
        except FAILURES as error:
            after_writes(error, first.sharing is not None and first.sharing.may_have_written)
            raise

    def _without_collection(self, first: PendingWrite) -> Steps[None]:
        """End the first write with "no match", because the collection does not exist.

        The following statements of the same retryable write end with it, up to the next upsert.
        """
        writes = [first]
        if first.retry is not None:
            writes += takewhile(
                lambda write: write.retry is first.retry and not write.modification.is_upsert, self._waiting()[1:]
            )
        answers = {write.statement: write.modification.answer(Effect()) for write in writes}
        outcomes = yield from without_match(self._state, self._namespace, first.retry, answers)
        for write in writes:
            write.outcome = outcomes[write.statement]

    def _attempt(self, collection: Collection) -> Steps[None]:
        """Commit the writes that wait now. A later write must not use documents that were read before it arrived."""
        first, *others = self._waiting()[: self._most]
        is_by_id = first.shape is None
        first.outcome = (
            NEEDS_QUERY if is_by_id and collection.collation is not None else first.stored_outcome(collection)
        )
        if first.outcome is not None:
            return
        writes = [first, *takewhile(partial(_fits, collection, first), others)] if others else [first]
        try:
            outcomes = yield from self._write(collection, writes)
            for place in range(1, len(outcomes)):
                writes[place].collection, writes[place].outcome = collection, outcomes[place]
        finally:
            for write in writes[1:]:
                write.is_taken = False
                if write.outcome is not None:
                    write.meter.wake()
        first.collection = collection
        first.outcome, self._most = outcomes[0], 2 * len(outcomes)  # from now on, another thread can take the writes

    def _write(self, collection: Collection, writes: list[PendingWrite]) -> Steps[list[Outcome]]:
        """Commit as many of the writes as fit, from the first one on, and return their outcomes. Raises Interfered."""
        state, first = self._state, writes[0]
        cached = self._from_cache(collection, writes) if first.shape is None else None
        outcomes, changes = cached or (yield from self._from_shards(collection, writes))
        if outcomes[0] is NEEDS_QUERY:
            return outcomes
        if len(outcomes) > 1 and not all(write.take() for write in writes[1 : len(outcomes)]):
            raise Interfered
        try:
            yield from _commit(state, collection, writes, outcomes, changes)
        except Contended:
            if cached:  # an old cache is no reason for a reservation
                raise Interfered from None
            raise
        except (NoRoom, OutOfDiskSpace, QuotaExceeded) as error:
            if len(outcomes) == 1 or (isinstance(error, ZkvError) and error.effect != "none"):
                raise
            raise self._with_fewer(1) from None  # alone, a write that needs no more space can succeed
        except ZkvError as error:
            is_shared_search = len(outcomes) > 1 and any(change.searches for change in changes)
            if not is_shared_search or error.effect != "none" or isinstance(error, Timeout | Unavailable):
                raise
            raise self._with_fewer(1) from None  # the search for duplicates has asked the model of another write
        except Refused as refused:
            if refused.key and holds_id(refused.key) and first.names_one_id:
                raise Interfered from None  # another client has inserted it
            if len(outcomes) > 1 or (cached and not refused.key):
                raise self._with_fewer(len(outcomes) // 2) from None
            self._duplicates += 1
            if (
                first.shape is not None
                and refused.key
                and changes[0].before is None
                and self._duplicates <= _UPSERTS_MAX
            ):
                raise Interfered from None  # the other document may match
            yield from check_nulls(state, collection, [refused.error])
            key = first.session_key(collection)
            return [(yield from refuse(state, collection, refused.error, first.retry, key, first.statement))]
        return outcomes

    def _with_fewer(self, most: int) -> Interfered:
        self._most = max(1, most)
        return Interfered()

    def _from_cache(self, collection: Collection, writes: list[PendingWrite]) -> Computed | None:
        """Compute the writes on cached documents, without a read. Returns None if the documents must be read.

        The cache can be old, and only a write checks the version of its document. So the result counts only if every
        write changes its document.
        """
        documents = DocumentsById(self._state, collection)
        if not documents.take_cached(writes):
            return None
        try:
            outcomes, changes = self._compute(writes, documents)
        except NewMultikey:
            return None
        return (outcomes, changes) if 0 < len(changes) == len(outcomes) else None

    def _from_shards(self, collection: Collection, writes: list[PendingWrite]) -> Steps[Computed]:
        """Read or search the documents, and compute at least the first write. Raises Interfered."""
        if writes[0].shape is None:
            documents = DocumentsById(self._state, collection)
            yield from documents.read(writes[0])
            if (computed := self._compute(writes, documents))[0]:
                return computed
            if documents.needs_plan:
                return [NEEDS_QUERY], []
            yield from documents.search(writes[0])
            return self._compute(writes, documents)
        outcomes: list[Outcome]
        changes: list[Change]
        try:
            matches = FirstMatches(self._state, self._namespace, collection, writes)
            yield from matches.read(writes)
        except DocumentError as error:
            outcomes, changes = [error] if len(writes) == 1 else [], []
        else:
            outcomes, changes = self._compute(writes, matches)
        if not outcomes:  # only the first write's own query can decide
            raise self._with_fewer(1)
        if not changes:  # no commit checks the collection, and the search can have found a newer one of its name
            is_known = self._state.catalogue.known(self._namespace) is collection
            if not is_known or any(isinstance(outcome, DocumentError) for outcome in outcomes):
                yield from confirm(collection)
        return outcomes, changes

    def _compute(self, writes: list[PendingWrite], documents: Documents) -> Computed:
        """Remove the abandoned writes, and run the others in memory until the log entry is full. Raises NewMultikey."""
        outcomes: list[Outcome] = []
        changes: list[Change] = []
        size = 0
        if len(writes) > 1:
            writes[1:] = [write for write in writes[1:] if not write.is_abandoned()]
        for write in writes:
            if outcomes:
                writes[0].computed += 1
                tick()
            try:
                result = _run_briefly(documents, write) if self._is_shared else documents.run(write)
            except DocumentError as error:
                outcomes.append(error)
                if self._stops_at_error:
                    break
                continue
            except (NotBrief, *LIMITS_OF_PYTHON):
                if not outcomes:
                    raise
                break  # the write runs again once it is the first one
            if result is None:
                break
            answer, change = result
            added = len(change.after.content) if change is not None and change.after is not None else 0
            # A journal cannot copy a document in pieces, and a move has two changes. So these are written alone.
            is_alone = added > limits.ROW_BYTES or (change is not None and change.departure is not None)
            if is_alone and changes:
                break
            outcomes.append(answer)
            if change is not None:
                changes.append(change)
                documents.apply(change)
            size += added
            if is_alone or size > limits.WRITE_BYTES:
                break
        return outcomes, changes


class _BatchRunner(_Runner):
    """Commits writes of one command, whatever their targets. A commit that fails without effect halves their number.

    A write that is left alone runs like a command of its own, which decides about refusals and reservations.
    """

    __slots__ = ()

    def _write(self, collection: Collection, writes: list[PendingWrite]) -> Steps[list[Outcome]]:
        try:
            outcomes = (yield from self._write_several(collection, writes)) if len(writes) > 1 else []
        except (Interfered, Refused, NoRoom, Conflict, OutOfDiskSpace, QuotaExceeded, TooLarge) as error:
            if isinstance(error, DocumentError | Changed) or (isinstance(error, ZkvError) and error.effect != "none"):
                raise
            raise self._with_fewer(min(self._most, len(writes)) // 2) from None
        if outcomes:
            return outcomes
        return (yield from super()._write(collection, writes[:1])) if writes[0].shape is None else [NEEDS_QUERY]

    def _write_several(self, collection: Collection, writes: list[PendingWrite]) -> Steps[list[Outcome]]:
        """Commit the first writes and return their outcomes. The result is empty if the first write must run alone."""
        state = self._state
        if all(write.shape is None for write in writes) and (cached := self._from_cache(collection, writes)):
            yield from _commit(state, collection, writes, *cached)
            return cached[0]
        documents = BatchDocuments(state, collection, writes)
        writes, retry = documents.writes, writes[0].retry
        if len(writes) < 2:
            return []
        if retry is not None and collection.is_sharded:  # a commit over several shards returns few versions
            yield from read_sessions(
                [(retry, key) for key in sorted({write.session_key(collection) for write in writes})]
            )
            if any(write.stored_outcome(collection) is not None for write in writes):
                raise Interfered
        yield from documents.read()
        outcomes, changes = self._compute(writes, documents)
        if not outcomes:
            return []
        if len(changes) < len(outcomes):
            yield from check_nulls(state, collection, outcomes)
        self._most, conditions = len(outcomes), documents.conditions(changes)
        if changes or retry is not None:
            yield from _commit(state, collection, writes, outcomes, changes, conditions)
        else:
            yield from _require(state, collection, conditions)
        documents.count_queries(writes[: len(outcomes)])
        return outcomes


def _require(state: StoreState, collection: Collection, conditions: Sequence[Condition]) -> Steps[None]:
    """Check the conditions of writes that write nothing. Raises Interfered or ChangedCollection."""
    if state.transaction is not None:
        yield from confirm(collection)
    elif (yield from requests.written([check(collection, 0), *conditions])).failed is not None:
        raise Interfered


def _run_briefly(documents: Documents, write: PendingWrite, *, is_new_slice: bool = False) -> Result | None:
    """Compute a write without a pause. Raises NotBrief if a whole time slice is too short for it."""
    meter = CURRENT.get()
    meter.is_brief = True
    try:
        return documents.run(write) if write.meter is meter else _run_for_other(documents, write)
    except NotBrief:
        if is_new_slice:
            raise
    finally:
        meter.is_brief = False
    meter.pause()
    return _run_briefly(documents, write, is_new_slice=True)


def _run_for_other(documents: Documents, write: PendingWrite) -> Result | None:
    """Compute another caller's write. After an error that cannot be its outcome, that caller must compute it itself."""
    try:
        return (call_by if write.form else call_for)(write.variables, documents.run, write)
    except Exception as error:  # the caller's model can raise any
        if not isinstance(error, DocumentError | NewMultikey | NotBrief):
            return None
        raise


def _fits(collection: Collection, first: PendingWrite, write: PendingWrite) -> bool:
    """Whether a write can be in the commit of the first one."""
    if write.tenancy.tenant is not None and not write.tenancy.admits(collection):
        return False
    if write.gate is not None and not write.gate.admits(collection):
        return False
    if write.retry is not None and not write.retry.knows_former(collection):
        return False
    if write.retry is None and write.meter is not first.meter and first.meter.has_time_limit:
        return False  # if that limit ended the commit, this write could not learn its outcome
    return write.stored_outcome(collection) is None


def _commit(
    state: StoreState,
    collection: Collection,
    writes: Sequence[PendingWrite],
    outcomes: Sequence[Outcome],
    changes: list[Change],
    conditions: Sequence[Condition] = (),
) -> Steps[None]:
    """Commit the changes, with the outcomes of each retryable write among the writes."""
    by_retry: dict[tuple[RetryableWrite, bytes], dict[int, Outcome]] = {}
    for write, outcome in zip(writes, outcomes, strict=False):
        if write.retry is not None:
            by_retry.setdefault((write.retry, write.session_key(collection)), {})[write.statement] = outcome
    recorded = [Recorded(retry, key, found) for (retry, key), found in by_retry.items()]
    if collection.placement and len(outcomes) == 1 and not conditions:
        sharing = writes[0].sharing = writes[0].sharing or Sharing()
        yield from commit_shared(state, collection, changes, recorded, sharing)
        return
    meter = writes[0].meter
    if len(outcomes) > 1:
        meter.writes_for_others = any(
            write.retry is None and write.meter is not meter for write in writes[: len(outcomes)]
        )
    try:
        yield from commit_changes(state, collection, changes, recorded, conditions)
    except (ZkvError, GeneratorExit) as error:
        if not isinstance(error, ZkvError) or error.effect != "none":
            _interrupt(writes[1 : len(outcomes)])
        raise
    finally:
        meter.writes_for_others = False


def _interrupt(writes: Sequence[PendingWrite]) -> None:
    """After a commit with an unknown outcome, fail the writes that are not retryable. The others can run again."""
    for write in writes:
        if write.retry is None:
            write.outcome = Unavailable("the write of another caller with this one was interrupted", effect="unknown")


def _wait(state: StoreState, namespace: Namespace, write: PendingWrite, *, pauses: bool) -> Steps[None]:
    """On an event loop, wait to be woken. So does the thread of a model, which computes its own write meanwhile.

    Any other thread waits for one round trip, and with `pauses` it pauses first.
    """
    try:
        if can_pause():
            yield requests.UNTIL_WOKEN
            return
        if write.form and write.meter.block(_BLOCK_S):
            return
        if pauses:
            yield Pause(_PAUSE_S)
        collection = yield from state.catalogue.find(namespace)
        if collection is not None:
            with suppress(NoSuchTable):
                yield requests.read_rows([collection.roots[collection.bucket(write.target)] + INDEXES])
    except ZkvError as error:
        write.has_left = True
        after_writes(error, write.is_taken)
        if write.outcome is None:
            raise


def _first(queue: list[PendingWrite]) -> PendingWrite | None:
    for write in queue.copy():
        if write.outcome is None:
            return write
    return None


def _next_writes(queue: list[PendingWrite]) -> list[PendingWrite]:
    """The writes of the queue that have not ended, but only the first write of each session.

    A log entry can change the row of a session only once.
    """
    writes: list[PendingWrite] = []
    sessions: set[bytes] = set()
    for write in queue.copy():
        if write.outcome is not None or (write.retry is not None and write.retry.id.session in sessions):
            continue
        if write.retry is not None:
            sessions.add(write.retry.id.session)
        writes.append(write)
    return writes
