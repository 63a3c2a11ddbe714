"""Lets a change stream read some buckets ahead of its changefeed, when their events must come first.

Shards are read side by side, so their changes arrive in any order. Where the order matters, the stream pauses its own
feed and takes a detour, which reads the buckets in question ahead. The stream later meets the same changes in its own
feed, and leaves out their events, as it does after a resume. It takes a detour in three cases:

- At a step of a transaction: see `transaction_order`.
- At a gate, where a collection gets a name. The events of the name's previous collection come first, then the earlier
  events of all buckets, and then the event in the first bucket. A detour never passes a later gate, so detours can be
  nested. A stamp only identifies a gate: clocks differ, so the order of gates is that of their rows.
- After a resume token that lies between the events of one row. A token can say that of only one row, so this row must
  be finished first.
"""

from collections import deque
from collections.abc import Sequence

from zkv.core.client.changefeeds.changefeed import Change
from zkv.documents.meter import each
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.change_streams.row_events import Event
from zkv.documents.store.change_streams.untimed.unordered_events import UnorderedEvents
from zkv.documents.store.changes.collection_event_notes import Gate, stamp_in
from zkv.documents.store.changes.feed import RowFeed, present_position
from zkv.documents.store.changes.transaction_steps import step_in
from zkv.documents.store.layout.keys import INDEXES, bucket_prefix_of, collection_id_of, kind_of
from zkv.documents.store.layout.requests import Steps


class ChangeQueue:
    """Changed rows that wait to become events. A stream has one queue for its own feed, and one for each detour.

    - `changes`: the changes that have arrived, in order.
    - `rows`: turns them into events.
    - `events`: the remaining events of the first change, which has made `event_count` in all.
    """

    def __init__(self, rows: UnorderedEvents) -> None:
        self.rows = rows
        self.changes: deque[Change] = deque()
        self.events: deque[Event] = deque()
        self.event_count = 0


class Detour(ChangeQueue):
    """Reads the buckets with these `roots` from `cursor` on, ahead of the stream's own feed.

    In each bucket, it ends at the gate `until`, at a drop, or at the present. If `row` is given, it also ends as soon
    as the stream has reached the row with that key.

    `renamed` is the stamp of a change of the collection's name. The detour takes no gate and no step of a
    transaction after that change, because these can be later than the gate that waits.
    """

    def __init__(
        self,
        main: ChangeQueue,
        roots: Sequence[bytes],
        cursor: str,
        *,
        until: Gate | None = None,
        row: bytes = b"",
        renamed: int = 0,
    ) -> None:
        # The changes of a bucket from before it got its root have another prefix.
        self._prefix = roots[0] if row else collection_id_of(roots[0])
        super().__init__(main.rows.beside())
        self._feed = RowFeed(self._prefix, cursor)
        self.until = until
        self.row = row
        self._roots = roots
        self._renamed = renamed
        self._cursor = cursor
        self._behind: set[bytes] = set()  # the buckets in which the detour has passed the stamp `renamed`
        self._open = set(map(bucket_prefix_of, roots))
        self._end = ""

    def read(self) -> Steps[bool]:
        """Read the next changes into the queue. Returns False if the detour has ended."""
        if not self._end:
            yield from read_rows([root + INDEXES for root in self._roots])  # waits until a commit has reached all
            end = yield from present_position(self._prefix)
            if self._renamed:
                self._open &= yield from self._before_renaming(end)
            self._end = end
        batch = (yield from self._feed.batch_before(self._end)) if self._open else None
        self.changes.extend(batch.changes if batch is not None else ())
        return batch is not None

    def takes(self, change: Change, gate: Gate | None) -> bool:
        """Whether the detour takes `change`, the first in its queue. If not, the change is removed from the queue.

        After a refused change or a drop, the detour takes no more from that bucket. `gate` is the gate in the change,
        if it has one.
        """
        bucket = bucket_prefix_of(change.key)
        is_taken = bucket in self._open and (gate is None or gate != self.until)
        if self._is_renaming(change):
            self._behind.add(bucket)
        elif bucket in self._behind and (gate is not None or step_in(change.key, change.stored) is not None):
            is_taken = False
        if not is_taken or (kind_of(change.key) == INDEXES and change.stored is None):
            self._open.discard(bucket)
        if not is_taken:
            self.changes.popleft()
        return is_taken

    def end(self) -> None:
        """End the detour in all of its buckets, so that it takes no further change."""
        self._open.clear()

    def end_bucket(self) -> None:
        """Remove the first change of the queue, and take no later change of its bucket."""
        self._open.discard(bucket_prefix_of(self.changes.popleft().key))

    def _is_renaming(self, change: Change) -> bool:
        return bool(self._renamed) and stamp_in(change.key, change.stored) == self._renamed

    def _before_renaming(self, end: str) -> Steps[set[bytes]]:
        """Find the buckets whose row for the change of the name lies between the detour's cursor and `end`.

        The search stops once it has found all buckets that the detour still reads.
        """
        feed, found = RowFeed(self._prefix, self._cursor), set[bytes]()
        while not found >= self._open and (batch := (yield from feed.batch_before(end))) is not None:
            found.update([bucket_prefix_of(one.key) for one in each(batch.changes) if self._is_renaming(one)])
        return found


def detours_at(main: ChangeQueue, gate: Gate, prefix: bytes, cursor: str) -> list[Detour]:
    """List the detours that a stream must take before it passes this gate, in their order.

    `prefix` is the key prefix that the stream reads. Only a stream of the whole table visits the name's previous
    collection.
    """
    is_other = gate.after and not prefix and not gate.after[0].startswith(gate.collection)
    found = [Detour(main, gate.after, cursor, until=gate, renamed=gate.lost)] if is_other else []
    if len(gate.roots) > 1:
        found.append(Detour(main, gate.roots, cursor, until=gate, renamed=gate.stamp))
        found.append(Detour(main, gate.roots[:1], cursor, renamed=gate.stamp))
    return found
