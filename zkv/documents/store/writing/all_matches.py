"""Changes or deletes all documents that match a query. Each document changes on its own, as in MongoDB.

Documents of one page are written together. If another client has changed one of them, all of them are read again.
"""

from collections.abc import Sequence
from itertools import takewhile

from zkv.documents.errors import DocumentError
from zkv.documents.store import limits
from zkv.documents.store.collection import Collection, Namespace
from zkv.documents.store.keys import DOCUMENT, kind_of
from zkv.documents.store.reading.large_documents import read_documents
from zkv.documents.store.reading.matches import Matches, Query
from zkv.documents.store.reading.sources import ChangedCollection
from zkv.documents.store.requests import Steps
from zkv.documents.store.state import StoreState
from zkv.documents.store.stored_documents import Stored
from zkv.documents.store.writing.changes import duplicate
from zkv.documents.store.writing.commits import AGAIN, commit, operations_of, until_done
from zkv.documents.store.writing.effects import Effect, Updating, updated, validation_error
from zkv.errors import NoSuchTable, TooLarge


def modify_all(
    state: StoreState, namespace: Namespace, query: Query, update: Updating | None
) -> Steps[tuple[int, int]]:
    """Change all documents that match; without an `update`, delete them. Returns how many matched and changed.

    A document is changed once, even if the change moves it to a later place of the index that is read.
    """
    matches = Matches(state, namespace, query)
    seen: set[bytes] = set()
    matched = changed = 0
    while not matches.is_finished:
        page = yield from matches.next_page(limits.MODIFY_PAGE_ROWS)
        pending = [stored for stored in page if stored.encoded_id not in seen]
        seen.update(stored.encoded_id for stored in pending)
        while pending:
            done, found, modified = yield from _modify_some(state, namespace, matches, update, pending)
            pending = pending[done:]
            matched += found
            changed += modified
    return matched, changed


def _modify_some(
    state: StoreState, namespace: Namespace, matches: Matches, update: Updating | None, pending: Sequence[Stored]
) -> Steps[tuple[int, int, int]]:
    """Change as many documents as fit into one log entry. Returns how many were handled, matched and changed."""
    bucket = pending[0].bucket
    some = list(takewhile(lambda stored: stored.bucket == bucket, pending))
    is_first = True

    def attempt(collection: Collection) -> Steps[tuple[int, int, int] | None]:
        nonlocal some, is_first
        current = some if is_first else (yield from _read_again(state, collection, matches, some))
        is_first = False
        effects, error = _effects(state, collection, matches, update, current)
        if error is not None:
            if not effects:
                raise error
            some = current[: len(effects)]  # the documents before the error are changed, as in MongoDB
            return None
        try:
            operations = operations_of(collection, bucket, effects)
            failed = (yield from commit(state, collection, [bucket], operations)) if operations else None
        except TooLarge:
            if len(some) == 1:
                raise
            some = some[: len(some) // 2]
            return None
        if failed is None:
            return len(some), len(effects), sum(effect.is_changed for effect in effects)
        if failed == AGAIN or kind_of(failed) == DOCUMENT:
            return None
        if len(some) == 1:
            assert effects[0].after is not None
            raise duplicate(collection, failed, effects[0].after.document)
        some = some[: len(some) // 2]  # the documents before the duplicate are changed, as in MongoDB
        return None

    return (yield from until_done(state, namespace, attempt, creates=False)) or (len(pending), 0, 0)


def _effects(
    state: StoreState, collection: Collection, matches: Matches, update: Updating | None, some: Sequence[Stored]
) -> tuple[list[Effect], DocumentError | None]:
    """What becomes of the documents, up to the first that cannot be changed."""
    if update is None:
        return [Effect(stored, None, True) for stored in some], None
    effects: list[Effect] = []
    for stored in some:
        try:
            position = matches.filter.position(stored.document)
            effect = updated(update, stored, position, state.environment())
            if state.validates and (error := validation_error(collection, effect)) is not None:
                raise error
            effects.append(effect)
        except DocumentError as error:
            return effects, error
    return effects, None


def _read_again(
    state: StoreState, collection: Collection, matches: Matches, some: Sequence[Stored]
) -> Steps[list[Stored]]:
    """Those of the documents that still match, as they are at present."""
    while True:
        try:
            found = yield from read_documents(collection, [(stored.bucket, stored.encoded_id) for stored in some])
        except (ChangedCollection, NoSuchTable):
            state.catalogue.forget(collection.namespace)
            changed = yield from state.catalogue.find(collection.namespace)
            if changed is None or changed.id != collection.id:
                return []
            collection = changed
            continue
        return [stored for stored in found if matches.filter.matches(stored.document)]
