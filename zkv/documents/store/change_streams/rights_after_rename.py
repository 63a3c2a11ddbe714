"""Proves which name a collection had at a change, so that a stream can check the user's right to that name.

Each rename gives the index row of each bucket a new version. So the name stays the same
between two versions of that row. There are three proofs of which name it was:

- After the last version of the index row, it is the present name.
- A rename, and each change of a sharded collection, leaves a row that records the name since the version before.
- Otherwise the later changes of the bucket show it: they lead to a rename, a drop, or a span with a proven name. Only
  the first bucket records renames. So in the other buckets, this search stops at a new version of the index row.
"""

from typing import Final, NamedTuple

from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.client.changefeeds.cursor import RangePosition, decode_cursor, encode_cursor
from zkv.core.shard.changefeed.records import position_of
from zkv.documents.store.catalogue.catalogue import name_in, read_rows, rows_with_prefix
from zkv.documents.store.catalogue.name_rules import is_temporary
from zkv.documents.store.changes.descriptions import RENAME, descriptions
from zkv.documents.store.changes.feed import RowFeed
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import (
    CATALOGUE_DROPPED,
    DESCRIPTION,
    INDEXES,
    RENAMED,
    SLASH,
    bucket_prefix_of,
    collection_id_of,
    key_group_of,
)
from zkv.documents.store.layout.requests import Steps

_NO_END: Final = 2**64
_SEARCH_S: Final = 10.0  # without progress


class NameSpan(NamedTuple):
    """The name of a collection at the versions [start, end) of one of its buckets."""

    start: int
    end: int
    name: Namespace


class ProvenNames:
    """Finds and caches, for one stream, the name that a collection had at each change."""

    def __init__(self) -> None:
        self._stored: dict[bytes, list[NameSpan]] = {}  # by bucket
        self._searched: dict[bytes, NameSpan] = {}  # by bucket, the last one

    def begin_batch(self) -> None:
        """Forget the stored spans of names, because newer changes have arrived, which they may not cover."""
        self._stored.clear()

    def at(self, change: Change, present: Collection | None) -> Steps[Namespace | None]:
        """Return the name of the collection at this change, or None if it cannot be proven. Raises HistoryGone.

        `present` is the collection as it was read after the change had arrived, or None if it was not found.
        """
        bucket = key_group_of(change.key) + SLASH
        spans = []
        if present is not None and bucket in present.roots:
            spans.append(NameSpan(present.versions[present.roots.index(bucket)], _NO_END, present.namespace))
        if bucket in self._searched:
            spans.append(self._searched[bucket])
        found = _span_at(spans, change.version)
        if found is None:
            if bucket not in self._stored:
                self._stored[bucket] = yield from _earlier_names(bucket)
            spans += self._stored[bucket]
            found = _span_at(spans, change.version)
        if found is None and (found := (yield from _search(change, bucket, spans))) is not None:
            self._searched[bucket] = found
        return found.name if found is not None else None


def earlier_name(bucket: bytes, version: int) -> Steps[Namespace | None]:
    """The name that a bucket's collection had at `version`, if a later change of the collection has recorded it.

    The result is only a hint, because an old rename can have recorded no name.
    """
    later = [span for span in (yield from _earlier_names(bucket)) if span.end > version]
    return min(later, key=lambda span: span.end).name if later else None


def _earlier_names(bucket: bytes) -> Steps[list[NameSpan]]:
    """Read the spans of names that `name_rows` has stored in this bucket."""
    rows = yield from rows_with_prefix(bucket + RENAMED)
    return [NameSpan(int.from_bytes(key[-8:], "big"), version, name_in(value)) for key, version, value in rows]


def _dropped_name(collection_id: bytes) -> Steps[Namespace | None]:
    """Read the last name of a recently dropped collection, or return None if the catalogue has no such record."""
    row = (yield from read_rows([CATALOGUE_DROPPED + collection_id]))[CATALOGUE_DROPPED + collection_id]
    return name_in(row.value) if row is not None else None


def _span_at(spans: list[NameSpan], version: int) -> NameSpan | None:
    return next((span for span in spans if span.start <= version < span.end), None)


def _search(change: Change, bucket: bytes, spans: list[NameSpan]) -> Steps[NameSpan | None]:
    """Read the later changes of the bucket until they prove the collection's name at `change`.

    Returns the span of versions with that name, or None if there is no proof. `spans` are already proven.
    """
    collection = collection_id_of(bucket)
    after = RangePosition(b"", b"", position_of(change.version + 1))  # in all shards, because the bucket can be cut
    cursor = encode_cursor(decode_cursor(change.cursor)[0], [after])
    records_renames = bucket_prefix_of(bucket) in (collection + SLASH, collection + b"0" + SLASH)
    feed = RowFeed(bucket, cursor)
    while True:
        batch = yield from feed.next_batch(_SEARCH_S)
        if not batch.changes and batch.cursor == cursor:
            return None
        cursor = batch.cursor
        for later in batch.changes:
            if later.key == bucket + DESCRIPTION and (name := _renamed_from(later.value or b"")) is not None:
                return NameSpan(change.version, later.version, name)
            if later.key == bucket + INDEXES and later.value is None:
                name = yield from _dropped_name(collection)
                return NameSpan(change.version, later.version, name) if name is not None else None
            if later.key == bucket + INDEXES and not records_renames:
                return None
        # A batch has all rows of a write, so no record of a rename is still to come for the index rows in it.
        if batch.changes and (reached := _span_at(spans, batch.changes[-1].version)) is not None:
            return NameSpan(change.version, batch.changes[-1].version, reached.name)


def _renamed_from(value: bytes) -> Namespace | None:
    """The old name, if this row of descriptions records a rename.

    The temporary collection of `$out` counts as having had its target's name.
    """
    for one, _ in descriptions(value):
        if one["type"] == RENAME:
            return Namespace(**one["to" if is_temporary(Namespace(**one["ns"])) else "ns"])
    return None
