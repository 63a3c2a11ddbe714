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
from zkv.core.node.clients.urgency import (
    AT_ONCE,
    BEGINS,
    ENDS,
    NEVER_DELAYED,
    RELEASE,
    RENEWAL,
    USUAL,
    WAIT,
    lease_step_of,
    subjects_of,
    urgency_of,
)
from zkv.core.protocol.access_messages import UserRequest
from zkv.core.protocol.frames import RequestFrame
from zkv.core.protocol.messages import Hello
from zkv.core.shard.grants.reservations import EndReservation, Reserve
from zkv.core.shard.read_views.messages import PauseWrites, PinnedRequest
from zkv.core.shard.request_groups import Group, requests_in

SWEEP_MS: Final = 100
_NEVER: Final = 1 << 62
_WAIT_MS_MIN: Final = 1_000  # the budget of some requests is no deadline
_STEP_MS: Final = 5  # between two turns that only release requests
_ITEM_BYTES: Final = 2_048  # charged for each waiting message, which also bounds the work of a sweep
_OPERATION_BYTES: Final = 128
_BEGINS_CREDIT_S: Final = 1  # a request that BEGINS may use the rate of this time in advance
_ENDS_CREDIT_S: Final = 2
_LEASES_CREDIT_S: Final = 6
_encode: Final = msgspec.msgpack.Encoder().encode


class Delayed:
    """A message that waits: a Hello, or a request whose frame has only `group`."""

    def __init__(self, origin: bytes, message: UserRequest | Hello, group: Group | None, now_ms: int) -> None:
        self.origin = origin
        self.message = message
        self.group = group
        self.since_ms = now_ms
        self.number = 0  # in the order of arrival
        self.frame = 0  # the number of the frame that has given it its urgency
        self.subjects = None if group is None else subjects_of(group)
        self.size = 0 if group is None else len(_encode(group))
        self.count: int = 0 if group is None else requests_in(group)
        self.memory = self.size + _ITEM_BYTES + _OPERATION_BYTES * self.count
        self.late_ms = _NEVER if group is None else now_ms + max(group.budget_ms, _WAIT_MS_MIN) - 2 * SWEEP_MS

    def spend_budget(self, now_ms: int) -> None:
        """Subtract the wait from the request's remaining time. The budget of a snapshot's request is no deadline."""
        group, message = self.group, self.message
        if group is None or isinstance(message, Hello) or isinstance(group, PauseWrites | PinnedRequest):
            return
        left_ms = max(group.budget_ms - (now_ms - self.since_ms), min(group.budget_ms, SWEEP_MS))
        groups = (msgspec.structs.replace(group, budget_ms=left_ms),)
        assert isinstance(message.request, RequestFrame)
        self.message = UserRequest(message.token, msgspec.structs.replace(message.request, groups=groups))


class _Line:
    """The waiting messages of one user by urgency, and their number by connection.

    `pace` counts all requests. Those that cannot wait until it is paid have a further pace, which alone delays them.
    """

    def __init__(self) -> None:
        self.pace = Pace(NO_LIMIT)
        self.queues: list[deque[Delayed]] = [deque(), deque(), deque(), deque()]
        self.origins: dict[bytes, int] = {}
        self.memory = 0
        self._ends = Pace(NO_LIMIT)
        self._lease_steps = {step: Pace(NO_LIMIT) for step in (RENEWAL, RELEASE, WAIT)}
        self._owed = 0  # so many USUAL operations may go before the next frame that BEGINS

    def set_rate(self, rate: Rate) -> None:
        """Use this rate from now on."""
        for pace in [self.pace, self._ends, *self._lease_steps.values()]:
            pace.set_rate(rate)

    def urgency(self) -> int:
        """Return the highest urgency of a waiting message."""
        return max([urgency for urgency, queue in enumerate(self.queues) if queue])

    def due_ms(self) -> int:
        """When the next message may be handled."""
        urgency = self.urgency()
        return 0 if self.queues[urgency][0].group is None else self.ready_ms(urgency)

    def ready_ms(self, urgency: int) -> int:
        """When the rate allows a request of this urgency."""
        if urgency == ENDS:
            return _ready_ms(self._ends, _ENDS_CREDIT_S)
        return 0 if urgency == AT_ONCE else _ready_ms(self.pace, _BEGINS_CREDIT_S if urgency == BEGINS else 0)

    def charge(self, one: Delayed, urgency: int, now_ms: int) -> None:
        """Count a request that begins."""
        self.pace.charge(one.count, one.size, now_ms / 1_000)
        if urgency == ENDS:
            self._ends.charge(one.count, one.size, now_ms / 1_000)

    def passes_for_lease(self, one: Delayed, now_ms: int) -> bool:
        """Whether a request may go at once as a step of a lease. Each kind of step can take a third of the rate."""
        assert one.group is not None
        pace = self._lease_steps.get(lease_step_of(one.group))
        if pace is None or _ready_ms(pace, _LEASES_CREDIT_S) > now_ms:
            return False
        for passing in [*self._predecessors(one, AT_ONCE), one]:
            pace.charge(3 * passing.count, 3 * passing.size, now_ms / 1_000)
        return True

    def promote(self, one: Delayed, urgency: int) -> None:
        """Give this urgency to the waiting requests that a new one must not overtake."""
        earlier = self._predecessors(one, urgency)
        if earlier:
            self.drop(earlier)
        for other in earlier:
            other.frame = one.frame
            self.queues[urgency].append(other)

    def drop(self, messages: list[Delayed]) -> None:
        """Remove these messages from the queues."""
        dropped = set(messages)
        self.queues = [deque([one for one in queue if one not in dropped]) for queue in self.queues]

    def take(self, now_ms: int) -> Delayed:
        """Remove, charge and return the next message.

        The requests of one frame that have the urgency BEGINS go together. They take turns with older USUAL ones.
        """
        urgency, usual, begins = self.urgency(), self.queues[USUAL], self.queues[BEGINS]
        if urgency == BEGINS and self._owed > 0 and usual and all(usual[0].number < other.number for other in begins):
            urgency = USUAL
        one = self.queues[urgency].popleft()
        if urgency == USUAL:
            self._owed -= one.count
        elif urgency == BEGINS:
            self._owed = one.count
            while begins and begins[0].frame == one.frame:
                self._owed += begins[0].count
                self.queues[AT_ONCE].append(begins.popleft())
        self.charge(one, urgency, now_ms)
        return one

    def _predecessors(self, one: Delayed, urgency: int) -> list[Delayed]:
        """Return the less urgent requests that must begin before a new one, directly or not, in their order."""
        assert one.group is not None
        nearby: dict[int, Delayed] = {}
        for queue in self.queues[:urgency]:
            for other in queue:
                if other.origin == one.origin and other.group is not None and other.group.shard == one.group.shard:
                    nearby[other.number] = other
        found: list[Delayed] = []
        subjects, is_whole = set(one.subjects or ()), one.subjects is None
        for number in sorted(nearby, reverse=True):
            other = nearby[number]
            if is_whole or other.subjects is None or not subjects.isdisjoint(other.subjects):
                found.append(other)
                subjects.update(other.subjects or ())
                is_whole = is_whole or other.subjects is None
        return found[::-1]


class SlowedUsers:
    """The requests that wait at one node for the rate of their user.

    Invariants:

    - The writes of one connection to one key keep their order.
    - `lines` has only users with a waiting message. Each takes at most half of the memory that the others leave.
    """

    def __init__(self) -> None:
        self.paces: dict[str, Pace] = {}  # of each user with a limit
        self.lines: dict[str, _Line] = {}
        self.memory = 0
        self._limited: dict[str, _Line] = {}  # also the empty lines
        self._sweep_at_ms = self._messages = self._frames = 0

    def set_rates(self, rates: Mapping[str, Rate]) -> None:
        """Apply these limits, also to the requests that wait."""
        known = self._limited | self.lines
        self._limited = {user: known.get(user) or _Line() for user in rates}
        for user, line in (known | self._limited).items():
            line.set_rate(rates.get(user, NO_LIMIT))
        self.paces = {user: line.pace for user, line in self._limited.items()}

    def admit(
        self, user: str, origin: bytes, token: bytes, frame: RequestFrame, now_ms: int
    ) -> tuple[list[Group], list[Group]]:
        """Return the request groups that may begin now, and those that have no room to wait. The others wait."""
        admitted: list[Group] = []
        excess: list[Group] = []
        line = self.lines.get(user) or self._limited[user]
        reserved = {group.shard for group in frame.groups if isinstance(group, EndReservation) and group.client}
        has_begun = False
        self._frames += 1
        for group in frame.groups:
            if isinstance(group, EndReservation):
                self._drop_reservation(user, line, group)
            if isinstance(group, NEVER_DELAYED):
                admitted.append(group)
                continue
            one = Delayed(origin, UserRequest(token, msgspec.structs.replace(frame, groups=(group,))), group, now_ms)
            one.frame = self._frames
            urgency = urgency_of(group, reserved)
            if (urgency == BEGINS and has_begun) or (urgency == USUAL and line.passes_for_lease(one, now_ms)):
                urgency = AT_ONCE
            line.promote(one, urgency)
            if not any(line.queues[urgency:]) and line.ready_ms(urgency) <= now_ms:
                line.charge(one, urgency, now_ms)
                admitted.append(group)
                has_begun = has_begun or urgency == BEGINS
            elif self._has_room(line):
                self.lines[user] = line
                self._add(line, one, urgency)
            else:
                excess.append(group)
        return admitted, excess

    def delays_hello(self, origin: bytes, hello: Hello, now_ms: int) -> bool:
        """Let a Hello wait behind the requests of its connection. Returns False if it must be answered now."""
        for line in self.lines.values():
            if origin in line.origins and self._has_room(line):
                self._add(line, Delayed(origin, hello, None, now_ms), USUAL)
                return True
        return False

    def take_due(self, now_ms: int) -> Delayed | None:
        """Remove, charge and return one message that may be handled now."""
        for user, line in self.lines.items():
            if line.due_ms() <= now_ms:
                one = line.take(now_ms)
                one.spend_budget(now_ms)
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
                line.drop(own)
            for one in own:
                self._removed(user, line, one)
            late += own
        return late, [origin for line in self.lines.values() for origin in line.origins]

    def next_ms(self, now_ms: int) -> int:
        """When `take_due` or `sweep` has work, while there are `lines`."""
        return max(min([self._sweep_at_ms, *[line.due_ms() for line in self.lines.values()]]), now_ms + _STEP_MS)

    def _drop_reservation(self, user: str, line: _Line, end: EndReservation) -> None:
        """Forget the requests for a reservation that its holder has given up. Nobody would end it again."""
        for one in [one for queue in line.queues[BEGINS:] for one in queue]:
            if isinstance(one.group, Reserve) and (one.group.shard, one.group.holder) == (end.shard, end.holder):
                line.drop([one])
                self._removed(user, line, one)

    def _has_room(self, line: _Line) -> bool:
        return line.memory < limits.DELAYED_BYTES_MAX - self.memory

    def _add(self, line: _Line, one: Delayed, urgency: int) -> None:
        self._messages += 1
        one.number = self._messages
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


def _ready_ms(pace: Pace, credit_s: int) -> int:
    return ceil(1_000 * max(pace.ready_s - credit_s, 0.0))
