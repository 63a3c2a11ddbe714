"""Partition keys in the order of their expiry times. The owner limits their memory by `shrink`."""

from heapq import heappop, heappush
from typing import Final

from zkv.core.shard.expiry.visibility import NEVER_MS

_KEY_BYTES: Final = 128  # a key counts once more for each so many bytes


class ExpiryHeap:
    """A heap of keys by expiry time. Adding a key again replaces its time.

    `size` is the number of keys, with long keys counting more.
    """

    def __init__(self) -> None:
        self.size = 0
        self._times: dict[bytes, int] = {}
        self._heap: list[tuple[int, bytes]] = []  # it may have outdated places

    def add(self, key: bytes, at_ms: int) -> None:
        """Add the key, or change its time."""
        known = self._times.get(key)
        if known == at_ms:
            return
        if known is None:
            self.size += _size_of(key)
        self._times[key] = at_ms
        heappush(self._heap, (at_ms, key))
        if len(self._heap) > 2 * len(self._times):
            self._sort()

    def discard(self, key: bytes) -> None:
        """Remove the key, if it is there."""
        if self._times.pop(key, None) is not None:
            self.size -= _size_of(key)

    def next_ms(self) -> int:
        """The earliest time, or NEVER_MS."""
        heap = self._heap
        while heap and self._times.get(heap[0][1]) != heap[0][0]:
            heappop(heap)
        return heap[0][0] if heap else NEVER_MS

    def take(self, until_ms: int) -> bytes | None:
        """Remove the earliest key, if its time is not after `until_ms`."""
        if self.next_ms() > until_ms:
            return None
        _, key = heappop(self._heap)
        self.discard(key)
        return key

    def shrink(self, size: int) -> int:
        """Drop the latest keys above this size. Returns the earliest time of a dropped key, or NEVER_MS."""
        self._sort()
        dropped_ms = NEVER_MS
        while self.size > size:
            dropped_ms, key = self._heap.pop()
            self.discard(key)
        return dropped_ms

    def _sort(self) -> None:
        self._heap = sorted([(at_ms, key) for key, at_ms in self._times.items()])


def _size_of(key: bytes) -> int:
    return 1 + len(key) // _KEY_BYTES
