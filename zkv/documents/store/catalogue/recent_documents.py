"""Documents that a client has written last, so that an update needs no read, and hints from recent reads.

A document here can be old. So it only serves a write that requires its version, and never an answer to a reader.
"""

from collections.abc import Sequence

from zkv.core.client.scan import ScanWindow
from zkv.core.shard.key_layout import Row
from zkv.documents.store.layout import limits


class RecentDocuments:
    """Rows of documents by their keys, at most limits.CACHED_DOCUMENT_BYTES together."""

    def __init__(self) -> None:
        self._rows: dict[bytes, Row] = {}
        self._bytes = 0

    def take(self, key: bytes) -> Row | None:
        """The row as it was written, once: the write that uses it adds the next one, or shows that this is old."""
        row = self._rows.pop(key, None)
        if row is not None:
            self._bytes -= len(row.value) + len(key)
        return row

    def add(self, key: bytes, row: Row) -> None:
        """Keep a row that was written."""
        self.take(key)
        self._rows[key] = row
        self._bytes += len(row.value) + len(key)
        while self._bytes > limits.CACHED_DOCUMENT_BYTES:
            self.take(next(iter(self._rows)))


class RecentEntries:
    """The encoded `_id`s that each index lookup has found last, so that the next one reads them in the same round trip.

    They can be old. So the index is always read too, and only if it names the same documents, they are used.
    """

    def __init__(self) -> None:
        self._found: dict[tuple[bytes, bytes], tuple[bytes, ...]] = {}

    def find(self, lookup: tuple[bytes, bytes]) -> tuple[bytes, ...]:
        """The documents that the lookup has found last; none: unknown."""
        return self._found.get(lookup, ())

    def learn(self, lookup: tuple[bytes, bytes], ids: Sequence[bytes]) -> None:
        """Keep what a lookup has found, if it is little."""
        self._found.pop(lookup, None)
        if 0 < len(ids) <= limits.CACHED_LOOKUP_IDS:
            self._found[lookup] = tuple(ids)
            if len(self._found) > limits.CACHED_LOOKUPS:
                del self._found[next(iter(self._found))]


class LargeReads:
    """The first requests of recent large reads: see `at_one_moment`. A wrong hint costs one request."""

    def __init__(self) -> None:
        self._firsts: dict[ScanWindow, None] = {}

    def __contains__(self, first: object) -> bool:
        return first in self._firsts

    def learn(self, first: ScanWindow, *, is_large: bool) -> None:
        """Keep or forget the first request of a read."""
        self._firsts.pop(first, None)
        if is_large:
            self._firsts[first] = None
            if len(self._firsts) > limits.CACHED_LARGE_READS:
                del self._firsts[next(iter(self._firsts))]
