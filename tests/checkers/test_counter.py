"""The counter checker passes correct histories, detects each planted violation, and agrees with `linearizability`."""

import random

import msgspec
import pytest

from tests.checkers.register_histories import altered, random_history
from zkv.testing.checkers import linearizability
from zkv.testing.checkers.counter import check
from zkv.testing.checkers.history import Args, Call, Outcome, Verb
from zkv.testing.checkers.verdict import Status


def inc(start: int, end: int | None, total: int | None, *, by: int = 1, effect: str = "done") -> Call:
    outcome = None if total is None else Outcome(value=str(total))
    return Call("w", "c", Verb.INCREMENT, Args(by=by), start, end, outcome, effect)


def get(start: int, end: int, value: int | None, *, stale_ms: int | None = None) -> Call:
    outcome = Outcome(value=None if value is None else str(value), found=value is not None)
    return Call("r", "c", Verb.GET, Args(), start, end, outcome, "done", stale_ms)


LOST = inc(1, None, None, effect="unknown")
WITHOUT_SUM = inc(1, 2, None)
# name: (history, status, part of the evidence)
TABLE = {
    "empty history": ([], Status.PASSED, ""),
    "missing row counts as zero": ([get(1, 2, None), inc(3, 4, 1), get(5, 6, 1)], Status.PASSED, ""),
    "concurrent increments in any order": ([inc(1, 9, 2), inc(1, 9, 1), get(10, 11, 2)], Status.PASSED, ""),
    "unknown increment not applied": ([LOST, get(3, 4, None)], Status.PASSED, ""),
    "unknown increment applied late": ([LOST, get(3, 4, 0), get(5, 6, 1), inc(7, 8, 2)], Status.PASSED, ""),
    "rejected increment": ([inc(1, 2, None, effect="none"), get(3, 4, None)], Status.PASSED, ""),
    "negative increment": ([inc(1, 9, 5, by=5), inc(1, 9, 2, by=-3), get(10, 11, 2)], Status.PASSED, ""),
    "stale read is ignored": ([inc(1, 2, 1), get(3, 4, None, stale_ms=9)], Status.PASSED, ""),
    "key with a put is not a counter": (
        [Call("w", "c", Verb.PUT, Args("9"), 1, 2, Outcome(1), "done"), inc(3, 4, 10)],
        Status.PASSED,
        "0 operations on 0 keys",
    ),
    "no later read": ([WITHOUT_SUM], Status.UNKNOWN, "1 acknowledged increments"),
    "increment without sum, then read": ([WITHOUT_SUM, get(3, 4, 1)], Status.PASSED, ""),
    "lost increment": ([inc(1, 2, 1), get(3, 4, None)], Status.VIOLATION, "0 was read, but 1 was acknowledged"),
    "lost increment without sum": ([WITHOUT_SUM, get(3, 4, 0)], Status.VIOLATION, "but 1 was acknowledged"),
    "increment applied twice": (
        [inc(1, 2, 1), get(3, 4, 2)],
        Status.VIOLATION,
        "2 was read, but 1 was acknowledged before and only 1 attempted",
    ),
    "unknown increment applied twice": ([LOST, get(3, 4, 2)], Status.VIOLATION, "only 1 attempted"),
    "rejected increment applied": (
        [inc(1, 2, None, effect="none"), get(3, 4, 1)],
        Status.VIOLATION,
        "only 0",
    ),
    "read before the increment": ([get(1, 2, 1), inc(3, 4, 1)], Status.VIOLATION, "only 0"),
    "two equal sums": ([inc(1, 9, 1), inc(1, 9, 1), get(10, 11, 2)], Status.VIOLATION, "two increments returned 1"),
    "value falls": ([LOST, get(3, 4, 1), get(5, 6, 0)], Status.VIOLATION, "the counter fell from 1 to 0"),
    "value falls before an increment": (
        [LOST, get(3, 4, 1), inc(5, 6, 1)],
        Status.VIOLATION,
        "the counter fell from 1 to 0",
    ),
    "value below the possible minimum": ([inc(1, 2, -3, by=-3), get(3, 4, -4)], Status.VIOLATION, "-4 was read"),
    "not a number": (
        [inc(1, 2, 1), msgspec.structs.replace(get(3, 4, 1), outcome=Outcome(value="x", found=True))],
        Status.VIOLATION,
        "not a number",
    ),
}


@pytest.mark.parametrize("name", TABLE)
def test_counter_history_status(name: str) -> None:
    history, expected, evidence = TABLE[name]
    verdict = check(history)
    assert (verdict.status, evidence in str(verdict)) == (expected, True), str(verdict)


@pytest.mark.slow
def test_counter_checker_agrees_with_linearizability() -> None:
    confirmed = {True: 0, False: 0}
    for seed in range(2_000):
        rng = random.Random(seed)
        history = random_history(
            rng,
            calls=rng.randint(2, 30),
            clients=rng.randint(1, 4),
            lost=rng.choice([0.0, 0.2]),
            verbs=(Verb.INCREMENT, Verb.INCREMENT, Verb.GET),
        )
        assert check(history).status is not Status.VIOLATION, f"seed {seed}: {history}"
        history = altered(rng, history)
        if check(history).status is Status.VIOLATION:
            confirmed[linearizability.check(history).status is Status.VIOLATION] += 1
            assert confirmed[False] == 0, f"seed {seed}: {history}"
    assert confirmed[True] > 200
