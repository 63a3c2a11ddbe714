"""Turns the commits of a merged feed into events, and gives each event its resume token.

The rows of a commit can only be understood together. So a token within a commit has the cursor before that commit, its
time, and the number of its events that the stream has passed. Commits with the same time count as one.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Protocol

from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.formats.apps import app_of
from zkv.documents.errors import DocumentError
from zkv.documents.meter import each
from zkv.documents.store.change_streams.merged_feed import MergedFeed
from zkv.documents.store.change_streams.resume_tokens import ResumeToken
from zkv.documents.store.change_streams.row_events import Event, RowEvents
from zkv.documents.store.change_streams.untimed.returned_rows import ReturnedRows
from zkv.documents.store.changes.cluster_time import time_after
from zkv.documents.store.changes.transaction_steps import in_order_of_steps, places_in
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS
from zkv.documents.store.layout.piece_headers import as_bytes
from zkv.documents.store.layout.requests import Steps


class Receiver(Protocol):
    """The part of `ChangeStream` or `CollectionWatch` to which a reader passes its events."""

    is_ended: bool
    shows_notes: bool

    def begin_batch(self) -> None:
        """Note that further changes have arrived."""

    def begin_change(self, change: Change) -> None:
        """Note that the reader has reached this change."""

    def is_foreign(self, change: Change) -> Steps[bool]:
        """Whether the row belongs to a collection that the stream does not watch."""

    def offer(self, event: Event, change: Change, token: Callable[[], ResumeToken]) -> Steps[None]:
        """Take the next event."""


class TimeOrder:
    """Passes the events after a token to `stream`, in the order of their times. After an error, `read` can go on.

    `restart` is the cursor before the present commit. `_changes` has the remaining changes of that commit, and
    `_events` the remaining events of the first of them.
    """

    def __init__(self, stream: Receiver, start: ResumeToken) -> None:
        self.restart = start.cursor
        self._stream = stream
        self._start = start._replace(is_end=False, is_merged=True)
        since = start.time - 1  # see `_is_one_operation`
        self._feed = MergedFeed(start.prefix, start.cursor, since, with_tenants=start.has_tenants)
        self._returned = ReturnedRows(self._feed, start)
        self._time = start.time  # once the present commit has ended, all events before this time are passed
        self._commit: Sequence[Change] = ()
        self._rows = RowEvents()
        self._changes: deque[Change] = deque()
        self._events: deque[Event] = deque()
        self._passed = self._passed_of_change = 0  # events
        self._is_skipped = self._counts_tenants = False

    @property
    def has_changes(self) -> bool:
        """Whether `read` can go on without waiting for a shard."""
        return bool(self._changes) or self._feed.has_commit

    @property
    def lacks_times(self) -> bool:
        """Whether the merge has met a shard or a change without times, and cannot go on."""
        return self._feed.lacks_times

    def read(self, timeout_s: float) -> Steps[ResumeToken | None]:
        """Pass on some events, and wait up to `timeout_s` if there are none. If none remains, return the token."""
        if not self.has_changes:
            yield from self._feed.read(timeout_s)
            self._stream.begin_batch()
        for _ in range(limits.CHANGES_AT_ONCE):
            if self._stream.is_ended or not self.has_changes:
                break
            if not self._changes:
                yield from self._begin_commit()
            yield from self._pass_event()
        if self.has_changes:
            return None
        return self._start if self._start.passed and self._time == self._start.time else self._after_commit()

    def _begin_commit(self) -> Steps[None]:
        self.restart = self._feed.cursor()
        commit = self._in_order(self._feed.next_commit())
        self._is_skipped = commit[0].time < self._start.time and (yield from self._is_one_operation(commit))
        self._feed.remove_commit()
        self._commit, self._changes, self._rows = commit, deque(commit), RowEvents()
        self._time, self._passed = time_after(commit[0].time), 0

    def _in_order(self, commit: Sequence[Change]) -> list[Change]:
        """Sort the changes of a commit. If the first token lies within it, repeat how its events were counted."""
        start, places = self._start, {} if self._start.collection else places_in(commit)
        shared = commit if start.prefix else [one for one in each(commit) if not app_of(one.key)]
        self._counts_tenants = not start.prefix and (bool(places) or len(shared) < len(commit))
        is_begun = start.passed > 0 and commit[0].time == start.time
        # A stored token of an earlier release has counted the events without those of tenants.
        if is_begun and self._counts_tenants and not start.counts_tenants and shared:
            for change in set(commit) - set(shared):
                self._feed.release(change)
            commit, places, self._counts_tenants = shared, {}, False
        return in_order_of_steps(commit, places, is_own=bool(start.collection))

    def _is_one_operation(self, commit: Sequence[Change]) -> Steps[bool]:
        """Whether the commit has a single event, or is a driver's transaction or one command on a collection.

        Programs resume one increment after the time of their last event. In MongoDB, only the events of such an
        operation share a time. Of any other commit, the program may have seen a part: see `ReadyEvents`.
        """
        rows, operations = RowEvents(), set[object]()
        for change in each(commit):
            for event in (yield from self._events_of(change, rows)):
                if "lsid" in event.record:
                    operations.add(repr((event.record["lsid"], event.record.get("txn"))))
                elif self._stream.shows_notes or not event.is_note:
                    operations.add(object() if event.key else None)
        return len(operations) <= 1

    def _events_of(self, change: Change, rows: RowEvents) -> Steps[list[Event]]:
        """Return the events that the change completes. A malformed row of another collection has none."""
        try:
            return rows.add(change.key, None if change.stored is None else as_bytes(change.stored))
        except (DocumentError, *OF_MALFORMED_ROWS):
            if not (yield from self._stream.is_foreign(change)):
                raise
        return []

    def _pass_event(self) -> Steps[None]:
        """Pass on the next event of the first change. One at a time, because one row can make thousands."""
        change = self._changes[0]
        if not self._events and not self._is_skipped:
            self._events.extend((yield from self._events_of(change, self._rows)))
            self._passed_of_change = 0
            self._stream.begin_change(change)
        if len(self._events) <= 1:
            self._feed.release(change)
        if self._events:
            if change.time != self._start.time or self._passed >= self._start.passed:
                yield from self._stream.offer(self._events[0], change, self._after_event)
            self._events.popleft()
            self._passed += 1
            self._passed_of_change += 1
        if not self._events:
            self._changes.popleft()

    def _after_event(self) -> ResumeToken:
        change = self._changes[0]
        within = self._start._replace(cursor=self.restart, time=change.time, passed=self._passed + 1)
        within = within._replace(counts_tenants=self._counts_tenants)
        if len(self._events) > 1:
            return self._returned.complete(within, change.key, self._passed_of_change + 1)
        self._returned.add(self._events[0], change, self._commit)
        return self._returned.complete(within) if len(self._changes) > 1 else self._after_commit()

    def _after_commit(self) -> ResumeToken:
        return self._returned.complete(self._start._replace(cursor=self._feed.cursor(), time=self._time, passed=0))
