"""A scan in slices that can close its iterator and continue by key, so that it may take any time."""

from collections import deque
from collections.abc import Iterable, Iterator

from zkv.core.shard.key_layout import SPACE_BYTES, KvReader
from zkv.core.shard.space_map import read_slice


class ResumableScan:
    """Reads these ranges of engine keys in order. Rows are as they were when the iterator was last opened."""

    def __init__(self, rows: KvReader, ranges: Iterable[tuple[bytes, bytes]]) -> None:
        self._rows = rows
        self._ranges = deque(ranges)  # what remains
        self._open: Iterator[tuple[bytes, bytes]] | None = None

    @property
    def is_paused(self) -> bool:
        """Whether the next slice opens an iterator."""
        return self._open is None

    @property
    def next_key(self) -> bytes:
        """The partition key at which an unfinished scan continues."""
        return self._ranges[0][0][SPACE_BYTES:]

    def read(self, most: int) -> tuple[list[tuple[bytes, bytes]], bool]:
        """The next slice (`read_slice`), and whether there may be more."""
        start, end = self._ranges.popleft()
        if self._open is None:
            self._open = self._rows.scan(start, end)
        rows, is_more = read_slice(self._open, most)
        if is_more:
            self._ranges.appendleft((rows[-1][0] + b"\0", end))
        else:
            self._open = None
        return rows, bool(self._ranges)

    def pause(self) -> None:
        """Close the iterator, which keeps the engine from freeing old data."""
        self._open = None
