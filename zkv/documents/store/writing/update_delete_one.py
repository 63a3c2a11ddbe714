"""Changes or deletes one document that matches a query, or inserts one if none does."""

from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.collection import Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import Answer, RetryableWrite
from zkv.documents.store.reading.query import Query
from zkv.documents.store.sources.dropped_collection_checks import ChangedCollection
from zkv.documents.store.writing.commits import Interfered, Refused, commit_changes
from zkv.documents.store.writing.pending_documents import DocumentsById
from zkv.documents.store.writing.pending_writes import PendingWrite
from zkv.documents.store.writing.query_shapes import shape_of
from zkv.documents.store.writing.row_operations import NewMultikey
from zkv.documents.store.writing.update_and_upsert_effects import Modification
from zkv.documents.store.writing.write_queues import run_write
from zkv.errors import NoSuchTable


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
    if (encoded := direct_id(modification.query)) is not None:
        if state.reads is not None:
            state.reads.add_id(namespace)
        write = PendingWrite(encoded, modification, retry, statement, state=state)
        if state.transaction is not None and (answer := (yield from _try_alone(state, namespace, write))) is not None:
            return answer
        if (answer := (yield from run_write(state, namespace, write))) is not None:
            return answer
    shape = shape_of(state, modification.query)
    write = PendingWrite(shape.name, modification, retry, statement, state=state, shape=shape)
    answer = yield from run_write(state, namespace, write)
    assert answer is not None
    return answer


def direct_id(query: Query) -> bytes | None:
    """Return `only_id`, unless a sort must choose among the documents that have this `_id` in the query's form."""
    form = query.form
    return None if query.sort and form is not None and (form.reads_text_ids or form.ids_need_plan) else query.only_id


def _try_alone(state: StoreState, namespace: Namespace, write: PendingWrite) -> Steps[Answer | None]:
    """Try a write by `_id` once, without a queue. Returns None if nothing was written and `run_write` must decide.

    That usually suffices in a transaction, where no other caller shares the commit or interferes with it.
    """
    assert write.retry is None, "a transaction stores only the outcome of its commit"
    collection = yield from state.catalogue.find_to_write(namespace)
    if collection is None or collection.collation is not None:
        return None
    documents = DocumentsById(state, collection)
    try:
        if not (is_cached := documents.take_cached([write])):
            yield from documents.read(write)
        try:
            if (result := documents.run(write)) is None and not is_cached and not documents.needs_plan:
                yield from documents.search(write)
                result = documents.run(write)
            answer, change = result or (None, None)
        except DocumentError:
            return None
        if change is None:
            return None if is_cached else answer  # only a write checks a cached document
        yield from commit_changes(state, collection, [change])
    except ChangedCollection, NoSuchTable:
        state.catalogue.forget(namespace)
        return None
    except Interfered, Refused, NewMultikey:
        return None
    return answer
