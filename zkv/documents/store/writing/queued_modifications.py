"""Changes one document for several callers of the same client: in one log entry, instead of one conflict after another.

The first job in the queue of a document does the jobs behind it, too. The others look after each round trip.
"""

from collections.abc import Sequence

from zkv.documents.store import limits, requests
from zkv.documents.store.collection import Collection, Namespace
from zkv.documents.store.keys import DOCUMENT, INDEXES, kind_of
from zkv.documents.store.reading.sources import ChangedCollection
from zkv.documents.store.requests import Steps
from zkv.documents.store.sessions import Answer, RetryId
from zkv.documents.store.state import StoreState, attempts
from zkv.documents.store.writing.changes import NewMultikey
from zkv.documents.store.writing.commits import AGAIN, mark_multikey
from zkv.documents.store.writing.jobs import Job, run_jobs
from zkv.documents.store.writing.modifications import Effect, Modification
from zkv.errors import NoSuchTable, TooLarge, Unavailable, ZkvError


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
    for _ in attempts():
        jobs = _next_jobs(queue, most)
        collection = yield from _collection(state, namespace, jobs)
        if collection is None:
            for job in jobs:
                job.answer = job.modification.answer(Effect())
            return
        bucket = collection.bucket(jobs[0].encoded_id)
        for job in jobs:
            job.use_known_answer(state, collection, bucket)
        if jobs[0].is_done:
            return
        jobs = [job for job in jobs if not job.is_done]
        try:
            failed = yield from _run(state, collection, bucket, jobs)
        except NewMultikey as found:
            yield from mark_multikey(state, collection, found)
            continue
        except (ChangedCollection, NoSuchTable):
            state.catalogue.forget(namespace)
            continue
        except TooLarge:
            if len(jobs) == 1:
                raise
            most = 1
            continue
        if failed is None:
            return
        if failed != AGAIN and kind_of(failed) != DOCUMENT:
            most = 1  # one of them has a duplicate value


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


def _collection(state: StoreState, namespace: Namespace, jobs: Sequence[Job]) -> Steps[Collection | None]:
    if any(job.modification.is_upsert for job in jobs):
        return (yield from state.catalogue.find_or_create(namespace))
    return (yield from state.catalogue.find(namespace))
