"""The sizes of the large rows that a node has read recently.

With these sizes, the node queues or refuses a read that does not fit, without reading its rows. They are hints: a wrong
one only delays a read, or makes its client divide it.
"""

from collections.abc import Sequence
from typing import Final

LARGE_ROW_BYTES: Final = 64 * 1024
_KEPT_MS: Final = 2_000
_ROWS_MAX: Final = 4_096


class LargeRows:
    """A short-lived cache of the sizes of large rows. `sizes` has them by shard and key."""

    def __init__(self) -> None:
        self.sizes: dict[tuple[int, bytes], int] = {}
        self._until_ms = 0

    def add(self, shard: int, keys: Sequence[bytes], rows: Sequence[bytes | None], now_ms: int) -> None:
        """Remember the sizes of the large rows among `rows`, unless _ROWS_MAX sizes are kept already.

        `rows` belong to `keys` by position, and can be fewer.
        """
        if not self.sizes:
            self._until_ms = now_ms + _KEPT_MS
        for key, row in zip(keys, rows, strict=False):
            if row is not None and len(row) >= LARGE_ROW_BYTES and len(self.sizes) < _ROWS_MAX:
                self.sizes[shard, key] = len(row)

    def size_of(self, shard: int, keys: Sequence[bytes], now_ms: int) -> int:
        """Return the total bytes of those rows of `keys` that are known to be large.

        All sizes are forgotten first if the oldest has been kept for _KEPT_MS.
        """
        if now_ms >= self._until_ms:
            self.sizes.clear()
        return sum([self.sizes.get((shard, key), 0) for key in keys])
