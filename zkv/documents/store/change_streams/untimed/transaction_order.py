"""Returns the events of a transaction in the order of its operations, also if they are in several buckets.

When a stream meets a step of a transaction (see `changes.transaction_steps`), a detour follows all steps of that
transaction from the first one. In each bucket, it also takes the changes before the step. These can belong to other
transactions, whose detours are then nested. No two detours wait for each other, because transactions have the same
order in all buckets.

The queue that has met the step waits meanwhile. So a resume token within a transaction has all of its steps after its
cursor. The token names the transaction, and a resumed stream first follows its steps again. A stream begins between
commits (`whole_commits`), but a step can lie before a cursor from an older release. The detour then ends at the
present, or at a step of another transaction that waits for it.
"""

from collections import deque
from collections.abc import Container
from typing import Final

from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.client.changefeeds.cursor import decode_cursor
from zkv.core.shard.changefeed.records import position_of
from zkv.documents.store.catalogue.catalogue import read_rows
from zkv.documents.store.change_streams.row_events import needed_changes
from zkv.documents.store.change_streams.untimed.order_across_buckets import ChangeQueue
from zkv.documents.store.change_streams.untimed.own_feed import OwnFeed
from zkv.documents.store.change_streams.untimed.progress import Progress
from zkv.documents.store.changes.collection_event_notes import Gate
from zkv.documents.store.changes.feed import RowFeed, position_at, present_position
from zkv.documents.store.changes.transaction_steps import Step, step_in
from zkv.documents.store.layout.keys import (
    SLASH,
    bucket_prefix_of,
    collection_id_of,
    is_in_root,
    key_group_of,
    root_of,
)
from zkv.documents.store.layout.requests import Steps

_OWN_READS_MAX: Final = 10  # for one step; it may lie before the cursor, and only a separate feed finds the present


class _Ahead(ChangeQueue):
    """The changes of one bucket that were read ahead of the stream. All detours of transactions share them.

    They come from the stream's `own` feed while that brings them soon, and from then on from a separate feed.
    `version` is that of the last change that a detour has passed.
    """

    def __init__(self, main: ChangeQueue, own: OwnFeed, root: bytes, cursor: str) -> None:
        super().__init__(main.rows.beside())
        self.version = 0
        self.end = ""  # the present, as it was last read
        self._bucket = bucket_prefix_of(root)
        self._cursor = cursor
        # The changes of a bucket from before it got its root have another prefix.
        self._prefix = collection_id_of(root) if is_in_root(root) else root
        self._feed: RowFeed | None = None
        self._own = own
        # If the stream is settled, the changes after `cursor` are exactly those that it has not passed.
        self.is_following = main.rows.is_settled and self._bucket not in own.followers
        if self.is_following:
            own.followers[self._bucket], prefixes = self.changes, (self._bucket, root_of(root))
            arrived = [*main.changes, *own.kept_changes()]
            self.changes.extend(needed_changes([one for one in arrived if one.key.startswith(prefixes)]))

    def stop_following(self) -> None:
        """Take no further changes from the stream's own feed. A separate feed can continue from there."""
        if self.is_following:
            del self._own.followers[self._bucket]
            self.is_following, self._cursor = False, self._own.cursor

    def read(self) -> Steps[bool]:
        """Read the next changes of the separate feed. Returns False if there are none before `end`."""
        batch = (yield from self._feed.batch_before(self.end)) if self._feed is not None else None
        if batch is not None:
            self._cursor = batch.cursor
            self.changes.extend(one for one in batch.changes if bucket_prefix_of(one.key) == self._bucket)
        return batch is not None

    def extend_to(self, key: bytes) -> Steps[None]:
        """Move `end` to the present, after waiting until a committed write of this key has reached its shard."""
        self.stop_following()
        yield from read_rows([key])  # waits until the commit has reached it
        self.end = yield from present_position(self._prefix)
        self._feed = RowFeed(self._prefix, self._cursor)


class Commits:
    """Starts the detours for the transactions that one stream meets, and keeps the buckets that they read ahead.

    `is_own` says that the stream reads only one collection, so that it follows only the steps in that collection.
    """

    def __init__(self, main: ChangeQueue, feed: OwnFeed, progress: Progress, *, is_own: bool) -> None:
        self.is_own = is_own
        self.feed = feed
        self._main = main
        self._progress = progress
        self._buckets: dict[bytes, _Ahead] = {}  # by root
        self._met: dict[bytes, int] = {}  # by key group, the version of the last step that has begun a detour

    def detour_at(self, change: Change, step: Step, waiting: Container[Gate | None]) -> "CommitDetour | None":
        """Create the detour that must run before the stream passes this step, while the gates in `waiting` wait.

        Returns None if the step has already begun a detour, or if the steps that the stream follows are in one bucket.
        """
        first, key_group = step.own_first if self.is_own else step.first, key_group_of(change.key)
        if not first or change.version <= self._met.get(key_group, 0):
            return None
        self._met[key_group] = change.version
        return CommitDetour(self, step.commit, first, waiting)

    def bucket_of(self, key: bytes) -> _Ahead:
        """Return the shared queue of changes for the bucket that has this key."""
        root, cursor = key_group_of(key) + SLASH, self._progress.begin_detour()
        if root not in self._buckets:
            self._buckets[root] = _Ahead(self._main, self.feed, root, cursor)
        return self._buckets[root]

    def end_batch(self, cursor: str) -> None:
        """Forget the buckets in which the stream's own feed, now at `cursor`, has overtaken all detours."""
        ranges = decode_cursor(cursor)[1] if self._buckets else ()
        for root, one in list(self._buckets.items()):
            if position_at(ranges, root) > position_of(one.version):
                self._buckets.pop(root).stop_following()


class CommitDetour(ChangeQueue):
    """Follows the steps of one transaction from bucket to bucket. `first` is the key of the first step's first row."""

    def __init__(self, commits: Commits, commit: int, first: bytes, waiting: Container[Gate | None] = ()) -> None:
        self._bucket = commits.bucket_of(first)
        super().__init__(self._bucket.rows)
        self._waiting = waiting
        self.commit = commit
        self.first = first
        self._commits = commits
        self._step: Step | None = None  # the present step, or None until its first row has come
        self._awaited = first  # the key of that row, and then of the step's last one
        self._is_before_end = False  # whether that row is known to precede the `end` of its bucket
        self._own_reads = 0  # for the present step
        self._begin(first)

    def read(self) -> Steps[bool]:
        """Read further changes of the present step's bucket. Returns False if the detour has ended."""
        if not self._awaited:
            return False
        if self._bucket.is_following and self._own_reads < _OWN_READS_MAX:
            self._own_reads += 1
            if (yield from self._commits.feed.read_ahead(self._awaited)):
                return True
        if (yield from self._bucket.read()):
            return True
        if self._is_before_end:
            return False
        yield from self._bucket.extend_to(self._awaited)
        self._is_before_end = True
        return True

    def takes(self, change: Change, gate: Gate | None) -> bool:
        """Return whether the detour is still running, and so takes the next change.

        If that change has a `gate` that waits for this detour, this call first ends the detour.
        """
        if gate is not None and gate in self._waiting:
            self.end()
        return bool(self._awaited)

    def end(self) -> None:
        """End the detour, so that it follows no further step of its transaction."""
        self._begin(b"")

    def advance(self, change: Change) -> None:
        """Note that the stream has passed this change, and move on to the next step after a step's last row."""
        self._bucket.version = change.version
        if change.key == self._awaited and self._step is None:
            step = step_in(change.key, change.stored)
            if step is not None and step.commit == self.commit:
                self._step, self._awaited, self._is_before_end = (
                    step,
                    key_group_of(change.key) + SLASH + step.last,
                    False,
                )
        if change.key == self._awaited and self._step is not None:
            self._begin(self._step.own_following if self._commits.is_own else self._step.following)

    def _begin(self, key: bytes) -> None:
        """Go on with the step that begins with the row under `key`. An empty key ends the detour."""
        self._step, self._awaited, self._is_before_end = None, key, False
        self._own_reads = 0
        if key:
            self._bucket = self._commits.bucket_of(key)
        self.rows, self.changes = self._bucket.rows, self._bucket.changes if key else deque()
