"""The reads of one shard that wait for a change. A write wakes a feed of collections only if it concerns that feed."""

from collections import Counter
from dataclasses import dataclass

from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.shard.changefeed.group_index import GroupIndex
from zkv.core.shard.changefeed.messages import ReadChanges
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shard.changefeed.selection import group_of

ShardState = tuple[int, bool]  # it differs after each entry, and after a change of leader


@dataclass(slots=True, eq=False)
class WaitingRead:
    """A changefeed read that has no changes to return so far. The changes before `position` did not match it.

    A request without a position begins where the shard was when it arrived, also if the shard first has to begin to
    keep changes. So it includes all writes that were sent after it. `is_idle`: it has reached the present, and only a
    change with its prefix or its deadline can end its wait.
    """

    route: ReplyRoute
    group: ReadChanges
    deadline_ms: int
    position: bytes
    is_idle: bool = False


class WaitingReads:
    """The node looks at the `active` reads after each entry, and at the idle ones only when `wake` makes them active.

    `state` is that of the shard when the node last looked. `keeps_ms` counts the retentions of the idle reads.

    Invariant: no idle read has a change from its position up to the version `_seen`.
    """

    def __init__(self, state: ShardState) -> None:
        self.state = state
        self.active: list[WaitingRead] = []
        self.keeps_ms: Counter[int] = Counter()
        self._idle: dict[bytes, list[WaitingRead]] = {}  # by the part of the prefix that belongs to a key group
        self._lengths: Counter[int] = Counter()  # of these parts
        self._index: GroupIndex | None = None
        self._range_version = self._seen = self._due_ms = 0

    @property
    def is_empty(self) -> bool:
        """Whether no read waits."""
        return not (self.active or self._idle)

    def add(self, read: WaitingRead, index: GroupIndex | None, counter: int) -> None:
        """Let a read wait. `index` and `counter` are those of the shard."""
        if not read.is_idle or index is None:
            self.active.append(read)
            return
        if index is not self._index or read.group.range_version != self._range_version:
            self.wake_all()
        if not self._idle:
            self._index, self._range_version = index, read.group.range_version
            self._seen, self._due_ms = counter, read.deadline_ms
        self._due_ms = min(self._due_ms, read.deadline_ms)
        part = group_of(read.group.prefix)
        self._idle.setdefault(part, []).append(read)
        self._lengths[len(part)] += 1
        self.keeps_ms[read.group.keep_ms] += 1

    def wake(self, index: GroupIndex | None, range_version: int, counter: int) -> None:
        """Activate the idle reads whose key groups have changed. Without the same index and range, these are all."""
        if not self._idle:
            return
        if index is None or index is not self._index or range_version != self._range_version:
            self.wake_all()
            return
        if index.after > self._seen:
            self.wake_all()
            return
        for group in index.changed_after(self._seen):
            for part in [group[:length] for length in self._lengths]:
                for read in self._idle.pop(part, ()):
                    self._activate(read)
        self._seen = counter

    def wake_late(self, now_ms: int) -> None:
        """Activate the idle reads whose deadline has passed."""
        if not self._idle or now_ms < self._due_ms:
            return
        for part, read in [
            (part, one) for part, reads in self._idle.items() for one in reads if one.deadline_ms <= now_ms
        ]:
            self._idle[part].remove(read)
            if not self._idle[part]:
                del self._idle[part]
            self._activate(read)
        self._due_ms = min([read.deadline_ms for reads in self._idle.values() for read in reads], default=0)

    def wake_all(self) -> None:
        """Activate all idle reads."""
        idle, self._idle = self._idle, {}
        for reads in idle.values():
            for read in reads:
                self._activate(read)

    def _activate(self, read: WaitingRead) -> None:
        read.position, read.is_idle = max(read.position, position_of(self._seen + 1)), False
        self.active.append(read)
        _count_down(self._lengths, len(group_of(read.group.prefix)))
        _count_down(self.keeps_ms, read.group.keep_ms)


def _count_down(counts: Counter[int], key: int) -> None:
    counts[key] -= 1
    if not counts[key]:
        del counts[key]
