"""Counts documents, and reports the size of collections."""

from functools import partial

from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store import limits, requests
from zkv.documents.store.bson_codec import Document
from zkv.documents.store.collection import Collection, Namespace
from zkv.documents.store.headers import size_of
from zkv.documents.store.keys import COUNT, DOCUMENT, INDEXES
from zkv.documents.store.reading.matches import Matches, Query
from zkv.documents.store.reading.moments import at_one_moment
from zkv.documents.store.reading.open_collection import OpenCollection, read_checked
from zkv.documents.store.reading.plan import Plan
from zkv.documents.store.reading.sources import IndexSource
from zkv.documents.store.requests import Steps
from zkv.documents.store.state import StoreState


def count(state: StoreState, namespace: Namespace, query: Query) -> Steps[int]:
    """The number of documents that match. Without a filter, it is known without reading any of them."""
    if not query.filter:
        found = yield from _total(state, namespace, query)
        left = max(0, found - query.skip)
        return min(left, query.limit) if query.limit else left
    matches = Matches(state, namespace, query._replace(sort={}))
    if not query.skip and not query.limit:
        nothing: int | None = 0
        entries = yield from read_checked(state.catalogue, namespace, partial(_count_entries, state, matches), nothing)
        if entries is not None:
            return entries
    return (yield from matches.at_one_moment(partial(_count_matches, matches)))


def collection_stats(state: StoreState, namespace: Namespace) -> Steps[Document]:
    """The statistics of a collection. The sizes are estimates from a sample of the documents."""
    documents = yield from _total(state, namespace, Query())
    collection = yield from state.catalogue.current(namespace)
    average = (yield from _average_size(collection)) if collection is not None and documents else 0
    indexes = collection.ready_indexes if collection is not None else ()
    return {
        "ns": str(namespace),
        "count": documents,
        "size": documents * average,
        "avgObjSize": average,
        "storageSize": documents * average,
        "nindexes": len(indexes) + (collection is not None),
        "indexNames": ["_id_", *(index.name for index in indexes)] if collection is not None else [],
        "sharded": collection is not None and collection.is_sharded,
    }


def _count_matches(matches: Matches) -> Steps[int]:
    found = 0
    while not matches.is_finished:
        found += len((yield from matches.next_page()))
    return found


def _count_entries(state: StoreState, matches: Matches, opened: OpenCollection) -> Steps[int | None]:
    """Count by the entries of an index alone; None if none expresses the filter completely."""
    plan = matches.plan_for(opened.collection)
    if not plan.scans or not plan.is_exact:
        return None
    opened.indexes = plan.indexes
    found = yield from at_one_moment(state, opened, partial(_entries_in, state, plan, opened), ())
    yield from opened.check()
    return found


def _entries_in(state: StoreState, plan: Plan, opened: OpenCollection) -> Steps[int]:
    buckets = range(len(opened.collection.prefixes))
    counts = [IndexSource(opened, bucket, plan.scans, state.run_all).count() for bucket in buckets]
    return sum((yield from state.run_all(counts)))


def _total(state: StoreState, namespace: Namespace, query: Query) -> Steps[int]:
    def read(opened: OpenCollection) -> Steps[int]:
        if query.hint:
            Matches(state, namespace, query).plan_for(opened.collection)  # raises if there is no such index
        return at_one_moment(state, opened, partial(_sum_of_counts, state, opened), (COUNT,))

    return read_checked(state.catalogue, namespace, read, 0)


def _sum_of_counts(state: StoreState, opened: OpenCollection) -> Steps[int]:
    buckets = range(len(opened.collection.prefixes))
    return sum((yield from state.run_all([_count_of(opened, bucket) for bucket in buckets])))


def _count_of(opened: OpenCollection, bucket: int) -> Steps[int]:
    prefix = opened.collection.prefixes[bucket]
    rows = yield requests.read_rows([prefix + INDEXES, prefix + COUNT])
    yield from opened.confirm(bucket, rows[prefix + INDEXES])
    row = rows[prefix + COUNT]
    return int(row.value) if row is not None else 0


def _average_size(collection: Collection) -> Steps[int]:
    for prefix in collection.prefixes:
        start = prefix + DOCUMENT
        page = yield requests.scan_page(start, after_prefix(start), limit=limits.SAMPLE_ROWS)
        if page.rows:
            return sum(size_of(value) for _, _, value in page.rows) // len(page.rows)
    return 0
