"""Deletes the cached results of an app that can have been computed from other documents than the restored ones.

A restore writes the saved results before it shows their collections, and afterwards deletes all other results. So it
undoes no invalidation. It deletes claims too, so that a computation which is still running stores nothing.
"""

from hashlib import blake2b
from typing import Final

import zkv
from zkv.backup.format import Content, Rows
from zkv.core.client import operations as ops
from zkv.core.client.scan import Scan
from zkv.core.formats import apps
from zkv.core.shard.large_values.messages import StoredValue

_PAGE_ROWS: Final = 500


class RestoredResults:
    """Remembers a digest of each result that a restore has written."""

    def __init__(self, client: zkv.Client) -> None:
        self._client = client
        self._digests: set[bytes] = set()
        self._large = _hash(b"", b"")  # of the parts of a large value so far

    def add(self, piece: Content) -> None:
        """Note the results among these rows of the table `documents`."""
        if isinstance(piece, Rows):
            results = [row for row in piece.rows if apps.kind_of(row.key) == apps.RESULT]
            self._digests.update([_hash(row.key, row.value).digest() for row in results])
        elif apps.kind_of(piece.row.key) == apps.RESULT:
            if not piece.start:
                self._large = _hash(piece.row.key, b"")
            self._large.update(piece.row.value)
            if piece.is_last:
                self._digests.add(self._large.digest())

    def delete_others(self, database: str) -> None:
        """Delete the results and claims of this database's app, except the restored ones. Raises ZkvError."""
        scan = Scan(apps.TABLE, prefix=apps.results_prefix(database), page_size=_PAGE_ROWS, headers=True)
        while (request := scan.next_request()) is not None:
            page = self._client.ask(request).result()
            scan.add_page(page)
            if keys := [key for key, _, value in page.rows if not self._is_restored(key, value)]:
                # Without a condition, because a claim can have become a result since the scan.
                self._client.ask(ops.mdelete(keys, table=apps.TABLE)).result()

    def _is_restored(self, key: bytes, value: StoredValue) -> bool:
        if not self._digests:
            return False
        content = value if isinstance(value, bytes) else self._client.get(key, table=apps.TABLE)
        return content is not None and _hash(key, content).digest() in self._digests


def _hash(key: bytes, value: bytes) -> blake2b:
    return blake2b(key + value, digest_size=12)  # the key ends at its only "/"
