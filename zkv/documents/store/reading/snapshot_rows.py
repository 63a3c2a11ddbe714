"""Answers the requests of one read of one collection from a snapshot, in memory.

A snapshot gives the rows of a shard only from its beginning, in key order. So this module fetches as far as the
requests need, and keeps the rows of the collection. It forgets the documents that a forward scan has passed.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from zkv.core.client.scan import ScanPage, ScanWindow, bounds
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import EntryPage, TableReader
from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.messages import Partitioner
from zkv.documents.store.catalogue.catalogue import is_current
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection, index_row_keys
from zkv.documents.store.layout.keys import DOCUMENT, INDEXES, SLASH, TABLE, key_group_of, kind_of
from zkv.documents.store.layout.piece_headers import as_bytes
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.sources.dropped_collection_checks import ChangedCollection

_ROW_OVERHEAD_BYTES: Final = 200  # of the Python objects
_BYTES_PER_ROW: Final = 1024


class TooCostly(Exception):
    """The snapshot needs more rows or memory than the read may use."""


def cost_of(rows: int, size: int) -> int:
    """The cost of reading `rows` rows with `size` bytes in total. Each row counts as 1, and so does each KiB."""
    return rows + size // _BYTES_PER_ROW


def shard_of(window: ScanWindow, starts: Sequence[bytes]) -> int:
    """The position in `starts`, the first keys of all shards, of the shard that has the next page of this scan."""
    low, high = bounds(window, Partitioner.RANGE)
    return (bisect_left(starts, high) if window.reverse else bisect_right(starts, low)) - 1


def position_after(window: ScanWindow, key: bytes) -> bytes:
    """Return the `position` at which a scan continues after the row with this key, in the scan's direction."""
    return key if window.reverse else key + b"\0"


def border_after(window: ScanWindow, starts: Sequence[bytes]) -> bytes | None:
    """The key at which a scan continues in the next shard, or None if its range ends in the present shard."""
    low, high = bounds(window, Partitioner.RANGE)
    place = shard_of(window, starts) + (not window.reverse)
    return starts[place] if place < len(starts) and low < starts[place] < high else None


class _Shard:
    """The rows of one shard that are kept in memory. `last` is the last key that the snapshot has sent for it."""

    def __init__(self, reader: TableReader) -> None:
        self.reader = reader
        self.keys: list[bytes] = []
        self.rows: dict[bytes, Row] = {}
        self.last = b""

    def has_reached(self, key: bytes) -> bool:
        """Whether the shard's rows up to this key have all been loaded from the snapshot."""
        return self.last >= key or self.reader.next_request() is None

    def places(self, low: bytes, high: bytes) -> range:
        """The positions in `keys` of the keys with low <= key < high."""
        return range(bisect_left(self.keys, low), bisect_left(self.keys, high))


class SnapshotRows:
    """The index rows of one collection in a snapshot, and its rows of the given `kinds`.

    The methods raise TooCostly if they need more than `cost_max` (see `cost_of`) or too much memory. They raise
    ChangedCollection if the snapshot has other index rows than `collection`.
    """

    def __init__(self, snapshot: OpenSnapshot, collection: Collection, kinds: Sequence[bytes], cost_max: int) -> None:
        pins = snapshot.tables[TABLE][1]
        self._shards = [_Shard(TableReader(snapshot, TABLE, place, headers=True)) for place in range(len(pins))]
        self._starts = [pin.info.start for pin in pins]
        self._collection = collection
        self._buckets = {key: bucket for bucket, key in enumerate(index_row_keys(collection.roots))}
        prefixes = (*collection.root_prefixes, *collection.prefixes)
        self._kept = tuple(prefix + kind for prefix in prefixes for kind in (INDEXES, *kinds))
        self._cost_left = cost_max
        self._bytes = 0

    def read(self, keys: Sequence[bytes]) -> Steps[dict[bytes, Row | None]]:
        """Return the rows with these keys from the snapshot, as `requests.read_rows` would."""
        found: dict[bytes, Row | None] = {}
        for key in keys:
            shard = self._shards[bisect_right(self._starts, key) - 1]
            while shard.last < key and not shard.has_reached(key):
                yield from self._load(shard)
            found[key] = shard.rows.get(key)
            if found[key] is None and key in self._buckets:
                raise ChangedCollection
        return found

    def scan(self, window: ScanWindow) -> Steps[ScanPage]:
        """Return one page of a scan from the snapshot, as `requests.scan_page` would."""
        low, high = bounds(window, Partitioner.RANGE)
        shard = self._shards[shard_of(window, self._starts)]
        if window.position is not None and not window.reverse and kind_of(window.start) == DOCUMENT:
            self._forget(shard, shard.places(key_group_of(window.start) + SLASH + DOCUMENT, low))
        while not shard.has_reached(high) and (window.reverse or not shard.places(low, high)):
            yield from self._load(shard)
        inside = shard.places(low, high)
        keys = [shard.keys[place] for place in (inside[::-1] if window.reverse else inside)[: window.limit]]
        is_last = len(keys) == len(inside) and shard.has_reached(high)
        position = border_after(window, self._starts) if is_last else position_after(window, keys[-1])
        return ScanPage(tuple([(key, *shard.rows[key]) for key in keys]), position, Partitioner.RANGE)

    def _load(self, shard: _Shard) -> Steps[None]:
        request = shard.reader.next_request()
        assert request is not None
        if self._cost_left <= 0 or self._bytes > limits.SNAPSHOT_BYTES_MAX:
            raise TooCostly
        page: EntryPage = yield request
        shard.reader.add_page(page)
        entries = [(key, as_bytes(value), version) for key, value, version, _ in page.entries]
        self._cost_left -= cost_of(len(entries), sum([len(value) for _, value, _ in entries]))
        for key, value, version in entries:
            shard.last = key
            if key.startswith(self._kept):
                shard.keys.append(key)
                row = shard.rows[key] = Row(version, value)
                self._bytes += len(key) + len(value) + _ROW_OVERHEAD_BYTES
                if key in self._buckets and not is_current(self._collection, self._buckets[key], row):
                    raise ChangedCollection

    def _forget(self, shard: _Shard, places: range) -> None:
        for key in shard.keys[places.start : places.stop]:
            self._bytes -= len(key) + len(shard.rows.pop(key).value) + _ROW_OVERHEAD_BYTES
        del shard.keys[places.start : places.stop]
