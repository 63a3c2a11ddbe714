"""Runs several statements in one log entry, such as those of pymongo's `bulk_write`."""

from collections.abc import Sequence

from zkv.documents.errors import DocumentError
from zkv.documents.store.collection import Namespace
from zkv.documents.store.reading.sources import ChangedCollection
from zkv.documents.store.requests import Steps
from zkv.documents.store.sessions import Answer, RetryId
from zkv.documents.store.state import StoreState
from zkv.documents.store.writing.changes import NewMultikey
from zkv.documents.store.writing.jobs import Job, run_jobs
from zkv.documents.store.writing.modifications import Modification
from zkv.errors import TooLarge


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
