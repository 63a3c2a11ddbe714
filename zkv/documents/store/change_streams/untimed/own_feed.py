"""Reads the changefeed of a stream, also ahead of the stream, so that detours of transactions need no other feed."""

from collections import deque
from collections.abc import Sequence
from typing import Final

from zkv.core.client.changefeeds.changefeed import Change, ChangeBatch
from zkv.documents.store.change_streams.merged_feed import bytes_of, lacks_times
from zkv.documents.store.change_streams.row_events import needed_changes
from zkv.documents.store.changes.feed import RowFeed
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import ROOT, SLASH
from zkv.documents.store.layout.requests import Steps
from zkv.errors import HistoryGone, Timeout, Unavailable

_WAIT_S: Final = 0.3  # a commit usually reaches all of its shards within this time, also on busy nodes
_SINGLE_READS_MAX: Final = 20  # reads of one shard each, between two reads of all shards


class OwnFeed:
    """Gives a stream its batches in order, and keeps those that were read ahead until their turn.

    - `cursor`: the position after all changes that have arrived.
    - `followers`: queues that get each arriving change of a bucket, by the prefix of that bucket.
    """

    def __init__(self, prefix: bytes, cursor: str) -> None:
        self.cursor = cursor
        self.followers: dict[bytes, deque[Change]] = {}
        self._feed = RowFeed(prefix, cursor)
        self._kept: deque[ChangeBatch] = deque()
        self._kept_bytes = 0
        self._single_reads = 0

    def next_batch(self, timeout_s: float) -> Steps[ChangeBatch]:
        """Return the stream's next batch, as `RowFeed.next_batch` does."""
        if not self._kept:
            return (yield from self._read(timeout_s, None))
        self._kept_bytes -= bytes_of(self._kept[0].changes)
        return self._kept.popleft()

    def read_ahead(self, key: bytes) -> Steps[bool]:
        """Wait briefly for further changes of the shard with this key. Returns whether any have arrived.

        Some calls read all shards instead. Otherwise two busy shards whose steps need each other could always leave a
        kept batch, and the stream would never read a third one.
        """
        if self._kept_bytes >= limits.CHANGES_AHEAD_BYTES:
            return False
        try:
            batch = yield from self._read(_WAIT_S, key if self._single_reads < _SINGLE_READS_MAX else None)
        except HistoryGone, Timeout, Unavailable:
            return False  # the error can be that of another shard; the stream meets it in its turn
        self._kept.append(batch)
        self._kept_bytes += bytes_of(batch.changes)
        return bool(batch.changes)

    def lacks_times(self, batch: ChangeBatch) -> bool:
        """Whether a merge by time could not have read this last batch."""
        return lacks_times(self._feed.feed, batch.changes)

    def kept_changes(self) -> Sequence[Change]:
        """The changes that have arrived, and that `next_batch` has not returned yet."""
        return [change for batch in self._kept for change in batch.changes]

    def _read(self, timeout_s: float, only: bytes | None) -> Steps[ChangeBatch]:
        self._single_reads = 0 if only is None else self._single_reads + 1
        batch = yield from self._feed.next_batch(timeout_s, only)
        self.cursor = batch.cursor
        for change in needed_changes(batch.changes) if self.followers else ():
            queue = self.followers.get(change.key.partition(SLASH)[0].replace(ROOT, b"") + SLASH)
            if queue is not None:
                queue.append(change)
        return batch
