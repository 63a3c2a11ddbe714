"""Reads one document for each value of an index, and skips the other entries with that value."""

from typing import Final, NamedTuple

from zkv.core.client.scan import ScanPage
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.meter import each
from zkv.documents.query.interval_algebra import SCALAR_RANKS
from zkv.documents.store.indexes.entries import KEPT_BYTES, entries_of
from zkv.documents.store.layout import limits, requests
from zkv.documents.store.layout.collection import Index
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.layout.stored_documents import Stored
from zkv.documents.store.sources.dropped_collection_checks import ChangedCollection, OpenCollection
from zkv.documents.store.sources.sources import ReadSize, Scan, read_stored
from zkv.documents.values.keys import encoded_size

_AFTER: Final = b"\xff"  # more than any byte that follows an encoded value in a key
_VALUES_MIN: Final = 32  # the documents of fewer values are read together with those of the next scan
_FEW_ROWS: Final = 16  # of the next page after one value has filled a page


class _Entry(NamedTuple):
    """The first index entry with a value. The entries between it and the key `end` have the same value."""

    key: bytes
    version: int
    values: bytes
    encoded_id: bytes
    end: bytes


class Jumps(NamedTuple):
    """How to read the first entry for each combination of values at these `places` of an index's fields.

    Entries are skipped only in a bucket where the indexes `guards` are empty. `is_ordered` says that the first entry
    must stand for the first document in the order of the later fields, which a multikey index cannot promise.
    """

    scan: Scan
    places: tuple[int, ...]
    reverse: bool = False
    guards: tuple[Index, ...] = ()
    is_ordered: bool = False


class DistinctSource:
    """A `Source` of one document for each value that `jumps` names, in a bucket that has its own entries.

    It skips further entries only for numbers, short strings and similar values. Other equal entries can stand for
    different values: the entry of null also stands for a missing field. A document with several entries can come
    several times.
    """

    def __init__(self, opened: OpenCollection, bucket: int, jumps: Jumps) -> None:
        scan = jumps.scan
        self._jumps = jumps
        self._can_skip: bool | None = None
        self._opened = opened
        self._bucket = bucket
        self._index = scan.by
        self._descending = [descending for _, descending in scan.by.fields[: max(jumps.places) + 1]]
        self._prefix = prefix = opened.collection.prefixes[bucket] + scan.by.prefix
        self._ranges = [(prefix + low, prefix + high if high else after_prefix(prefix)) for low, high in scan.ranges]
        if jumps.reverse:
            self._ranges.reverse()
        self._rows = limits.FIRST_PAGE_ROWS
        self._size = ReadSize()

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return not self._ranges

    def next_page(self, limit: int) -> Steps[list[Stored]]:
        """Scan index entries until they show enough values, and return the first document for each of them."""
        ranges, firsts = list(self._ranges), list[_Entry]()
        self._rows = max(self._rows, limits.FIRST_PAGE_ROWS)
        while self._ranges and len(firsts) < min(_VALUES_MIN, self._size.count):
            firsts += yield from self._next_firsts(self._size.count - len(firsts))
        found = yield from self._read([entry.encoded_id for entry in firsts])
        if self._jumps.is_ordered and self._index not in self._opened.collection.indexes:
            raise ChangedCollection  # it may have become multikey
        by_id = {stored.encoded_id: stored for stored in found}
        for entry in each(firsts):
            if not self._has(by_id.get(entry.encoded_id), entry):  # the next document with the value takes its place
                self._ranges = ranges
                self._go_to(self._past(entry.key))
                break
        return found

    def _next_firsts(self, most: int) -> Steps[list[_Entry]]:
        """Scan one page, move past it, and return the first entries of up to `most` values."""
        page = yield from self._scan()
        firsts, reverse = self._firsts(page), self._jumps.reverse
        position = page.position or self._ranges[0][0 if reverse else 1]
        is_one_value = len(firsts) == 1 and len(page.rows) >= self._rows
        if len(firsts) > most:
            del firsts[most:]
            position = firsts[-1].end
        elif firsts:
            position = min(position, firsts[-1].end) if reverse else max(position, firsts[-1].end)
        self._go_to(position)
        usual = min(max(4 * len(firsts), limits.FIRST_PAGE_ROWS), limits.PAGE_ROWS)
        self._rows = min(_FEW_ROWS, usual) if is_one_value else usual
        return firsts

    def sample(self) -> Steps[tuple[int, int]]:
        """Return the number of entries in the first page, and the number of those that cannot be skipped."""
        page = yield from self._scan()
        return len(page.rows), len(self._firsts(page))

    def _scan(self) -> Steps[ScanPage]:
        if self._can_skip is None:
            self._can_skip = yield from self._has_empty_guards()
        page: ScanPage = yield requests.scan_page(*self._ranges[0], limit=self._rows, reverse=self._jumps.reverse)
        self._opened.keys_examined += len(page.rows)
        return page

    def _has_empty_guards(self) -> Steps[bool]:
        for index in self._jumps.guards:
            prefix = self._opened.collection.entry_prefix(self._bucket, index)
            start: bytes | None = prefix
            while start is not None:
                page: ScanPage = yield requests.scan_page(start, after_prefix(prefix), limit=1)
                if page.rows:
                    return False
                start = page.position
        return True

    def _past(self, key: bytes) -> bytes:
        return key if self._jumps.reverse else key + b"\0"

    def _go_to(self, position: bytes) -> None:
        while self._ranges:
            low, high = self._ranges[0]
            low, high = (low, min(high, position)) if self._jumps.reverse else (max(low, position), high)
            if low < high:
                self._ranges[0] = low, high
                return
            del self._ranges[0]

    def _firsts(self, page: ScanPage) -> list[_Entry]:
        firsts: list[_Entry] = []
        reverse, is_unique, expired = self._jumps.reverse, self._index.is_unique, self._opened.expired
        for key, version, value in each(page.rows):
            if not firsts or (key < firsts[-1].end if reverse else key >= firsts[-1].end):
                size = len(key) if is_unique else len(self._prefix) + int.from_bytes(value, "big")
                values, encoded = key[len(self._prefix) : size], value if is_unique else key[size:]
                is_live = expired is not None and encoded not in expired
                end = (self._past_value(values) if is_live else None) or self._past(key)
                firsts.append(_Entry(key, version, values, encoded, end))
        return firsts

    def _past_value(self, values: bytes) -> bytes | None:
        """The position past all entries that begin with these values, or None if they cannot be skipped."""
        if len(values) >= KEPT_BYTES or not self._can_skip:
            return None
        size = 0
        for place, descending in enumerate(self._descending):
            if place in self._jumps.places and (255 - values[size] if descending else values[size]) not in SCALAR_RANKS:
                return None
            size += encoded_size(values[size:], descending=descending)
        return self._prefix + values[:size] + (b"" if self._jumps.reverse else _AFTER)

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
