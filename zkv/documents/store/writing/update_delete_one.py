"""Changes or deletes one document that matches a query, or inserts one if none does."""

from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import Answer, RetryableWrite
from zkv.documents.store.writing.job_queues import run_job
from zkv.documents.store.writing.jobs import Job
from zkv.documents.store.writing.query_shapes import shape_of
from zkv.documents.store.writing.update_and_upsert_effects import Modification


def modify(
    state: StoreState,
    namespace: Namespace,
    modification: Modification,
    retry: RetryableWrite | None,
    statement: int = 0,
) -> Steps[Answer]:
    """Update or delete the first matching document exactly once, or upsert one, and return the answer.

    The attempt is repeated if other clients interfere. `statement` is the position in the command, under which `retry`
    stores the outcome. Raises DocumentError if the statement fails.
    """
    encoded = modification.query.only_id
    if encoded is not None:
        if state.reads is not None:
            state.reads.add_id(namespace)
        job = Job(encoded, modification, retry, statement, validates=state.validates)
        if (answer := (yield from run_job(state, namespace, job))) is not None:
            return answer
    shape = shape_of(state, modification.query)
    job = Job(shape.name, modification, retry, statement, validates=state.validates, shape=shape)
    answer = yield from run_job(state, namespace, job)
    assert answer is not None
    return answer
