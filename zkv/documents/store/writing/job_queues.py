"""Commits updates and deletes of single documents, and puts several of them into one commit.

Each change is a `Job`. Jobs share a commit in two cases:

- They are consecutive statements of one command, as from pymongo's `bulk_write`: see `JobBatch`.
- Several callers in this process name the same `_id`, or have queries of the same shape. Their jobs form a queue, and
  the caller of the first job also commits the jobs behind it. A job that computes for long leaves the queue, so that it
  delays no other caller and runs under its own limits. Each job is computed with its own caller's context variables.

With a placement, a job that is left alone can still join the writes of other documents: see `shared_commits`.

Threads share the queues without a lock. So a queue is read from a copy, and the first job gets its outcome last: until
then, no other caller finds its own job to be the first.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import takewhile
from typing import Final

from zkv.core.client.steps import Pause
from zkv.documents.callers import call_for
from zkv.documents.errors import FAILURES, LIMITS_OF_PYTHON, Changed, DocumentError, after_writes
from zkv.documents.meter import CURRENT, NotBrief, can_pause, tick
from zkv.documents.store.catalogue.catalogue import check
from zkv.documents.store.catalogue.state import StoreState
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
from zkv.documents.store.writing.job_documents import DocumentsById, FirstMatches, Result
from zkv.documents.store.writing.jobs import NEEDS_QUERY, Job
from zkv.documents.store.writing.reservation_after_conflicts import Contention
from zkv.documents.store.writing.row_operations import Change, NewMultikey
from zkv.documents.store.writing.second_nulls import check_nulls
from zkv.documents.store.writing.shared_commits import Sharing, commit_shared
from zkv.documents.store.writing.update_and_upsert_effects import Effect
from zkv.errors import Conflict, NoSuchTable, OutOfDiskSpace, QuotaExceeded, Timeout, TooLarge, Unavailable, ZkvError

Documents = DocumentsById | FirstMatches | BatchDocuments
Computed = tuple[list[Outcome], list[Change]]  # the outcomes of the first jobs, and their changes
_ROUND_TRIPS: Final = 30  # after so many, a waiting job also pauses: the others probably wait for a reservation
_PAUSE_S: Final = 0.01
_UPSERTS_MAX: Final = 3  # after so many duplicates without a matching document, the duplicate is the answer


def run_job(state: StoreState, namespace: Namespace, job: Job) -> Steps[Answer | None]:
    """Commit a job, together with those of other callers with the same target, and return `job.answer()`."""
    name = namespace, job.target, job.shape is None
    queue: list[Job] = state.queues.setdefault(name, []) if job.target else []
    queue.append(job)
    waits = 0
    try:
        while job.outcome is None:
            if _first(queue) is job:
                runner = _Runner(
                    state, namespace, lambda: _next_jobs(queue), limits.QUEUE_JOBS, is_shared=bool(job.target)
                )
                yield from runner.run(job)
            else:
                waits += 1
                yield from _wait(state, namespace, job, pauses=waits > _ROUND_TRIPS)
    except NotBrief:
        pass
    finally:
        job.has_left = True
        queue.remove(job)
        if not queue:
            state.queues.pop(name, None)
        elif (following := _first(queue)) is not None:
            following.meter.wake()
    if job.outcome is None:
        yield from _Runner(state, namespace, lambda: [job], 1).run(job)
    return job.answer()


class JobBatch:
    """Consecutive jobs of one command, which share log entries. If they are ordered, no job runs after an error."""

    def __init__(self, state: StoreState, namespace: Namespace, jobs: list[Job], *, ordered: bool) -> None:
        self.left = jobs
        self._runner = _BatchRunner(state, namespace, lambda: jobs, len(jobs), stops_at_error=ordered)

    def next_answer(self) -> Steps[Answer | None]:
        """Remove the next job from `left`, commit it unless an earlier commit has, and return its answer.

        Raises the job's error. None means that the caller must run the job as a query: see `Job.answer`.
        """
        job = self.left[0]
        try:
            if job.outcome is None:
                yield from self._runner.run(job)
        finally:
            del self.left[0]
        return job.answer()


class _Runner:
    """Commits the first of the `waiting` jobs, together with following jobs that fit into the same log entry.

    A commit has at most `most` jobs. `is_shared` says that the jobs belong to several callers. In that case, `run`
    raises NotBrief if the first job computes for long.
    """

    __slots__ = ("_duplicates", "_is_shared", "_most", "_namespace", "_state", "_stops_at_error", "_waiting")

    def __init__(
        self,
        state: StoreState,
        namespace: Namespace,
        waiting: Callable[[], Sequence[Job]],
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

    def run(self, first: Job) -> Steps[None]:
        """Repeat attempts until the first job has an outcome. Further jobs can end with it."""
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

    def _without_collection(self, first: Job) -> Steps[None]:
        """End the first job with "no match", because the collection does not exist.

        The following statements of the same retryable write end with it, up to the next upsert.
        """
        jobs = [first]
        if first.retry is not None:
            jobs += takewhile(
                lambda job: job.retry is first.retry and not job.modification.is_upsert, self._waiting()[1:]
            )
        answers = {job.statement: job.modification.answer(Effect()) for job in jobs}
        outcomes = yield from without_match(self._state, self._namespace, first.retry, answers)
        for job in jobs:
            job.outcome = outcomes[job.statement]

    def _attempt(self, collection: Collection) -> Steps[None]:
        """Commit the jobs that wait now. A later job must not use documents that were read before it arrived."""
        first, *others = self._waiting()[: self._most]
        is_by_id = first.shape is None
        first.outcome = (
            NEEDS_QUERY if is_by_id and collection.collation is not None else first.stored_outcome(collection)
        )
        if first.outcome is not None:
            return
        jobs = [first, *takewhile(partial(_fits, collection, first), others)] if others else [first]
        try:
            outcomes = yield from self._write(collection, jobs)
            for place in range(1, len(outcomes)):
                jobs[place].collection, jobs[place].outcome = collection, outcomes[place]
        finally:
            for job in jobs[1:]:
                job.is_taken = False
                if job.outcome is not None:
                    job.meter.wake()
        first.collection = collection
        first.outcome, self._most = outcomes[0], 2 * len(outcomes)  # from now on, another thread can take the jobs

    def _write(self, collection: Collection, jobs: list[Job]) -> Steps[list[Outcome]]:
        """Commit as many of the jobs as fit, from the first one on, and return their outcomes. Raises Interfered."""
        state, first = self._state, jobs[0]
        cached = self._from_cache(collection, jobs) if first.shape is None else None
        outcomes, changes = cached or (yield from self._from_shards(collection, jobs))
        if outcomes[0] is NEEDS_QUERY:
            return outcomes
        try:
            yield from _commit(state, collection, jobs, outcomes, changes)
        except Contended:
            if cached:  # an old cache is no reason for a reservation
                raise Interfered from None
            raise
        except (NoRoom, OutOfDiskSpace, QuotaExceeded) as error:
            if len(outcomes) == 1 or (isinstance(error, ZkvError) and error.effect != "none"):
                raise
            raise self._with_fewer(1) from None  # the first job may add no data
        except ZkvError as error:
            is_shared_search = len(outcomes) > 1 and any(change.searches for change in changes)
            if not is_shared_search or error.effect != "none" or isinstance(error, Timeout | Unavailable):
                raise
            raise self._with_fewer(1) from None  # the search for duplicates has asked the model of another job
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

    def _from_cache(self, collection: Collection, jobs: list[Job]) -> Computed | None:
        """Compute the jobs on cached documents, without a read. Returns None if the documents must be read.

        The cache can be old, and only a write checks the version of its document. So the result counts only if every
        job changes its document.
        """
        documents = DocumentsById(self._state, collection)
        if not documents.take_cached(jobs):
            return None
        try:
            outcomes, changes = self._compute(jobs, documents)
        except NewMultikey:
            return None
        return (outcomes, changes) if 0 < len(changes) == len(outcomes) else None

    def _from_shards(self, collection: Collection, jobs: list[Job]) -> Steps[Computed]:
        """Read or search the documents, and compute at least the first job. Raises Interfered."""
        if jobs[0].shape is None:
            documents = DocumentsById(self._state, collection)
            yield from documents.read(jobs[0])
            if (computed := self._compute(jobs, documents))[0]:
                return computed
            if documents.needs_plan:
                return [NEEDS_QUERY], []
            yield from documents.search(jobs[0])
            return self._compute(jobs, documents)
        outcomes: list[Outcome]
        changes: list[Change]
        try:
            matches = FirstMatches(self._state, self._namespace, collection, jobs)
            yield from matches.read(jobs)
        except DocumentError as error:
            outcomes, changes = [error] if len(jobs) == 1 else [], []
        else:
            outcomes, changes = self._compute(jobs, matches)
        if not outcomes:  # only the first job's own query can decide
            raise self._with_fewer(1)
        if not changes and any(isinstance(outcome, DocumentError) for outcome in outcomes):
            yield from confirm(collection)
        return outcomes, changes

    def _compute(self, jobs: list[Job], documents: Documents) -> Computed:
        """Remove the abandoned jobs, and run the others in memory until the log entry is full. Raises NewMultikey."""
        outcomes: list[Outcome] = []
        changes: list[Change] = []
        size = 0
        if len(jobs) > 1:
            jobs[1:] = [job for job in jobs[1:] if job.take()]
        for job in jobs:
            if outcomes:
                tick()
            try:
                result = _run_briefly(documents, job) if self._is_shared else documents.run(job)
            except DocumentError as error:
                outcomes.append(error)
                if self._stops_at_error:
                    break
                continue
            except (NotBrief, *LIMITS_OF_PYTHON):
                if not outcomes:
                    raise
                break  # the job runs again once it is the first one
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
    """Commits jobs of one command, whatever their targets. A commit that fails without effect halves their number.

    A job that is left alone runs like a command of its own, which decides about refusals and reservations.
    """

    __slots__ = ()

    def _write(self, collection: Collection, jobs: list[Job]) -> Steps[list[Outcome]]:
        try:
            outcomes = (yield from self._write_several(collection, jobs)) if len(jobs) > 1 else []
        except (Interfered, Refused, NoRoom, Conflict, OutOfDiskSpace, QuotaExceeded, TooLarge) as error:
            if isinstance(error, DocumentError | Changed) or (isinstance(error, ZkvError) and error.effect != "none"):
                raise
            raise self._with_fewer(min(self._most, len(jobs)) // 2) from None
        if outcomes:
            return outcomes
        return (yield from super()._write(collection, jobs[:1])) if jobs[0].shape is None else [NEEDS_QUERY]

    def _write_several(self, collection: Collection, jobs: list[Job]) -> Steps[list[Outcome]]:
        """Commit the first jobs and return their outcomes. The result is empty if the first job must run alone."""
        state = self._state
        if all(job.shape is None for job in jobs) and (cached := self._from_cache(collection, jobs)):
            yield from _commit(state, collection, jobs, *cached)
            return cached[0]
        documents = BatchDocuments(state, collection, jobs)
        jobs, retry = documents.jobs, jobs[0].retry
        if len(jobs) < 2:
            return []
        if retry is not None and collection.is_sharded:  # a commit over several shards returns few versions
            yield from read_sessions([(retry, key) for key in sorted({job.session_key(collection) for job in jobs})])
            if any(job.stored_outcome(collection) is not None for job in jobs):
                raise Interfered
        yield from documents.read()
        outcomes, changes = self._compute(jobs, documents)
        if not outcomes:
            return []
        if len(changes) < len(outcomes):
            yield from check_nulls(state, collection, outcomes)
        self._most, conditions = len(outcomes), documents.conditions(changes)
        if changes or retry is not None:
            yield from _commit(state, collection, jobs, outcomes, changes, conditions)
        else:
            yield from _require(state, collection, conditions)
        documents.count_queries(jobs[: len(outcomes)])
        return outcomes


def _require(state: StoreState, collection: Collection, conditions: Sequence[Condition]) -> Steps[None]:
    """Check the conditions of jobs that write nothing. Raises Interfered or ChangedCollection."""
    if state.is_in_transaction:
        yield from confirm(collection)
    elif (yield from requests.written([check(collection, 0), *conditions])).failed is not None:
        raise Interfered


def _run_briefly(documents: Documents, job: Job, *, is_new_slice: bool = False) -> Result | None:
    """Compute a job without a pause. Raises NotBrief if a whole time slice is too short for it."""
    meter = CURRENT.get()
    meter.is_brief = True
    try:
        return documents.run(job) if job.meter is meter else _run_for_other(documents, job)
    except NotBrief:
        if is_new_slice:
            raise
    finally:
        meter.is_brief = False
    meter.pause()
    return _run_briefly(documents, job, is_new_slice=True)


def _run_for_other(documents: Documents, job: Job) -> Result | None:
    """Compute another caller's job. After an error that cannot be its outcome, that caller must compute it itself."""
    try:
        return call_for(job.variables, documents.run, job)
    except Exception as error:  # the caller's model can raise any
        if not isinstance(error, DocumentError | NewMultikey | NotBrief):
            return None
        raise


def _fits(collection: Collection, first: Job, job: Job) -> bool:
    """Whether a job can be in the commit of the first one."""
    if job.tenancy.tenant is not None and not job.tenancy.admits(collection):
        return False
    if job.form is not None and job.form.renames != collection.renames:
        return False
    if job.retry is not None and not job.retry.knows_former(collection):
        return False
    if job.retry is None and job.meter is not first.meter and first.meter.has_time_limit:
        return False  # if that limit ended the commit, this job could not learn its outcome
    return job.stored_outcome(collection) is None


def _commit(
    state: StoreState,
    collection: Collection,
    jobs: Sequence[Job],
    outcomes: Sequence[Outcome],
    changes: list[Change],
    conditions: Sequence[Condition] = (),
) -> Steps[None]:
    """Commit the changes, with the outcomes of each retryable write among the jobs."""
    by_write: dict[tuple[RetryableWrite, bytes], dict[int, Outcome]] = {}
    for job, outcome in zip(jobs, outcomes, strict=False):
        if job.retry is not None:
            by_write.setdefault((job.retry, job.session_key(collection)), {})[job.statement] = outcome
    recorded = [Recorded(write, key, found) for (write, key), found in by_write.items()]
    if collection.placement and len(outcomes) == 1 and not conditions:
        sharing = jobs[0].sharing = jobs[0].sharing or Sharing()
        yield from commit_shared(state, collection, changes, recorded, sharing)
        return
    meter = jobs[0].meter
    if len(outcomes) > 1:
        meter.writes_for_others = any(job.retry is None and job.meter is not meter for job in jobs[: len(outcomes)])
    try:
        yield from commit_changes(state, collection, changes, recorded, conditions)
    except (ZkvError, GeneratorExit) as error:
        if not isinstance(error, ZkvError) or error.effect != "none":
            _interrupt(jobs[1 : len(outcomes)])
        raise
    finally:
        meter.writes_for_others = False


def _interrupt(jobs: Sequence[Job]) -> None:
    """After a commit with an unknown outcome, fail the jobs that are not retryable. Retryable jobs can run again."""
    for job in jobs:
        if job.retry is None:
            job.outcome = Unavailable("the write of another caller with this one was interrupted", effect="unknown")


def _wait(state: StoreState, namespace: Namespace, job: Job, *, pauses: bool) -> Steps[None]:
    """On an event loop, wait to be woken. A thread waits for one round trip, and with `pauses` it pauses first."""
    try:
        if can_pause():
            yield requests.UNTIL_WOKEN
            return
        if pauses:
            yield Pause(_PAUSE_S)
        collection = yield from state.catalogue.find(namespace)
        if collection is not None:
            with suppress(NoSuchTable):
                yield requests.read_rows([collection.roots[collection.bucket(job.target)] + INDEXES])
    except ZkvError as error:
        job.has_left = True
        after_writes(error, job.is_taken)
        if job.outcome is None:
            raise


def _first(queue: list[Job]) -> Job | None:
    for job in queue.copy():
        if job.outcome is None:
            return job
    return None


def _next_jobs(queue: list[Job]) -> list[Job]:
    """The jobs of the queue that have not ended, but only the first job of each session.

    A log entry can change the row of a session only once.
    """
    jobs: list[Job] = []
    sessions: set[bytes] = set()
    for job in queue.copy():
        if job.outcome is not None or (job.retry is not None and job.retry.id.session in sessions):
            continue
        if job.retry is not None:
            sessions.add(job.retry.id.session)
        jobs.append(job)
    return jobs
