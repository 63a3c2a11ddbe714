"""Counts documents, and reports the size of collections."""

from collections.abc import Sequence
from functools import partial

from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store import limits, requests
from zkv.documents.store.bson_codec import Document
from zkv.documents.store.catalogue import is_current
from zkv.documents.store.collection import Collection, Namespace
from zkv.documents.store.keys import COUNT, DOCUMENT, INDEXES
from zkv.documents.store.large_values import size_of
from zkv.documents.store.reading.matches import Matches, Query
from zkv.documents.store.reading.plans import make_plan
from zkv.documents.store.reading.sources import ChangedCollection, IndexSource, check_indexes
from zkv.documents.store.requests import Steps
from zkv.documents.store.state import StoreState, attempts
from zkv.errors import NoSuchTable


def count(state: StoreState, namespace: Namespace, query: Query) -> Steps[int]:
    """The number of documents that match. Without a filter, it is known without reading any of them."""
    if not query.filter:
        found = yield from _total(state, namespace)
        left = max(0, found - query.skip)
        return min(left, query.limit) if query.limit else left
    if not query.skip and not query.limit:
        entries = yield from _count_entries(state, namespace, query)
        if entries is not None:
            return entries
    matches = Matches(state, namespace, query)
    found = 0
    while not matches.is_finished:
        found += len((yield from matches.next_page(limits.PAGE_ROWS)))
    return found


def collection_stats(state: StoreState, namespace: Namespace) -> Steps[Document]:
    """The statistics of a collection. The sizes are estimates from a sample of the documents."""
    documents = yield from _total(state, namespace)
    collection = yield from state.catalogue.find(namespace)
    average = (yield from _average_size(collection)) if collection is not None and documents else 0
    indexes = collection.indexes if collection is not None else ()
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


def _count_entries(state: StoreState, namespace: Namespace, query: Query) -> Steps[int | None]:
    """Count by the entries of an index alone; None if none expresses the filter completely."""
    for _ in attempts():
        collection = yield from state.catalogue.find(namespace)
        if collection is None:
            return 0
        plan = make_plan(collection, query.filter, {}, query.hint, query.collation)
        if plan.by_index is None or not plan.is_exact:
            return None
        found = 0
        try:
            for bucket in range(len(collection.prefixes)):
                source = IndexSource(collection, bucket, plan.by_index, plan.ranges, state.run_all)
                found += yield from _entries_in(source)
                yield from check_indexes(collection, [bucket])
            return found
        except (ChangedCollection, NoSuchTable):
            state.catalogue.forget(namespace)
    return None


def _entries_in(source: IndexSource) -> Steps[int]:
    found = 0
    while not source.is_finished:
        found += len((yield from source.next_ids(limits.PAGE_ROWS)))
    return found


def _read(keys: Sequence[bytes]) -> Steps[dict[bytes, Row | None]]:
    rows: dict[bytes, Row | None] = yield requests.read_rows(keys)
    return rows


def _total(state: StoreState, namespace: Namespace) -> Steps[int]:
    for _ in attempts():
        collection = yield from state.catalogue.find(namespace)
        if collection is None:
            return 0
        prefixes = collection.prefixes
        keys = [prefix + kind for prefix in prefixes for kind in (INDEXES, COUNT)]
        rows = yield from requests.if_table(partial(_read, keys), dict.fromkeys(keys))
        if all(is_current(collection, bucket, rows[prefix + INDEXES]) for bucket, prefix in enumerate(prefixes)):
            counts = [rows[prefix + COUNT] for prefix in prefixes]
            return sum(int(row.value) for row in counts if row is not None)
        state.catalogue.forget(namespace)
    return 0


def _average_size(collection: Collection) -> Steps[int]:
    for prefix in collection.prefixes:
        start = prefix + DOCUMENT
        page = yield requests.scan_page(start, after_prefix(start), limit=limits.SAMPLE_ROWS)
        if page.rows:
            return sum(size_of(value) for _, _, value in page.rows) // len(page.rows)
    return 0
