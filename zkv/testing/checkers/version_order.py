"""Checks linearizability in the order of the versions, before any search.

Writes are ordered by version. A read follows the write of its version, or stands where the row was absent.
If every result is possible in this order, and the order respects real time, it is a linearization. Otherwise nothing
is proved, because a version is missing or an operation of unknown outcome belongs elsewhere. `linearizability` then
searches all orders.

Versions can also prove quickly that no order exists, if two calls contradict each other in every order.
"""

from collections import deque
from itertools import accumulate

from zkv.testing.checkers.history import Verb
from zkv.testing.checkers.register_model import EMPTY, Known, State, Step, Unknown, applied
from zkv.testing.checkers.sweep import Running
from zkv.testing.checkers.verdict import Evidence, Status


def version_order_is_linearizable(known: list[Known], unknown: list[Unknown]) -> bool:
    """Whether the order of the versions is a linearization. Both lists must be sorted by start.

    False proves no violation. It is also the result if any known operation has returned no version.
    """
    versioned: list[tuple[int, int, Known]] = []
    absent: deque[Known] = deque()
    for number, op in enumerate(known):
        version = op.step.version
        if version is None:
            return False
        if version:
            versioned.append((version * 2 + (not op.step.writes), number, op))
        else:
            absent.append(op)
    versioned.sort()
    order = _Order(unknown)
    # The earliest end from each place on. An operation that began by then can go first without delaying others.
    latest = list(accumulate((op.end for _, _, op in reversed(versioned)), min))
    for _, _, op in versioned:
        bound = latest.pop()
        while absent and order.state[0] is None and absent[0].start <= bound:
            if not order.place(absent.popleft()):
                return False
        if not order.place(op):
            return False
    return all(order.place(op) for op in absent)


def find_contradiction(key: str, known: list[Known]) -> Evidence | None:
    """Return a violation with two calls whose versions contradict each other in every order, or None.

    Two calls contradict each other if they show one version with different values, or both wrote it. They also do if a
    call shows an older version than was returned before it began, or writes that same version.
    """
    returned = [op for op in known if op.step.version]
    by_version: dict[int | None, Known] = {}
    for op in returned:
        if op.step.failed or (op.step.verb is Verb.INCREMENT and op.step.seen is None):
            continue
        other = by_version.setdefault(op.step.version, op)
        if other is not op and (
            _value_after(op.step) != _value_after(other.step) or (op.step.writes and other.step.writes)
        ):
            return Evidence(
                key, Status.VIOLATION, f"conflicting calls of version {op.step.version}", (other.call, op.call)
            )
    newest = Running(((op.end, op.step.version or 0) for op in returned), max, 0)
    for op in returned:
        version, before = op.step.version or 0, newest.before(op.start)
        if version < before or (version == before and op.step.writes):
            earlier = next(other for other in returned if other.step.version == before and other.end < op.start)
            return Evidence(key, Status.VIOLATION, f"version {version} after version {before}", (earlier.call, op.call))
    return None


def _value_after(step: Step) -> str | None:
    """The value of the row after the step. None means no row, or that the reply has not returned the value."""
    return step.seen if step.verb in (Verb.GET, Verb.INCREMENT) else step.value


class _Order:
    """The operations placed so far, and the unknown operations that can still explain a result."""

    def __init__(self, unknown: list[Unknown]) -> None:
        self.state: State = EMPTY
        self.time_ns = 0  # latest start so far; all later operations take effect at this time or after it
        self._by_value: dict[str | None, deque[Unknown]] = {}
        self._increments: deque[Unknown] = deque()
        for op in unknown:
            is_increment = op.step.verb is Verb.INCREMENT
            (self._increments if is_increment else self._by_value.setdefault(op.step.value, deque())).append(op)

    def place(self, op: Known) -> bool:
        """Append the operation to the order and update the state. Return False if its result or time rules that out.

        Operations of unknown outcome are placed before it if its result needs them.
        """
        start, end, step, _ = op
        after = applied(step, self.state)
        if after is None:
            after = self._explain(step)
        if start > self.time_ns:
            self.time_ns = start
        if after is None or self.time_ns > end:
            return False
        self.state = after
        return True

    def _explain(self, step: Step) -> State | None:
        """Place unknown operations until they explain the step's result. Return the state after the step, or None.

        It tries the writes of the value that a get has seen, or else the increments, in the order of their starts. Each
        operation that it tries is used up, even if the result is None.
        """
        by_value = self._by_value.get(step.seen) if step.verb is Verb.GET else None
        candidates = by_value or self._increments
        state: State | None = self.state
        while candidates and state is not None:
            start, candidate = candidates.popleft()
            self.time_ns = max(self.time_ns, start)
            state = applied(candidate, state)
            after = None if state is None else applied(step, state)
            if after is not None:
                return after
        return None
