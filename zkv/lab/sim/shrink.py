"""Shrink a failing run: find fewer faults, clients and operations that fail in the same way.

Each step leaves something out and runs the seed again, as in Zeller's ddmin. What the failure does not need stays out.
Shrinking is as deterministic as the runs. The result is a plan, which can be replayed.
"""

import re
from collections.abc import Callable, Sequence

from msgspec.structs import replace

from zkv.lab.sim.faults.swarm import CONDITIONS
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.report import Report
from zkv.lab.sim.run import simulate

_COMPARED_CHARACTERS = 40  # so much of a failure's text is enough to identify the invariant


class Shrinking:
    """Reduces the plan of one failing run. `tell` receives a line for each reduction."""

    def __init__(self, report: Report, plan: Plan, tell: Callable[[str], None]) -> None:
        assert report.failures, "only a failed run can be shrunk"
        self.plan = plan
        self.report = report
        self.runs = 0
        self._report_line = tell
        self._failure = _kind_of(report)

    def shrink(self) -> None:
        """Leave out all that the failure does not need.

        Afterwards, `plan` and `report` describe the smallest failing run that was found.
        """
        while self.plan.bursts > 1 and self._still_fails(replace(self.plan, bursts=self.plan.bursts - 1)):
            self._report_line(f"{self.plan.bursts} bursts")
        plan, used = self.plan, self.report.kinds
        kinds = [kind for kind in used if kind in self.report.faults or kind in CONDITIONS]
        self._fewer(kinds, lambda kept: replace(plan, without=(*plan.without, *_others(used, kept))), "kinds of fault")
        plan = self.plan
        numbers = [number for number in range(1, plan.clients + 1) if number not in plan.without_clients]
        self._fewer(
            numbers,
            lambda kept: replace(plan, without_clients=(*plan.without_clients, *_others(numbers, kept))),
            "clients",
        )
        self._fewer_operations()
        self._fewer_faults()
        self._fewer_operations()

    def _fewer_faults(self) -> None:
        plan, faults = self.plan, self.report.strikes
        self._fewer(faults, lambda kept: replace(plan, skip=(*plan.skip, *_others(faults, kept))), "faults")

    def _fewer_operations(self) -> None:
        most = self.plan.operations or self.report.operations
        for eighths in (4, 6, 7):
            while (fewer := most * eighths // 8) and self._still_fails(replace(self.plan, operations=fewer)):
                most = fewer
                self._report_line(f"at most {most} operations of each client")

    def _fewer[T](self, items: Sequence[T], plan_with: Callable[[Sequence[T]], Plan], what: str) -> None:
        """Remove as many of `items` as possible while the run still fails. Each pass tries chunks of half the size."""
        kept, size = list(items), len(items)
        while size:
            at = 0
            while at < len(kept):
                fewer = kept[:at] + kept[at + size :]
                if self._still_fails(plan_with(fewer)):
                    kept = fewer
                    self._report_line(f"{len(kept)} {what}: {', '.join(map(str, kept)) or 'none'}")
                else:
                    at += size
            size //= 2

    def _still_fails(self, plan: Plan) -> bool:
        self.runs += 1
        report = simulate(self.report.seed, plan)
        fails = _kind_of(report) == self._failure
        if fails:
            self.plan, self.report = plan, report
        return fails


def _others[T](items: Sequence[T], kept: Sequence[T]) -> tuple[T, ...]:
    return tuple(item for item in items if item not in kept)


def _kind_of(report: Report) -> str:
    """Return the start of the report's first failure, with its numbers masked, or "" if the run has no failure."""
    return re.sub("[0-9]+", "N", report.failures[0])[:_COMPARED_CHARACTERS] if report.failures else ""
