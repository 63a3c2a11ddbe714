"""Changes or deletes all documents that match a query. As in MongoDB, the command as a whole is not atomic.

The documents of one page share commits. If another client has changed one of them, they are read again.
"""

from collections.abc import Sequence
from itertools import compress

from zkv.documents.collation.scopes import run_in
from zkv.documents.errors import FAILURES, DocumentError, after_writes
from zkv.documents.meter import tick
from zkv.documents.store.catalogue.expiry import can_expire, read_expiry
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.indexes.second_nulls import check_nulls
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.queries.form_matches import matches_of
from zkv.documents.store.reading.query_execution import Matches, Query
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import read_documents
from zkv.documents.store.writing.commit_room import CommitRoom
from zkv.documents.store.writing.commits import Interfered, Refused, commit_changes, confirm, until_done
from zkv.documents.store.writing.row_operations import Change, change_of
from zkv.documents.store.writing.update_and_upsert_effects import Effect, Updating, updated
from zkv.errors import TooLarge


def modify_all(
    state: StoreState, namespace: Namespace, query: Query, update: Updating | None
) -> Steps[tuple[int, int]]:
    """Change all documents that match; without an `update`, delete them. Returns how many matched and changed.

    A document is changed once, even if the change moves it to a later place of the index that is read. An error leaves
    the documents before it changed, as in MongoDB.
    """
    writer = _Writer(state, matches_of(state, namespace, query), update)
    try:
        yield from writer.run(namespace)
    except FAILURES as error:
        after_writes(error, writer.changed > 0)
        raise
    return writer.matched, writer.changed


class _Writer:
    """Changes the documents of a query, page by page."""

    def __init__(self, state: StoreState, matches: Matches, update: Updating | None) -> None:
        self.matched = 0
        self.changed = 0
        self._state = state
        self._matches = matches
        self._update = update
        self._pending: list[Stored] = []  # the documents of the page that are not done yet
        self._most = 1  # documents for the next log entry
        self._is_repeated = False  # the attempt before has failed, so the documents of the page can be old

    def run(self, namespace: Namespace) -> Steps[None]:
        """Update or delete all matches of the query, page by page, and count them in `matched` and `changed`."""
        state, matches = self._state, self._matches
        seen: set[bytes] = set()
        while not matches.is_finished:
            page = yield from matches.next_page(limits.MODIFY_PAGE_ROWS)
            self._pending = list({one.encoded_id: one for one in page if one.encoded_id not in seen}.values())
            seen.update(stored.encoded_id for stored in self._pending)
            self._most = min(limits.MODIFY_PAGE_ROWS, limits.WRITE_OPERATIONS)
            while self._pending:
                self._is_repeated = False
                if not (yield from until_done(state, namespace, self._attempt, creates=False)):
                    raise matches.source_gone()

    def _attempt(self, collection: Collection) -> Steps[int]:
        """Commit the changes of the first pending documents, as many as fit into one commit.

        Removes them from `_pending`, and returns their number, including those that need no change or no longer match.
        Raises Interfered, or DocumentError if the first document is refused.
        """
        yield from self._matches.require_source(collection)
        some = self._pending[: self._most]
        is_old, self._is_repeated = self._is_repeated, True
        expiry = (yield from read_expiry(self._state, collection)) if can_expire(self._state, collection) else None
        is_old = is_old or (expiry is not None and not all(expiry.are_live(some)))  # since the query has begun
        try:
            current = (yield from self._read_again(collection, some)) if is_old else some
        except TooLarge:
            self._most = max(1, len(some) // 2)
            raise Interfered from None
        if is_old and expiry is not None:
            current = list(compress(current, expiry.are_live(current)))
        matched, changes, error = self._changes(collection, current)
        if error is not None and not matched:
            yield from confirm(collection)
            raise error
        try:
            yield from commit_changes(self._state, collection, changes)
        except Refused as refused:
            if len(changes) == 1:
                yield from confirm(collection)
                yield from check_nulls(self._state, collection, [refused.error])
                raise refused.error from None
            self._most = matched // 2
            raise Interfered from None
        # The first document that is not done comes first in the next attempt.
        done = (
            len(some)
            if matched == len(current)
            else [one.encoded_id for one in some].index(current[matched].encoded_id)
        )
        del self._pending[:done]
        self.matched += matched
        self.changed += len(changes)
        return done

    def _changes(
        self, collection: Collection, some: Sequence[Stored]
    ) -> tuple[int, list[Change], DocumentError | None]:
        """Compute the changes of the documents, up to the first one that is refused or no longer fits.

        Returns the number of documents before that one, their changes, and the error if it was refused.
        """
        state, update = self._state, self._update
        changes: list[Change] = []
        room = CommitRoom(collection)
        for place, stored in enumerate(some):
            tick()
            try:
                if update is None:
                    effect = Effect(stored, None, True)
                else:
                    effect = run_in(
                        self._matches.collation,
                        updated,
                        update,
                        stored,
                        self._matches.filter.position(stored.seen_by(self._matches.filter)),
                        state.environment(),
                    )
                change = change_of(collection, effect, validates=state.validates)
            except DocumentError as error:
                return place, changes, error
            if change is not None and change.departure is not None:  # a move to another bucket is a commit of its own
                return (place, changes, None) if changes else (place + 1, [change], None)
            if not room.takes(change):
                return place, changes, None
            changes += [change] if change is not None else []
        return len(some), changes, None

    def _read_again(self, collection: Collection, some: Sequence[Stored]) -> Steps[list[Stored]]:
        """Read the documents again, and return those that still match the filter."""
        buckets = {stored.encoded_id: stored.bucket for stored in some}
        found = yield from read_documents(OpenCollection(collection), list(buckets), buckets)
        return [stored for stored in found if self._matches.filter.matches(stored.seen_by(self._matches.filter))]
