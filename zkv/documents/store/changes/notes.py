"""Notes: what a command has done to a collection, its indexes or a view, and when.

A note is written in the commit of its command, before the other rows. Most notes are events of `showExpandedEvents`.
Those of a drop and a rename only add to the event that the following rows make, as they do for release 0.3.0.

Where a collection gets a name, each of its buckets has a gate before the notes. It tells a stream which events of other
buckets come first.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from bson import Int64

from zkv.core.shard.atomic_batch import AtomicOperation, PutWithTtl
from zkv.documents.store.changes.copies import FURTHER_ROWS_MS
from zkv.documents.store.changes.descriptions import DROP, RENAME, descriptions
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.documents.store.layout.collection import Collection, Index, Namespace
from zkv.documents.store.layout.keys import CATALOGUE_NOTES, COLLECTION_ID_BYTES, NOTES, SLASH

CREATE: Final = "create"
MODIFY: Final = "modify"
CREATE_INDEXES: Final = "createIndexes"
DROP_INDEXES: Final = "dropIndexes"
SHARD_COLLECTION: Final = "shardCollection"
GATE: Final = "gate"
_GATE_FIELDS: Final = ("heads", "after", "names", "stamp", "lost")  # the stored names of the fields of a Gate


class Note(NamedTuple):
    """The type of an event, and those of its fields that only `showExpandedEvents` shows."""

    type: str
    fields: Mapping[str, Any] = {}


class Gate(NamedTuple):
    """The collection with these roots gets the last of `names`.

    `after`: the roots of the one that had it before. `lost`: the stamp of its rename; 0: it was dropped.
    """

    roots: Sequence[bytes]
    after: Sequence[bytes]
    names: Sequence[Namespace]
    stamp: int
    lost: int

    @property
    def collection(self) -> bytes:
        """The id of the collection."""
        return self.roots[0][:COLLECTION_ID_BYTES]


def described(kind: str, description: Mapping[str, Any], **further: Any) -> Note:
    """A note with an `operationDescription`."""
    return Note(kind, {"operationDescription": description, **further})


def index_notes(before: Collection, after: Sequence[Index]) -> list[Note]:
    """The indexes that clients gain or lose. One that is rebuilt under its name stays the same for them."""
    old = {index.name: index for index in before.ready_indexes}
    new = {index.name: index for index in before._replace(indexes=tuple(after)).ready_indexes}
    created = [index.listed for name, index in new.items() if name not in old]
    dropped = [described(DROP_INDEXES, {"indexes": [index.listed]}) for name, index in old.items() if name not in new]
    return [described(CREATE_INDEXES, {"indexes": created}), *dropped] if created else dropped


def creation_note(collection: Collection) -> Note:
    """The note of a new collection."""
    return described(CREATE, {**collection.options, "idIndex": collection.listed_id_index}, nsType="collection")


def sharding_note(collection: Collection) -> Note:
    """The note of a collection that has got its shard key."""
    return described(SHARD_COLLECTION, {"shardKey": collection.shard_key, "unique": collection.is_shard_key_unique})


def modification_note(before: Collection, command: Mapping[str, Any], indexes: Sequence[Index]) -> Note:
    """The note of `collMod`, after which the collection has these indexes."""
    state: Document = {"collectionOptions": {"uuid": before.uuid_value, **before.options}}
    given = dict(command)
    for old, new in zip(before.indexes, indexes, strict=True):
        if old != new:
            names = [name for name in {**old.options, **new.options} if old.options.get(name) != new.options.get(name)]
            given["index"] = {"name": old.name, **{name: new.options.get(name, False) for name in names}}
            state["indexOptions"] = {name: old.options.get(name, False) for name in names}
    return described(MODIFY, given, stateBeforeChange=state)


def rename_note(target: Namespace, replaced: Collection | None) -> Note:
    """What a rename adds to its event."""
    dropped = {"dropTarget": replaced.uuid_value} if replaced is not None else {}
    return described(RENAME, {"to": {"db": target.database, "coll": target.collection}, **dropped})


def drop_note(successor: Collection | None) -> Note:
    """What a drop adds to its event. If a rename replaces the collection, that is the source of the rename."""
    return Note(DROP, {"source": successor.namespace._asdict(), "uuid": successor.uuid} if successor else {})


def gated_notes(collection: Collection, note: Note, gate: Gate) -> list[AtomicOperation]:
    """The rows with the note of a collection that gets a name."""
    first = collection_notes(collection, [note], gate.stamp)
    if not gate.after and len(gate.roots) == 1:
        return [first]
    value = encode({"type": GATE, **dict(zip(_GATE_FIELDS, gate, strict=True))})
    others = [PutWithTtl(root + NOTES, value, FURTHER_ROWS_MS) for root in gate.roots[1:]]
    return [PutWithTtl(first.key, value + first.value, FURTHER_ROWS_MS), *others]


def gate_in(key: bytes, value: object) -> Gate | None:
    """The gate that this row has."""
    first = _first_note(key, value)
    if first.get("type") != GATE:
        return None
    names = [Namespace(*name) for name in first["names"]]
    return Gate(first["heads"], first["after"], names, first["stamp"], first["lost"])


def stamp_in(key: bytes, value: object) -> int:
    """The stamp of the gate or note that this row has; 0: it has none."""
    first = _first_note(key, value)
    return int(first.get("stamp") or first.get("at", 0))


def _first_note(key: bytes, value: object) -> Document:
    if not key.endswith(NOTES) or key.partition(SLASH)[2] != NOTES or not isinstance(value, bytes):
        return {}
    return next(descriptions(value))[0]


def collection_notes(collection: Collection, notes: Iterable[Note], stamp: int) -> PutWithTtl:
    """The row with notes of a collection, as it is after the command."""
    common = {"ns": collection.namespace._asdict(), "at": Int64(stamp), "uuid": collection.uuid}
    return PutWithTtl(collection.roots[0] + NOTES, _encoded(notes, common), FURTHER_ROWS_MS)


def view_note(namespace: Namespace, note: Note, stamp: int) -> PutWithTtl:
    """The row with the note of a view, which has no rows of its own."""
    common = {"ns": namespace._asdict(), "at": Int64(stamp)}
    return PutWithTtl(CATALOGUE_NOTES, _encoded([note], common), FURTHER_ROWS_MS)


def _encoded(notes: Iterable[Note], common: Document) -> bytes:
    """Large definitions are left out, so that the notes fit into one row wherever the definitions do."""
    parts = [({"type": note.type, **common}, note.fields) for note in notes]
    value = b"".join(encode({**basic, "fields": fields}) for basic, fields in parts)
    return value if len(value) <= limits.EVENT_BEFORE_BYTES_MAX else b"".join(encode(basic) for basic, _ in parts)
