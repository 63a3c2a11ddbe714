"""Creates and drops indexes while other clients write.

A new index first appears in the index rows as not ready. From then on, every write maintains it, since a write requires
the present index rows. Then the entries of the documents that were there before are added, each on condition that the
document has not changed. Only then do queries use the index.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import Put, PutIf
from zkv.documents.errors import Code, DocumentError
from zkv.documents.store import limits, requests
from zkv.documents.store.bson_codec import Document
from zkv.documents.store.collection import ID_INDEX, Collection, Index, Namespace
from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.indexes.specs import new_indexes
from zkv.documents.store.keys import CATALOGUE_GARBAGE
from zkv.documents.store.reading.large_documents import complete_some
from zkv.documents.store.reading.sources import BucketSource, ChangedCollection, KeyRange
from zkv.documents.store.requests import Steps
from zkv.documents.store.state import StoreState, attempts
from zkv.documents.store.stored_documents import Stored, document_key
from zkv.documents.store.writing.changes import NewMultikey, duplicate, entry_key, put_entry
from zkv.documents.store.writing.commits import commit, mark_multikey


def create_indexes(state: StoreState, namespace: Namespace, specs: Sequence[Mapping[str, Any]]) -> Steps[Document]:
    """Create the indexes that do not exist yet, and wait until they are ready."""
    is_new = (yield from state.catalogue.find(namespace)) is None
    for _ in attempts():
        collection = yield from state.catalogue.find_or_create(namespace)
        added = new_indexes(collection, specs)
        before = len(collection.indexes) + 1
        if not added and all(index.is_ready for index in collection.indexes):
            return {"numIndexesBefore": before, "numIndexesAfter": before, "note": "all indexes already exist"}
        next_index = collection.next_index + len(added)
        if (yield from state.catalogue.change_indexes(collection, [*collection.indexes, *added], next_index)):
            break
    collection = yield from state.catalogue.find_or_create(namespace)
    for index in collection.indexes:
        if not index.is_ready:
            yield from _build(state, namespace, index)
    return {
        "numIndexesBefore": before,
        "numIndexesAfter": before + len(added),
        **({"createdCollectionAutomatically": True} if is_new else {}),
    }


def drop_indexes(state: StoreState, namespace: Namespace, wanted: object) -> Steps[int]:
    """Drop indexes by name, by fields, or all of them (`*`). Returns the number of indexes before."""
    for _ in attempts():
        collection = yield from state.catalogue.find(namespace)
        if collection is None:
            raise DocumentError(f"ns not found {namespace}", Code.NamespaceNotFound)
        dropped = _chosen(collection, wanted)
        if not dropped or (yield from _remove(state, collection, dropped)):
            return len(collection.indexes) + 1
    return 0


def _chosen(collection: Collection, wanted: object) -> list[Index]:
    """The indexes to drop. Raises DocumentError if one does not exist."""
    if wanted == "*":
        return list(collection.indexes)
    chosen: list[Index] = []
    for one in wanted if isinstance(wanted, list) else [wanted]:
        if one == ID_INDEX or one == {"_id": 1}:
            raise DocumentError("cannot drop _id index", Code.InvalidOptions)
        found = [index for index in collection.indexes if one in (index.name, index.key_pattern)]
        if not found:
            raise DocumentError(f"index not found with name [{one}]", Code.IndexNotFound)
        chosen += found
    return chosen


def _remove(state: StoreState, collection: Collection, dropped: Sequence[Index]) -> Steps[bool]:
    """Drop the indexes. Their entries become garbage in the same commit."""
    kept = [index for index in collection.indexes if index not in dropped]
    prefixes = [prefix + index.prefix for index in dropped for prefix in collection.prefixes]
    garbage = [Put(CATALOGUE_GARBAGE + prefix, b"") for prefix in prefixes]
    return (yield from state.catalogue.change_indexes(collection, kept, garbage=garbage))


def _build(state: StoreState, namespace: Namespace, index: Index) -> Steps[None]:
    """Add the entries of all documents, then let queries use the index."""
    collection = yield from state.catalogue.find(namespace)
    try:
        for bucket in range(len(collection.prefixes) if collection is not None else 0):
            yield from _build_bucket(state, namespace, index.number, bucket)
    except DocumentError:
        yield from _abandon(state, namespace, index.number)
        raise
    for _ in attempts():
        collection = yield from state.catalogue.find(namespace)
        if collection is None or index.number not in [one.number for one in collection.indexes]:
            raise DocumentError(f"the index {index.name} was dropped while it was built", Code.IndexNotFound)
        indexes = [one._replace(is_ready=one.is_ready or one.number == index.number) for one in collection.indexes]
        if (yield from state.catalogue.change_indexes(collection, indexes)):
            return


def _abandon(state: StoreState, namespace: Namespace, number: int) -> Steps[None]:
    """Drop an index that cannot be built."""
    for _ in attempts():
        collection = yield from state.catalogue.find(namespace)
        dropped = [index for index in collection.indexes if index.number == number] if collection is not None else []
        if collection is None or not dropped or (yield from _remove(state, collection, dropped)):
            return


def _build_bucket(state: StoreState, namespace: Namespace, number: int, bucket: int) -> Steps[None]:
    """Add the entries of the documents of a bucket, page by page."""
    after = b""
    while True:
        collection = yield from state.catalogue.find(namespace)
        index = next((one for one in collection.indexes if one.number == number), None) if collection else None
        if collection is None or index is None:
            return
        source = BucketSource(collection, bucket, KeyRange(after), reverse=False)
        try:
            page, unread = yield from complete_some(collection, (yield from source.next_page(limits.BUILD_PAGE_ROWS)))
            done = yield from _add_entries(state, collection, index, page)
        except NewMultikey as found:
            yield from mark_multikey(state, collection, found)
            continue
        except ChangedCollection:
            state.catalogue.forget(namespace)
            continue
        if done:
            after = page[done - 1].encoded_id + b"\0"
        elif source.is_finished and not page and not unread:
            return


def _add_entries(state: StoreState, collection: Collection, index: Index, page: Sequence[Stored]) -> Steps[int]:
    """Add the entries of as many documents as fit into one log entry. Returns how many; 0: read the page again."""
    present = (yield from _unique_entries(collection, index, page)) if index.is_unique else {}
    operations: list[AtomicOperation] = []
    done = 0
    for stored in page:
        entries = entries_of(index, stored.document)
        if entries.is_multikey and not index.is_multikey:
            raise NewMultikey(index)
        part: list[AtomicOperation] = [
            CheckVersion(document_key(collection, stored.bucket, stored.encoded_id), stored.row.version)
        ]
        for values in sorted(entries.values):
            entry = put_entry(collection, stored.bucket, index, values, stored.encoded_id)
            if entry.key not in present:
                part.append(entry)
            elif present[entry.key] != stored.encoded_id:
                raise duplicate(collection, entry.key, stored.document)
        if operations and len(operations) + len(part) > limits.WRITE_OPERATIONS:
            break
        operations += part
        present |= {entry.key: stored.encoded_id for entry in part[1:] if isinstance(entry, PutIf)}
        done += 1
    if not operations:
        return done
    failed = yield from commit(state, collection, [page[0].bucket], operations)
    return done if failed is None else 0


def _unique_entries(collection: Collection, index: Index, page: Sequence[Stored]) -> Steps[dict[bytes, bytes]]:
    """The entries that exist for the values of these documents: the key, and the encoded `_id` of the owner."""
    keys = [
        entry_key(collection, stored.bucket, index, values, stored.encoded_id)
        for stored in page
        for values in entries_of(index, stored.document).values
    ]
    present: dict[bytes, bytes] = {}
    for start in range(0, len(keys), limits.READ_ROWS):
        rows = yield requests.read_rows(keys[start : start + limits.READ_ROWS])
        present |= {key: row.value for key, row in rows.items() if row is not None}
    return present
