"""Writes and reads notes, which tell change streams what a command has done to a collection, an index or a view.

A note is written in the commit of its command, before the other rows. Most notes become events of `showExpandedEvents`.
The note of a drop or a rename only adds fields to the event that the following rows make. Without a note, these rows
still make that event.

When a collection gets a name, each of its buckets gets a gate before the notes. Gates order the changes that have no
commit times: see `change_streams.untimed`.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from bson import Int64

from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.shard.atomic_batch import AtomicOperation, PutWithTtl
from zkv.documents.store.changes.copies import FURTHER_ROWS_MS
from zkv.documents.store.changes.descriptions import DROP, RENAME, descriptions
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.bson_codec import Document, encode
from zkv.documents.store.layout.collection import Collection, Index, Namespace
from zkv.documents.store.layout.keys import CATALOGUE_NOTES, NOTES, SLASH, collection_id_of

CREATE: Final = "create"
MODIFY: Final = "modify"
CREATE_INDEXES: Final = "createIndexes"
DROP_INDEXES: Final = "dropIndexes"
SHARD_COLLECTION: Final = "shardCollection"
GATE: Final = "gate"
_GATE_FIELDS: Final = ("heads", "after", "names", "stamp", "lost")  # the stored names of the fields of a Gate


class Note(NamedTuple):
    """A note to write: the type of its event, and the fields that only `showExpandedEvents` shows."""

    type: str
    fields: Mapping[str, Any] = {}


class Gate(NamedTuple):
    """A barrier in the changes of each bucket, at the time `stamp` when a collection gets the last name in `names`.

    `roots` has the `Collection.roots` of that collection, and `after` those of the collection that had the name before.
    `lost` is the stamp at which that predecessor was renamed, or 0 if it was dropped.
    """

    roots: Sequence[bytes]
    after: Sequence[bytes]
    names: Sequence[Namespace]
    stamp: int
    lost: int

    @property
    def collection(self) -> bytes:
        """The id of the collection that gets the name."""
        return collection_id_of(self.roots[0])

    @property
    def is_of_rename(self) -> bool:
        """Whether the collection had another name before."""
        return self.names[0] != self.names[-1]


def described(kind: str, description: Mapping[str, Any], **further: Any) -> Note:
    """Build a note of this kind whose event has `description` as its `operationDescription`."""
    return Note(kind, {"operationDescription": description, **further})


def index_notes(before: Collection, after: Sequence[Index]) -> list[Note]:
    """Build the notes for the indexes that clients gain or lose when the collection gets the indexes `after`.

    An index that is rebuilt under the same name gets no note.
    """
    old = {index.name: index for index in before.ready_indexes}
    new = {index.name: index for index in before._replace(indexes=tuple(after)).ready_indexes}
    created = [index.listed for name, index in new.items() if name not in old]
    dropped = [described(DROP_INDEXES, {"indexes": [index.listed]}) for name, index in old.items() if name not in new]
    return [described(CREATE_INDEXES, {"indexes": created}), *dropped] if created else dropped


def creation_note(collection: Collection) -> Note:
    """Build the note for the event `create`, with the options and the `_id` index of the new collection."""
    return described(CREATE, {**collection.options, "idIndex": collection.listed_id_index}, nsType="collection")


def sharding_note(collection: Collection) -> Note:
    """Build the note for the event `shardCollection`, with the shard key and whether it is unique."""
    return described(SHARD_COLLECTION, {"shardKey": collection.shard_key, "unique": collection.is_shard_key_unique})


def modification_note(before: Collection, command: Mapping[str, Any], indexes: Sequence[Index]) -> Note:
    """Build the note of a `collMod` command. `indexes` has the indexes of `before` as the command leaves them."""
    state: Document = {"collectionOptions": {"uuid": before.uuid_value, **before.options}}
    given = dict(command)
    for old, new in zip(before.indexes, indexes, strict=True):
        if old != new:
            names = [name for name in {**old.options, **new.options} if old.options.get(name) != new.options.get(name)]
            given["index"] = {"name": old.name, **{name: new.options.get(name, False) for name in names}}
            state["indexOptions"] = {name: old.options.get(name, False) for name in names}
    return described(MODIFY, given, stateBeforeChange=state)


def rename_note(target: Namespace, replaced: Collection | None) -> Note:
    """Build the note that adds the target, and the collection that it replaces, to the event of a rename."""
    dropped = {"dropTarget": replaced.uuid_value} if replaced is not None else {}
    return described(RENAME, {"to": {"db": target.database, "coll": target.collection}, **dropped})


def drop_note(successor: Collection | None) -> Note:
    """Build the note of a drop. If a rename replaces the dropped collection, `successor` is the renamed one."""
    return Note(DROP, {"source": successor.namespace._asdict(), "uuid": successor.uuid} if successor else {})


def gated_notes(collection: Collection, note: Note, gate: Gate) -> list[AtomicOperation]:
    """Build the rows for the note of a collection that gets a name, with the gate in each of its buckets.

    A collection with one bucket and no predecessor needs no gate.
    """
    first = collection_notes(collection, [note], gate.stamp)
    if not gate.after and len(gate.roots) == 1:
        return [first]
    value = encode({"type": GATE, **dict(zip(_GATE_FIELDS, gate, strict=True))})
    others = [PutWithTtl(root + NOTES, value, FURTHER_ROWS_MS) for root in gate.roots[1:]]
    return [PutWithTtl(first.key, value + first.value, FURTHER_ROWS_MS), *others]


def gate_in(key: bytes, value: object) -> Gate | None:
    """Decode the gate in a changed row, or return None if the row has none."""
    first = _first_note(key, value)
    if first.get("type") != GATE:
        return None
    names = [Namespace(*name) for name in first["names"]]
    return Gate(first["heads"], first["after"], names, int(first["stamp"]), int(first["lost"]))


def name_at(time: int, change: Change) -> Namespace | None:
    """If the change is its collection's first creation, rename or drop from `time` on, return the name at that time.

    Before a creation, that is the empty name. Returns None for other changes.
    """
    first = _first_note(change.key, change.stored) if change.time >= time else {}
    if first and (gate := gate_in(change.key, change.stored)) is not None and gate.is_of_rename:
        return gate.names[0]
    if first.get("type") in (GATE, CREATE) and change.time > time:
        return Namespace("", "")
    return Namespace(**first["ns"]) if first.get("type") in (DROP, RENAME) else None


def stamp_in(key: bytes, value: object) -> int:
    """The stamp of the first gate or note in a changed row, or 0 if the row has neither."""
    first = _first_note(key, value)
    return int(first.get("stamp") or first.get("at", 0))


def dropped_name_in(key: bytes, value: object) -> Namespace | None:
    """The name of the collection, if the changed row has the note of its drop."""
    first = _first_note(key, value)
    return Namespace(**first["ns"]) if first.get("type") == DROP else None


def _first_note(key: bytes, value: object) -> Document:
    if not key.endswith(NOTES) or key.partition(SLASH)[2] != NOTES or not isinstance(value, bytes):
        return {}
    return next(descriptions(value))[0]


def collection_notes(collection: Collection, notes: Iterable[Note], stamp: int) -> PutWithTtl:
    """Build the row that holds these notes. It has the name and the UUID of `collection`, and expires soon."""
    common = {"ns": collection.namespace._asdict(), "at": Int64(stamp), "uuid": collection.uuid}
    return PutWithTtl(collection.roots[0] + NOTES, _encoded(notes, common), FURTHER_ROWS_MS)


def view_note(namespace: Namespace, note: Note, stamp: int) -> PutWithTtl:
    """Build the row for the note of a view. It lies in the catalogue, because a view has no bucket."""
    common = {"ns": namespace._asdict(), "at": Int64(stamp)}
    return PutWithTtl(CATALOGUE_NOTES, _encoded([note], common), FURTHER_ROWS_MS)


def _encoded(notes: Iterable[Note], common: Document) -> bytes:
    """Encode notes for one row. If they are too large for that, their `fields` are left out."""
    parts = [({"type": note.type, **common}, note.fields) for note in notes]
    value = b"".join(encode({**basic, "fields": fields}) for basic, fields in parts)
    return value if len(value) <= limits.EVENT_BEFORE_BYTES_MAX else b"".join(encode(basic) for basic, _ in parts)
