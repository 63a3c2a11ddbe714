"""Counts documents, and reports the size of collections."""

from functools import partial

from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.capped.options import cap_of
from zkv.documents.store.capped.rows import read_totals
from zkv.documents.store.catalogue.expiry import Expiry, can_expire, read_expiry
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.copies import asks
from zkv.documents.store.copies.attempts import by_copy
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import COUNT, DOCUMENT, INDEXES
from zkv.documents.store.layout.moves import count_moves
from zkv.documents.store.layout.parallel import at_once
from zkv.documents.store.layout.piece_headers import size_of
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.index_statistics import index_sizes
from zkv.documents.store.planning.hints import is_id_hint
from zkv.documents.store.planning.plan import Plan
from zkv.documents.store.queries.form_matches import matches_of
from zkv.documents.store.reading.entry_tallies import can_count, count_entries
from zkv.documents.store.reading.expired_entries import expired_ids, leave_out_expired
from zkv.documents.store.reading.query_execution import Matches, Query
from zkv.documents.store.reading.read_consistency import at_one_moment
from zkv.documents.store.sources.dropped_collection_checks import ChangedCollection, OpenCollection, read_checked


def count(state: StoreState, namespace: Namespace, query: Query, matches: Matches | None = None) -> Steps[int]:
    """Count the documents that match: from the stored counts, from index entries alone, or else by reading them.

    `explain` passes `matches`, the run of the query without its sort, to see afterwards what was read.
    """
    found = (yield from _total(state, namespace)) if is_total(query) else None
    if found is None and matches is not None:
        found = yield from _by_plan(state, query, matches)
    elif found is None:
        matches = matches_of(state, namespace, query._replace(sort={}))
        found = yield from by_copy(matches, asks.count, _given, _by_plan(state, query, matches), counts=True)
    left = max(0, found - query.skip)
    return min(left, query.limit) if query.limit else left


def is_total(query: Query) -> bool:
    """Whether the query has no filter and no hint other than `_id`, so that the stored counts give its number."""
    return not query.filter and (not query.hint or is_id_hint(query.hint))


def collection_stats(state: StoreState, namespace: Namespace) -> Steps[Document]:
    """Build the reply of `collStats`. Sizes are estimated from a sample. An absent collection counts as empty."""
    documents = (yield from _total(state._replace(hides_expired=False), namespace)) or 0
    collection = yield from state.catalogue.current(namespace)
    average = (yield from _average_size(collection)) if collection is not None and documents else 0
    capped = (yield from _capped_stats(collection)) if collection is not None else {}
    indexes = collection.ready_indexes if collection is not None else ()
    sizes = (yield from index_sizes(state, collection, documents)) if collection is not None else {}
    return {
        "ns": str(namespace),
        "count": documents,
        "size": documents * average,
        "avgObjSize": average,
        "storageSize": documents * average,
        "nindexes": len(indexes) + (collection is not None),
        "indexSizes": sizes,
        "totalIndexSize": sum(sizes.values()),
        "totalSize": documents * average + sum(sizes.values()),
        "indexNames": ["_id_", *(index.name for index in indexes)] if collection is not None else [],
        "sharded": collection is not None and collection.shard_key is not None,
        **capped,
    }


def _capped_stats(collection: Collection) -> Steps[Document]:
    """The statistics about capping. A capped collection also reports its exact size, from its totals."""
    cap = cap_of(collection)
    if cap is None:
        return {"capped": False}
    return {
        "capped": True,
        "max": cap.documents,
        "maxSize": cap.size,
        "size": (yield from read_totals(collection)).size,
    }


def _given(found: int) -> Steps[int]:
    return at_once(lambda: found)


def _by_plan(state: StoreState, query: Query, matches: Matches) -> Steps[int]:
    """Count the matches with those that the query skips, at least up to its limit."""
    most = query.skip + query.limit if query.limit else None
    nothing: int | None = 0
    read = partial(_count_entries, state, matches, most)
    found = (
        None if matches.is_by_ids() else (yield from read_checked(state.catalogue, matches.namespace, read, nothing))
    )
    return query.skip + (yield from matches.at_one_moment(partial(_count_matches, matches))) if found is None else found


def _count_matches(matches: Matches) -> Steps[int]:
    found = 0
    while not matches.is_finished:
        found += len((yield from matches.next_page()))
    return found


def _count_entries(state: StoreState, matches: Matches, most: int | None, opened: OpenCollection) -> Steps[int | None]:
    """Count the matching documents by index entries alone. The count may stop once it has reached `most`.

    Returns None if the entries do not express the whole filter, if many documents have expired, or if
    a search has few documents to test.
    """
    plan = yield from matches.covered_plan(opened.collection)
    if plan is None:
        return None
    opened.indexes, opened.buckets = plan.indexes, matches.buckets or opened.buckets
    expiry = (yield from read_expiry(state, opened.collection)) if can_expire(state, opened.collection) else None
    read = partial(_entries_in, state, plan, opened, most, expiry)
    found = yield from at_one_moment(state, opened, read, lambda found: found is not None, guard=matches.guard(opened))
    opened.is_confirmed = False  # so the count begins again if the index has become multikey
    yield from opened.check()
    matches.keys_counted = opened.keys_examined
    return found


def _entries_in(
    state: StoreState, plan: Plan, opened: OpenCollection, most: int | None, expiry: Expiry | None
) -> Steps[int | None]:
    """Count the documents that have entries in the plan's scans. Counting may stop once it has reached `most`."""
    if expiry is not None:
        yield from leave_out_expired(state, opened, expiry)
        if opened.expired is None:
            return None
    elif opened.collection.placement and len(opened.buckets) > 1 and not state.is_at_one_moment:
        yield from count_moves(opened.collection)  # so the check notices a document that both of its rounds miss
    if can_count(state, opened, plan):
        return (yield from count_entries(state, opened, plan, most))
    sources = plan._replace(is_sorted=False).entries(opened, state.run_all)
    found = max((yield from state.run_all([source.count(most) for source in sources])))  # they count together
    return None if sources[0].has_guessed else found


def _total(state: StoreState, namespace: Namespace) -> Steps[int | None]:
    """Return the number of all documents, or None if only they show which of them have expired."""

    def read(opened: OpenCollection) -> Steps[int | None]:
        if can_expire(state, opened.collection):
            return _live_total(state, opened)
        return at_one_moment(state, opened, partial(_sum_of_counts, state, opened))

    return read_checked(state.catalogue, namespace, read, 0)


def _live_total(state: StoreState, opened: OpenCollection) -> Steps[int | None]:
    expiry = yield from read_expiry(state, opened.collection)

    def read() -> Steps[int | None]:
        expired = yield from expired_ids(state, opened, expiry)
        return None if expired is None else (yield from _sum_of_counts(state, opened)) - len(expired)

    return (yield from at_one_moment(state, opened, read)) if expiry.has_entries else None


def _sum_of_counts(state: StoreState, opened: OpenCollection) -> Steps[int]:
    collection = opened.collection
    counts = yield from state.run_all([_count_of(opened, bucket) for bucket in range(len(collection.roots))])
    if opened.collection.roots != collection.roots:
        raise ChangedCollection
    return collection.earlier_count + sum(counts)


def _count_of(opened: OpenCollection, bucket: int) -> Steps[int]:
    prefix = opened.collection.roots[bucket]
    rows = yield requests.read_rows([prefix + INDEXES, prefix + COUNT])
    yield from opened.confirm(bucket, rows[prefix + INDEXES])
    row = rows[prefix + COUNT]
    return int(row.value) if row is not None else 0


def _average_size(collection: Collection) -> Steps[int]:
    for prefix in collection.prefixes:
        start = prefix + DOCUMENT
        page = yield from requests.first_page(start, after_prefix(start), limit=limits.SAMPLE_ROWS)
        if page.rows:
            return sum(size_of(value) for _, _, value in page.rows) // len(page.rows)
    return 0
