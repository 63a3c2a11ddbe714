"""Answers the reads of a transaction from a range that it has read as a whole."""

from bisect import bisect_left
from collections.abc import Sequence

from zkv.core.client.scan import ScanPage, ScanWindow, bounds
from zkv.core.shard.key_layout import Row
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.overlay import Overlay, Rows


class LoadedRange:
    """All stored rows with one prefix. The commit requires that none of them has changed, and that none was added."""

    def __init__(self, prefix: bytes, page: ScanPage) -> None:
        self._start, self._end = prefix, after_prefix(prefix)
        self._page = page
        self._rows = {key: Row(version, value) for key, version, value in page.rows}
        self._keys = list(self._rows)

    def rows(self, keys: Sequence[bytes]) -> Rows | None:
        """Return these rows, or None unless the range covers all their keys."""
        if not keys or min(keys) < self._start or max(keys) >= self._end:
            return None
        return {key: self._rows.get(key) for key in keys}

    def page(self, window: ScanWindow) -> ScanPage | None:
        """Return the page of a scan, or None unless the range covers it."""
        low, high = bounds(window, self._page.partitioner)
        if low < self._start or not b"" < high <= self._end:
            return None
        inside = self._page.rows[bisect_left(self._keys, low) : bisect_left(self._keys, high)]
        rows = (inside[::-1] if window.reverse else inside)[: window.limit]
        position = None
        if len(rows) < len(inside):
            position = rows[-1][0] if window.reverse else rows[-1][0] + b"\0"
        return ScanPage(rows, position, self._page.partitioner)

    def has(self, key: bytes, overlay: Overlay) -> bool:
        """Whether the stored row already is as the transaction has written it."""
        if not (self._start <= key < self._end and overlay.is_written(key)):
            return False
        stored, written = self._rows.get(key), overlay.row(key)
        return (stored and stored.value) == (written and written.value)
