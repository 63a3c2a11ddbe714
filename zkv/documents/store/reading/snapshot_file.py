"""Keeps the rows of a snapshot in a temporary file, so that any number of reads can use them in any order.

A snapshot gives the rows of a shard only once, from its beginning and in key order. This module fetches them as far as
a read needs, and writes them to the file in blocks. Only the last key of each block stays in memory.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from math import inf
from typing import Final

from zkv.core.client.scan import ScanPage, ScanRow, ScanWindow, bounds
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import EntryPage, SnapshotEntry, TableReader
from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.messages import Partitioner
from zkv.documents.meter import Hold
from zkv.documents.spilling.temporary_files import Disk, Place, SpillFile
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import TABLE
from zkv.documents.store.layout.piece_headers import as_bytes
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.reading.snapshot_rows import TooCostly, border_after, cost_of, position_after, shard_of
from zkv.limits import SCAN_PAGE_BYTES_MAX

_BLOCK_OVERHEAD_BYTES: Final = 200  # of the Python objects that name a block
_RECENT_BLOCKS: Final = 64  # that stay decoded: a merge of all buckets uses three of each


class _Shard:
    """The blocks of one shard in their order: the last key of each, and its place in the file."""

    def __init__(self, reader: TableReader) -> None:
        self.reader = reader
        self.last_keys: list[bytes] = []
        self.places: list[Place] = []


class KeptRows:
    """Answers reads and scans of the table `documents` from one snapshot.

    Calls must not overlap, but the object stays usable after an error. A call raises TooCostly if it needs further rows
    after the fetched ones have cost `cost_max`: see `cost_of`.
    """

    def __init__(self, snapshot: OpenSnapshot, disk: Disk, cost_max: float = inf) -> None:
        pins = snapshot.tables[TABLE][1]
        self._shards = [_Shard(TableReader(snapshot, TABLE, place, headers=True)) for place in range(len(pins))]
        self._starts = [pin.info.start for pin in pins]
        self._file = SpillFile(disk)
        self._cost_left = cost_max
        self._hold = Hold()
        self._recent: dict[Place, list[ScanRow]] = {}  # the least recently used first

    def read(self, keys: Sequence[bytes]) -> Steps[dict[bytes, Row | None]]:
        """Return the rows with these keys from the snapshot, as `requests.read_rows` would."""
        found: dict[bytes, Row | None] = dict.fromkeys(keys)
        for key in sorted(keys):
            shard = self._shards[bisect_right(self._starts, key) - 1]
            number = yield from self._block_from(shard, key)
            if number < len(shard.places):
                block = self._block(shard.places[number])
                next_key, version, value = block[bisect_left(block, (key,))]
                found[key] = Row(version, value) if next_key == key else None
        return found

    def scan(self, window: ScanWindow) -> Steps[ScanPage]:
        """Return one page of a scan from the snapshot, as `requests.scan_page` would."""
        low, high = bounds(window, Partitioner.RANGE)
        shard = self._shards[shard_of(window, self._starts)]
        number = yield from self._block_from(shard, high if window.reverse else low)
        number = min(number, len(shard.places) - 1) if window.reverse else number
        rows: list[ScanRow] = []
        size = 0
        while 0 <= number < len(shard.places):
            block = self._block(shard.places[number])
            inside = block[bisect_left(block, (low,)) : bisect_left(block, (high,))]
            for row in reversed(inside) if window.reverse else inside:
                if len(rows) == window.limit or size >= SCAN_PAGE_BYTES_MAX:
                    return ScanPage(tuple(rows), position_after(window, rows[-1][0]), Partitioner.RANGE)
                rows.append(row)
                size += len(row[2])
            if block[0][0] <= low if window.reverse else block[-1][0] >= high:
                break
            number = number - 1 if window.reverse else (yield from self._block_from(shard, block[-1][0] + b"\0"))
        return ScanPage(tuple(rows), border_after(window, self._starts), Partitioner.RANGE)

    def free_memory(self) -> None:
        """Drop the cache of decoded blocks. The rows stay in the file, so later reads still find them."""
        self._recent.clear()

    def close(self) -> None:
        """Delete the file. No read may follow."""
        self._file.close()

    def _block_from(self, shard: _Shard, key: bytes) -> Steps[int]:
        """Fetch rows up to this key, and return the number of the first block that has this key or a later one.

        If there is no such block, the result is the number of blocks.
        """
        while not (shard.last_keys and shard.last_keys[-1] >= key) and (request := shard.reader.next_request()):
            if self._cost_left <= 0:
                raise TooCostly
            page: EntryPage = yield request
            blocks = list(_blocks_of(page.entries))
            self._cost_left -= cost_of(len(page.entries), limits.SNAPSHOT_BLOCK_BYTES * len(blocks))
            places = [self._file.write(block) for block in blocks]
            self._hold.add(sum([len(block[-1][0]) + _BLOCK_OVERHEAD_BYTES for block in blocks]))
            shard.last_keys += [block[-1][0] for block in blocks]
            shard.places += places
            shard.reader.add_page(page)  # last: after an error, the same page is read again
        return bisect_left(shard.last_keys, key)

    def _block(self, place: Place) -> list[ScanRow]:
        block: list[ScanRow] = self._recent.pop(place) if place in self._recent else self._file.read(place)
        self._recent[place] = block
        if len(self._recent) > _RECENT_BLOCKS:
            del self._recent[next(iter(self._recent))]
        return block


def _blocks_of(entries: Sequence[SnapshotEntry]) -> Iterator[list[ScanRow]]:
    block: list[ScanRow] = []
    size = 0
    for key, value, version, _ in entries:
        block.append((key, version, as_bytes(value)))
        size += len(key) + len(block[-1][2])
        if size >= limits.SNAPSHOT_BLOCK_BYTES:
            yield block
            block, size = [], 0
    if block:
        yield block
