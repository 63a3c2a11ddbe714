"""Turns the changed rows of a changefeed into events: what has happened to which document or collection."""

from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

from zkv.core.client.changefeeds.changefeed import Change
from zkv.documents.store.changes.collection_event_notes import GATE
from zkv.documents.store.changes.copies import copies_in
from zkv.documents.store.changes.descriptions import (
    DELETE,
    DROP,
    DROP_DATABASE,
    HOME,
    INSERT,
    RENAME,
    SHARD,
    descriptions,
)
from zkv.documents.store.changes.journal import undone
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.buckets import BUCKETS
from zkv.documents.store.layout.exact_bson import exact_form
from zkv.documents.store.layout.id_field import encoded_id
from zkv.documents.store.layout.keys import (
    CATALOGUE_NOTES,
    COLLECTION_ID_BYTES,
    COPIES,
    COUNT,
    DESCRIPTION,
    DOCUMENT,
    ENTRY,
    INDEXES,
    NOTES,
    ROOT,
    SESSION,
    SLASH,
    UNIQUE_ENTRY,
    bucket_prefix_of,
    collection_id_of,
)

_OF_COMMIT: Final = ("at", "lsid", "txn", "user")
_WITHOUT_EVENTS: Final = frozenset((ENTRY, UNIQUE_ENTRY, COUNT, SESSION))


def needed_changes(changes: Iterable[Change]) -> list[Change]:
    """Leave out the index entries, counts and sessions, which are most of the rows and belong to no event."""
    return [change for change in changes if change.key.partition(SLASH)[2][:1] not in _WITHOUT_EVENTS]


class Event(NamedTuple):
    """One thing that has happened to a document or a collection, before it gets MongoDB's fields.

    `record` has the fields of its description and its note: see `changes.descriptions` and
    `changes.collection_event_notes`. `key` and `value` are the row of the document after the change, and `value` is
    None after a delete. `is_note` says that the event comes from a note alone. The note of a view has an empty
    `collection`.
    """

    type: str
    collection: bytes
    record: Mapping[str, Any] = {}
    key: bytes = b""
    value: bytes | None = None
    is_note: bool = False

    @property
    def stamp(self) -> int:
        """The time that the writer has stored, as in each note, or 0. It is shown if the commit has no time."""
        return int(self.record.get("at", 0))


class RowEvents:
    """Turns changed rows into events, one row at a time.

    One event can need several rows: a description comes before its document, and a drop has rows in several buckets.
    The object keeps these rows until their event is complete.
    """

    def __init__(self) -> None:
        self._described: dict[bytes, list[Document]] = {}  # by the key of the document
        self._noted: dict[bytes, Document] = {}  # by collection, for its drop or rename
        self._dropped: dict[bytes, set[bytes]] = {}  # the buckets of sharded collections that are being dropped
        self._databases: dict[str, set[bytes]] = {}  # the collections seen of each drop of a database
        self._moved: set[bytes] = set()

    def add(self, key: bytes, value: bytes | None) -> list[Event]:
        """Take a changed row, and return the events that it completes. Most rows complete none."""
        key_group, _, rest = key.partition(SLASH)
        kind = rest[:1]
        if len(key_group) < COLLECTION_ID_BYTES:
            return self._notes(b"", value or b"") if key == CATALOGUE_NOTES else []
        if kind == COPIES:
            copies = copies_in(key, value or b"")
            return [event for copy in copies for event in self._document_changed(collection_id_of(key_group), *copy)]
        if kind == DOCUMENT:
            return self._document_changed(collection_id_of(key_group), key, value)
        if kind == DESCRIPTION and value is not None:
            return self._describe(key_group, value)
        if kind == NOTES:
            return self._notes(collection_id_of(key_group), value or b"")
        if kind == INDEXES and value is None:
            return self._bucket_dropped(key_group)
        return []

    def _notes(self, collection: bytes, value: bytes) -> list[Event]:
        events: list[Event] = []
        for note, _ in descriptions(value):
            if collection and note["type"] in (DROP, RENAME):
                self._noted[collection] = note
            elif note["type"] != GATE:
                events.append(Event(note["type"], collection, note, is_note=True))
        return events

    def _describe(self, key_group: bytes, value: bytes) -> list[Event]:
        events: list[Event] = []
        collection = collection_id_of(key_group)
        shared: Document = {}
        for one, content in descriptions(value):
            shared = shared or {name: one[name] for name in _OF_COMMIT if name in one}
            if one["type"] == RENAME:
                events.append(Event(RENAME, collection, self._noted.pop(collection, {}) | one))
            elif one["type"] == DROP_DATABASE:
                events += self._database_dropped(key_group, one)
            elif one["type"] == SHARD:
                self._moved.add(collection)
            elif one["type"] != HOME:
                key = bucket_prefix_of(key_group + SLASH) + DOCUMENT + encoded_id(one["_id"])
                self._described.setdefault(key, []).append(exact_form(one, content) | shared)
        return events

    def _database_dropped(self, key_group: bytes, description: Document) -> list[Event]:
        """Count one collection of a dropped database. After the last one, return the event."""
        name, collection = repr(description), collection_id_of(key_group)  # the rows of several drops can be mixed
        seen = self._databases.setdefault(name, set())
        seen.add(collection)
        if len(seen) < len(description["collections"]):
            return []
        del self._databases[name]
        return [Event(DROP_DATABASE, collection, description)]

    def _document_changed(self, collection: bytes, key: bytes, value: bytes | None) -> list[Event]:
        described = self._described.pop(key, [])
        events: list[Event] = []
        state = value
        for one in reversed(described):
            events.append(Event(one["type"], collection, one, key, state))
            if "undo" in one and state is not None:
                state = undone(state, one["undo"])
        events.reverse()
        if value is None or (described and described[-1]["type"] != DELETE):
            return events  # without a description, a deleted row is one of a dropped collection
        return [*events, Event(INSERT, collection, {}, key, value)]

    def _bucket_dropped(self, key_group: bytes) -> list[Event]:
        """Record that a bucket has lost its index row, and return the event of the drop once all buckets have.

        If a sharded collection has replaced this empty one, the event is SHARD instead.
        """
        collection = collection_id_of(key_group)
        if collection in self._moved:
            self._moved.discard(collection)
            return [Event(SHARD, collection, self._noted.pop(collection, {}))]
        if key_group.removesuffix(ROOT) != collection:
            buckets = self._dropped.setdefault(collection, set())
            buckets.add(key_group)
            if len(buckets) < BUCKETS:
                return []
            del self._dropped[collection]
        return [Event(DROP, collection, self._noted.pop(collection, {}))]
