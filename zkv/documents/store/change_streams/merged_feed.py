"""Merges the changes of all watched shards into whole commits, in the order of their times.

A shard returns its changes in the order of their versions, with its resolved time: no further change has that time or
an earlier one. So a commit is complete, and no earlier one can follow, once all shards are resolved up to its time.
"""

from bisect import bisect_right
from collections import deque
from collections.abc import Iterable, Sequence
from heapq import heappop, heappush
from operator import itemgetter
from typing import Final

from zkv.core.client.changefeeds.changefeed import Change, ChangeBatch, Changefeed
from zkv.core.client.changefeeds.cursor import RangePosition, decode_cursor, encode_cursor
from zkv.core.client.steps import TimeLimited
from zkv.core.commit_times import is_partial
from zkv.core.shard.changefeed.records import position_of
from zkv.documents.meter import each
from zkv.documents.store.change_streams.row_events import needed_changes
from zkv.documents.store.changes.feed import BucketRoots, feed_after, position_at, without_apps
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.requests import Steps

_CHANGE_BYTES: Final = 300  # of the Python objects of a change


class MergedFeed:
    """Reads the commits with this key prefix that lie after `cursor` and have at least the time `since`.

    Invariant: `cursor()` lies before each such change that the caller has not passed to `release`.

    An undecided transaction holds a resolved time back, while later changes keep arriving. If these fill the memory,
    the feed takes no time after `_last_taken`, and reads the rest again when it has handed out that time.
    """

    def __init__(self, prefix: bytes, cursor: str, since: int, *, with_tenants: bool = True) -> None:
        self.lacks_times = False
        self._with_tenants = with_tenants
        self._begin(prefix, cursor, since)

    def _begin(self, prefix: bytes, cursor: str, since: int) -> None:
        self.table, self._first = decode_cursor(cursor)
        self._feed, self._roots, self._since = feed_after(prefix, cursor), BucketRoots(), since
        self._batch: ChangeBatch | None = None  # kept until it is added, which needs reads that can fail
        self._commits: dict[int, list[Change]] = {}
        self._times: list[int] = []  # a heap of the keys of `_commits`
        self._resolved = self._bytes = self._last_taken = 0
        self._ranges: Sequence[RangePosition] = self._first  # after the changes that have arrived
        self._queues: dict[int, deque[Change]] = {}  # by range, its changes from the first one in `_held` on
        self._held: set[Change] = set()
        self._cursor = cursor  # empty if it must be computed again

    @property
    def has_commit(self) -> bool:
        """Whether the earliest commit is complete."""
        return bool(self._times) and self._times[0] <= self._resolved

    def next_commit(self) -> list[Change]:
        """Return the changes of the earliest commit, in any order."""
        assert self.has_commit
        return self._commits[self._times[0]]

    def remove_commit(self) -> None:
        """Go on to the next commit. The cursor stays before the changes of this one until they are released."""
        self._bytes -= bytes_of(self._commits.pop(heappop(self._times)))

    def release(self, change: Change) -> None:
        """Let the cursor pass this change."""
        self._held.discard(change)
        self._cursor = ""

    def read(self, timeout_s: float) -> Steps[None]:
        """Wait up to `timeout_s` for the shards that the earliest commit needs, or for any. Raises HistoryGone."""
        if self._last_taken and not self._times:
            self._begin(self._feed.prefix, self.cursor(), self._last_taken + 1)
        feed = self._feed
        if self._batch is None:
            self._batch = yield TimeLimited(feed.next_request(until=self._times[0] if self._times else 0), timeout_s)
        changes = without_apps(self._batch.changes, with_tenants=self._with_tenants)
        self.lacks_times = lacks_times(feed, changes)
        if self.lacks_times:
            return
        yield from self._roots.update(changes, feed.ranges)
        self._add([one for one in needed_changes(changes) if one.time >= self._since and self._roots.is_needed(one)])
        self._batch, self._resolved = None, feed.resolved
        if self._bytes > limits.HELD_CHANGES_BYTES and not self._last_taken:
            self._last_taken = max(self._times)

    def _add(self, changes: list[Change]) -> None:
        if self._last_taken:  # the cursor stays before all further changes
            changes = [one for one in changes if one.time <= self._last_taken]
        else:
            self._hold(changes)
        self._bytes += bytes_of(changes)
        for change in each(changes):
            if change.time not in self._commits:
                heappush(self._times, change.time)
            self._commits.setdefault(change.time, []).append(change)

    def _hold(self, changes: list[Change]) -> None:
        self._held.update(changes)
        if len(self._feed.ranges) != len(self._ranges):  # a range was cut, so the numbers of the ranges differ
            changes = [one for queue in self._queues.values() for one in queue] + changes
            self._queues = {}
        self._ranges, self._cursor = [RangePosition(one.start, one.end, one.position) for one in self._feed.ranges], ""
        for change in each(changes):
            place = bisect_right(self._ranges, change.key, key=itemgetter(0)) - 1
            self._queues.setdefault(place, deque()).append(change)

    def positions(self) -> list[RangePosition]:
        """Return for each range the position before its first change that is not released."""
        ranges = list(self._ranges)
        for place, queue in self._queues.items():
            while queue and queue[0] not in self._held:
                queue.popleft()
            if queue:  # after a merge of shards, the first position can lie between two changes of one version
                position = max(position_of(queue[0].version), position_at(self._first, queue[0].key))
                ranges[place] = ranges[place]._replace(position=position)
        return ranges

    def cursor(self) -> str:
        """Return `positions` as a cursor."""
        self._cursor = self._cursor or encode_cursor(self.table, self.positions())
        return self._cursor


def lacks_times(feed: Changefeed, changes: Iterable[Change]) -> bool:
    """Whether a missing or partial time keeps these last changes of the feed from being merged."""
    return not feed.is_timed or any(not one.time or is_partial(one.time) for one in changes)


def bytes_of(changes: Iterable[Change]) -> int:
    """Estimate the memory that these changes take."""
    return sum([_CHANGE_BYTES + len(change.key) + change.size for change in changes])
