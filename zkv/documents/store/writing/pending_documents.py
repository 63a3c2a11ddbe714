"""The documents on which the writes of one commit run in memory, each write after the changes of those before it."""

from bisect import insort_left
from collections.abc import Sequence
from typing import Any

from zkv.core.shard.key_layout import Row
from zkv.documents.collation.scopes import run_in
from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.query import EVERYTHING, Filter, is_plain
from zkv.documents.store.catalogue.expiry import Expiry, can_expire, known_expiry, read_expiry, see_the_same
from zkv.documents.store.catalogue.forms import encoded_other_ids, required_id
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.indexes.unique_keys import duplicate
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.placement import named_bucket
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retryable_writes import Answer
from zkv.documents.store.layout.stored_documents import Stored, document_key
from zkv.documents.store.queries.form_matches import matches_of
from zkv.documents.store.queries.id_cursor import reads_other_ids_at_once
from zkv.documents.store.reading.query_execution import Query
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.large_documents import read_documents
from zkv.documents.store.sources.text_searches import with_text_id
from zkv.documents.store.writing.pending_writes import PendingWrite
from zkv.documents.store.writing.query_shapes import widest
from zkv.documents.store.writing.row_operations import Change, change_of

Result = tuple[Answer, Change | None]


class DocumentsById:
    """The documents of writes that name an `_id`."""

    __slots__ = ("_changes", "_collection", "_expiry", "_has_searched", "_others", "_reader", "_state", "_stored")

    def __init__(self, state: StoreState, collection: Collection) -> None:
        self._state = state
        self._collection = collection
        self._stored: dict[bytes, Stored] = {}
        self._changes: dict[bytes, Change] = {}
        self._reader: PendingWrite | None = None  # the write that has read
        self._others: list[Stored] = []  # the documents whose `_id` is the wanted one only in that write's form
        self._has_searched = False  # for all of them
        self._expiry: Expiry | None = None

    def take_cached(self, writes: Sequence[PendingWrite]) -> bool:
        """Take the documents from the cache, which can be old. Returns whether it had all of them."""
        if can_expire(self._state, self._collection):
            self._expiry = known_expiry(self._state, self._collection)
            if self._expiry is None:
                return False
        for write in writes:
            if write.target not in self._stored:
                bucket = self._likely_bucket(write)
                if bucket is None:
                    return False
                row = self._state.rows.documents.take(document_key(self._collection, bucket, write.target))
                if row is None:
                    return False
                self._stored[write.target] = Stored(bucket, write.target, row)
        return True

    def read(self, write: PendingWrite) -> Steps[None]:
        """Read the document for writes that all name the same `_id` as this one."""
        if can_expire(self._state, self._collection):
            self._expiry = yield from read_expiry(self._state, self._collection)
        bucket = None
        if self._collection.placement:
            bucket = self._likely_bucket(write)
            self._state.rows.documents.take_bucket(self._collection.id, write.target)
        guesses = None if bucket is None else {write.target: bucket}
        opened, query = OpenCollection(self._collection), write.modification.query
        may_be_text = self._collection.may_have_text_id
        others = encoded_other_ids(query.form, query.filter) if query.form and may_be_text else []
        at_once: list[bytes] = []
        if others:
            key = document_key(self._collection, 0, write.target)  # a collection in one shard has only this bucket
            at_once = others if reads_other_ids_at_once(self._state, self._collection, key) else []
        found = yield from read_documents(opened, [write.target, *at_once], guesses)
        if not found and others and not at_once:
            found = yield from read_documents(opened, others)
        self._stored = {one.encoded_id: one for one in found}
        self._reader = write
        self._others = [one for one in found if one.encoded_id != write.target and self._is_live(one)]

    @property
    def needs_plan(self) -> bool:
        """Whether a write for which `run` has returned None after `read` needs a query in place of `search`."""
        form = self._reader.form if self._reader else None
        return form is not None and form.ids_need_plan

    def search(self, write: PendingWrite) -> Steps[None]:
        """Read the documents with any text for the `_id`, after `run` has returned None for the write that has read."""
        assert write.form is not None
        ids = [required_id(write.modification.query.filter)]
        found = yield from with_text_id(write.form, self._collection, ids, self._state.run_all)
        self._others, self._has_searched = list(filter(self._is_live, found)), True

    def run(self, write: PendingWrite) -> Result | None:
        """Compute a write, or return None if it needs `search` or a later commit.

        Raises DocumentError or NewMultikey.
        """
        collection, query, last = self._collection, write.modification.query, self._changes.get(write.target)
        if last is not None and last.before is None:  # each document must have a row to write or delete
            return None
        stored = self._stored.get(write.target) if last is None else stored_after(last)
        if write.state is not self._state and not see_the_same(write.state, self._state, collection):
            return None
        if self._expiry is not None and stored is not None and not self._is_live(stored):
            if last is not None:
                return None
            stored = None  # the commit of an upsert deletes it
        matches = filter_beside_id(query)
        found = stored if stored is not None and (matches is EVERYTHING or is_match(stored, matches)) else None
        if found is None and query.form is not None and query.form.ids_need_plan:
            return None
        if found is None and query.form is not None and query.form.reads_text_ids:
            if not self._has_read_for(write) or (self._others and self._changes):
                return None
            found = next((one for one in self._others if is_match(one, matches)), None)
            if found is None and not self._has_searched and collection.may_have_text_id:
                return None
            stored = stored or next(iter(self._others), None)
        if self._expiry is not None and found is not None:
            self._expiry.require_live_in(query.form, [found])
        effect = write.effect_on(self._state, found, matches)
        if found is None and stored is not None and effect.after is not None:
            raise duplicate(collection, document_key(collection, stored.bucket, write.target), effect.after.document)
        change = change_of(collection, effect, validates=write.validates)
        return write.modification.answer(effect), change

    def apply(self, change: Change) -> None:
        """Let the following writes see a change."""
        self._changes[change.encoded_id] = change

    def _is_live(self, stored: Stored) -> bool:
        return self._expiry is None or not self._expiry.has(stored.document)

    def _has_read_for(self, write: PendingWrite) -> bool:
        reader = self._reader
        return reader is not None and write.form is reader.form and not write.may_see_otherwise(reader)

    def _likely_bucket(self, write: PendingWrite) -> int | None:
        collection = self._collection
        if not collection.placement:
            return collection.bucket(write.target)
        named = named_bucket(collection, write.modification.query.filter)
        return named if named is not None else self._state.rows.documents.bucket_of(collection.id, write.target)


class FirstMatches:
    """The first matches of a search that covers the queries of all its writes. Raises DocumentError.

    Invariant: `_found` is sorted, and has every match that sorts before `_last`, or all matches if that is None.
    """

    def __init__(
        self, state: StoreState, namespace: Namespace, collection: Collection, writes: Sequence[PendingWrite]
    ) -> None:
        query = writes[0].modification.query
        shapes = [write.shape for write in writes if write.shape is not None and write.shape.times]
        self._is_widened = len(shapes) > 1
        query = widest(query, shapes) if self._is_widened else query
        self._matches = matches_of(state, namespace, query._replace(limit=len(writes)))
        self._searcher = writes[0]
        self._state = state
        self._collection = collection
        self._found: list[Stored] = []
        self._last: Stored | None = None
        self._change: Change | None = None  # the last one; `_found` lacks it until the next write runs

    def read(self, writes: Sequence[PendingWrite]) -> Steps[None]:
        """Read up to one match for each write, and at least one if there is any."""
        while not self._found and not self._matches.is_finished:
            self._found = list((yield from self._matches.next_page(len(writes))))
        if len(self._found) == len(writes) or not self._matches.is_finished:
            self._last = self._found[-1]

    def run(self, write: PendingWrite) -> Result | None:
        """Compute a write, or return None if it needs another search. Raises DocumentError or NewMultikey.

        After a change, a result counts only if it changes a match, because the commit checks no other document.
        """
        if write.state is not self._state and not see_the_same(write.state, self._state, self._collection):
            return None
        if self._change is None:
            return self._run(write)
        if self._change.before is None:
            return None
        try:
            self._found = self._found_after(self._change, self._query_of(write))
            result = self._run(write)
        except DocumentError:
            return None
        change = result[1] if result is not None else None
        return result if change is not None and change.before is not None else None

    def apply(self, change: Change) -> None:
        """Let the following writes see a change."""
        self._change = change

    def _query_of(self, write: PendingWrite) -> Query:
        return write.modification.query._replace(collation=self._matches.collation)

    def _run(self, write: PendingWrite) -> Result | None:
        collation = self._matches.collation
        matches = self._query_of(write).compile_filter() if self._is_widened else self._matches.filter
        is_foreign = write.may_see_otherwise(self._searcher)  # then neither a match nor a lack of matches is certain
        if is_foreign and write.modification.query.sort and self._searcher.meter.has_model_values:
            return None  # nor is the order
        needs_test = self._is_widened or is_foreign
        found = next((one for one in each(self._found) if not needs_test or is_match(one, matches)), None)
        if found is None and (self._last is not None or is_foreign):
            return None
        effect = run_in(collation, write.effect_on, self._state, found, matches)
        change = change_of(self._collection, effect, validates=write.validates)
        return run_in(collation, write.modification.answer, effect), change

    def _found_after(self, change: Change, query: Query) -> list[Stored]:
        """Return the matches after a change. If its document still matches, it gets its new place in the order."""
        found = [stored for stored in self._found if stored.encoded_id != change.encoded_id]
        after = stored_after(change)
        if after is None or not is_match(after, self._matches.filter):
            return found
        if self._matches.expiry is not None and self._matches.expiry.has(after.document):
            return found
        if query.hint:  # only another search shows whether that index still has the document
            return []
        sort_key = query.compile_sort()

        def key(stored: Stored) -> Any:
            return sort_key(stored.document) if sort_key is not None else 0

        if self._last is None or not key(self._last) < key(after):
            insort_left(found, after, key=key)
        return found


def filter_beside_id(query: Query) -> Filter:
    """The filter to test on the document that a query names by its `_id`. Raises DocumentError."""
    return EVERYTHING if len(query.filter) == 1 and is_plain(query.filter) else query.compile_filter()


def is_match(stored: Stored, matches: Filter) -> bool:
    """Whether the document passes the filter."""
    return matches.matches(stored.seen_by(matches))


def stored_after(change: Change) -> Stored | None:
    """The document after a change that is not committed yet, or None if the change deletes it."""
    return Stored(change.bucket, change.encoded_id, Row(0, change.after.content)) if change.after is not None else None
