"""Runs consecutive statements of one command in memory, each on the documents that its `_id` or its index names."""

from collections.abc import Sequence
from typing import NamedTuple

from zkv.core.shard.atomic_batch import CheckRange
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.collation import Collation
from zkv.documents.collation.scopes import run_in
from zkv.documents.errors import LIMITS_OF_PYTHON, DocumentError
from zkv.documents.meter import tick
from zkv.documents.query import Filter
from zkv.documents.store.capped.options import cap_of
from zkv.documents.store.catalogue.expiry import Expiry, can_expire, read_expiry
from zkv.documents.store.catalogue.forms import Form
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.indexes.unique_keys import duplicate
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, Index
from zkv.documents.store.layout.placement import named_bucket
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.queries.form_matches import FormMatches, matches_of
from zkv.documents.store.sources.sources import KeyRange, Scan
from zkv.documents.store.writing.batch_rows import BATCH_ROWS, BatchRows, Condition, EntryRange, Lookup, Unread
from zkv.documents.store.writing.commit_room import CommitRoom
from zkv.documents.store.writing.pending_documents import Result, filter_beside_id, is_match
from zkv.documents.store.writing.pending_writes import PendingWrite
from zkv.documents.store.writing.row_operations import Change, change_of
from zkv.documents.values import is_exact


class _Search(NamedTuple):
    lookup: Lookup
    filter: Filter
    collation: Collation | None = None
    indexes: Sequence[Index] = ()


class BatchDocuments:
    """The documents for `writes`, which are the given writes up to the first one that needs a query of its own.

    Invariant: if the changes commit with `conditions`, each write has the outcome that it would have had alone at the
    moment of that commit, after the writes before it. A write runs alone if it meets an expired document, or if the
    caller's form could find a document in another place.
    """

    def __init__(self, state: StoreState, collection: Collection, writes: Sequence[PendingWrite]) -> None:
        self._state = state
        self._collection = collection
        self._is_capped = cap_of(collection) is not None
        self._rows = BatchRows(collection)
        self._room = CommitRoom(collection)
        self._conditions: list[Condition] = []
        self._expiry: Expiry | None = None
        self._searches: dict[PendingWrite, _Search] = {}
        places = 0
        for write in writes:
            if places >= BATCH_ROWS or (search := _search_of(state, collection, write)) is None:
                break
            self._searches[write] = search
            places += len(search.lookup.ids) + len(search.lookup.entries) + len(search.lookup.ranges)
        self.writes = list(self._searches)

    def read(self) -> Steps[None]:
        """Read the index entries and the documents. Raises ChangedCollection."""
        if can_expire(self._state, self._collection):
            self._expiry = yield from read_expiry(self._state, self._collection)
        count = yield from self._rows.read([search.lookup for search in self._searches.values()], self._state.run_all)
        if self._state.reads is not None and any(write.shape is not None for write in self.writes):
            self._state.reads.documents += count

    def run(self, write: PendingWrite) -> Result | None:
        """Compute a write, or return None if it needs a later commit. Raises DocumentError or NewMultikey."""
        conditions: list[Condition] = []
        try:
            answer, change = run_in(self._searches[write].collation, self._run, write, conditions)
        except Unread:
            return None
        except DocumentError:
            if self._takes(None, conditions):
                raise
            return None
        return (answer, change) if self._takes(change, conditions) else None

    def apply(self, change: Change) -> None:
        """Let the following writes see a change."""
        self._rows.apply(change)

    def conditions(self, changes: Sequence[Change]) -> list[Condition]:
        """The conditions to commit with these changes. A transaction needs none, because it checks all its reads.

        A changed document has its condition in its write. A commit in parts would move that write up to an earlier
        condition on its key, and so before its description.
        """
        if self._state.transaction is not None:
            return []
        return _without(list(dict.fromkeys(self._conditions)), {change.key for change in changes})

    def count_queries(self, writes: Sequence[PendingWrite]) -> None:
        """Add the searches of these ended writes to the statistics of the command."""
        for write in writes:
            if write.shape is not None and self._state.reads is not None:
                search = self._searches[write]
                self._state.reads.add_query(self._collection, search.indexes, is_by_id=bool(search.lookup.ids))

    def _run(self, write: PendingWrite, conditions: list[Condition]) -> Result:
        rows, search = self._rows, self._searches[write]
        candidates = map(self._require_live, rows.candidates(search.lookup, conditions))
        found = next((one for one in candidates if is_match(one, search.filter)), None)
        if found is None and write.shape is None and _has_other_ids(write.form, self._collection):
            raise Unread
        if found is not None:  # any match will do, so the other rows do not matter
            conditions[:] = rows.unchanged(rows.key_of(found.encoded_id))
            if self._expiry is not None:
                self._expiry.require_live_in(write.form, [found])
        effect = write.effect_on(self._state, found, search.filter)
        if (
            write.shape is None
            and found is None
            and effect.after is not None
            and rows.has(key := rows.key_of(write.target))
        ):
            raise duplicate(self._collection, key, effect.after.document)
        change = change_of(self._collection, effect, validates=write.validates)
        if change is not None and change.departure is not None:
            raise Unread
        if change is not None and change.after is not None and any(map(rows.has, change.new_keys)):
            raise duplicate(self._collection, self._first_taken(change, conditions), change.after.document)
        return write.modification.answer(effect), change

    def _require_live(self, stored: Stored) -> Stored:
        if self._expiry is not None and self._expiry.has(stored.document):
            raise Unread
        return stored

    def _first_taken(self, change: Change, conditions: list[Condition]) -> bytes:
        """Return the first new key that is known to exist, on condition that those before it do not. Raises Unread."""
        if self._state.transaction is not None or self._expiry is not None or change.searches:
            raise Unread
        keys = change.new_keys
        place = [self._rows.has(key) for key in keys].index(True)
        conditions += [condition for key in keys[: place + 1] for condition in self._rows.unchanged(key)]
        return keys[place]

    def _takes(self, change: Change | None, conditions: list[Condition]) -> bool:
        """Whether the commit can have a further write with this change. If so, it gets the write's conditions."""
        if change is None and self._is_capped:  # an earlier write may evict the document
            return False
        if change is not None:
            if change.after is not None and len(change.after.content) > limits.ROW_BYTES:
                return False
            conditions = _without(conditions, {change.key, *change.new_keys})
        if not self._room.takes(change, len(conditions)):
            return False
        self._conditions += conditions
        return True


def _without(conditions: list[Condition], keys: set[bytes]) -> list[Condition]:
    return [one for one in conditions if isinstance(one, CheckRange) or one.key not in keys]


def _has_other_ids(form: Form | None, collection: Collection) -> bool:
    """Whether a document can have a wanted `_id` only in this form, and so lie under another key."""
    return form is not None and (form.ids_need_plan or (form.reads_text_ids and collection.may_have_text_id))


def _search_of(state: StoreState, collection: Collection, write: PendingWrite) -> _Search | None:
    """Plan the search of a write, or return None if it needs a query of its own, which also reports what is invalid."""
    tick()
    query = write.modification.query
    try:
        if write.shape is None:
            by_id = Lookup([write.target], bucket=named_bucket(collection, query.filter))
            return _Search(by_id, filter_beside_id(query)) if collection.collation is None else None
        if query.sort:
            return None
        matches = matches_of(state, collection.namespace, query)
        plan = matches.plans_for(collection)[0]
        lookup = _lookup_of(collection, plan, matches.buckets or range(len(collection.prefixes)))
        if lookup is not None and isinstance(matches, FormMatches):
            guards = matches.guarded_entries(collection, plan)
            lookup = None if guards is None else lookup._replace(guards=[EntryRange(*one) for one in guards])
        return _Search(lookup, matches.filter, matches.collation, plan.indexes) if lookup is not None else None
    except (DocumentError, *LIMITS_OF_PYTHON):
        return None


def _lookup_of(collection: Collection, plan: Plan, buckets: Sequence[int]) -> Lookup | None:
    """The lookup for a plan that reads a few `_id`s or a few ranges of one ordinary index, and otherwise None."""
    if plan.reader is not None or plan.parts or len(plan.scans) > 1:
        return None
    only = buckets[0] if len(buckets) == 1 else None
    if not plan.scans:
        return (
            Lookup(plan.ids, bucket=only) if plan.ids is not None and len(plan.ids) <= limits.RANGES_AT_ONCE else None
        )
    index, ranges = plan.scans[0].by, plan.scans[0].ranges
    if index.kind or len(ranges) > limits.RANGES_AT_ONCE:
        return None
    prefixes = dict.fromkeys(collection.entry_prefix(bucket, index) for bucket in buckets)
    if index.is_unique and all(_is_one_entry(index, one) for one in ranges):
        return Lookup(entries=[prefix + low for prefix in prefixes for low, _ in ranges], bucket=only)
    return Lookup(ranges=[_in_index(prefix, one) for prefix in prefixes for one in ranges], bucket=only)


def _in_index(prefix: bytes, values: KeyRange) -> EntryRange:
    return EntryRange(prefix + values.low, prefix + values.high if values.high else after_prefix(prefix))


def _is_one_entry(index: Index, values: KeyRange) -> bool:
    """Whether the range fixes the whole value of each field of the index."""
    if values.high != values.low + b"\xff" or not is_exact(values.high):
        return False
    return bool(Scan(index, (), skipped_fields=len(index.fields) - 1).order_part(values.low))
