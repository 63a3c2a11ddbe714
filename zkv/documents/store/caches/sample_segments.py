"""Caches, for `$sample`, a division of each collection's keys into segments of a few documents."""

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from typing import Final

from zkv.documents.store.caches.eviction import oldest
from zkv.documents.store.layout import limits

_KEY_BYTES: Final = 50  # in memory, beside its own bytes
_GROWTH_MAX: Final = 1.1
_SPARSEST: Final = 3  # draws for each document that they find


class Segments:
    """A map of one collection's segments. The segments cover all keys, so an old map hides no document.

    - `starts`: the key at which each segment begins, in order.
    - `rows`: the most documents that a segment had when it was last read. One with more is overfull.
    - `known`: the documents that the map accounts for: those at its creation, and those found in overfull segments
      since.
    - `versions`: the rows of the collection's counts when the last segments were read.
    """

    def __init__(self, starts: Sequence[bytes], documents: int) -> None:
        self.starts = list(starts)
        self.rows = max(limits.SEGMENT_ROWS, documents // limits.SEGMENTS)
        self.known = 0
        self.bytes = 0
        self.versions: object = None

    def fits(self, documents: int) -> bool:
        """Whether the map still suits a collection of this size: it has neither grown nor shrunk too much."""
        return self.rows * len(self.starts) / _SPARSEST <= documents <= _GROWTH_MAX * self.known

    def end_of(self, start: bytes, end: bytes) -> bytes:
        """Where the segment that begins at `start` ends, at `end` at the latest."""
        place = bisect_right(self.starts, start)
        return min(self.starts[place], end) if place < len(self.starts) else end

    def last_before(self, end: bytes) -> bytes:
        """The start of the last segment before this key."""
        return self.starts[bisect_left(self.starts, end) - 1]

    def split(self, start: bytes, end: bytes, inner: Sequence[bytes], documents: int) -> None:
        """Split the overfull segment from `start` to `end` into segments that begin at `start` and the keys `inner`.

        `documents` is the number of documents found in it. Its excess over `rows` is added to `known`.
        """
        self.starts[bisect_right(self.starts, start) : bisect_left(self.starts, end)] = inner
        self.known += documents - self.rows
        self.bytes += sum(map(len, inner)) + _KEY_BYTES * len(inner)


class RecentSegments:
    """The maps of segments that were used last, by the id of their collection."""

    def __init__(self) -> None:
        self._maps: dict[bytes, Segments] = {}

    def find(self, collection_id: bytes) -> Segments | None:
        """Return the cached map of segments for the collection with this id, or None if none is cached."""
        return self._maps.get(collection_id)

    def keep(self, collection_id: bytes, segments: Segments) -> None:
        """Cache a map as the newest one, and drop the oldest maps above CACHED_SEGMENT_BYTES."""
        self._maps.pop(collection_id, None)
        self._maps[collection_id] = segments
        while sum(one.bytes + _KEY_BYTES for one in list(self._maps.values())) > limits.CACHED_SEGMENT_BYTES:
            for key in oldest(self._maps):
                self._maps.pop(key, None)
