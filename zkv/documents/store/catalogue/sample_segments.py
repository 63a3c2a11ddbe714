"""Maps of collections for `$sample`: where each segment of a few documents begins."""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from zkv.documents.store.layout import limits

_KEY_BYTES: Final = 50  # in memory, beside its own bytes
_GROWTH_MAX: Final = 1.1
_SPARSEST: Final = 3  # draws for each document that they find


class Segments:
    """The keys at which segments begin, in order. They cover all keys, so an old map loses no document.

    Each segment had at most `rows` documents when it was read last. `known`: the documents that the segments had at
    first, and those that were found in overfull ones since. `versions`: of the counts when the last segments were read.
    """

    def __init__(self, starts: Sequence[bytes], documents: int) -> None:
        self.starts = list(starts)
        self.rows = max(limits.SEGMENT_ROWS, documents // limits.SEGMENTS)
        self.known = self.bytes = 0
        self.versions: object = None

    def fits(self, documents: int) -> bool:
        """Whether few of so many documents can be in overfull segments, and few segments are empty."""
        return self.rows * len(self.starts) / _SPARSEST <= documents <= _GROWTH_MAX * self.known

    def end_of(self, start: bytes, end: bytes) -> bytes:
        """Where the segment that begins at `start` ends, at `end` at the latest."""
        place = bisect_right(self.starts, start)
        return min(self.starts[place], end) if place < len(self.starts) else end

    def last_before(self, end: bytes) -> bytes:
        """The start of the last segment before this key."""
        return self.starts[bisect_left(self.starts, end) - 1]

    def split(self, start: bytes, end: bytes, inner: Sequence[bytes], documents: int) -> None:
        """An overfull segment has so many documents. Further ones begin at the keys `inner`."""
        self.starts[bisect_right(self.starts, start) : bisect_left(self.starts, end)] = inner
        self.known += documents - self.rows
        self.bytes += sum(map(len, inner)) + _KEY_BYTES * len(inner)


class RecentSegments:
    """The maps that were used last, by the id of their collection."""

    def __init__(self) -> None:
        self._maps: dict[bytes, Segments] = {}

    def find(self, collection_id: bytes) -> Segments | None:
        """The map of a collection."""
        return self._maps.get(collection_id)

    def keep(self, collection_id: bytes, segments: Segments) -> None:
        """Keep a map as the newest one."""
        self._maps.pop(collection_id, None)
        self._maps[collection_id] = segments
        while sum(one.bytes + _KEY_BYTES for one in self._maps.values()) > limits.CACHED_SEGMENT_BYTES:
            del self._maps[next(iter(self._maps))]
