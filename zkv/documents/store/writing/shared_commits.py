"""Lets concurrent writes of different documents in a collection with a placement share one two-phase commit.

Each caller checks its own rights, validates its own documents and computes their changes. It then waits in the queue
of the collection. The first caller commits the changes behind it too, each with the row of its own session. If that
commit is refused, each caller tries again alone, and so gets its own error.

Threads share a queue without a lock. So it is read from a copy, and `_Write.take` decides who commits a write.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from zkv.documents.errors import after_writes
from zkv.documents.meter import CURRENT, can_pause
from zkv.documents.store.catalogue.state import StoreState
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.collection import Collection
from zkv.documents.store.layout.requests import UNTIL_WOKEN, Steps
from zkv.documents.store.layout.retryable_writes import store_placeholders
from zkv.documents.store.sources.dropped_collection_checks import ChangedCollection
from zkv.documents.store.writing.commit_room import CommitRoom
from zkv.documents.store.writing.commits import Interfered, NoRoom, Recorded, Refused, commit_changes
from zkv.documents.store.writing.row_operations import Change, homes_of
from zkv.errors import OutOfDiskSpace, QuotaExceeded, Timeout, Unavailable, ZkvError

_QUEUE: Final = "writes"
_ALONE_MAX: Final = 2  # so few callers do not wait for each other, because their buckets usually differ
_PAUSES_MAX: Final = 10  # after so many, the first commit counts as slow
_CHANGES_MAX: Final = 50  # a larger write gains little from sharing


class Sharing:
    """What the attempts of one write have learned from shared commits.

    `may_have_written` says that such a commit is under way or has an unknown outcome, which any error must report.
    """

    def __init__(self) -> None:
        self.tries = 10  # after so many failed shared commits, the write commits alone
        self.may_have_written = False


class _Write:
    """One attempt in the queue.

    - `error`: what its caller must raise, or None if it was written. Another caller sets `has_ended` after it.
    - `is_slow`: it may wait for a shard that is down, so other writes neither wait for it nor share commits.
    """

    def __init__(
        self, collection: Collection, changes: Sequence[Change], recorded: Sequence[Recorded], sharing: Sharing
    ) -> None:
        self.collection = collection
        self.changes = changes
        self.recorded = recorded
        self.sharing = sharing
        self.meter = CURRENT.get()
        self.has_ended = self.is_slow = False
        self.error: Exception | None = Interfered()
        self._permits = {"commit": True}

    def take(self) -> bool:
        """Return True for the first caller in any thread, who alone may commit the write."""
        return self._permits.pop("commit", False)

    def spans_buckets(self) -> bool:
        """Whether a locator or the session's row lies in another bucket than its document."""
        root = self.collection.roots[self.changes[0].bucket]
        has_distant_session = any(not item.key.startswith(root) for item in self.recorded)
        return has_distant_session or bool(homes_of(self.collection, self.changes))

    def claims(self) -> list[bytes]:
        """The `_id`s and the keys that no other write in the same commit may have."""
        entries = [entry.key for change in self.changes for entry in change.entries]
        return [change.encoded_id for change in self.changes] + entries + [item.key for item in self.recorded]


def commit_shared(
    state: StoreState, collection: Collection, changes: Sequence[Change], recorded: Sequence[Recorded], sharing: Sharing
) -> Steps[None]:
    """Commit changes as `commit_changes` does, if possible together with those of other callers."""
    own = _Write(collection, changes, recorded, sharing)
    if sharing.tries and _should_share(state, own) and (yield from _store_sessions(own)):
        yield from _pass_queue(state, own)
        if own.error is not None:
            raise own.error
    else:
        yield from commit_changes(state, collection, changes, recorded)


def _should_share(state: StoreState, own: _Write) -> bool:
    changes = own.changes
    if state.transaction is not None or own.meter.has_reservation or not (can_pause() or own.meter.can_block):
        return False
    if not 0 < len(changes) <= _CHANGES_MAX:
        return False
    if sum(len(change.after.content) for change in changes if change.after is not None) > limits.ROW_BYTES:
        return False
    before, after = changes[0].before, changes[0].after  # only an insert has several changes
    if changes[0].departure is not None or (before is not None and before.header):
        return False
    if own.spans_buckets():
        return True
    if before is not None and after is not None:
        return False  # an update that names its shard key depends on no other bucket
    # A document in its own home needs no two phases. But it would meet the locks of those that do.
    queue: list[_Write] = state.rows.queues.get((own.collection.id, _QUEUE), [])
    return any(one.spans_buckets() for one in queue.copy())


def _store_sessions(own: _Write) -> Steps[bool]:
    """Store the placeholder of a new session, which would make a shared commit begin again. Raises Interfered.

    Returns False if there is no room for it. The caller's own commit then decides about that refusal.
    """
    absent = [(item.write, item.key) for item in own.recorded if not item.write.has_row(item.key)]
    try:
        if absent and not (yield from store_placeholders(absent, only_deletes=own.changes[0].after is None)):
            raise Interfered
    except OutOfDiskSpace, QuotaExceeded:
        return False
    return True


def _pass_queue(state: StoreState, own: _Write) -> Steps[None]:
    """Wait until another caller has tried to commit the write, or commit it. `own.error` then has the outcome."""
    name = own.collection.id, _QUEUE
    queue: list[_Write] = state.rows.queues.setdefault(name, [])
    is_alone = len(queue) < _ALONE_MAX and own.take()
    group = [own]
    queue.append(own)
    try:
        if not is_alone:
            if not (yield from _wait(queue, own)):
                return
            if queue[0] is own:
                _add_others(group, queue.copy())
            else:
                queue.remove(own)  # it passes a slow commit, and may become one too
        if len(group) == 1:
            yield from commit_changes(state, own.collection, own.changes, own.recorded)
            own.error = None
        else:
            yield from _commit_group(state, group)
    finally:
        for one in group[1:]:
            one.has_ended = True
            one.meter.wake()
        with suppress(ValueError):
            queue.remove(own)
        for following in queue[:1]:
            following.meter.wake()
        if not queue and state.rows.queues.get(name) is queue:
            state.rows.queues.pop(name, None)


def _wait(queue: list[_Write], own: _Write) -> Steps[bool]:
    """Wait until the attempt has ended, or until its own caller has taken it. Returns True in the second case."""
    pauses = 0
    try:
        while not own.has_ended:
            first = queue[0]
            if (first is own or first.is_slow) and own.take():
                return True
            if own.meter.can_block:
                own.meter.block(UNTIL_WOKEN.pause_s)
            else:
                yield UNTIL_WOKEN
            pauses = pauses + 1 if queue[0] is first else 0
            if pauses >= _PAUSES_MAX:
                first.is_slow = True
    except ZkvError as error:
        after_writes(error, not own.take())
        raise
    return False


def _add_others(group: list[_Write], queue: list[_Write]) -> None:
    """Take the waiting writes that fit into the commit of the first."""
    [first] = group
    claimed: set[bytes] = set()
    room = CommitRoom(first.collection)
    for one in queue:
        keys = one.claims()
        if one is not first and not (claimed.isdisjoint(keys) and _can_join(first, one)):
            continue
        if not all(room.takes(change, len(one.recorded)) for change in one.changes):
            break
        claimed.update(keys)
        if one.take():
            group.append(one)


def _can_join(first: _Write, other: _Write) -> bool:
    if other.meter.must_end():
        return False
    if not other.recorded and first.meter.has_time_limit:
        return False  # if that limit ended the commit, the other caller could not learn its outcome
    return other.collection == first.collection  # the commit checks only these versions of the indexes and validator


def _commit_group(state: StoreState, group: list[_Write]) -> Steps[None]:
    """Commit the changes of several callers, and set the `error` of each."""
    first, *others = group
    changes = [change for one in group for change in one.changes]
    recorded = [item for one in group for item in one.recorded]
    unwritten = [one.sharing for one in others if not one.sharing.may_have_written]
    for one in others:  # this is their outcome if the first caller does not learn that of the commit
        one.sharing.may_have_written = True
        one.error = Interfered() if one.recorded else _interrupted()
    first.meter.writes_for_others = not all(one.recorded for one in others)
    try:
        # Only a caller that commits alone may delete an expired duplicate, because the others can see that document.
        yield from commit_changes(state._replace(hides_expired=False), first.collection, changes, recorded)
        for one in group:
            one.error = None
    except (Interfered, Refused, NoRoom, ChangedCollection, ZkvError) as error:
        if isinstance(error, ZkvError) and error.effect != "none":
            raise
        for sharing in unwritten:
            sharing.may_have_written = False
        for one in group:  # the failed commit may have read newer rows of sessions, so each caller decides again
            one.error = Interfered()
            one.sharing.tries = one.sharing.tries - 1 if isinstance(error, Interfered) else 0
        if isinstance(error, Timeout | Unavailable):
            raise
    finally:
        first.meter.writes_for_others = False


def _interrupted() -> Unavailable:
    return Unavailable("the write of another caller with this one was interrupted", effect="unknown")
