"""Reads one document for each value of an index, and skips the other entries with that value."""

from typing import Final, NamedTuple

from zkv.core.client.scan import ScanPage
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.meter import each
from zkv.documents.query.intervals import SCALAR_RANKS
from zkv.documents.store.indexes.entries import KEPT_BYTES, entries_of
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.sources import ReadSize, Scan, read_stored
from zkv.documents.values.keys import encoded_size

_AFTER: Final = b"\xff"  # more than any byte that follows an encoded value in a key


class _Entry(NamedTuple):
    """The first index entry with a value. The entries from it up to the key `end` have the same value."""

    key: bytes
    version: int
    values: bytes
    encoded_id: bytes
    end: bytes


class DistinctSource:
    """A `Source` of one document for each value of the field at `place` of a non-unique index, in one bucket.

    It skips further entries only for numbers, short strings and similar values. Other equal entries can stand for
    different values: the entry of null also stands for a missing field. A document with several entries can come
    several times.
    """

    def __init__(self, opened: OpenCollection, bucket: int, scan: Scan, place: int) -> None:
        self._opened = opened
        self._bucket = bucket
        self._index = scan.by
        self._descending = [descending for _, descending in scan.by.fields[: place + 1]]
        self._prefix = prefix = opened.collection.prefixes[bucket] + scan.by.prefix
        self._ranges = [(prefix + low, prefix + high if high else after_prefix(prefix)) for low, high in scan.ranges]
        self._position = b""
        self._rows = limits.FIRST_PAGE_ROWS
        self._size = ReadSize()

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return not self._ranges

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """Scan a page of index entries, and return the first document for each value in it."""
        low, high = self._ranges[0]
        page: ScanPage = yield requests.scan_page(max(low, self._position), high, limit=self._rows)
        self._opened.keys_examined += len(page.rows)
        firsts = self._firsts(page)
        end = firsts[self._size.count].key if len(firsts) > self._size.count else page.position or high
        del firsts[self._size.count :]
        self._rows = min(max(4 * len(firsts), limits.FIRST_PAGE_ROWS), limits.PAGE_ROWS)
        found = yield from self._read([entry.encoded_id for entry in firsts])
        by_id = {stored.encoded_id: stored for stored in found}
        self._position = max(end, firsts[-1].end) if firsts else end
        for entry in each(firsts):
            if not self._has(by_id.get(entry.encoded_id), entry):  # the next document with the value takes its place
                self._position = entry.key + b"\0"
                break
        while self._ranges and self._ranges[0][1] <= self._position:
            del self._ranges[0]
        return found

    def _firsts(self, page: ScanPage) -> list[_Entry]:
        firsts: list[_Entry] = []
        for key, version, value in each(page.rows):
            if not firsts or key >= firsts[-1].end:
                size = len(self._prefix) + int.from_bytes(value, "big")
                values = key[len(self._prefix) : size]
                firsts.append(_Entry(key, version, values, key[size:], self._after_value(values) or key + b"\0"))
        return firsts

    def _after_value(self, values: bytes) -> bytes | None:
        """The key after all entries that equal these values up to the field, or None if they cannot be skipped."""
        if len(values) >= KEPT_BYTES:
            return None
        size = rank = 0
        for descending in self._descending:
            rank = 255 - values[size] if descending else values[size]
            size += encoded_size(values[size:], descending=descending)
        return self._prefix + values[:size] + _AFTER if rank in SCALAR_RANKS else None

    def _read(self, ids: list[bytes]) -> Steps[list[Stored]]:
        if not ids:
            yield from self._opened.check([self._bucket])
            return []
        found = yield from read_stored(self._opened, [(self._bucket, one) for one in ids])
        self._size.learn(found)
        return found

    def _has(self, stored: Stored | None, entry: _Entry) -> bool:
        """Whether the document surely still has the entry. For a large document that may have changed, this is False.

        A document is written before its entries. So within one shard, a document that is no newer than the entry is
        unchanged.
        """
        if stored is None:
            return False
        if stored.row.version <= entry.version and not self._opened.collection.has_roots:
            return True
        return stored.is_complete and entry.values in entries_of(self._index, stored.document).values
