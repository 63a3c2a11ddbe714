"""Lets change streams follow a name from one collection to the next, although their rows are in different shards.

A collection that loses its name leaves a row under that name. The next collection reads this row, and names its
predecessor in its gates: see `collection_event_notes`. A stream of the predecessor has made only the predecessor's
shards keep changes. So if such a stream has run, the successor makes its own shards keep changes from its start, and
stores that position for `startAfter`.

A collection that was created without these rows counts as unrelated to its predecessor.
"""

import re
from typing import Final

from bson import Int64

from zkv.core.commit_times import wall_ms_at
from zkv.core.formats.documents import RECORDED_MOVE
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion, PutWithTtl
from zkv.documents.store.changes import collection_event_notes
from zkv.documents.store.changes.feed import present_position
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.bson_codec import decode, encode
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import CATALOGUE_SUCCESSION, CATALOGUE_UUIDS, collection_id_of, loss_key
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.retention_times import KEEP_CHANGES_S
from zkv.errors import NoSuchTable

_TTL_MS: Final = round(KEEP_CHANGES_S * 1_000)


def loss_row(collection: Collection, stamp: int, *, is_rename: bool = False) -> PutWithTtl:
    """Build the row that records the drop or rename of a collection, for the next collection that gets its name."""
    value = encode({"heads": list(collection.roots), "at": Int64(stamp), "renamed": stamp if is_rename else 0})
    return PutWithTtl(loss_key(*collection.namespace), value, _TTL_MS)


def departure_rows(collection: Collection, stamp: int, ttl_ms: int) -> list[AtomicOperation]:
    """Build the row which tells nodes that the collection has left its database (rule 79). No name can replace it.

    A condition tells the shard of each root that the rename has this row.
    """
    key = loss_key(collection.namespace.database, "\0") + collection.id
    row = PutWithTtl(key, loss_row(collection, stamp, is_rename=True).value, ttl_ms)
    return [row, *[CheckVersion(root + RECORDED_MOVE, 0) for root in collection.roots]]


def drop_rows(collection: Collection, stamp: int, successor: Collection | None) -> list[AtomicOperation]:
    """Build the rows that streams need when a collection is dropped, or replaced by the rename of `successor`."""
    uuid = PutWithTtl(CATALOGUE_UUIDS + collection.id, collection.uuid, _TTL_MS)
    return [
        collection_event_notes.collection_notes(collection, [collection_event_notes.drop_note(successor)], stamp),
        uuid,
        loss_row(collection, stamp),
    ]


def gain_rows(
    collection: Collection, name: Namespace, replaced: Collection | None, stamp: int
) -> Steps[list[AtomicOperation]]:
    """Build the rows that streams need when a collection gets `name`, by its creation or by a rename.

    If a stream has lately watched the name's previous collection, this also makes the shards of `collection` keep its
    changes from now on.
    """
    value = loss_row(replaced, stamp).value if replaced is not None else (yield from _read(loss_key(*name)))
    loss = decode(value) if value else {"heads": []}
    note = (
        collection_event_notes.creation_note(collection)
        if name == collection.namespace
        else collection_event_notes.rename_note(name, replaced)
    )
    gate = collection_event_notes.Gate(
        collection.roots, loss["heads"], [collection.namespace, name], stamp, loss.get("renamed", 0)
    )
    rows = collection_event_notes.gated_notes(collection, note, gate)
    if gate.after:
        former, now_ms = collection_id_of(gate.after[0]), wall_ms_at(stamp)
        until = yield from _read(_watch_key(former))
        if re.fullmatch(rb"\d{1,15}", until) and int(until) > now_ms:  # after a rename, another app can write it
            start = encode({"prefix": collection.id, "cursor": (yield from present_position(collection.id))})
            rows.append(PutWithTtl(_successor_key(former, loss["at"]), start, _TTL_MS))
            rows.append(PutWithTtl(_watch_key(collection.id), until, min(int(until) - now_ms, 2 * _TTL_MS)))
    return rows


def watch_row(collection: bytes, now_ms: int) -> PutWithTtl:
    """Build the row which says that a stream of only this collection has run. Its value is its time of expiry."""
    return PutWithTtl(_watch_key(collection), b"%d" % (now_ms + _TTL_MS), _TTL_MS)


def successor_of(collection: bytes, stamp: int) -> Steps[tuple[str, bytes] | None]:
    """Find the collection that took over the name which `collection` lost at `stamp`.

    Returns a cursor before the successor's changes and its id, or None if no position was stored.
    """
    value = yield from _read(_successor_key(collection, stamp))
    return (decode(value)["cursor"], decode(value)["prefix"]) if value else None


def _read(key: bytes) -> Steps[bytes]:
    try:
        row = (yield requests.read_rows([key]))[key]
    except NoSuchTable:
        return b""
    return row.value if row is not None else b""


def _watch_key(collection: bytes) -> bytes:
    return CATALOGUE_SUCCESSION + b"w" + collection


def _successor_key(collection: bytes, stamp: int) -> bytes:
    return b"%bs%b%d" % (CATALOGUE_SUCCESSION, collection, stamp)
