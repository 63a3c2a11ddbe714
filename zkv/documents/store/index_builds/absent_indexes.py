"""Marks the declared unique indexes that are absent, so that `zkv health` finds them without reading each collection.

The drop of such an index writes its mark in the same commit. A client that declares the index also writes the mark when
it finds the index absent. That covers a failed build, an old drop that left no mark, and a copy of the collection.

A mark is only a hint: the index row and the record decide. So a build, a rename or a drop need not know of the marks.
They lie in the catalogue, among the failures of builds.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import Delete, Put
from zkv.core.shard.key_layout import Row
from zkv.documents.errors import DocumentError
from zkv.documents.store.catalogue.catalogue import check, read_rows, rows_with_prefix
from zkv.documents.store.catalogue.rotation import Rotation
from zkv.documents.store.indexes.declared import FINGERPRINT_BYTES, RETIRED, record_key, rule_fingerprint
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.bson_codec import decode, encode
from zkv.documents.store.layout.collection import Collection, Index, Namespace, decode_name_row, with_indexes
from zkv.documents.store.layout.keys import (
    CATALOGUE_ABSENT,
    INDEXES,
    SLASH,
    bucket_prefix_of,
    collection_id_of,
    name_key,
    root_of,
)
from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS
from zkv.documents.store.layout.requests import Steps
from zkv.errors import ZkvError

_MALFORMED: Final = (DocumentError, *OF_MALFORMED_ROWS)
_DELETIONS_MAX: Final = 20  # of outdated marks by one listing, because each is a commit
_Rows = dict[bytes, Row | None]


class _Mark(NamedTuple):
    """A stored mark. `record` is the key of the index's record, and `namespace` the name that the collection had."""

    record: bytes
    version: int
    namespace: Namespace
    index_name: str
    rule: bytes

    @property
    def collection_id(self) -> bytes:
        return collection_id_of(self.record)

    @property
    def index_rows(self) -> tuple[bytes, bytes]:
        """The two keys at which the first bucket can have its index row."""
        return bucket_prefix_of(self.record) + INDEXES, root_of(self.record) + INDEXES

    @property
    def deletion(self) -> Delete:
        """A later drop writes the mark again, so this then fails."""
        return Delete(CATALOGUE_ABSENT + self.record, self.version)


def marks_of_drop(collection: Collection, dropped: Sequence[Index]) -> Steps[list[Put]]:
    """Return the marks of those dropped indexes that are unique and that a model has declared."""
    unique = [one for one in dropped if one.is_unique and one.is_ready]
    records = yield from _records(collection, unique)
    return [_mark(collection, one) for one, record in zip(unique, records, strict=True) if record is not None]


def mark_absent(collection: Collection, absent: Sequence[Index]) -> Steps[None]:
    """Mark these unique indexes of a model, unless a migration has retired them. The caller's work needs no mark."""
    with suppress(ZkvError):
        for index, record in zip(absent, (yield from _records(collection, absent)), strict=True):
            if not _is_retired(record):
                yield requests.write([_mark(collection, index)])


def delete_marks(collection: Collection, is_chosen: Callable[[str], bool]) -> Steps[None]:
    """Delete the marks of the indexes with the chosen names, unless the collection has changed since this state."""
    for mark in (yield from _marks(collection.id)):
        if is_chosen(mark.index_name):
            yield from requests.written([check(collection, 0), mark.deletion])


def absent_unique_indexes() -> Steps[list[str]]:
    """List the absent indexes as `DATABASE.COLLECTION.INDEX`, and delete the outdated marks if the user may."""
    marks = yield from _marks(b"")
    keys = [key for one in marks for key in (*one.index_rows, one.record, name_key(*one.namespace))]
    rows = yield from requests.read_many_rows(keys, limits.READ_ROWS)
    absent: list[_Mark] = []
    outdated: list[_Mark] = []
    for mark in marks:
        with suppress(*_MALFORMED):
            (absent if _is_absent(mark, rows) else outdated).append(mark)
    with suppress(ZkvError):
        for mark in outdated[:_DELETIONS_MAX]:
            # The rows were not read at one moment, and the index row can have moved between its two keys.
            unchanged: list[AtomicOperation] = [CheckVersion(key, (rows[key] or (0,))[0]) for key in mark.index_rows]
            yield from requests.written([*unchanged, mark.deletion])
    names = yield from _present_names(absent, rows)
    return sorted({f"{names[one.collection_id]}.{one.index_name}" for one in absent if one.collection_id in names})


def _mark(collection: Collection, index: Index) -> Put:
    value = {"ns": list(collection.namespace), "index": index.name, "rule": rule_fingerprint(index)}
    return Put(CATALOGUE_ABSENT + record_key(collection, index), encode(value))


def _marks(collection_id: bytes) -> Steps[list[_Mark]]:
    """Read the marks of one collection, or with an empty id those of all."""
    marks = []
    for key, version, value in (yield from rows_with_prefix(CATALOGUE_ABSENT + collection_id)):
        record = key.removeprefix(CATALOGUE_ABSENT)
        if SLASH in record[:-FINGERPRINT_BYTES]:  # else it is the failure of a build
            with suppress(*_MALFORMED):
                fields = decode(value)
                marks.append(_Mark(record, version, Namespace(*fields["ns"]), fields["index"], fields["rule"]))
    return marks


def _records(collection: Collection, indexes: Sequence[Index]) -> Steps[list[Row | None]]:
    keys = [record_key(collection, one) for one in indexes]
    rows = (yield from read_rows(keys)) if keys else {}
    return [rows[key] for key in keys]


def _is_retired(record: Row | None) -> bool:
    return record is not None and record.value == RETIRED


def _is_absent(mark: _Mark, rows: _Rows) -> bool:
    """Whether the collection exists, and lacks a rule that no migration has retired."""
    row = rows[mark.index_rows[0]] or rows[mark.index_rows[1]]
    if row is None or _is_retired(rows[mark.record]):
        return False
    collection = with_indexes(Collection(mark.namespace, mark.collection_id, b"", {}, ()), row.value, ())
    return all(rule_fingerprint(one) != mark.rule for one in collection.ready_indexes)


def _present_names(marks: Sequence[_Mark], rows: _Rows) -> Steps[dict[bytes, Namespace]]:
    """Map the ids of the collections to their names. Only after a rename does that need the list of all names."""
    names = {}
    for mark in marks:
        if (row := rows[name_key(*mark.namespace)]) is not None:
            with suppress(*_MALFORMED):
                names[decode_name_row(mark.namespace, row.value, row.version).id] = mark.namespace
    rotation = Rotation(limits.PAGE_ROWS)
    while any(one.collection_id not in names for one in marks):
        with suppress(*_MALFORMED):
            names |= {one.id: one.namespace for one in (yield from rotation.next_names())}
        if rotation.is_at_start:
            break
    return names
