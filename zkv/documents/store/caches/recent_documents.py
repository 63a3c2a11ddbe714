"""Caches that save round trips: recently used documents, results of index lookups, conflicts, and large reads.

A cached document can be old. So it only serves a write that requires its version, and is never returned to a reader.
"""

from collections.abc import Sequence

from zkv.core.client.scan import ScanWindow
from zkv.core.shard.key_layout import Row
from zkv.documents.store.caches.eviction import oldest, trim
from zkv.documents.store.layout import limits


class RecentDocuments:
    """Recently written or read rows of documents, by key. Above CACHED_DOCUMENT_BYTES, the oldest are dropped.

    For collections with a placement, it also remembers in which bucket an `_id` was last seen. That is only a guess.
    """

    def __init__(self) -> None:
        self._rows: dict[bytes, Row] = {}
        self._bytes = 0
        self._buckets: dict[bytes, int] = {}

    def bucket_of(self, collection_id: bytes, encoded_id: bytes) -> int | None:
        """The bucket in which this document was last seen, or None."""
        return self._buckets.get(collection_id + encoded_id)

    def take_bucket(self, collection_id: bytes, encoded_id: bytes) -> int | None:
        """As `bucket_of`, but forget the bucket. So a read that fails there asks the locator at its next attempt."""
        return self._buckets.pop(collection_id + encoded_id, None)

    def learn_bucket(self, collection_id: bytes, encoded_id: bytes, bucket: int | None) -> None:
        """Remember the bucket of a document, or forget it if the document does not exist."""
        self._buckets.pop(collection_id + encoded_id, None)
        if bucket is not None:
            self._buckets[collection_id + encoded_id] = bucket
            trim(self._buckets, limits.CACHED_LOOKUPS)

    def take(self, key: bytes) -> Row | None:
        """Remove the cached row with this key and return it, or return None if it is not cached.

        The write that uses the row either caches a newer one or proves it old.
        """
        row = self._rows.pop(key, None)
        if row is not None:
            size = len(row.value) + len(key)  # a call within `-=` could lose the change of another thread
            self._bytes -= size
        return row

    def add(self, key: bytes, row: Row) -> None:
        """Cache a row that was just written or read, and drop the oldest rows if the cache is then too large."""
        self.take(key)
        size = len(row.value) + len(key)
        if self._rows.setdefault(key, row) is row:  # unless another thread has just added its row
            self._bytes += size
        while self._bytes > limits.CACHED_DOCUMENT_BYTES and (keys := oldest(self._rows)):
            self.take(keys[0])


class RecentEntries:
    """Remembers which documents each index lookup has found, so that the next one reads them with the index.

    That saves a round trip. The index is always read too, and the documents are used only if it still names the same
    ones.
    """

    def __init__(self) -> None:
        self._found: dict[tuple[bytes, bytes], tuple[bytes, ...]] = {}

    def find(self, lookup: tuple[bytes, bytes]) -> tuple[bytes, ...]:
        """The encoded `_id`s that this lookup has found last time, or an empty tuple if that is unknown."""
        return self._found.get(lookup, ())

    def learn(self, lookup: tuple[bytes, bytes], ids: Sequence[bytes]) -> None:
        """Remember the encoded `_id`s that a lookup has found. With none or more than a few, forget the lookup."""
        self._found.pop(lookup, None)
        if 0 < len(ids) <= limits.CACHED_LOOKUP_IDS:
            self._found[lookup] = tuple(ids)
            trim(self._found, limits.CACHED_LOOKUPS)


class RecentConflicts:
    """When commits last had a conflict, by the key that their search reserves or that of their `optional_copies`."""

    def __init__(self) -> None:
        self._times_ms: dict[bytes, int] = {}

    def has(self, key: bytes, now_ms: int, within_ms: int = 0) -> bool:
        """Whether the key has had a conflict within this time, by default TURNS_MS."""
        time_ms = self._times_ms.get(key)
        return time_ms is not None and 0 <= now_ms - time_ms < (within_ms or limits.TURNS_MS)

    def add(self, key: bytes, now_ms: int) -> None:
        """Remember a conflict. Above CACHED_LOOKUPS searches, all others are forgotten."""
        if len(self._times_ms) >= limits.CACHED_LOOKUPS:
            self._times_ms.clear()
        self._times_ms[key] = now_ms


class LargeReads:
    """Recognizes a read that was large last time by its first request: see `read_consistency`.

    A wrong hint costs one request, or a needless snapshot.
    """

    def __init__(self) -> None:
        self._firsts: dict[ScanWindow, int] = {}  # with the number of further reads that begin on a snapshot

    def __contains__(self, first: object) -> bool:
        return first in self._firsts

    def takes_snapshot(self, first: ScanWindow) -> bool:
        """Whether the read that now begins with the scan `first` should do so on a snapshot."""
        if not (left := self._firsts.get(first)):
            return False
        self._firsts[first] = left - 1
        return True

    def learn(self, first: ScanWindow, *, is_large: bool, snapshots: int = 0) -> None:
        """Remember whether the read that began with the scan `first` was large, and how many `snapshots` follow."""
        self._firsts.pop(first, None)
        if is_large:
            self._firsts[first] = snapshots
            trim(self._firsts, limits.CACHED_LARGE_READS)
