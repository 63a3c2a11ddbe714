"""Modifications of documents with known `_id`s, several in one log entry.

These are the statements of one command, such as those of pymongo's `bulk_write`, or the changes of one document by
several callers. The first job in the queue of a document also does those after it. The others look after each round
trip.
"""

from collections.abc import Sequence

from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.key_layout import Row
from zkv.documents.errors import DocumentError
from zkv.documents.query import EVERYTHING, compile_filter, is_plain
from zkv.documents.store import limits, requests
from zkv.documents.store.collection import Collection, Namespace
from zkv.documents.store.keys import DOCUMENT, INDEXES, UNIQUE_ENTRY, kind_of
from zkv.documents.store.reading.large_documents import read_documents
from zkv.documents.store.reading.sources import ChangedCollection
from zkv.documents.store.requests import Steps
from zkv.documents.store.sessions import Answer, RetryId
from zkv.documents.store.state import StoreState
from zkv.documents.store.stored_documents import NewDocument, Stored, document_key
from zkv.documents.store.writing.changes import NewMultikey, change, count_change, description, duplicate
from zkv.documents.store.writing.commits import Recorded, commit, known_answer, until_done
from zkv.documents.store.writing.effects import Effect, Modification, effect_of, validation_error
from zkv.errors import TooLarge, Unavailable, ZkvError

Documents = dict[bytes, Stored | None]  # by encoded `_id`; None: there is none


class Job:
    """A modification whose filter has a single `_id`, given as `encoded_id`. It ends with an answer or an error."""

    def __init__(
        self,
        encoded_id: bytes,
        modification: Modification,
        retry: RetryId | None,
        statement: int,
        *,
        validates: bool = True,
    ) -> None:
        self.encoded_id = encoded_id
        self.modification = modification
        self.retry = retry
        self.statement = statement
        self._validates = validates
        self.answer: Answer | None = None
        self.error: ZkvError | None = None

    @property
    def is_done(self) -> bool:
        """Whether the job has ended."""
        return self.answer is not None or self.error is not None

    def use_known_answer(self, state: StoreState, collection: Collection, bucket: int) -> None:
        """End the job if it took effect before, as far as this client knows."""
        try:
            self.answer = known_answer(state, collection, self.retry, bucket, self.statement)
        except DocumentError as error:
            self.error = error

    def run(self, state: StoreState, collection: Collection, bucket: int, stored: Stored | None) -> Effect:
        """The effect on the document. Raises DocumentError."""
        spec, variables = self.modification.query.filter, self.modification.query.variables
        matches = EVERYTHING if len(spec) == 1 and is_plain(spec) else compile_filter(spec, variables)
        found = stored if stored is not None and matches.matches(stored.document) else None
        environment = state.environment()
        new_id = environment.new_object_id() if self.modification.is_upsert else None
        effect = effect_of(self.modification, found, matches, environment, new_id)
        if found is None and stored is not None and effect.after is not None:
            raise duplicate(collection, document_key(collection, bucket, self.encoded_id), effect.after.document)
        error = validation_error(collection, effect) if self._validates else None
        if error is not None:
            raise error
        return effect


class Results:
    """What jobs do to documents, one after the other. `documents`: what becomes of them."""

    def __init__(
        self, state: StoreState, collection: Collection, bucket: int, jobs: Sequence[Job], found: Documents
    ) -> None:
        self.documents = dict(found)
        self.answers: list[Answer | DocumentError] = []
        self.effects: list[Effect] = []  # those that change a document
        self.all_change = True
        for job in jobs:
            try:
                effect = job.run(state, collection, bucket, self.documents[job.encoded_id])
            except DocumentError as error:
                self.answers.append(error)
                self.all_change = False
                continue
            self.answers.append(job.modification.answer(effect))
            self.all_change = self.all_change and effect.is_changed
            if effect.is_changed:
                self.effects.append(effect)
                after = effect.after
                changed = Stored(bucket, job.encoded_id, Row(0, after.content)) if after is not None else None
                self.documents[job.encoded_id] = changed


def run_jobs(
    state: StoreState, collection: Collection, bucket: int, jobs: Sequence[Job], *, needs_all: bool = False
) -> Steps[bytes | None]:
    """Do the jobs in one log entry. See `commit` for the result; None: all jobs have ended.

    `needs_all`: raise the first DocumentError and write nothing.
    """
    found = _recent(state, collection, bucket, jobs)
    results = Results(state, collection, bucket, jobs, found) if found is not None else None
    if found is None or results is None or not results.all_change:
        # What this client has written last can be old. Only a change of it counts, because it requires the version.
        found = yield from _read(collection, bucket, jobs)
        results = Results(state, collection, bucket, jobs, found)
    errors = [answer for answer in results.answers if isinstance(answer, DocumentError)]
    if errors and needs_all:
        raise errors[0]
    operations = _operations(collection, bucket, found, results)
    recorded = _recorded(bucket, jobs, results.answers)
    failed = (yield from commit(state, collection, [bucket], operations, recorded)) if operations or recorded else None
    if failed and kind_of(failed) == UNIQUE_ENTRY and len(jobs) == 1:
        changed = results.documents[jobs[0].encoded_id]
        jobs[0].error = duplicate(collection, failed, changed.document if changed is not None else {})
        return None
    if failed is None:
        for job, answer in zip(jobs, results.answers, strict=True):
            job.error, job.answer = (answer, None) if isinstance(answer, DocumentError) else (None, answer)
    return failed


def _recent(state: StoreState, collection: Collection, bucket: int, jobs: Sequence[Job]) -> Documents | None:
    """The documents as this client has written them last; None: it does not know all of them."""
    found: Documents = {}
    for job in jobs:
        if job.encoded_id not in found:
            row = state.recent.take(document_key(collection, bucket, job.encoded_id))
            if row is None:
                return None
            found[job.encoded_id] = Stored(bucket, job.encoded_id, row)
    return found


def _read(collection: Collection, bucket: int, jobs: Sequence[Job]) -> Steps[Documents]:
    wanted = dict.fromkeys(job.encoded_id for job in jobs)
    stored = yield from read_documents(collection, [(bucket, one) for one in wanted])
    return {**wanted, **{one.encoded_id: one for one in stored}}


def _operations(collection: Collection, bucket: int, found: Documents, results: Results) -> list[AtomicOperation]:
    """The operations for the documents that have changed."""
    operations: list[AtomicOperation] = []
    described: set[bytes] = set()
    added = 0
    for encoded, before in found.items():
        after = results.documents[encoded]
        if after is before or (after is not None and before is not None and after.row.value == before.row.value):
            continue
        new = NewDocument(0, after.document, after.row.value, encoded) if after is not None else None
        operations += change(collection, bucket, encoded, before, new)
        added += (after is not None) - (before is not None)
        described |= {encoded} if before is not None else set()
    effects = [one for one in results.effects if one.before is not None and one.before.encoded_id in described]
    counts = [count_change(collection, bucket, added)] if added else []
    return [*description(collection, bucket, effects), *operations, *counts]


def _recorded(bucket: int, jobs: Sequence[Job], answers: Sequence[Answer | DocumentError]) -> list[Recorded]:
    """The answers by session. An error is not recorded: the repetition fails again."""
    by_session: dict[RetryId, dict[int, Answer]] = {}
    for job, answer in zip(jobs, answers, strict=True):
        if job.retry is not None and not isinstance(answer, DocumentError):
            by_session.setdefault(job.retry, {})[job.statement] = answer
    return [Recorded(retry, bucket, found) for retry, found in by_session.items()]


def modify_by_id(
    state: StoreState,
    namespace: Namespace,
    encoded_id: bytes,
    modification: Modification,
    retry: RetryId | None,
    statement: int,
) -> Steps[Answer]:
    """Do a modification of the document with this `_id`. The result is its answer."""
    job = Job(encoded_id, modification, retry, statement, validates=state.validates)
    queue = state.queues.setdefault((namespace, job.encoded_id), [])
    queue.append(job)
    try:
        while not job.is_done:
            if next(one for one in queue if not one.is_done) is job:
                yield from _run_queue(state, namespace, queue)
            else:
                yield from _wait(state, namespace, job)
    finally:
        queue.remove(job)
        if not queue:
            state.queues.pop((namespace, job.encoded_id), None)
    if job.error is not None:
        raise job.error
    assert job.answer is not None
    return job.answer


def _wait(state: StoreState, namespace: Namespace, job: Job) -> Steps[None]:
    """Wait for one round trip to the shard that has the document."""
    collection = yield from state.catalogue.find(namespace)
    if collection is not None:
        yield requests.read_rows([collection.prefixes[collection.bucket(job.encoded_id)] + INDEXES])


def _run_queue(state: StoreState, namespace: Namespace, queue: Sequence[Job]) -> Steps[None]:
    """Do the first job of the queue, and those behind it that fit into the same log entry."""
    most = limits.QUEUE_JOBS
    jobs = _next_jobs(queue, most)

    def attempt(collection: Collection) -> Steps[bool | None]:
        nonlocal most
        jobs = _next_jobs(queue, most)
        bucket = collection.bucket(jobs[0].encoded_id)
        for job in jobs:
            job.use_known_answer(state, collection, bucket)
        if jobs[0].is_done:
            return True
        jobs = [job for job in jobs if not job.is_done]
        try:
            failed = yield from _run(state, collection, bucket, jobs)
        except TooLarge:
            if len(jobs) == 1:
                raise
            most = 1
            return None
        if failed and kind_of(failed) != DOCUMENT:
            most = 1  # one of them has a duplicate value
        return True if failed is None else None

    if not (yield from until_done(state, namespace, attempt, creates=jobs[0].modification.is_upsert)):
        jobs[0].answer = jobs[0].modification.answer(Effect())


def _run(state: StoreState, collection: Collection, bucket: int, jobs: Sequence[Job]) -> Steps[bytes | None]:
    """Do the jobs. If the outcome is unknown, only those with a retry id can be done again."""
    effect_is_unknown = True
    try:
        failed = yield from run_jobs(state, collection, bucket, jobs)
        effect_is_unknown = False
        return failed
    except (NewMultikey, ChangedCollection):
        effect_is_unknown = False
        raise
    except ZkvError as error:
        effect_is_unknown = error.effect != "none"
        raise
    finally:
        for job in jobs[1:] if effect_is_unknown else ():
            if job.retry is None:
                job.error = Unavailable("the write of another caller with this one was interrupted", effect="unknown")


def _next_jobs(queue: Sequence[Job], most: int) -> list[Job]:
    """The first jobs that are not done, at most one of each session: its row changes once in a log entry."""
    jobs: list[Job] = []
    sessions: set[bytes] = set()
    for job in queue:
        if job.is_done or (job.retry is not None and job.retry.session in sessions):
            continue
        if job.retry is not None:
            sessions.add(job.retry.session)
        jobs.append(job)
    return jobs[:most]


def modify_together(
    state: StoreState, namespace: Namespace, group: Sequence[tuple[int, bytes, Modification]], retry: RetryId | None
) -> Steps[list[tuple[int, Answer]]]:
    """Do these modifications, each with the number of its statement and the encoded `_id` of its document.

    The result has their answers, or nothing if something prevents that. Then nothing was written, and each of them must
    be done on its own.
    """
    collection = yield from state.catalogue.find(namespace)
    jobs = [Job(encoded, one, retry, place, validates=state.validates) for place, encoded, one in group]
    if collection is None or len(jobs) < 2:
        return []
    bucket = collection.bucket(jobs[0].encoded_id)
    if any(collection.bucket(job.encoded_id) != bucket for job in jobs):
        return []
    for job in jobs:
        job.use_known_answer(state, collection, bucket)
    if any(job.is_done for job in jobs):
        return []
    try:
        yield from run_jobs(state, collection, bucket, jobs, needs_all=True)
    except (ChangedCollection, DocumentError, NewMultikey, TooLarge):
        return []
    return [(job.statement, job.answer) for job in jobs if job.answer is not None]
