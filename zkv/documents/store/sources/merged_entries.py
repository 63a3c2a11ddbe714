"""Merges the index entries of several scans or buckets into one order, before their documents are read."""

from collections import deque
from collections.abc import Sequence
from heapq import heapify, heappop, heapreplace
from typing import Any

from zkv.documents.meter import tick
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.parallel import RunAll
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.sources.dropped_collection_checks import OpenCollection
from zkv.documents.store.sources.sources import IndexSource, Scan

_FLIPPED = bytes(range(255, -1, -1))


class _Stream:
    """One of the merged sources. `entries` has its unmerged entries as (order, encoded `_id`, values, version)."""

    def __init__(self, source: IndexSource, skipped: int) -> None:
        self.source = source
        self.entries: deque[tuple[bytes, bytes, bytes, int]] = deque()
        self._skipped = skipped
        self._rows = 0

    def fill(self, least: int, most: int) -> Steps[None]:
        """Append the scan's next page to `entries`. Pages double in size, from `least` up to `most` rows."""
        self._rows = min(max(2 * self._rows, least), most)
        ids = yield from self.source.next_ids(self._rows)
        entries, versions = self.source.take_entries(ids)
        for encoded, whole, version in zip(ids, entries, versions, strict=True):
            values = whole[self._skipped :]
            order = values + encoded  # none is the beginning of another, so flipped bytes reverse the order
            self.entries.append((order.translate(_FLIPPED) if self.source.reverse else order, encoded, values, version))


class MergedEntries(IndexSource):
    """An IndexSource that merges others into one order. Each comes with the number of leading bytes to ignore."""

    def __init__(self, opened: OpenCollection, bucket: int, sources: Sequence[tuple[IndexSource, int]]) -> None:
        first, _ = sources[0]
        super().__init__(opened, bucket, (), first.run_all, reverse=first.reverse, keeps_entries=True)
        self._streams = [_Stream(source, skipped) for source, skipped in sources]

    @property
    def is_finished(self) -> bool:
        """Whether the source has returned all of its documents."""
        return not self._streams and not self._unread

    def next_ids(self, limit: int) -> Steps[list[bytes]]:
        """Return the encoded `_id`s of up to `limit` further entries in the merged order, each once."""
        ids: list[bytes] = []
        is_stalled = False  # all entries of a page have failed their test; the caller may prefer another plan
        while self._streams and len(ids) < limit and not is_stalled:
            least = max(limits.MERGE_PAGE_ROWS, limit // len(self._streams))
            empty = [stream for stream in self._streams if not stream.entries][: limits.RANGES_AT_ONCE]
            if empty:
                yield from self.run_all([stream.fill(least, limit) for stream in empty])
                is_stalled = any(not stream.entries and not stream.source.is_finished for stream in empty)
            else:
                self._merge_into(ids, limit)
            self._streams = [stream for stream in self._streams if stream.entries or not stream.source.is_finished]
        return ids

    def _merge_into(self, ids: list[bytes], limit: int) -> None:
        """Move entries to `ids` in order. Stop when an unfinished scan runs empty, since its next entry may be next."""
        assert self._entries is not None
        tick()
        heads: list[tuple[bytes, int, Any]] = [(one.entries[0][0], at, one) for at, one in enumerate(self._streams)]
        heapify(heads)
        while heads and len(ids) < limit:
            _, place, stream = heads[0]
            _, encoded, values, version = stream.entries.popleft()
            if encoded not in self._seen:
                self._seen.add(encoded)
                self._entries[encoded] = values, version
                ids.append(encoded)
            if stream.entries:
                heapreplace(heads, (stream.entries[0][0], place, stream))
            elif stream.source.is_finished:
                heappop(heads)
            else:
                return


def merged_scans(
    opened: OpenCollection, bucket: int, scans: Sequence[Scan], run_all: RunAll, *, reverse: bool
) -> MergedEntries:
    """Merge scans of one bucket by their values after the `skipped` bytes of each."""
    sources = [
        (IndexSource(opened, bucket, [scan], run_all, reverse=reverse, keeps_entries=True), scan.skipped)
        for scan in scans
    ]
    return MergedEntries(opened, bucket, sources)
