"""Reads the events of each bucket in the order of their versions, and takes detours where buckets need an order."""

from collections.abc import Sequence

from zkv.core.client.changefeeds.changefeed import Change
from zkv.documents.errors import DocumentError
from zkv.documents.store.change_streams.options import Scope
from zkv.documents.store.change_streams.resume_tokens import ResumeToken
from zkv.documents.store.change_streams.row_events import needed_changes
from zkv.documents.store.change_streams.time_order import Receiver
from zkv.documents.store.change_streams.untimed.order_across_buckets import ChangeQueue, Detour, detours_at
from zkv.documents.store.change_streams.untimed.own_feed import OwnFeed
from zkv.documents.store.change_streams.untimed.progress import Progress
from zkv.documents.store.change_streams.untimed.transaction_order import CommitDetour, Commits
from zkv.documents.store.change_streams.untimed.unordered_events import UnorderedEvents
from zkv.documents.store.changes.collection_event_notes import gate_in
from zkv.documents.store.changes.transaction_steps import Step, step_in
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.keys import SLASH, collection_id_of, is_in_bucket, key_group_of
from zkv.documents.store.layout.parallel import OF_MALFORMED_ROWS
from zkv.documents.store.layout.piece_headers import as_bytes
from zkv.documents.store.layout.requests import Steps


def can_merge(token: ResumeToken) -> bool:
    """Whether `TimeOrder` can continue at this token. It ignores what the token says about single rows."""
    return token.is_merged or not (token.returned or token.part or token.commits)


class BucketOrder:
    """Passes the events after a token to `stream`, as `TimeOrder` does, but needs no commit times.

    `_main` queues the changes from the stream's own `_feed`. `_detours` is a stack of queues that must be read first.
    `_progress` makes the tokens. `lacks_times` says whether the last batch could not have been merged by time.
    """

    def __init__(self, stream: Receiver, start: ResumeToken, scope: Scope) -> None:
        self.lacks_times = True
        self._stream = stream
        self._scope = scope
        self._prefix = start.collection
        self._progress = Progress(start)
        self._feed = OwnFeed(start.prefix, start.cursor)
        self._main = ChangeQueue(UnorderedEvents())
        self._commits = Commits(self._main, self._feed, self._progress, is_own=bool(start.collection))
        self._behind = ""  # the cursor after the changes in `_main`
        self._detours: list[Detour | CommitDetour] = []  # the last one is read first
        self._detours += [CommitDetour(self._commits, *commit) for commit in start.commits]
        if start.part and start.key.startswith(start.prefix) and is_in_bucket(start.key):
            self._detours.append(
                Detour(self._main, [key_group_of(start.key) + SLASH], self._progress.begin_detour(), row=start.key)
            )
        self._gates: set[tuple[bytes, int]] = set()  # collection and stamp of each gate that has had its detours
        self._batch: Sequence[Change] = ()  # the last one of `_feed`

    @property
    def has_changes(self) -> bool:
        """Whether `read` can go on without waiting for a write."""
        return bool(self._main.changes)

    @property
    def restart(self) -> str:
        """A cursor before the present change."""
        return self._progress.restart

    def read(self, timeout_s: float) -> Steps[ResumeToken | None]:
        """Pass on some events: see `TimeOrder.read`."""
        queue = self._queue
        if not queue.changes:
            if not isinstance(queue, Detour | CommitDetour):
                batch = yield from self._feed.next_batch(timeout_s)
                queue.changes.extend(needed_changes(batch.changes))
                self._behind, self._batch = batch.cursor, batch.changes
                self.lacks_times = self._feed.lacks_times(batch)
            elif not (yield from queue.read()):
                self._detours.pop()
                return None  # no change has arrived, so what is known about names and rights still holds
            self._stream.begin_batch()
        for _ in range(min(limits.CHANGES_AT_ONCE, len(queue.changes))):
            if queue is not self._queue or self._stream.is_ended or not queue.changes:
                break
            if queue.events or (yield from self._begin_unless_malformed(queue)):
                yield from self._add_next(queue)
        if queue.changes or queue is not self._main:
            return None
        yield from self._forget_foreign_events()
        self._progress.end_batch(self._behind, is_settled=queue.rows.is_settled)
        self._commits.end_batch(self._behind)
        return self._progress.token

    @property
    def _queue(self) -> ChangeQueue:
        return self._detours[-1] if self._detours else self._main

    def _forget_foreign_events(self) -> Steps[None]:
        """Give up the half-read events of other collections. Their rest may never come, and tokens wait for it."""
        batch, self._batch = self._batch, ()
        half_read = self._main.rows.half_read()
        for change in reversed(batch) if half_read else ():
            if (collection := collection_id_of(change.key)) in half_read:
                half_read.remove(collection)
                if (yield from self._stream.is_foreign(change)):
                    self._main.rows.forget(collection)
                    self._progress.hold(change, self._main.rows.unreturned.values())

    def _begin_unless_malformed(self, queue: ChangeQueue) -> Steps[bool]:
        """As `_begin_change`, but a malformed row of another collection has no events."""
        change = queue.changes[0]
        try:
            return self._begin_change(queue)
        except (DocumentError, *OF_MALFORMED_ROWS):
            if not (yield from self._stream.is_foreign(change)):
                raise
        return True

    def _begin_change(self, queue: ChangeQueue) -> bool:
        """Compute the events of the queue's first change, put them into `queue.events`, and return True.

        Returns False instead if a detour must come first, or if the queue is a detour that does not take this change.
        """
        change, progress = queue.changes[0], self._progress
        gate, is_new = gate_in(change.key, change.stored), progress.is_new(change)
        if isinstance(queue, Detour | CommitDetour) and not queue.takes(change, gate):
            return False
        if is_new and (step := step_in(change.key, change.stored)) is not None and self._waits_at(queue, step):
            return False
        is_shown = gate is not None and is_new and any(map(self._scope.has, gate.names))
        if gate is not None and is_shown and (gate.collection, gate.stamp) not in self._gates:
            self._gates.add((gate.collection, gate.stamp))
            self._detours += reversed(detours_at(self._main, gate, self._prefix, progress.begin_detour()))
            return False
        events = queue.rows.add(change.key, None if change.stored is None else as_bytes(change.stored), is_new=is_new)
        progress.hold(change, queue.rows.unreturned.values())
        queue.events.extend(progress.new_events(change, events))
        queue.event_count = len(events)
        if isinstance(queue, Detour) and is_new and change.key == queue.row:
            queue.end()
        self._stream.begin_change(change)
        return True

    def _waits_at(self, queue: ChangeQueue, step: Step) -> bool:
        """Whether the queue must stop at its first change, which begins this step of a transaction.

        This can start a detour for the transaction. If one already runs and `queue` is another detour, this ends
        `queue`, or only its reading of this bucket.
        """
        if not any(commit == step.commit for commit, _ in self._running_commits):
            waiting = [one.until for one in self._detours if isinstance(one, Detour)]
            detour = self._commits.detour_at(queue.changes[0], step, waiting)
            self._detours += [detour] if detour is not None else []
            return detour is not None
        if isinstance(queue, Detour):  # the transaction waits at the gate, so it is later
            queue.end_bucket()
            return True
        if isinstance(queue, CommitDetour) and queue.commit != step.commit:  # its own step was before the cursor
            queue.end()
            return True
        return False

    @property
    def _running_commits(self) -> tuple[tuple[int, bytes], ...]:
        return tuple([(detour.commit, detour.first) for detour in self._detours if isinstance(detour, CommitDetour)])

    def _add_next(self, queue: ChangeQueue) -> Steps[None]:
        """Pass on the next event of the queue's first change.

        After its last event, or if it has none, the change leaves the queue. Events are emitted one at a time, because
        one row of a transaction can make thousands.
        """
        change, progress, is_settled = queue.changes[0], self._progress, queue.rows.is_settled
        if queue.events:
            yield from self._stream.offer(queue.events[0], change, lambda: self._token_of_next(queue))
            queue.events.popleft()
        if not queue.events and queue is self._main:
            progress.advance(queue.changes.popleft(), is_settled=is_settled)
        elif not queue.events:
            progress.advance_detour(queue.changes.popleft())
            if isinstance(queue, CommitDetour):
                queue.advance(change)

    def _token_of_next(self, queue: ChangeQueue) -> ResumeToken:
        change, left = queue.changes[0], len(queue.events) - 1
        if left:
            token = self._progress.within(change, queue.event_count - left)
        elif queue is self._main:
            token = self._progress.after(change, is_settled=queue.rows.is_settled)
        else:
            token = self._progress.after_detour(change)
        return token._replace(commits=self._running_commits)
