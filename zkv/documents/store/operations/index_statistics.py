"""Estimates the sizes of indexes for `collStats`, and reports their use for `$indexStats`."""

from datetime import UTC, datetime

from bson import Int64

from zkv.documents.store.catalogue.index_usage import IndexKey
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.indexes.mongodb_form import all_for_mongodb
from zkv.documents.store.indexes.unique_keys import put_entry
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.collection import ID_INDEX, Collection, Namespace
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import document_key
from zkv.documents.store.operations.collection_commands import list_indexes
from zkv.documents.store.reading.query_execution import Matches, Query


def index_sizes(state: StoreState, collection: Collection, documents: int) -> Steps[dict[str, int]]:
    """Estimate the bytes of each index from a sample of the first documents.

    The size of the index of `_id` is that of the documents' keys.
    """
    query = Query(limit=limits.SAMPLE_ROWS)
    sample = yield from Matches(state._replace(reads=None), collection.namespace, query).next_page(limits.SAMPLE_ROWS)
    sizes = dict.fromkeys([ID_INDEX, *(index.name for index in collection.ready_indexes)], 0)
    for stored in sample:
        bucket = stored.bucket
        sizes[ID_INDEX] += len(document_key(collection, bucket, stored.encoded_id))
        for index in collection.ready_indexes:
            values = entries_of(index, stored.document).values
            puts = (put_entry(collection.entry_prefix(bucket, index), index, one, stored.encoded_id) for one in values)
            sizes[index.name] += sum(len(put.key) + len(put.value) for put in puts)
    return {name: size * documents // max(len(sample), 1) for name, size in sizes.items()}


def index_stats(state: StoreState, namespace: Namespace) -> Steps[list[Document]]:
    """Build the documents of `$indexStats`. Only a gateway adds `accesses`, which counts its own clients' queries."""
    specs = all_for_mongodb((yield from list_indexes(state, namespace)))
    found: list[Document] = [{"name": spec["name"], "key": spec["key"], "spec": spec} for spec in specs]
    collection = yield from state.catalogue.find(namespace)
    if state.reads is None or collection is None:
        return found
    keys: dict[str, IndexKey] = {index.name: (collection.id, index.number) for index in collection.ready_indexes}
    uses = state.reads.uses
    since = datetime.fromtimestamp(uses.since_s, UTC).replace(tzinfo=None, microsecond=0)
    for one in found:
        one["host"] = state.reads.host
        one["accesses"] = {"ops": Int64(uses.count(keys.get(one["name"], namespace))), "since": since}
    return found
