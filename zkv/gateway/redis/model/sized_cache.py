"""A cache that is bounded in bytes."""

from collections import OrderedDict
from typing import Final

from zkv.gateway.redis.protocol import limits

_ENTRY_BYTES: Final = 300


class SizedCache[T]:
    """A cache with keys of bytes, for scripts. The least recently used values are dropped above SCRIPTS_BYTES_MAX."""

    def __init__(self) -> None:
        self._entries: OrderedDict[bytes, tuple[T, int]] = OrderedDict()
        self._bytes = 0

    def get(self, key: bytes) -> T | None:
        """Return the cached value and mark it as recently used, or return None."""
        entry = self._entries.get(key)
        if entry is None:
            return None
        self._entries.move_to_end(key)
        return entry[0]

    def add(self, key: bytes, value: T, size: int) -> None:
        """Cache a value of `size` bytes. If the key already has a value, do nothing.

        While the cache exceeds limits.SCRIPTS_BYTES_MAX, it drops the least recently used entry, even the new one.
        """
        if key in self._entries:
            return
        size += len(key) + _ENTRY_BYTES
        self._entries[key] = (value, size)
        self._bytes += size
        while self._bytes > limits.SCRIPTS_BYTES_MAX:
            self._bytes -= self._entries.popitem(last=False)[1][1]
