"""Runs all checkers on one history."""

from collections.abc import Sequence

from zkv.testing.checkers import counter, growing_set, linearizability, stale_reads
from zkv.testing.checkers.history import Call
from zkv.testing.checkers.verdict import Verdict


def check_all(
    calls: Sequence[Call], *, drift: float = 0.0, jump_ms: int = 0, steps_max: int = linearizability.STEPS_MAX
) -> tuple[Verdict, ...]:
    """Run all checkers of single keys on a history, and return the verdict of each.

    `drift` is the relative rate by which clocks may differ, and `jump_ms` the largest single jump of a clock.
    `steps_max` limits the search for a linearization of one key; beyond it, the verdict is UNKNOWN.
    """
    return (
        linearizability.check(calls, steps_max=steps_max),
        growing_set.check(calls),
        counter.check(calls),
        stale_reads.check(calls, drift=drift, jump_ms=jump_ms),
    )
