"""Requests that wait at a leader until a row or a range changes.

The cost of a write and of a periodic check does not grow with the number of waiters.
"""

from collections.abc import Iterator, Mapping
from heapq import heappop, heappush
from typing import TypeVar

from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.raft.replica import Role
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected
from zkv.core.shard.groups import GroupReply
from zkv.core.shard.key_layout import WriteBatch
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.waiting.messages import Changed, WaitForChange
from zkv.ids import ShardId

EngineRange = tuple[bytes, bytes]
Numbers = dict[int, None]  # of waiters, in the order of arrival
Place = TypeVar("Place")


class Waiter:
    """One request. `keys` and `ranges`: the engine keys that it waits for."""

    __slots__ = ("group", "keys", "ranges", "route")

    def __init__(self, route: ReplyRoute, group: WaitForChange, machine: ShardStateMachine) -> None:
        self.route = route
        self.group = group
        self.keys: list[bytes] = []
        self.ranges: list[EngineRange] = []
        for condition in group.conditions:
            if isinstance(condition, CheckVersion):
                self.keys.append(machine.spaces.row_key(machine.partition(condition.key)))
            else:
                self.ranges += machine.spaces.ranges(condition.start, condition.end)


class ChangeWaiters:
    """The waiters of one node, by number. Without waiters, a turn costs nothing here.

    All keys of a range begin with the common prefix of its bounds. So a write looks up the prefixes of its key, one for
    each length that is in use.
    """

    def __init__(self) -> None:
        self._count = 0
        self._waiting: dict[int, Waiter] = {}
        self._deadlines: list[tuple[int, int]] = []  # heap of (time, number); it may have waiters that have ended
        self._by_shard: dict[tuple[ShardId, int], Numbers] = {}  # with the range version
        self._by_key: dict[bytes, Numbers] = {}
        self._by_prefix: dict[int, dict[bytes, Numbers]] = {}  # by its length

    def __len__(self) -> int:
        return len(self._waiting)

    def add(self, machine: ShardStateMachine, route: ReplyRoute, group: WaitForChange, deadline_ms: int) -> bool:
        """Wait for a change. False: a condition does not hold already, so the reply is due now."""
        if not machine.atomic.holds(group.conditions):
            return False
        self._count = number = self._count + 1
        waiter = self._waiting[number] = Waiter(route, group, machine)
        heappush(self._deadlines, (deadline_ms, number))
        self._by_shard.setdefault((group.shard, group.range_version), {})[number] = None
        for key in waiter.keys:
            self._by_key.setdefault(key, {})[number] = None
        for prefix in map(_common_prefix, waiter.ranges):
            self._by_prefix.setdefault(len(prefix), {}).setdefault(prefix, {})[number] = None
        return True

    def changed(self, changes: WriteBatch) -> Iterator[tuple[ReplyRoute, GroupReply]]:
        """The replies that the changes of a turn cause."""
        for key in changes:
            found = [*self._by_key[key]] if key in self._by_key else []
            for length, prefixes in self._by_prefix.items():
                if key[:length] in prefixes:
                    found += [number for number in prefixes[key[:length]] if self._covers(number, key)]
            for number in found:
                if number in self._waiting:
                    waiter = self._remove(number)
                    yield waiter.route, Changed(waiter.group.id, True)

    def expired(
        self, hosted: Mapping[ShardId, LocalReplica[ShardStateMachine]], now_ms: int
    ) -> Iterator[tuple[ReplyRoute, GroupReply]]:
        """The replies to waiters whose shard this node does not lead any more, or whose time has passed."""
        for (shard, range_version), numbers in [*self._by_shard.items()]:
            replica = hosted.get(shard)
            machine = replica.machine if replica is not None and replica.replica.role is Role.LEADER else None
            if machine is None or machine.descriptor.range_version != range_version:
                detail = "the shard has a new leader or range"
                for waiter in [self._remove(number) for number in [*numbers]]:
                    yield waiter.route, Rejected(waiter.group.id, Reason.UNAVAILABLE, EFFECT_NONE, detail)
        while self._deadlines and self._deadlines[0][0] <= now_ms:
            _, number = heappop(self._deadlines)
            if number in self._waiting:
                waiter = self._remove(number)
                yield waiter.route, Changed(waiter.group.id, False)
        if len(self._deadlines) > 2 * len(self._waiting):
            self._deadlines = sorted([place for place in self._deadlines if place[1] in self._waiting])

    def take_all(self) -> list[tuple[ReplyRoute, WaitForChange]]:
        """Remove all waiters."""
        return [(waiter.route, waiter.group) for waiter in map(self._remove, [*self._waiting])]

    def _covers(self, number: int, key: bytes) -> bool:
        return any(start <= key < end for start, end in self._waiting[number].ranges)

    def _remove(self, number: int) -> Waiter:
        waiter = self._waiting.pop(number)
        _discard(self._by_shard, (waiter.group.shard, waiter.group.range_version), number)
        for key in set(waiter.keys):
            _discard(self._by_key, key, number)
        for prefix in set(map(_common_prefix, waiter.ranges)):
            prefixes = self._by_prefix[len(prefix)]
            _discard(prefixes, prefix, number)
            if not prefixes:
                del self._by_prefix[len(prefix)]
        return waiter


def _discard(index: dict[Place, Numbers], place: Place, number: int) -> None:
    numbers = index[place]
    del numbers[number]
    if not numbers:
        del index[place]


def _common_prefix(span: EngineRange) -> bytes:
    start, end = span
    length = 0
    while length < min(len(start), len(end)) and start[length] == end[length]:
        length += 1
    return start[:length]
