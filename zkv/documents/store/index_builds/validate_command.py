"""Checks a collection on one snapshot, as `validate` does: its documents, their number, and its ready indexes."""

from collections.abc import Set
from contextlib import suppress
from typing import Final

from zkv.core.client.transactions.snapshot_requests import SnapshotRequest
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.errors import Code, DocumentError
from zkv.documents.meter import each, tick
from zkv.documents.store.catalogue.index_library_versions import warning_of
from zkv.documents.store.catalogue.state import StoreState, attempts
from zkv.documents.store.catalogue.validators import require_valid
from zkv.documents.store.index_builds.entry_comparison import Differences, Entry
from zkv.documents.store.indexes.entries import entries_of
from zkv.documents.store.indexes.unique_keys import put_entry
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import Document, decode
from zkv.documents.store.layout.collection import ID_INDEX, Collection, Index, Namespace
from zkv.documents.store.layout.id_field import encoded_id
from zkv.documents.store.layout.keys import (
    COUNT,
    DOCUMENT,
    ENTRY,
    PIECE,
    TABLE,
    UNIQUE_ENTRY,
    bucket_number_of,
    index_number_of,
    is_locator,
    kind_of,
)
from zkv.documents.store.layout.large_values import piece_keys, read_pieces
from zkv.documents.store.layout.piece_headers import is_header
from zkv.documents.store.layout.placement import LOST_KEY, bucket_of_document, put_locator
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import document_key
from zkv.documents.store.reading.snapshot_rows import SnapshotRows
from zkv.errors import SnapshotGone
from zkv.limits import SCAN_PAGE_ROWS_MAX

_LOST_SNAPSHOTS_MAX: Final = 3  # a node that ends takes its part of a snapshot with it
_LOCATORS: Final = 0  # their number as an index
_LISTED_MAX: Final = 100  # of each list in the reply


def validate(state: StoreState, namespace: Namespace) -> Steps[Document]:
    """Check a collection, and return the fields of MongoDB's reply. Raises DocumentError.

    If an index differs from the documents, a second pass names some of the differing entries.
    """
    check = yield from _checked(state, namespace, frozenset())
    if suspects := check.differences.suspects():
        check = yield from _checked(state, namespace, suspects)
    return check.report()


def _checked(state: StoreState, namespace: Namespace, suspects: Set[int]) -> Steps["_Check"]:
    for _ in range(_LOST_SNAPSHOTS_MAX):
        with suppress(SnapshotGone):
            return (yield from _one_pass(state, namespace, suspects))
    return (yield from _one_pass(state, namespace, suspects))


def _one_pass(state: StoreState, namespace: Namespace, suspects: Set[int]) -> Steps["_Check"]:
    """Check all rows of the collection on a new snapshot.

    The collection is read before and after the snapshot is taken. If it is unchanged, the snapshot has the same
    indexes.
    """
    for _ in attempts():
        collection = yield from state.catalogue.current(namespace)
        if collection is None:
            raise DocumentError(f"Collection '{namespace}' does not exist to validate.", Code.NamespaceNotFound)
        check = _Check(collection, suspects)
        rows = SnapshotRows((yield SnapshotRequest([TABLE], prefix=collection.id)), collection.id)
        later = yield from state.catalogue.current(namespace)
        is_same = later is not None and (later.id, later.versions) == (collection.id, collection.versions)
        if is_same:
            yield from _read(rows, collection.id, check)
        yield from rows.close()
        if is_same:
            break
    return check


def _read(rows: SnapshotRows, prefix: bytes, check: "_Check") -> Steps[None]:
    """Give the check all rows with the prefix, in order."""
    position: bytes | None = prefix
    while position is not None:
        request = requests.scan_page(prefix, after_prefix(prefix), limit=SCAN_PAGE_ROWS_MAX, position=position)
        (page,) = yield from rows.answer([request])
        for key, _, value in page.rows:
            yield from check.add_row(key, value)
        position = page.position


class _Check:
    """Checks the rows of one collection as they arrive in key order, and collects the problems for `report`."""

    def __init__(self, collection: Collection, suspects: Set[int]) -> None:
        self.differences = Differences(suspects)
        self._collection = collection
        self._indexes = {index.number: index for index in collection.ready_indexes}
        self._problems: dict[int, str] = {}  # of indexes, beside their entries
        self._documents = 0
        self._counted = 0
        self._invalid = 0
        self._refused = 0
        self._corrupt: list[bytes] = []  # the first keys of invalid documents
        self._large: dict[bytes, tuple[bytes, list[bytes]]] = {}  # by first piece: the document's key, and all pieces
        self._reading: tuple[bytes, list[bytes]] = (b"", [])  # the one whose pieces arrive, with those still to come
        self._content: list[bytes] = []
        self._complete = 0  # documents whose content was seen

    def add_row(self, key: bytes, value: bytes) -> Steps[None]:
        """Check or count the next row in key order: a document, a piece of one, an index entry or a stored count.

        The pieces of a large document follow its row.
        """
        tick()
        kind = kind_of(key)
        if kind == DOCUMENT:
            self._documents += 1
            if not is_header(value):
                self._add_document(key, value)
            elif pieces := piece_keys(key, value):
                self._large[pieces[0]] = key, pieces
            elif (content := (yield from read_pieces(key, value))) is not None:
                self._add_document(key, content)
            else:
                raise SnapshotGone("another leader has deleted a large document of this snapshot")
        elif kind in (ENTRY, UNIQUE_ENTRY) and (number := index_number_of(key)) in self._indexes:
            self.differences.add_stored(Entry(number, key, value))
        elif is_locator(key):
            self.differences.add_stored(Entry(_LOCATORS, key, value))
        elif kind == COUNT:
            self._counted += int(value)
        elif kind == PIECE:
            self._add_piece(key, value)

    def _add_piece(self, key: bytes, value: bytes) -> None:
        if key in self._large:
            self._reading, self._content = self._large.pop(key), []
        document, pieces = self._reading
        if pieces[:1] == [key]:
            self._content.append(value)
            del pieces[0]
            if not pieces:
                content, self._content = b"".join(self._content), []
                self._add_document(document, content)

    def _add_document(self, key: bytes, content: bytes) -> None:
        collection = self._collection
        self._complete += 1
        try:
            document = decode(content)
            encoded = encoded_id(document["_id"])
        except (DocumentError, KeyError) as error:
            _raise_if_of_memory(error)
            return self._add_invalid(key)
        is_free = LOST_KEY in collection.placement
        bucket = bucket_number_of(key) if is_free else bucket_of_document(collection, document, encoded)
        if key != document_key(collection, bucket, encoded):
            return self._add_invalid(key)
        if collection.placement:
            locator = put_locator(collection, bucket, encoded)
            self.differences.add_needed(Entry(_LOCATORS, locator.key, locator.value), encoded)
        for index in self._indexes.values():
            self._add_entries(index, document, bucket, encoded)
        try:
            if collection.validation:
                require_valid(collection.validation, None, document)
        except DocumentError as error:
            _raise_if_of_memory(error)
            self._refused += 1
        return None

    def _add_invalid(self, key: bytes) -> None:
        self._invalid += 1
        self._corrupt += [key][: _LISTED_MAX - len(self._corrupt)]

    def _add_entries(self, index: Index, document: Document, bucket: int, encoded: bytes) -> None:
        try:
            entries = entries_of(index, document)
        except DocumentError as error:
            _raise_if_of_memory(error)
            self._problems[index.number] = f"cannot have a stored document: {error.what}"
            return
        if entries.is_multikey and not index.is_multikey:
            self._problems[index.number] = "is not marked as multikey, but a document needs that"
        for values in each(entries.values):
            put = put_entry(self._collection.entry_prefix(bucket, index), index, values, encoded)
            self.differences.add_needed(Entry(index.number, put.key, put.value), encoded)

    def report(self) -> Document:
        """Build the reply of `validate`, after the last row was added."""
        differences, names = self.differences, {number: index.name for number, index in self._indexes.items()}
        names |= {_LOCATORS: ID_INDEX} if self._collection.placement else {}
        problems = dict.fromkeys(filter(differences.differs, names), "differs from the documents") | self._problems
        shared = [entry.number for entry in differences.missing if differences.is_shared(entry)]
        problems |= dict.fromkeys(shared, "is unique, but several documents have the same values")
        errors = [f"the index {names[number]} {problem}" for number, problem in problems.items()]
        invalid = self._invalid + self._documents - self._complete
        if invalid:
            errors.append(f"{invalid} documents are not BSON, lack pieces, or are not stored by their _id")
        if self._counted != self._documents:
            errors.append(f"the stored count is {self._counted}, but there are {self._documents} documents")
        missing = [{"indexName": names[one.number], "recordId": found} for one, found in differences.missing.items()]
        extra = [{"indexName": names[one.number], "key": one.key} for one in differences.extra]
        details = {name: {"valid": number not in problems} for number, name in names.items()}
        warnings = [f"{self._refused} documents do not match the validator"] if self._refused else []
        warnings += [warning_of(index) for index in self._collection.indexes if index.is_ready and warning_of(index)]
        return {
            "ns": str(self._collection.namespace),
            "uuid": self._collection.uuid_value,
            "nInvalidDocuments": invalid,
            "nNonCompliantDocuments": self._refused,
            "nrecords": self._documents,
            "nIndexes": len(self._indexes) + 1,
            "keysPerIndex": {ID_INDEX: self._documents} | {names[one]: differences.stored[one] for one in names},
            "indexDetails": {ID_INDEX: {"valid": not self._invalid}} | details,
            "valid": not errors,
            "repaired": False,
            "warnings": warnings,
            "errors": errors,
            "extraIndexEntries": extra[:_LISTED_MAX],
            "missingIndexEntries": missing[:_LISTED_MAX],
            "corruptRecords": self._corrupt,
        }


def _raise_if_of_memory(error: Exception) -> None:
    """Raise the error again if it is a lack of memory, which is no sign of a damaged collection."""
    if isinstance(error, DocumentError) and error.code == Code.ExceededMemoryLimit:
        raise error
