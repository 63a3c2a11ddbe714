"""Group commit: one log flush for all shards of a process.

At most one flush is in flight. New log items of all shards are collected for the next one. A message that must wait for
the disk is sent after the flush that covers all earlier log items of its replica (rule 7).
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from zkv.core.raft.messages import LogBatch, LogItem, Member, RaftMessage
from zkv.core.raft.ready import EntryId
from zkv.core.snapshot.messages import SnapshotMessage
from zkv.ids import ReplicaId

MESSAGES_MAX: Final = 20_000

Message = tuple[Member, RaftMessage | SnapshotMessage]


class FlushBatch:
    """One log batch, and the work to do after its flush."""

    __slots__ = ("items", "marks", "messages", "then")

    def __init__(self) -> None:
        self.items: list[LogItem] = []
        self.marks: dict[ReplicaId, tuple[int, EntryId]] = {}  # replica -> term, last entry
        # Bounded: while a flush stalls, each heartbeat adds a reply. The oldest are dropped, as if lost in transit.
        self.messages: deque[Message] = deque(maxlen=MESSAGES_MAX)
        self.then: list[Callable[[], None]] = []


class GroupCommit:
    """Collects the log items of all replicas, so that one flush makes them all durable.

    There are two batches: the running one is being flushed, and the next one collects new items meanwhile. A held
    message or action is released only when all items that were added before it are on disk.
    """

    def __init__(self) -> None:
        self._next = FlushBatch()
        self._running: FlushBatch | None = None

    @property
    def running(self) -> bool:
        """Whether a flush is in flight."""
        return self._running is not None

    @property
    def can_flush(self) -> bool:
        """Whether items wait and no flush is in flight, so that `take` would return a batch."""
        return self._running is None and bool(self._next.items)

    @property
    def is_idle(self) -> bool:
        """Whether all items are on disk."""
        return self._running is None and not self._next.items

    @property
    def has_next(self) -> bool:
        """Whether items wait that `take` has not returned yet."""
        return bool(self._next.items)

    def running_resets(self) -> list[LogItem]:
        """Return the running batch's items that begin or delete a log, and the later items of the same replicas."""
        items: list[LogItem] = []
        if self._running is None:
            return items
        reset: set[ReplicaId] = set()
        for item in self._running.items:
            if item.start is not None or item.deleted:
                reset.add(item.replica)
            if item.replica in reset:
                items.append(item)
        return items

    def started_by_shortcut(self, item: LogItem, mark: tuple[int, EntryId], message: Message | None) -> None:
        """Record that a shortcut has already begun to flush `item`. No other item may be pending.

        For `mark`, see `add`. `message` is sent when the flush ends.
        """
        self.add(item, mark)
        if message is not None:
            self.send_after_flush(message)
        self.take()

    def add(self, item: LogItem, mark: tuple[int, EntryId] | None = None) -> None:
        """Add `item` to the next flush. `mark`: term and last entry that its replica will have on disk after it."""
        self._next.items.append(item)
        if mark is not None:
            self._next.marks[item.replica] = mark

    def then(self, action: Callable[[], None]) -> None:
        """Run `action` once all items added so far are on disk. The next batch must not be empty."""
        assert self._next.items
        self._next.then.append(action)

    def send_after_flush(self, message: Message) -> bool:
        """Hold the message until all items added so far are on disk. False: they are already, so send it now."""
        if self._next.items:
            self._next.messages.append(message)
        elif self._running is not None:
            self._running.messages.append(message)
        else:
            return False
        return True

    def take(self) -> LogBatch | None:
        """Return the collected items as the batch to write, and count its flush as in flight.

        Return None if a flush is in flight already, or if there are no items.
        """
        if self._running is not None or not self._next.items:
            return None
        self._running, self._next = self._next, FlushBatch()
        return LogBatch(tuple(self._running.items))

    def finished(self) -> FlushBatch:
        """End the flush in flight and return its batch, whose messages and actions the caller must now release."""
        assert self._running is not None, "no flush was in flight"
        done, self._running = self._running, None
        return done

    def forget(self, replica: ReplicaId) -> None:
        """Drop the replica's pending marks when its log is reset, so that earlier flushes no longer count for it.

        Its items are still written.
        """
        self._next.marks.pop(replica, None)
        if self._running is not None:
            self._running.marks.pop(replica, None)
