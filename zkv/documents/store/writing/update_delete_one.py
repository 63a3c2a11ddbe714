"""Changes or deletes one document that matches a query, or inserts one if none does."""

from typing import Final

from zkv.documents.collation import effective
from zkv.documents.collation.scopes import run_in
from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import Answer, Outcome, RetryableWrite
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.reading.query_execution import Matches
from zkv.documents.store.writing.commits import (
    Interfered,
    Recorded,
    Refused,
    commit_changes,
    refuse,
    until_done,
    without_match,
)
from zkv.documents.store.writing.row_operations import change_of
from zkv.documents.store.writing.update_and_upsert_effects import Effect, Modification, effect_of
from zkv.documents.store.writing.update_delete_by_id import Job, modify_by_id

_UPSERTS_MAX: Final = 3  # after so many duplicates without a matching document, the duplicate is the answer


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
        if (answer := (yield from modify_by_id(state, namespace, job))) is not None:
            return answer
    return (yield from _search_and_modify(state, namespace, modification, retry, statement))


def _search_and_modify(
    state: StoreState, namespace: Namespace, modification: Modification, retry: RetryableWrite | None, statement: int
) -> Steps[Answer]:
    duplicates = 0
    new_id = state.environment().new_object_id() if modification.is_upsert else None

    def attempt(collection: Collection) -> Steps[Outcome]:
        nonlocal duplicates
        key = b""
        if retry is not None:
            # A repetition must find the session's row, even if another document matches by then.
            key = retry.key(collection.roots[collection.bucket(retry.id.session)])
            if (known := retry.outcome(key, statement)) is not None:
                return known
        try:
            matches = Matches(state, namespace, modification.query._replace(limit=1))
            stored = yield from _first_match(matches)
            collation = effective(modification.query.collation or state.collation, collection.collation)
            effect = run_in(collation, effect_of, modification, stored, matches.filter, state.environment(), new_id)
            change = change_of(collection, effect, validates=state.validates)
            answer = run_in(collation, modification.answer, effect)
        except DocumentError as error:
            return (yield from refuse(state, collection, error, retry, key, statement))
        recorded = [Recorded(retry, key, {statement: answer})] if retry is not None else []
        try:
            yield from commit_changes(state, collection, [change] if change is not None else [], recorded)
        except Refused as refused:
            duplicates += 1
            if refused.key and stored is None and duplicates <= _UPSERTS_MAX:  # the other document may match
                raise Interfered from None
            return (yield from refuse(state, collection, refused.error, retry, key, statement))
        return answer

    def if_missing() -> Steps[Outcome]:
        answers = {statement: modification.answer(Effect())}
        return (yield from without_match(state, namespace, retry, answers))[statement]

    creates = modification.is_upsert
    outcome = yield from until_done(state, namespace, attempt, creates=creates, retry=retry, if_missing=if_missing)
    assert outcome is not None
    if isinstance(outcome, DocumentError):
        raise outcome
    return outcome


def _first_match(matches: Matches) -> Steps[Stored | None]:
    """Read pages of the query until one has a document, and return that document, or None if nothing matches."""
    while not matches.is_finished:
        page = yield from matches.next_page(1)
        if page:
            return page[0]
    return None
