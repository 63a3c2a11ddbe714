"""Changes or deletes one document that matches a query, or inserts one if none does."""

from typing import Final

from zkv.documents.store.collection import Collection, Namespace
from zkv.documents.store.keys import DOCUMENT, kind_of
from zkv.documents.store.reading.matches import Matches
from zkv.documents.store.reading.plans import single_id
from zkv.documents.store.requests import Steps
from zkv.documents.store.sessions import Answer, RetryId
from zkv.documents.store.state import StoreState
from zkv.documents.store.stored_documents import Stored
from zkv.documents.store.writing.by_id import modify_by_id
from zkv.documents.store.writing.changes import duplicate
from zkv.documents.store.writing.commits import (
    AGAIN,
    Recorded,
    commit,
    known_answer,
    operations_of,
    until_done,
)
from zkv.documents.store.writing.effects import Effect, Modification, effect_of, validation_error

_UPSERTS_MAX: Final = 3  # after so many duplicates without a matching document, the duplicate is the answer


def modify(
    state: StoreState, namespace: Namespace, modification: Modification, retry: RetryId | None, statement: int = 0
) -> Steps[Answer]:
    """Do a modification once, whatever other clients write meanwhile. The result is its answer."""
    encoded = single_id(modification.query.filter) if modification.query.collation is None else None
    if encoded is not None:
        return (yield from modify_by_id(state, namespace, encoded, modification, retry, statement))
    return (yield from _search_and_modify(state, namespace, modification, retry, statement))


def _search_and_modify(
    state: StoreState, namespace: Namespace, modification: Modification, retry: RetryId | None, statement: int
) -> Steps[Answer]:
    duplicates = 0
    new_id = state.environment().new_object_id() if modification.is_upsert else None

    def attempt(collection: Collection) -> Steps[Answer | None]:
        nonlocal duplicates
        # A repetition must find the session's row, even if another document matches by then.
        home = collection.bucket(retry.session) if retry is not None else 0
        known = known_answer(state, collection, retry, home, statement)
        if known is not None:
            return known
        matches = Matches(state, namespace, modification.query._replace(limit=1))
        stored = yield from _first_match(matches)
        effect = effect_of(modification, stored, matches.filter, state.environment(), new_id)
        error = validation_error(collection, effect) if state.validates else None
        if error is not None:
            if (yield from state.catalogue.find(namespace)) is collection:  # as the read has found it
                raise error
            return None
        answer = modification.answer(effect)
        if not effect.is_changed and retry is None:
            return answer
        document = (effect.before or effect.after) if effect.is_changed else None
        bucket = collection.bucket(document.encoded_id) if document is not None else home
        operations = operations_of(collection, bucket, [effect])
        recorded = [Recorded(retry, home, {statement: answer})] if retry is not None else []
        failed = yield from commit(state, collection, [bucket], operations, recorded)
        if failed is None:
            return answer
        if failed == AGAIN or (effect.before is not None and kind_of(failed) == DOCUMENT):
            return None
        duplicates += 1
        if effect.after is not None and (effect.before is not None or duplicates > _UPSERTS_MAX):
            raise duplicate(collection, failed, effect.after.document)
        return None

    answer = yield from until_done(state, namespace, attempt, creates=modification.is_upsert)
    return answer if answer is not None else modification.answer(Effect())


def _first_match(matches: Matches) -> Steps[Stored | None]:
    """The first document of a query."""
    while not matches.is_finished:
        page = yield from matches.next_page(1)
        if page:
            return page[0]
    return None
