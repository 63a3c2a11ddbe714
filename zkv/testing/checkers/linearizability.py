"""Checks linearizability (Herlihy and Wing 1990) by the search of Wing and Gong 1993 with the cache of Lowe 2017.

Each key is an independent register. If versions were returned, their order nearly always decides (`version_order`).
Otherwise all orders are searched. Operations are placed one after the other. An operation can be next if it began
before any unplaced one had ended. Visited points (placed operations and register state) are not searched again.

An operation of unknown outcome can take effect at any time after its start, or never. It is placed only directly before
an operation that could not return its result without it. That loses no linearization: before any other operation, it
can be left out or moved back (proof in `_enabled`).

A search that exceeds its step limit returns UNKNOWN. Not verified here: stale reads (`stale_reads`), sets
(`growing_set`), scans, and the order between keys.
"""

import math
from collections.abc import Iterable
from dataclasses import dataclass, field

from zkv.testing.checkers import version_order
from zkv.testing.checkers.history import Call, Verb, by_key
from zkv.testing.checkers.register_model import (
    EMPTY,
    Known,
    State,
    Step,
    Unknown,
    applied,
    is_past,
    may_leave,
    reveals_state,
    steps_of,
)
from zkv.testing.checkers.verdict import Finding, Status, Verdict, verdict

CHECKER = "linearizable"
STEPS_MAX = 300_000  # limit for one key; each step uses about 300 bytes for the cache, 90 MB in all
_BITS_PER_STEP = 2_400
_BEFORE_ALL_ENDS = 1 << 80


@dataclass(frozen=True, slots=True)
class NotLinearizable:
    """A key that is not linearizable or exceeded the step limit, with the longest order that was found."""

    key: str
    status: Status
    placed: int  # the number of operations in that order
    state: State  # register state after them
    next: tuple[Call, ...]  # operations of which none can follow

    def __str__(self) -> str:
        value, version, exact = self.state
        row = "no row" if value is None else f"{value!r} at version {version}{'' if exact else ' or later'}"
        calls = "".join(f"\n    {call}" for call in self.next)
        return f"{self.status.value}: key {self.key!r}: after {self.placed} operations: {row}; then none of:{calls}"


def check(calls: Iterable[Call], *, steps_max: int = STEPS_MAX) -> Verdict:
    """Check that each key's history is linearizable, apart from sets. Every key must start without a row.

    The verdict is UNKNOWN if the search for a key exceeds `steps_max` and no key has a violation.
    """
    registers = by_key(call for call in calls if call.op not in (Verb.ADD, Verb.MEMBERS))
    findings = [found for key, own in registers.items() if (found := _check_key(key, own, steps_max)) is not None]
    return verdict(CHECKER, registers, findings)


def _check_key(key: str, calls: list[Call], steps_max: int) -> Finding | None:
    known, unknown = steps_of(calls)
    if version_order.version_order_is_linearizable(known, unknown):
        return None
    return version_order.find_contradiction(key, known) or search(key, known, unknown, steps_max=steps_max)


def search(
    key: str, known: list[Known], unknown: list[Unknown], *, steps_max: int = STEPS_MAX
) -> NotLinearizable | None:
    """Search all orders of a key's operations, and return None if one is a linearization.

    Otherwise return the furthest point reached, with the status VIOLATION, or UNKNOWN if `steps_max` ran out.
    """
    search_state = _Search(known, unknown, steps_max)
    status = search_state.run()
    if status is Status.PASSED:
        return None
    placed, state, waiting = search_state.furthest
    return NotLinearizable(key, status, placed, state, tuple(known[number].call for number in waiting))


@dataclass(slots=True)
class _UnknownKind:
    """Operations of unknown outcome that are equal except for their start. The search uses the earliest first."""

    step: Step
    members: list[tuple[int, int]] = field(default_factory=list)  # start, and bit in `_Point.used`


# A point of the search: `base`, `mask`, `used`, state. All known operations below `base` are placed. So are those with
# their bit set in `mask` (bit 0: base). `used` has the unknown operations that are placed.
_Point = tuple[int, int, int, State]
_Option = tuple[int, int, State]  # next known operation, unknown operations used after it, state after it


class _Search:
    """A depth-first search for a linearization of one key.

    It tries operations in the order of their versions where these were returned, and otherwise of their ends.
    """

    def __init__(self, known: list[Known], unknown: list[Unknown], steps_max: int) -> None:
        self.known = known
        self.furthest: tuple[int, State, list[int]] = (-1, EMPTY, [])
        self._steps = steps_max
        self._unknown: dict[Step, _UnknownKind] = {}
        for number, (start, step) in enumerate(unknown):
            self._unknown.setdefault(step, _UnknownKind(step)).members.append((start, 1 << number))
        self._unconditional: dict[str | None, list[_UnknownKind]] = {}
        self._conditional: list[_UnknownKind] = []  # their effect depends on the previous state
        for kind in self._unknown.values():
            if kind.step.verb is Verb.INCREMENT or kind.step.expects is not None:
                self._conditional.append(kind)
            else:
                self._unconditional.setdefault(kind.step.value, []).append(kind)

    def run(self) -> Status:
        """Return PASSED if a linearization exists, VIOLATION if none does, or UNKNOWN if the step limit is reached."""
        path = [iter(self._options((0, 0, 0, EMPTY)))]
        points: list[_Point] = [(0, 0, 0, EMPTY)]
        visited: set[_Point] = set()
        count = len(self.known)
        while path:
            if points[-1][0] == count:
                return Status.PASSED
            option = next(path[-1], None)
            if option is None:
                path.pop()
                points.pop()
                continue
            point = _placed(points[-1], option)
            if point in visited:
                continue
            visited.add(point)
            self._steps -= 1 + (point[1].bit_length() + point[2].bit_length()) // _BITS_PER_STEP
            if self._steps < 0:
                return Status.UNKNOWN
            points.append(point)
            path.append(iter(self._options(point)))
        return Status.VIOLATION

    def _options(self, point: _Point) -> list[_Option]:
        """Return the operations that can be placed next at this point, with the most promising first.

        It also updates `furthest` if no earlier point had as many operations placed.
        """
        base, mask, used, state = point
        waiting, first_end = self._window(base, mask)
        options: list[tuple[float, _Option]] = []
        for number in waiting:
            step = self.known[number].step
            if is_past(step, state):
                options.clear()
                break
            after = applied(step, state)
            if after is not None:
                rank = self.known[number].end if step.version is None else _version_rank(step)
                options.append((rank, (number, used, after)))
            if self._unknown and step.verb is not Verb.PUT and (after is None or _depends(step, state)):
                enabled = self._enabled(step, state, used, first_end)
                options += [(math.inf, (number, used_then, state_then)) for used_then, state_then in enabled]
        placed = base + mask.bit_count()
        if placed > self.furthest[0]:
            self.furthest = (placed, state, waiting)
        if len(options) > 1:
            options.sort(key=lambda option: option[0])
        return [option for _, option in options]

    def _window(self, base: int, mask: int) -> tuple[list[int], float]:
        """Return the indexes in `known` of the operations that can be next, and the earliest end of all unplaced ones.

        The operations before `base` are placed, and so are those with a bit in `mask`, whose bit 0 stands for `base`.
        """
        known = self.known
        waiting: list[int] = []
        first_end = math.inf
        number = base
        while number < len(known) and known[number].start <= first_end:
            if not mask >> (number - base) & 1:
                waiting.append(number)
                first_end = min(first_end, known[number].end)
            number += 1
        while waiting and known[waiting[-1]].start > first_end:
            waiting.pop()
        return waiting, first_end

    def _enabled(self, step: Step, state: State, used: int, first_end: float) -> list[tuple[int, State]]:
        """Find the chains of unknown operations that make `step` possible when placed directly before it.

        Return, for each chain, the `used` bits with the chain added, and the state after `step`. The list is incomplete
        if the step limit runs out.

        No other place is needed. Let an unknown operation u stand before a known operation o that is possible without
        u. Let o neither reveal a version nor leave an unseen value. If o writes, it leaves the same state without u, so
        u can be dropped. If o only reads, it returns the same before u, so u can follow it. Each such change drops u or
        moves it back. Likewise, an unconditional write makes the unknown operations directly before it unnecessary, so
        it can only be first.
        """
        found: list[tuple[int, State]] = []
        seen = {(used, state)}
        frontier = [(used, state)]
        first = True
        while frontier:
            next_frontier: list[tuple[int, State]] = []
            for used_then, before in frontier:
                for kind in self._first_candidates(step) if first else self._conditional:
                    reached = _take(kind, used_then, before, first_end)
                    if reached is None or reached in seen:
                        continue
                    self._steps -= 1
                    if self._steps < 0:
                        return found
                    seen.add(reached)
                    next_frontier.append(reached)
                    after = applied(step, reached[1])
                    if after is not None:
                        found.append((reached[0], after))
            frontier, first = next_frontier, False
        return found

    def _first_candidates(self, step: Step) -> list[_UnknownKind]:
        """Return the kinds of unknown operations that can begin a chain before `step`.

        For a get whose value no conditional write or increment can leave, only the unconditional writes of that value
        can. Otherwise all kinds can.
        """
        if step.verb is Verb.GET and not any(may_leave(kind.step, step.seen) for kind in self._conditional):
            return self._unconditional.get(step.seen, [])
        return list(self._unknown.values())


def _take(kind: _UnknownKind, used: int, state: State, first_end: float) -> tuple[int, State] | None:
    """Place the earliest unused operation of this kind, and return the new `used` bits and register state.

    Return None if none is left, if it began after `first_end`, or if it is impossible in `state`.
    """
    for start, bit in kind.members:
        if used & bit:
            continue
        if start > first_end:
            return None
        after = applied(kind.step, state)
        return None if after is None else (used | bit, after)
    return None


def _placed(point: _Point, option: _Option) -> _Point:
    base, mask, _, _ = point
    number, used, state = option
    mask |= 1 << (number - base)
    while mask & 1:
        mask >>= 1
        base += 1
    return base, mask, used, state


def _depends(step: Step, state: State) -> bool:
    """Whether the search must also try unknown operations before a step that is possible without them.

    It must if `reveals_state` holds, and the state's version is only a lower bound or the step is an increment.
    """
    return reveals_state(step) and (not state[2] or step.verb is Verb.INCREMENT)


def _version_rank(step: Step) -> int:
    """Sort key: writes by version, and each read after the write that made its version."""
    return (step.version or 0) * 2 + (not step.writes) - _BEFORE_ALL_ENDS
