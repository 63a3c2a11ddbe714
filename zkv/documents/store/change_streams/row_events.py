"""Turns the changed rows of a changefeed into events: what has happened to which document or collection."""

from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from zkv.documents.store.changes.copies import copies_in
from zkv.documents.store.changes.records import (
    DELETE,
    DROP_DATABASE,
    INSERT,
    RENAME,
    SHARD,
    UPDATE,
    descriptions,
)
from zkv.documents.store.layout.bson_codec import Document
from zkv.documents.store.layout.exact_bson import exact_document, exact_form
from zkv.documents.store.layout.headers import is_header
from zkv.documents.store.layout.keys import (
    BUCKETS,
    COLLECTION_ID_BYTES,
    COPIES,
    DESCRIPTION,
    DOCUMENT,
    HEAD,
    INDEXES,
    SLASH,
    bucket_prefix_of,
)
from zkv.documents.store.layout.stored_documents import encoded_id

DROP: Final = "drop"
_BEFORE: Final = "fullDocumentBeforeChange"


class Event(NamedTuple):
    """What has happened. `fields`: those of the change event that depend on its type.

    `key` and `value`: the row of the document after the change. `value` None: it was deleted.
    """

    type: str
    collection: bytes
    fields: Mapping[str, Any] = {}
    key: bytes = b""
    value: bytes | None = None


class RowEvents:
    """The state between the rows of an atomic batch: descriptions come before their documents."""

    def __init__(self) -> None:
        self._described: dict[bytes, list[Document]] = {}  # by the key of the document
        self._dropped: dict[bytes, set[bytes]] = {}  # the buckets of sharded collections that are being dropped
        self._databases: dict[str, set[bytes]] = {}  # the dropped collections of databases that are being dropped
        self._moved: set[bytes] = set()

    @property
    def is_settled(self) -> bool:
        """Whether the next rows can be understood without those before."""
        return not (self._described or self._dropped or self._databases or self._moved)

    def add(self, key: bytes, value: bytes | None) -> list[Event]:
        """The events that follow from a changed row, mostly none."""
        group, _, rest = key.partition(SLASH)
        kind = rest[:1]
        if len(group) < COLLECTION_ID_BYTES:
            return []
        if kind == COPIES:
            copies = copies_in(key, value or b"")
            return [event for copy in copies for event in self._document_changed(group[:COLLECTION_ID_BYTES], *copy)]
        if kind == DOCUMENT:
            return self._document_changed(group[:COLLECTION_ID_BYTES], key, value)
        if kind == DESCRIPTION and value is not None:
            return self._describe(group, value)
        if kind == INDEXES and value is None:
            return self._bucket_dropped(group)
        return []

    def _describe(self, group: bytes, value: bytes) -> list[Event]:
        events: list[Event] = []
        collection = group[:COLLECTION_ID_BYTES]
        for one, content in descriptions(value):
            if one["type"] == RENAME:
                events.append(Event(RENAME, collection, {"ns": one["ns"], "to": one["to"]}))
            elif one["type"] == DROP_DATABASE:
                events += self._database_dropped(collection, one)
            elif one["type"] == SHARD:
                self._moved.add(collection)
            else:
                key = bucket_prefix_of(group + SLASH) + DOCUMENT + encoded_id(one["_id"])
                self._described.setdefault(key, []).append(exact_form(one, content))
        return events

    def _database_dropped(self, collection: bytes, description: Document) -> list[Event]:
        """The database is dropped when all of its collections are, which can be in different shards."""
        name = description["database"]
        seen = self._databases.setdefault(name, set())
        seen.add(collection)
        if len(seen) < len(description["collections"]):
            return []
        del self._databases[name]
        return [Event(DROP_DATABASE, collection, {"database": name})]

    def _document_changed(self, collection: bytes, key: bytes, value: bytes | None) -> list[Event]:
        described = self._described.pop(key, [])
        events = [Event(one["type"], collection, _fields(one), key, value) for one in described]
        if value is None or (described and described[-1]["type"] != DELETE):
            return events  # without a description, a deleted row is one of a dropped collection
        identity = {} if is_header(value) else {"documentKey": {"_id": exact_document(value)["_id"]}}
        return [*events, Event(INSERT, collection, identity, key, value)]

    def _bucket_dropped(self, group: bytes) -> list[Event]:
        """The rows of the indexes are deleted last. A sharded collection has one in each bucket."""
        collection = group[:COLLECTION_ID_BYTES]
        if collection in self._moved:
            self._moved.discard(collection)
            return [Event(SHARD, collection)]
        if group.removesuffix(HEAD) != collection:
            buckets = self._dropped.setdefault(collection, set())
            buckets.add(group)
            if len(buckets) < BUCKETS:
                return []
            del self._dropped[collection]
        return [Event(DROP, collection)]


def _fields(description: Document) -> Document:
    fields: Document = {"documentKey": {"_id": description["_id"]}}
    if description["type"] == INSERT:
        return fields
    fields[_BEFORE] = description.get("before")
    if description["type"] == UPDATE:
        fields["updateDescription"] = {
            "updatedFields": description["updated"],
            "removedFields": description["removed"],
            "truncatedArrays": [],
        }
    return fields
