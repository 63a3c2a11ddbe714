"""Makes the index entries and the counts of one collection fit its documents.

Each write requires the versions of its document and of the index row, as an index build does. While a unique entry was
missing, a second document can have taken its values. The document without the entry then moves to LOST_AND_FOUND,
or to such a collection in its tenant.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import count
from typing import Final

from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client.read_views.ranges import first_bytes, live_pages, take_snapshot
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps
from zkv.core.formats import tenants
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import Delete, Increment, Put, PutIf
from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.environment import Environment
from zkv.documents.scalars.types import shown
from zkv.documents.store.capped.options import cap_of
from zkv.documents.store.catalogue import due_records
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.catalogue import Catalogue, check, index_rows, name_rows
from zkv.documents.store.changes.copies import copy_rows
from zkv.documents.store.changes.descriptions import DELETE, describe
from zkv.documents.store.document_store import DocumentStore
from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.indexes.unique_keys import owner_of, put_entry
from zkv.documents.store.layout import keys as k
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import decode
from zkv.documents.store.layout.collection import Collection, Index, Namespace
from zkv.documents.store.layout.large_values import complete_content, piece_keys, read_pieces
from zkv.documents.store.layout.piece_headers import as_bytes, is_header
from zkv.documents.store.layout.placement import put_locator
from zkv.documents.store.layout.stored_documents import document_key
from zkv.documents.store.writing.row_operations import stored_entries
from zkv.documents.values.keys import decoded_key
from zkv.errors import NoSuchTenant, NotPossible
from zkv.lost_parts.capped import repair_order
from zkv.lost_parts.definitions import lost_name, span_of
from zkv.lost_parts.losses import Loss, Report, attempts, has_key

_Check = Callable[[Sequence[ScanRow]], Steps[list[bytes]]]  # repairs rows, and returns the keys to check again
_ROWS_AT_ONCE: Final = 100


class _Dropped(Exception):
    """A client has dropped the collection."""


def document_name(collection: object, key: bytes) -> str:
    """Name the document with this row key, for a report."""
    return f"the document {{ _id: {_id_in_words(_encoded_id(key))} }} of {collection}"


def _id_in_words(encoded: bytes) -> str:
    value = decoded_key(encoded)
    if value is None:
        return f"<encoded as {encoded.hex()}>"
    return repr(value) if isinstance(value, str) else shown(value)  # a terminal must get no control characters


def _encoded_id(key: bytes) -> bytes:
    return key.partition(k.SLASH + k.DOCUMENT)[2]


class CollectionRepair:
    """The repair of a collection that has its name and its index rows."""

    def __init__(
        self, collection: Collection, losses: Sequence[Loss], environment: Callable[[], Environment], report: Report
    ) -> None:
        self._collection = collection
        self._catalogue = Catalogue(environment, ALL_RIGHTS)
        self._store = DocumentStore(environment).keeping_timestamps()
        self._report = report
        self._listed: set[bytes] = set()
        self._added = 0
        own = [loss for loss in losses if loss.overlaps(*span_of(collection.id))]
        # If only documents are lost, those outside the ranges still have the right entries.
        self._only = own if all(map(self._is_among_documents, own)) else []

    def run(self) -> Steps[None]:
        """Delete incomplete documents and the entries that no document needs, add missing entries, and count."""
        with suppress(_Dropped, NoSuchTenant):
            yield from self._refresh()
            documents = [(loss.start, loss.end) for loss in self._only] or self._spans(k.DOCUMENT)
            yield from self._check_all(documents, self._add_entries)
            yield from self._check_all(self._spans(k.ENTRY, k.UNIQUE_ENTRY), self._delete_entries)
            if self._collection.placement or any(index.is_unique for index in self._collection.indexes):
                # A client that has deleted one of two duplicates meanwhile has deleted the entry of the other.
                yield from self._check_all(documents, self._add_entries)
            if self._added:
                self._report(f"Wrote {self._added} index entries of {self._collection.namespace} again.")
            for bucket in range(len(self._collection.prefixes)):
                yield from self._recount(bucket)
            if cap_of(self._collection) is not None:
                yield from repair_order(self._collection, self._report)

    def _is_among_documents(self, loss: Loss) -> bool:
        return any(start <= loss.start < loss.end <= end for start, end in self._spans(k.DOCUMENT))

    def _spans(self, *kinds: bytes) -> list[tuple[bytes, bytes]]:
        return [(prefix + kind, after_prefix(prefix + kind)) for prefix in self._collection.prefixes for kind in kinds]

    def _refresh(self) -> Steps[None]:
        found = yield from self._catalogue.follow(self._collection)
        if found is None:
            raise _Dropped
        self._collection = found

    def _check_all(self, spans: Sequence[tuple[bytes, bytes]], repair: _Check) -> Steps[None]:
        for start, end in spans:
            pages = live_pages(k.TABLE, start, end)
            while page := (yield from pages.next()):
                rows = [(key, version, as_bytes(value)) for key, version, value in page]
                for first in range(0, len(rows), _ROWS_AT_ONCE):
                    yield from self._check(rows[first : first + _ROWS_AT_ONCE], repair)

    def _check(self, rows: Sequence[ScanRow], repair: _Check) -> Steps[None]:
        for _ in attempts(str(self._collection.namespace)):
            if not (again := (yield from repair(rows))):
                return
            yield from self._refresh()
            rows = [(key, *row) for key, row in (yield from _read(again)).items()]

    def _write(self, document: bytes, version: int, operations: Sequence[AtomicOperation]) -> Steps[bool]:
        """Write if the document has this version, and the indexes are the known ones."""
        bucket = k.bucket_number_of(document)
        batch = [check(self._collection, bucket), CheckVersion(document, version), *operations]
        return (yield from requests.written([*batch, *copy_rows(batch)], in_parts=True)).failed is None

    def _entries(self, key: bytes, content: bytes, indexes: Sequence[Index]) -> dict[bytes, Put | PutIf]:
        """The puts of the entries that the document with this row needs, by their keys."""
        collection, encoded, document = self._collection, _encoded_id(key), decode(content)
        bucket = k.bucket_number_of(key)
        puts: list[Put | PutIf] = [put_locator(collection, bucket, encoded)] if collection.placement else []
        for index in indexes:
            prefix = collection.entry_prefix(bucket, index)
            puts += [put_entry(prefix, index, values, encoded) for values in sorted(stored_entries(index, document))]
        return {put.key: put for put in puts}

    def _delete_entries(self, entries: Sequence[ScanRow]) -> Steps[list[bytes]]:
        """Delete those of the entries that their documents do not need. They show which documents are lost."""
        collection, again = self._collection, []
        by_document: dict[bytes, list[Delete]] = {}
        for entry, version, value in entries:
            if entry.partition(k.SLASH)[2].startswith(k.STAMP):  # it names no document
                continue
            key = yield from self._document_of(entry, value)
            if not self._only or has_key(self._only, key):
                by_document.setdefault(key, []).append(Delete(entry, version))
        documents = yield from _read([*by_document])
        for key, deletions in by_document.items():
            row = documents.get(key)
            content = (yield from _content(key, row.value)) if row else None
            needed = self._entries(key, content, collection.indexes) if content else {}
            if not (extra := [one for one in deletions if one.key not in needed]):
                continue
            if not (yield from self._write(key, row.version if row else 0, extra)):
                again += [one.key for one in extra]
            elif row is None and _encoded_id(key) not in self._listed:
                self._listed.add(_encoded_id(key))
                self._report(f"Deleted the index entries of {document_name(collection.namespace, key)}: it is lost.")
        return again

    def _document_of(self, entry: bytes, value: bytes) -> Steps[bytes]:
        """The key of the document that an entry or a locator names. A move of the document writes both again."""
        collection = self._collection
        if k.is_locator(entry):
            return document_key(collection, value[0], entry.partition(k.SLASH + k.LOCATOR)[2])
        encoded, index = owner_of(entry, value), collection.index_numbered(k.index_number_of(entry))
        if not collection.placement:
            return document_key(collection, collection.bucket(encoded), encoded)
        if index is None or not collection.is_global(index):
            return document_key(collection, k.bucket_number_of(entry), encoded)
        keys = [document_key(collection, bucket, encoded) for bucket in range(len(collection.prefixes))]
        stored = yield from _read(keys)  # its locator can be lost
        return max(keys, key=lambda key: (key in stored, has_key(self._only, key)))

    def _add_entries(self, documents: Sequence[ScanRow]) -> Steps[list[bytes]]:
        """Add the missing entries of ready indexes. The builds of the others begin again."""
        ready = [index for index in self._collection.indexes if index.is_ready]
        needed: dict[ScanRow, dict[bytes, Put | PutIf]] = {}
        again = []
        for key, version, value in documents:
            content = yield from _content(key, value)
            if content is None:
                yield from self._delete_incomplete(key, version, value)
            if content is None or (yield from self._mark_multikey(content)):
                again.append(key)
            else:
                needed[key, version, value] = self._entries(key, content, ready)
        stored = yield from _read([entry for puts in needed.values() for entry in puts])
        records = due_records.of_restored(self._collection)  # the upkeep can have found the TTL index empty
        for (key, version, value), puts in needed.items():
            taken = [(one, *stored[one]) for one in puts if one in stored and stored[one].value != puts[one].value]
            missing = [put for entry, put in puts.items() if entry not in stored]
            if taken:
                yield from self._resolve_duplicate((key, version, value), taken[0])
                again.append(key)
            elif not missing or (yield from self._write(key, version, [*missing, *records])):
                self._added += len(missing)
            else:
                again.append(key)
        return again

    def _mark_multikey(self, content: bytes) -> Steps[bool]:
        """Try to add the marks that an outdated index row lacks for this document. Returns whether it lacked any."""
        document, indexes = decode(content), self._collection.indexes
        marked = tuple([(one.is_ready and entries_of(one, document).needed_index(one)) or one for one in indexes])
        if marked != indexes:
            yield from self._catalogue.change_indexes(self._collection, marked)
        return marked != indexes

    def _delete_incomplete(self, key: bytes, version: int, header: bytes) -> Steps[None]:
        if (yield from self._write(key, version, [*map(Delete, [key, *piece_keys(key, header)])])):
            self._report(f"Deleted {document_name(self._collection.namespace, key)}: part of its data was lost.")

    def _resolve_duplicate(self, row: ScanRow, entry: ScanRow) -> Steps[None]:
        """Delete a unique entry that names another document, or move this document away if the other needs it."""
        collection, (key, version, value) = self._collection, row
        if (yield from self._delete_entries([entry])) or (content := (yield from _content(key, value))) is None:
            return
        is_taken = CheckVersion(entry[0], entry[1])
        if not (yield from self._write(key, version, [is_taken])):
            return
        target = yield from self._keep_copy(_encoded_id(key), content)
        puts = self._entries(key, content, collection.indexes)
        stored = yield from _read([*puts])
        root = collection.roots[k.bucket_number_of(key)]
        operations: list[AtomicOperation] = [
            is_taken,
            Put(root + k.DESCRIPTION, describe(DELETE, decode(content)["_id"])),
            *map(Delete, [key, *(piece_keys(key, value) if is_header(value) else ())]),
            *[Delete(one, found.version) for one, found in stored.items() if found.value == puts[one].value],
            Increment(root + k.COUNT, -1),
        ]
        if (yield from self._write(key, version, operations)):
            name = document_name(collection.namespace, key)
            self._report(f"Moved {name} to {target}: another document has the same values in a unique index.")

    def _keep_copy(self, encoded: bytes, content: bytes) -> Steps[Namespace]:
        """Store a document in the first collection of duplicates in which no other one has its `_id`."""
        collection, store, numbers = self._collection, self._store, count(1)
        owner = tenants.tenant_of(collection.namespace.database)
        if owner is not None:  # a newer tenant of this name must not get the document
            store = store.in_tenant(Tenant(*owner, tenants.id_in(collection.id)))
        lost = lost_name(collection.id, None if owner is None else collection.namespace.database)
        while True:
            name = lost._replace(collection=f"{lost.collection}.duplicates{next(numbers)}")
            target = yield from store._state.catalogue.find_or_create(name)
            reply = yield from store.insert(name, [content])
            key = document_key(target, target.bucket(encoded), encoded)
            if (row := (yield from _read([key])).get(key)) is None:
                raise NotPossible(f"{name} has not stored a duplicate: {reply}", advice="delete that document")
            if (yield from complete_content(key, row.value)) == content:
                return name

    def _recount(self, bucket: int) -> Steps[None]:
        """Add what the count lacks on a snapshot. Clients change it together with documents, so its error stays.

        The write changes the index rows, so of two concurrent repairs only one adds the difference.
        """
        for _ in attempts(str(self._collection.namespace)):
            yield from self._refresh()
            collection, documents = self._collection, 0
            prefix, key = collection.prefixes[bucket], collection.roots[bucket] + k.COUNT
            snapshot = yield from take_snapshot(k.TABLE, collection.id)
            pages = snapshot.pages(prefix + k.DOCUMENT)
            while page := (yield from pages.next()):
                documents += len(page)
            counts = yield from snapshot.read([prefix + k.COUNT, key])
            yield from snapshot.close()
            lacking = documents - sum([int(first_bytes(value)) for _, value in counts.values()])
            if not lacking and (key in counts or not documents):
                return
            operations = [*index_rows(collection), *name_rows(collection), Increment(key, lacking)]
            if (yield from requests.written(operations)).failed is None:
                self._report(f"Corrected the number of documents of {collection.namespace} by {lacking:+}.")
                return


def _read(keys: Sequence[bytes]) -> Steps[dict[bytes, Row]]:
    rows = yield from requests.read_many_rows(keys, limits.READ_ROWS)
    return {key: row for key, row in rows.items() if row is not None}


def _content(key: bytes, value: bytes) -> Steps[bytes | None]:
    """The document in a row. None: it lacks a piece, or the row has changed."""
    return (yield from read_pieces(key, value)) if is_header(value) else value
