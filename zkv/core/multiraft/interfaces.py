"""The interfaces that `MultiRaft` needs: a state machine for each Raft group, and the recovered log of each replica."""

from collections.abc import Callable, Iterable, Iterator
from typing import Protocol

from zkv.core.raft.messages import Entry, HardState
from zkv.core.raft.ready import EntryId
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.key_layout import WriteBatch
from zkv.core.shard.merge.entries import MergeState
from zkv.core.shard.split import SplitResult


class StateMachine(Protocol):
    """The state machine of a Raft group. The `apply` function that `MultiRaft` is given applies entries to it."""

    @property
    def descriptor(self) -> ShardDescriptor: ...
    @property
    def session_space(self) -> int: ...
    @property
    def applied(self) -> EntryId: ...
    def finish(self, changes: WriteBatch) -> None:
        """Add the records that must be written together with the entries applied since the last call."""
        ...

    def counters(self) -> tuple[int, bytes]:
        """The version counter and the session floor, for a snapshot."""
        ...

    def take_split_result(self) -> SplitResult | None:
        """The new shard, if the last applied entry was a split. It is returned once."""
        ...

    def after_merge_entry(self, new_space: Callable[[], int]) -> list[tuple[bytes, bytes]]:
        """Called after a merge entry, which may need a new space of this node. Returns the key ranges to delete."""
        ...

    def merge_state(self) -> MergeState:
        """The state of its merges, for a snapshot."""
        ...

    def kept_changes(self) -> Iterator[tuple[bytes, bytes]]:
        """The past changes that changefeeds can read, by engine key, as of this call."""
        ...

    def row_slices(self) -> list[tuple[bytes, bytes]]:
        """The ranges [start, end) of engine keys with its rows, in order. A snapshot pauses between them."""
        ...

    def owned_ranges(self) -> list[tuple[bytes, bytes]]:
        """The ranges of all engine keys that belong only to this replica. They are deleted with it."""
        ...


class RecoveredReplica(Protocol):
    """The log of one replica after a restart."""

    @property
    def start(self) -> tuple[int, int]: ...
    @property
    def hard_state(self) -> HardState: ...
    @property
    def entries(self) -> list[Entry]: ...
    @property
    def commit(self) -> int: ...
    @property
    def descriptor(self) -> bytes: ...


def uncovered_ranges(ranges: Iterable[tuple[bytes, bytes]], start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield the parts of [start, end) that none of the ranges covers. No range may begin after `end`."""
    for first, after in sorted(ranges):
        if start < first:
            yield start, first
        start = max(start, after)
    if start < end:
        yield start, end


def holds(start: EntryId, entries: list[Entry], point: EntryId) -> bool:
    """Whether the log of `entries`, which begins after `start`, has the index and term of `point` or starts there.

    `point` must not lie before `start`.
    """
    if point.index == start.index:
        return point.term == start.term
    position = point.index - start.index - 1
    return position < len(entries) and entries[position].term == point.term
