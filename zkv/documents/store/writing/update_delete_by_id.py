"""Updates and deletes documents whose `_id` is known, and puts several such changes into one log entry.

Each change is a `Job`. Jobs share a log entry in two cases:

- They are consecutive statements of one command, as from pymongo's `bulk_write`: see `JobBatch`.
- Several callers in this process change the same document. Their jobs form a queue, and the caller of the first job
  also commits the jobs behind it. The other callers check after each round trip whether their job is done. A job that
  computes for long leaves the queue, so that it delays no other caller and runs under its own limits.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import takewhile
from typing import Final

from zkv.core.client.steps import Pause
from zkv.core.shard.key_layout import Row
from zkv.documents.errors import LIMITS_OF_PYTHON, DocumentError, after_writes
from zkv.documents.meter import CURRENT, NotBrief, tick
from zkv.documents.query import EVERYTHING, is_plain
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import DOCUMENT, INDEXES, kind_of
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import Answer, Outcome, OutdatedNumber, RetryableWrite, StoredRefusal
from zkv.documents.store.layout.stored_documents import Stored, document_key
from zkv.documents.store.sources.large_documents import read_documents
from zkv.documents.store.writing.commits import (
    Interfered,
    NoRoom,
    Recorded,
    Refused,
    commit_changes,
    refuse,
    until_done,
    without_match,
)
from zkv.documents.store.writing.row_operations import Change, NewMultikey, change_of
from zkv.documents.store.writing.unique_keys import duplicate
from zkv.documents.store.writing.update_and_upsert_effects import Effect, Modification, effect_of
from zkv.errors import NoSuchTable, OutOfDiskSpace, QuotaExceeded, TooLarge, Unavailable, ZkvError

Documents = dict[bytes, Stored | None]  # by encoded `_id`; None: there is none
_ROUND_TRIPS: Final = 30  # after so many, a waiting job also pauses: the others probably wait for a reservation
_PAUSE_S: Final = 0.01
_NEEDS_QUERY: Final[Answer] = {}  # the outcome if the collection has a default collation, which jobs ignore


class Job:
    """An update or delete whose filter names a single `_id`, which is given as `encoded_id`.

    `outcome` is None until the job has ended, and then its answer or its error. `is_taken` is true while an attempt is
    in progress that can write the job, which may be the attempt of another caller.
    """

    __slots__ = ("_validates", "encoded_id", "is_taken", "modification", "outcome", "retry", "statement")

    def __init__(
        self,
        encoded_id: bytes,
        modification: Modification,
        retry: RetryableWrite | None,
        statement: int,
        *,
        validates: bool,
    ) -> None:
        self.encoded_id = encoded_id
        self.modification = modification
        self.retry = retry
        self.statement = statement
        self._validates = validates
        self.outcome: Answer | ZkvError | None = None
        self.is_taken = False

    def answer(self) -> Answer | None:
        """Return the answer of the ended job, or raise its error. None means that the caller must run it as a query."""
        if self.outcome is _NEEDS_QUERY:
            return None
        if isinstance(self.outcome, ZkvError):
            raise self.outcome
        assert self.outcome is not None
        return self.outcome

    def stored_outcome(self, prefix: bytes) -> Answer | ZkvError | None:
        """Return the outcome that an earlier attempt has stored under `prefix`, if it is known without a read.

        The result is None otherwise, and for a write that is not retryable. Errors are returned, not raised.
        """
        try:
            return self.retry.outcome(self.retry.key(prefix), self.statement) if self.retry is not None else None
        except (OutdatedNumber, StoredRefusal) as error:
            return error

    def run(
        self, state: StoreState, collection: Collection, bucket: int, stored: Stored | None
    ) -> tuple[Answer, Change | None]:
        """Apply the job to `stored` in memory, and return the answer and the change, or None if nothing changes.

        `stored` is None if no document has the `_id`. Raises DocumentError or NewMultikey.
        """
        query = self.modification.query
        matches = EVERYTHING if len(query.filter) == 1 and is_plain(query.filter) else query.compile_filter()
        found = stored if stored is not None and matches.matches(stored.seen_by(matches)) else None
        environment = state.environment()
        new_id = environment.new_object_id() if self.modification.is_upsert else None
        effect = effect_of(self.modification, found, matches, environment, new_id)
        if found is None and stored is not None and effect.after is not None:
            raise duplicate(collection, document_key(collection, bucket, self.encoded_id), effect.after.document)
        change = change_of(collection, effect, validates=self._validates)
        return self.modification.answer(effect), change


def modify_by_id(state: StoreState, namespace: Namespace, job: Job) -> Steps[Answer | None]:
    """Commit a job, together with those of other callers for the same document, and return its answer.

    Raises the job's error. Returns None, with nothing written, if the collection has a default collation. The caller
    must then run the job as a query.
    """
    queue = state.queues.setdefault((namespace, job.encoded_id), [])
    queue.append(job)
    waits = 0
    try:
        while job.outcome is None:
            if next(queued for queued in queue if queued.outcome is None) is job:
                yield from _Runner(state, lambda: _next_jobs(queue), limits.QUEUE_JOBS, is_shared=True).run(
                    namespace, job
                )
            else:
                waits += 1
                yield from _wait(state, namespace, job, pauses=waits > _ROUND_TRIPS)
    except NotBrief:
        pass
    finally:
        queue.remove(job)
        if not queue:
            state.queues.pop((namespace, job.encoded_id), None)
    if job.outcome is None:
        yield from _Runner(state, lambda: [job], 1).run(namespace, job)
    return job.answer()


class JobBatch:
    """Consecutive jobs of one command, which share log entries. If they are ordered, no job runs after an error."""

    def __init__(self, state: StoreState, namespace: Namespace, jobs: list[Job], *, ordered: bool) -> None:
        self.left = jobs
        self._namespace = namespace
        self._runner = _Runner(state, lambda: jobs, len(jobs), stops_at_error=ordered)

    def next_answer(self) -> Steps[Answer | None]:
        """Remove the next job from `left`, commit it unless an earlier commit has, and return its answer.

        Raises the job's error. None means that the caller must run the job as a query: see `Job.answer`.
        """
        job = self.left[0]
        try:
            if job.outcome is None:
                yield from self._runner.run(self._namespace, job)
        finally:
            del self.left[0]
        return job.answer()


class _Runner:
    """Commits the first of the `waiting` jobs, together with following jobs that fit into the same log entry.

    A commit has at most `most` jobs. `is_shared` says that the jobs belong to several callers. In that case, `run`
    raises NotBrief if the first job computes for long.
    """

    __slots__ = ("_is_shared", "_most", "_state", "_stops_at_error", "_waiting")

    def __init__(
        self,
        state: StoreState,
        waiting: Callable[[], Sequence[Job]],
        most: int,
        *,
        stops_at_error: bool = False,
        is_shared: bool = False,
    ) -> None:
        self._state = state
        self._waiting = waiting
        self._most = most
        self._stops_at_error = stops_at_error
        self._is_shared = is_shared

    def run(self, namespace: Namespace, first: Job) -> Steps[None]:
        """Repeat attempts until the first job has an outcome. Further jobs can end with it."""
        creates, missing = first.modification.is_upsert, partial(self._without_collection, namespace, first)
        yield from until_done(
            self._state, namespace, self._attempt, creates=creates, retry=first.retry, if_missing=missing
        )

    def _without_collection(self, namespace: Namespace, first: Job) -> Steps[None]:
        """End the first job with "no match", because the collection does not exist.

        The following statements of the same retryable write end with it, up to the next upsert.
        """
        jobs = [first]
        if first.retry is not None:
            jobs += takewhile(
                lambda job: job.retry is first.retry and not job.modification.is_upsert, self._waiting()[1:]
            )
        answers = {job.statement: job.modification.answer(Effect()) for job in jobs}
        outcomes = yield from without_match(self._state, namespace, first.retry, answers)
        for job in jobs:
            job.outcome = outcomes[job.statement]

    def _attempt(self, collection: Collection) -> Steps[None]:
        first, *others = self._waiting()[: self._most]
        if collection.collation is not None:
            first.outcome = _NEEDS_QUERY
            return
        bucket = collection.bucket(first.encoded_id)
        prefix = collection.roots[bucket]
        first.outcome = first.stored_outcome(prefix)
        if first.outcome is not None:
            return

        def fits(job: Job) -> bool:
            if job.retry is not None and (job.retry.must_end or not job.retry.knows_former(collection)):
                return False
            return collection.bucket(job.encoded_id) == bucket and job.stored_outcome(prefix) is None

        jobs = [first, *takewhile(fits, others)] if others else [first]
        for job in jobs:
            job.is_taken = True
        try:
            outcomes = yield from self._write(collection, bucket, jobs)
        except (ZkvError, GeneratorExit) as error:
            if not isinstance(error, ZkvError) or error.effect != "none":
                _interrupt(jobs[1:])
            raise
        finally:
            for job in jobs:
                job.is_taken = False
        for job, outcome in zip(jobs, outcomes, strict=False):
            job.outcome = outcome
        self._most = 2 * len(outcomes)

    def _write(self, collection: Collection, bucket: int, jobs: Sequence[Job]) -> Steps[list[Outcome]]:
        """Commit as many of the jobs as fit, from the first one on, and return their outcomes. Raises Interfered."""
        state, prefix = self._state, collection.roots[bucket]
        cached = self._from_cache(collection, bucket, jobs)
        try:
            outcomes, changes = cached or self._compute(
                collection, bucket, jobs, (yield from _read(collection, bucket, jobs))
            )
        except TooLarge:
            self._most = max(1, len(jobs) // 2)
            raise Interfered from None
        try:
            yield from commit_changes(state, collection, changes, _recorded(prefix, jobs, outcomes))
        except (NoRoom, OutOfDiskSpace, QuotaExceeded) as error:
            if len(outcomes) == 1 or (isinstance(error, ZkvError) and error.effect != "none"):
                raise
            self._most = 1  # the first job may add no data
            raise Interfered from None
        except Refused as refused:
            if refused.key and kind_of(refused.key) == DOCUMENT:  # another client has inserted it
                raise Interfered from None
            if len(outcomes) > 1 or (cached and not refused.key):
                self._most = max(1, len(outcomes) // 2)
                raise Interfered from None
            retry = jobs[0].retry
            key = retry.key(prefix) if retry is not None else b""
            return [(yield from refuse(state, collection, refused.error, retry, key, jobs[0].statement))]
        return outcomes

    def _from_cache(
        self, collection: Collection, bucket: int, jobs: Sequence[Job]
    ) -> tuple[list[Outcome], list[Change]] | None:
        """Compute the jobs on cached documents, without a read. Returns None if the documents must be read.

        The cache can be old, and only a write checks the version of its document. So the result counts only if every
        job changes its document.
        """
        found: Documents = {}
        for job in jobs:
            if job.encoded_id not in found:
                row = self._state.recent.take(document_key(collection, bucket, job.encoded_id))
                if row is None:
                    return None
                found[job.encoded_id] = Stored(bucket, job.encoded_id, row)
        try:
            outcomes, changes = self._compute(collection, bucket, jobs, found)
        except NewMultikey:
            return None
        return (outcomes, changes) if len(changes) == len(outcomes) else None

    def _compute(
        self, collection: Collection, bucket: int, jobs: Sequence[Job], documents: Documents
    ) -> tuple[list[Outcome], list[Change]]:
        """Apply the jobs to these documents in memory, in order, until the log entry is full. Raises NewMultikey."""
        outcomes: list[Outcome] = []
        changes: list[Change] = []
        inserted: set[bytes] = set()  # no change of these follows, so that each document has a row to write or delete
        meter, size = CURRENT.get(), 0
        for job in jobs:
            encoded = job.encoded_id
            if encoded in inserted or size > limits.WRITE_BYTES:
                break
            meter.is_brief = self._is_shared
            try:
                if outcomes:
                    tick()
                answer, change = job.run(self._state, collection, bucket, documents[encoded])
            except DocumentError as error:
                outcomes.append(error)
                if self._stops_at_error:
                    break
                continue
            except (NotBrief, *LIMITS_OF_PYTHON):
                if not outcomes:
                    raise
                break  # the job runs again once it is the first one
            finally:
                meter.is_brief = False
            after = change.after if change is not None else None
            # A journal cannot copy a document in pieces, so such a one is written alone.
            is_large = after is not None and len(after.content) > limits.ROW_BYTES
            if is_large and changes:
                break
            outcomes.append(answer)
            if change is not None:
                changes.append(change)
                size += len(after.content) if after is not None else 0
                documents[encoded] = Stored(bucket, encoded, Row(0, after.content)) if after is not None else None
                if change.before is None:
                    inserted.add(encoded)
            if is_large:
                break
        return outcomes, changes


def _read(collection: Collection, bucket: int, jobs: Sequence[Job]) -> Steps[Documents]:
    wanted = dict.fromkeys(job.encoded_id for job in jobs)
    stored = yield from read_documents(collection, [(bucket, encoded) for encoded in wanted])
    return {**wanted, **{document.encoded_id: document for document in stored}}


def _recorded(prefix: bytes, jobs: Sequence[Job], outcomes: Sequence[Outcome]) -> list[Recorded]:
    """Collect the outcomes that the commit must store, with one item for each retryable write among the jobs."""
    by_write: dict[RetryableWrite, dict[int, Outcome]] = {}
    for job, outcome in zip(jobs, outcomes, strict=False):
        if job.retry is not None:
            by_write.setdefault(job.retry, {})[job.statement] = outcome
    return [Recorded(write, write.key(prefix), found) for write, found in by_write.items()]


def _interrupt(jobs: Sequence[Job]) -> None:
    """After a commit with an unknown outcome, fail the jobs that are not retryable. Retryable jobs can run again."""
    for job in jobs:
        if job.retry is None:
            job.outcome = Unavailable("the write of another caller with this one was interrupted", effect="unknown")


def _wait(state: StoreState, namespace: Namespace, job: Job, *, pauses: bool) -> Steps[None]:
    """Wait for one round trip to the shard with the index row of the job's bucket. With `pauses`, pause first."""
    try:
        if pauses:
            yield Pause(_PAUSE_S)
        collection = yield from state.catalogue.find(namespace)
        if collection is not None:
            with suppress(NoSuchTable):
                yield requests.read_rows([collection.roots[collection.bucket(job.encoded_id)] + INDEXES])
    except ZkvError as error:
        after_writes(error, job.is_taken)
        if job.outcome is None:
            raise


def _next_jobs(queue: Sequence[Job]) -> list[Job]:
    """The jobs of the queue that have not ended, but only the first job of each session.

    A log entry can change the row of a session only once.
    """
    jobs: list[Job] = []
    sessions: set[bytes] = set()
    for job in queue:
        if job.outcome is not None or (job.retry is not None and job.retry.id.session in sessions):
            continue
        if job.retry is not None:
            sessions.add(job.retry.id.session)
        jobs.append(job)
    return jobs
