"""Requests that wait at a leader until a row or a range changes.

The cost of a write and of a periodic check does not grow with the number of waiters.
"""

from collections.abc import Iterator, Mapping
from heapq import heappop, heappush
from itertools import islice
from operator import itemgetter

from zkv import limits
from zkv.core.multiraft.multiraft import LocalReplica, MultiRaft
from zkv.core.node.pending_requests import ReplyRoute
from zkv.core.node.shard_clocks import ShardClocks
from zkv.core.node.waiting.lines import Lines
from zkv.core.raft.replica import Role
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import EFFECT_NONE, Reason, Rejected
from zkv.core.shard.expiry.visibility import NEVER_MS, ExpiryFilter
from zkv.core.shard.key_layout import VERSION_BYTES, WriteBatch
from zkv.core.shard.large_values.rows import USER_ENGINE_KEY_BYTES_MAX
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.waiting.messages import Changed, WaitForChange, WaitInLine
from zkv.ids import ShardId

Hosted = LocalReplica[ShardStateMachine]
EngineRange = tuple[bytes, bytes]
Numbers = dict[int, None]  # of waiters, in the order of arrival


class Waiter:
    """One request.

    `keys` and `ranges`: the engine keys that it waits for. `counter` is the shard's version counter at its arrival.
    """

    __slots__ = ("counter", "deadline_ms", "group", "hosted", "keys", "machine", "ranges", "route", "spaces")

    def __init__(
        self, hosted: Hosted, machine: ShardStateMachine, route: ReplyRoute, group: WaitForChange, deadline_ms: int
    ) -> None:
        self.hosted = hosted
        self.machine = machine
        self.counter = machine.counter
        self.spaces = machine.rows.spaces
        self.deadline_ms = deadline_ms
        self.route = route
        self.group = group
        self.keys: list[bytes] = []
        self.ranges: list[EngineRange] = []

    def watch(self) -> None:
        """Fill `keys` and `ranges`. They stay empty for a request that waits behind others in a line."""
        machine = self.machine
        for condition in self.group.conditions:
            if isinstance(condition, CheckVersion):
                self.keys.append(machine.spaces.row_key(machine.partition(condition.key)))
            else:
                self.ranges += machine.spaces.ranges(condition.start, condition.end)


class ChangeWaiters:
    """The waiters of one node, by number. Without waiters, a turn costs nothing here.

    All keys of a range begin with the common prefix of its bounds. So a write looks up the prefixes of its key, one for
    each length that is in use.
    """

    def __init__(self, host: MultiRaft[ShardStateMachine], clocks: ShardClocks) -> None:
        self.lines = Lines()
        self._host = host
        self._clocks = clocks
        self._count = 0
        self._waiting: dict[int, Waiter] = {}
        self._deadlines: list[tuple[int, int]] = []  # heap of (time, number); it may have waiters that have ended
        self._by_shard: dict[tuple[ShardId, int], Numbers] = {}  # with the range version
        self._by_key: dict[bytes, Numbers] = {}
        self._by_prefix: dict[int, dict[bytes, Numbers]] = {}  # by its length

    def __len__(self) -> int:
        return len(self._waiting)

    def add(
        self, hosted: Hosted, machine: ShardStateMachine, route: ReplyRoute, group: WaitForChange, deadline_ms: int
    ) -> bool:
        """Register a waiter and return True. If a condition is false already, return False: the reply is due now."""
        self._count = number = self._count + 1
        is_first = type(group) is not WaitInLine or self.lines.enter(group, number)
        if is_first and not machine.atomic.holds(group.conditions, {}):
            self._answered(group, number)
            return False
        waiter = self._waiting[number] = Waiter(hosted, machine, route, group, deadline_ms)
        if is_first:
            waiter.watch()
            self._await_expiry(waiter, {})
        heappush(self._deadlines, (deadline_ms, number))
        self._by_shard.setdefault((group.shard, group.range_version), {})[number] = None
        for key in waiter.keys:
            self._by_key.setdefault(key, {})[number] = None
        for prefix in map(_common_prefix, waiter.ranges):
            self._by_prefix.setdefault(len(prefix), {}).setdefault(prefix, {})[number] = None
        return True

    def may_wait_for(self, changes: WriteBatch) -> bool:
        """Whether a waiter has one of the changed keys, or a prefix of one. If not, `changed` yields nothing."""
        for length, prefixes in self._by_prefix.items():
            if not prefixes.keys().isdisjoint(map(itemgetter(slice(length)), changes)):
                return True
        return not self._by_key.keys().isdisjoint(changes)

    def changed(self, changes: WriteBatch) -> Iterator[tuple[ReplyRoute, GroupReply]]:
        """Remove the waiters whose wait the changes of a turn end, and yield their replies."""
        unchanged: set[int] = set()
        for key, row in changes.items():
            found = [*self._by_key[key]] if key in self._by_key else []
            for length, prefixes in self._by_prefix.items():
                if key[:length] in prefixes:
                    found += [number for number in prefixes[key[:length]] if self._covers(number, key)]
            for number in found:
                if number in self._waiting and self._has_changed(number, row, changes, unchanged):
                    waiter = self._remove(number)
                    yield waiter.route, Changed(waiter.group.id, True)

    def _has_changed(self, number: int, row: bytes | None, changes: WriteBatch, unchanged: set[int]) -> bool:
        """Whether the changed row ends this wait.

        A new expiry time is no change, and neither is the deletion of a row that was gone already.

        `unchanged`: the waiters whose conditions hold after this turn.
        """
        waiter = self._waiting[number]
        is_written = row is not None and int.from_bytes(row[:VERSION_BYTES], "big") > waiter.counter
        if is_written or not waiter.machine.expirations.in_rows:
            return True
        if number not in unchanged:
            if not waiter.machine.atomic.holds(waiter.group.conditions, changes):
                return True
            unchanged.add(number)
            self._await_expiry(waiter, changes)
        return False

    def _await_expiry(self, waiter: Waiter, changes: WriteBatch) -> None:
        """Have the first of the waiter's rows that expires deleted on time, because that deletion ends the wait."""
        if waiter.machine.expirations.in_rows:
            first = first_to_expire(waiter.machine, waiter.group, changes)
            if first.held_key is not None:
                self._clocks.awaited(waiter.hosted, waiter.machine, first.held_key, first.clock_ms, waiter.deadline_ms)
            if first.next_ms != NEVER_MS:
                self._clocks.awaited(waiter.hosted, waiter.machine, first.next_key, first.next_ms, waiter.deadline_ms)

    def next_ms(self) -> int:
        """The earliest deadline. It may be that of a waiter that has ended."""
        return min(self._deadlines[0][0], self.lines.next_ms()) if self._waiting else NEVER_MS

    def expired(
        self, hosted: Mapping[ShardId, LocalReplica[ShardStateMachine]], now_ms: int
    ) -> Iterator[tuple[ReplyRoute, GroupReply]]:
        """Remove the waiters whose time has passed or whose shard has a new leader or range. Yield their replies."""
        for (shard, range_version), numbers in [*self._by_shard.items()]:
            replica = hosted.get(shard)
            machine = replica.machine if replica is not None and replica.replica.role is Role.LEADER else None
            spaces = self._waiting[next(iter(numbers))].spaces  # of the oldest; a deleted range gets other engine keys
            if machine is None or machine.descriptor.range_version != range_version or machine.spaces is not spaces:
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
        self.lines.expire(now_ms)

    def take_due(self) -> list[tuple[Waiter, bool]]:
        """Remove the waiters in `lines.due`, and return each with whether it is the first of its line."""
        due, self.lines.due = self.lines.due, {}
        return [(self._remove(number), is_first) for number, is_first in due.items() if number in self._waiting]

    def take_all(self) -> list[tuple[ReplyRoute, WaitForChange]]:
        """Remove all waiters."""
        return [(waiter.route, waiter.group) for waiter in map(self._remove, [*self._waiting])]

    def _covers(self, number: int, key: bytes) -> bool:
        is_row = len(key) <= USER_ENGINE_KEY_BYTES_MAX
        return is_row and any(start <= key < end for start, end in self._waiting[number].ranges)

    def _answered(self, group: WaitForChange, number: int) -> None:
        if type(group) is WaitInLine:
            self.lines.answered(group, number, self._host.now_ms)

    def _remove(self, number: int) -> Waiter:
        waiter = self._waiting.pop(number)
        self._answered(waiter.group, number)
        _discard(self._by_shard, (waiter.group.shard, waiter.group.range_version), number)
        for key in set(waiter.keys):
            _discard(self._by_key, key, number)
        for prefix in set(map(_common_prefix, waiter.ranges)):
            prefixes = self._by_prefix[len(prefix)]
            _discard(prefixes, prefix, number)
            if not prefixes:
                del self._by_prefix[len(prefix)]
        return waiter


def first_to_expire(machine: ShardStateMachine, group: WaitForChange, changes: WriteBatch) -> ExpiryFilter:
    """Return a filter that has seen the rows of the conditions, and so knows which of them expires first.

    Of a range, it sees as many rows as the check of that range reads.
    """
    expiry_filter = machine.rows.expiry_filter()
    for condition in group.conditions:
        if isinstance(condition, CheckVersion):
            key = machine.partition(condition.key)
            if (stored := machine.rows.stored(changes, key)) is not None:
                expiry_filter.shows(key, stored)
            continue
        rows = machine.rows.in_range(changes, condition.start, condition.end)
        for key, stored in islice(rows, min(condition.rows, 2**31) + 1 + limits.GONE_ROWS_MAX):
            expiry_filter.shows(key, stored)
    return expiry_filter


def _discard[Place](index: dict[Place, Numbers], place: Place, number: int) -> None:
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
