"""Decides from the clocks of several processes what time of day it is in the cluster (rule 75)."""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final, NamedTuple

TOLERANCE_S: Final = 1.0  # clocks that differ by no more agree
DOWN: Final[dict[str, object]] = {"is_down": True}  # in place of the answer of a node that the map has as down
_COMPARISON_S_MAX: Final = 3.0  # a slower comparison says too little about the clocks
_STEP_S: Final = 0.002  # a smaller change of a machine's clock is an error of measurement
_INTERVAL_S: Final = 10.0  # between two comparisons, unless the machine's clock is set


class Reading(NamedTuple):
    """The time of day of one process. The processes of one `machine` share a clock, so they have one vote."""

    process: str
    machine: str
    wall_s: float


def readings_in(statuses: Iterable[Mapping[str, object] | None]) -> list[Reading]:
    """Return one reading for each process whose status has one."""
    clocks = [status.get("clock") for status in statuses if status]
    found = [Reading(one["process"], one["machine"], one["wall_s"]) for one in clocks if isinstance(one, dict)]
    return list({one.process: one for one in found}.values())


def reading_in(status: Mapping[str, object]) -> Reading | None:
    """Return the reading in one status, if it has one."""
    return next(iter(readings_in([status])), None)


def largest_agreement(readings: Sequence[Reading], took_s: float) -> list[Reading]:
    """Return the agreeing readings of the most machines, and then of the most processes.

    All readings were taken within `took_s`, so they can differ by that much more than their clocks.
    """
    centres = {round(4 * one.wall_s): one.wall_s for one in readings}.values()
    groups = [[one for one in readings if abs(one.wall_s - centre) <= TOLERANCE_S + took_s] for centre in centres]
    return max(groups, key=lambda group: (_machines(group), len(group))) if groups else []


def median_s(readings: Sequence[Reading]) -> float:
    """Return the middle time of at least one reading."""
    return sorted([one.wall_s for one in readings])[len(readings) // 2]


class ClusterClock:
    """The time of day of one gateway: its monotonic clock plus `offset_s`. Only a comparison changes that offset.

    An `own_offset_s` is the machine's time of day less its monotonic clock. The gateway must not use its time before
    `is_set`. `ahead_s` is the error of the machine's clock, or 0 while the gateway uses that clock. `others_ahead_s`
    has the errors of the nodes and coordinators whose clocks are wrong.
    """

    def __init__(self, machine: str, own_offset_s: float) -> None:
        self.offset_s = own_offset_s
        self.is_set = False
        self.ahead_s = 0.0
        self.others_ahead_s: dict[str, float] = {}
        self._machine = machine
        self._own_offset_s = own_offset_s  # at the last decision
        self._due_s = 0.0
        self._first_s_max = _COMPARISON_S_MAX  # it grows, so that a gateway on an overloaded machine starts too
        self._knows_other_machines = False

    def is_due(self, now_s: float, own_offset_s: float) -> bool:
        """Whether the last decision is old, or the machine's clock was set since then."""
        return now_s >= self._due_s or abs(own_offset_s - self._own_offset_s) > _STEP_S

    def compare(
        self, answers: Mapping[str, Mapping[str, object] | None], began_s: float, ended_s: float, own_offset_s: float
    ) -> None:
        """Take the result of `admin.clocks`, which was asked and answered between these monotonic times."""
        took_s = ended_s - began_s
        if took_s > (_COMPARISON_S_MAX if self.is_set else self._first_s_max):
            self._first_s_max += 1
            return
        servers, own = readings_in(answers.values()), Reading("", self._machine, ended_s + own_offset_s)
        self._knows_other_machines |= _machines([own, *servers]) > 1
        trusted = self._trusted([own, *servers], answers, took_s)
        if trusted:
            wall_s = median_s([one for one in trusted if one.process] or trusted)
            self._follow(wall_s - ended_s, wall_s - began_s, own_offset_s)
            self.is_set, self._own_offset_s, self._due_s = True, own_offset_s, ended_s + _INTERVAL_S
        self.ahead_s = own_offset_s - self.offset_s if abs(own_offset_s - self.offset_s) > TOLERANCE_S / 2 else 0.0
        errors = {one.process: one.wall_s - ended_s - self.offset_s for one in servers}
        self.others_ahead_s = {name: error for name, error in errors.items() if abs(error) > 2 * TOLERANCE_S + took_s}

    def _trusted(self, readings: list[Reading], answers: Mapping[str, object], took_s: float) -> list[Reading]:
        """Return the readings that set the time, or none if it stays. The first reading is the gateway's own."""
        best = largest_agreement(readings, took_s)
        rivals = largest_agreement([one for one in readings if one not in best], took_s)
        answered = [address for address, answer in answers.items() if answer not in (None, DOWN)]
        if _machines(best) > _machines(rivals):
            expected = [address for address, answer in answers.items() if answer != DOWN]
            is_alone = not self._knows_other_machines and 2 * _hosts(answered) > _hosts(expected)
            return best if _machines(best) > 1 or is_alone else []
        if self.is_set or _hosts(answered) < _hosts(answers):
            return []
        # No further clock can end the tie. All gateways that start then choose the same side if they can.
        servers = largest_agreement(readings[1:], took_s)
        without_clock = [address for address in answered if not answers[address]]
        return servers if not without_clock and 2 * len(servers) > len(readings[1:]) else readings[:1]

    def _follow(self, low_s: float, high_s: float, own_offset_s: float) -> None:
        """Move the offset as little as possible into this range. Prefer the machine's clock if that is near."""
        offset_s = self.offset_s
        if not low_s <= offset_s <= high_s:
            offset_s = own_offset_s if low_s <= own_offset_s <= high_s else min(max(offset_s, low_s), high_s)
        # A clock that was wrong must come nearer, so that the time does not alternate between the two.
        if abs(own_offset_s - offset_s) <= (TOLERANCE_S / 2 if self.ahead_s else TOLERANCE_S):
            offset_s = own_offset_s
        if abs(offset_s - self.offset_s) > _STEP_S:
            self.offset_s = offset_s


def _machines(readings: Sequence[Reading]) -> int:
    return len({one.machine for one in readings})


def _hosts(addresses: Collection[str]) -> int:
    return len({address.rsplit(":", 1)[0] for address in addresses})
