"""The documents that a client has written last, so that an update can do without a read.

A document here can be old. So it only serves a write that requires its version, and never an answer to a reader.
"""

from zkv.core.shard.key_layout import Row
from zkv.documents.store import limits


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
