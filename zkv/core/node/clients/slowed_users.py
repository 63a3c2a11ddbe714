"""Delays the requests of users that exceed their rate limit.

To a client, the limit looks like a slow link, for which it waits without repeating its requests: empty frames keep
arriving, and its Hello is answered only after the requests before it (see `core/client/liveness.py`).
"""

from collections import deque
from collections.abc import Mapping
from math import ceil
from typing import Final

import msgspec

from zkv import limits
from zkv.core.access.rules import NO_LIMIT, Rate
from zkv.core.load.pace import Pace
from zkv.core.protocol.access_messages import UserRequest
from zkv.core.protocol.frames import RequestFrame
from zkv.core.protocol.messages import Hello
from zkv.core.shard.atomic_batch import AtomicGroup
from zkv.core.shard.grants.messages import ReleaseGrants, RenewLease
from zkv.core.shard.grants.reservations import EndReservation
from zkv.core.shard.read_views.messages import PauseWrites, RenewSnapshot, ResumeWrites
from zkv.core.shard.read_views.spares import PinSpare, ReleasePin, SharePin
from zkv.core.shard.request_groups import Group

SWEEP_MS: Final = 100
_NEVER: Final = 1 << 62
_WAIT_MS_MIN: Final = 1_000  # the budget of some requests is no deadline
_STEP_MS: Final = 5  # between two turns that only release requests
_ITEM_BYTES: Final = 2_048  # charged for each waiting message, which also bounds the work of a sweep
_OPERATION_BYTES: Final = 128
# These read and write no rows, and the writes of other users can wait for them.
_NEVER_DELAYED: Final = (ReleaseGrants, RenewLease, EndReservation, ResumeWrites, RenewSnapshot, ReleasePin)
# The steps of a transaction or snapshot over several shards must follow each other quickly. So they go first, and may
# use the rate of so many seconds in advance.
_USUAL: Final = 0
_BEGINS: Final = 1
_ENDS: Final = 2
_encode: Final = msgspec.msgpack.Encoder().encode


class Delayed:
    """A message that waits: a Hello, or a request whose frame has only `group`."""

    def __init__(self, origin: bytes, message: UserRequest | Hello, group: Group | None, now_ms: int) -> None:
        self.origin = origin
        self.message = message
        self.group = group
        self.since_ms = now_ms
        self.size = 0 if group is None else len(_encode(group))
        self.count: int = 0 if group is None else group.count
        self.memory = self.size + _ITEM_BYTES + _OPERATION_BYTES * self.count
        self.late_ms = _NEVER if group is None else now_ms + max(group.budget_ms, _WAIT_MS_MIN) - 2 * SWEEP_MS


class _Line:
    """The waiting messages of one user by urgency, and their number by connection."""

    def __init__(self, pace: Pace) -> None:
        self.pace = pace
        self.queues: list[deque[Delayed]] = [deque(), deque(), deque()]
        self.origins: dict[bytes, int] = {}
        self.memory = 0

    def urgency(self) -> int:
        """Return the number of the queue that is served next."""
        return _ENDS if self.queues[_ENDS] else _BEGINS if self.queues[_BEGINS] else _USUAL

    def due_ms(self) -> int:
        """When the next message may be handled."""
        urgency = self.urgency()
        return 0 if self.queues[urgency][0].group is None else _due_ms(self.pace, urgency)

    def promote(self, origin: bytes, group: Group, urgency: int) -> None:
        """Give this urgency to the connection's earlier requests for the group's shard, which keeps their order."""
        for lower in range(urgency - 1, -1, -1):
            staying: deque[Delayed] = deque()
            for one in self.queues[lower]:
                is_before = one.origin == origin and one.group is not None and one.group.shard == group.shard
                (self.queues[urgency] if is_before else staying).append(one)
            self.queues[lower] = staying


class SlowedUsers:
    """The requests that wait at one node for the rate of their user.

    Invariants:

    - The reads and writes of one connection for one shard keep their order.
    - `lines` has only users with a waiting message. Each takes at most half of the memory that the others leave.
    """

    def __init__(self) -> None:
        self.paces: dict[str, Pace] = {}  # of each user with a limit
        self.lines: dict[str, _Line] = {}
        self.memory = 0
        self._sweep_at_ms = 0

    def set_rates(self, rates: Mapping[str, Rate]) -> None:
        """Apply these limits, also to the requests that wait."""
        known = self.paces | {user: line.pace for user, line in self.lines.items()}
        for user, pace in known.items():
            pace.set_rate(rates.get(user, NO_LIMIT))
        self.paces = {user: known.get(user) or Pace(rate) for user, rate in rates.items()}

    def admit(
        self, user: str, origin: bytes, token: bytes, frame: RequestFrame, now_ms: int
    ) -> tuple[list[Group], list[Group]]:
        """Return the request groups that may begin now, and those that have no room to wait. The others wait."""
        admitted: list[Group] = []
        excess: list[Group] = []
        line = self.lines.get(user) or _Line(self.paces[user])
        for group in frame.groups:
            urgency = _urgency_of(group)
            if isinstance(group, _NEVER_DELAYED):
                admitted.append(group)
            elif not line.origins and _due_ms(line.pace, urgency) <= now_ms:
                line.pace.charge(group.count, len(_encode(group)), now_ms / 1_000)
                admitted.append(group)
            elif self._has_room(line):
                self.lines[user] = line
                line.promote(origin, group, urgency)
                alone = UserRequest(token, msgspec.structs.replace(frame, groups=(group,)))
                self._add(line, Delayed(origin, alone, group, now_ms), urgency)
            else:
                excess.append(group)
        return admitted, excess

    def delays_hello(self, origin: bytes, hello: Hello, now_ms: int) -> bool:
        """Let a Hello wait behind the requests of its connection. Returns False if it must be answered now."""
        for line in self.lines.values():
            if origin in line.origins and self._has_room(line):
                self._add(line, Delayed(origin, hello, None, now_ms), _USUAL)
                return True
        return False

    def take_due(self, now_ms: int) -> Delayed | None:
        """Remove, charge and return one message that may be handled now."""
        for user, line in self.lines.items():
            if line.due_ms() <= now_ms:
                one = line.queues[line.urgency()].popleft()
                line.pace.charge(one.count, one.size, now_ms / 1_000)
                self._removed(user, line, one)
                return one
        return None

    def sweep(self, now_ms: int) -> tuple[list[Delayed], list[bytes]]:
        """Every SWEEP_MS, remove and return the requests just before their deadline, and the connections that wait."""
        late: list[Delayed] = []
        if now_ms < self._sweep_at_ms:
            return late, []
        self._sweep_at_ms = now_ms + SWEEP_MS
        for user, line in list(self.lines.items()):
            own = [one for queue in line.queues for one in queue if one.late_ms <= now_ms]
            if own:
                line.queues = [deque([one for one in queue if one.late_ms > now_ms]) for queue in line.queues]
            for one in own:
                self._removed(user, line, one)
            late += own
        return late, [origin for line in self.lines.values() for origin in line.origins]

    def next_ms(self, now_ms: int) -> int:
        """When `take_due` or `sweep` has work, while there are `lines`."""
        return max(min([self._sweep_at_ms, *[line.due_ms() for line in self.lines.values()]]), now_ms + _STEP_MS)

    def _has_room(self, line: _Line) -> bool:
        return line.memory < limits.DELAYED_BYTES_MAX - self.memory

    def _add(self, line: _Line, one: Delayed, urgency: int) -> None:
        line.queues[urgency].append(one)
        line.origins[one.origin] = line.origins.get(one.origin, 0) + 1
        line.memory += one.memory
        self.memory += one.memory

    def _removed(self, user: str, line: _Line, one: Delayed) -> None:
        line.memory -= one.memory
        self.memory -= one.memory
        line.origins[one.origin] -= 1
        if not line.origins[one.origin]:
            del line.origins[one.origin]
        if not line.origins:
            del self.lines[user]


def _due_ms(pace: Pace, urgency: int) -> int:
    return ceil(1_000 * max(pace.ready_s - urgency, 0.0))


def _urgency_of(group: Group) -> int:
    if isinstance(group, AtomicGroup) and group.batches[0].is_part:
        return _ENDS if any(batch.participants for batch in group.batches) else _BEGINS
    return _BEGINS if isinstance(group, PauseWrites | SharePin | PinSpare) else _USUAL
