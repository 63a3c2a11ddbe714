"""The checker of stale reads passes results of lagging replicas and detects each planted violation."""

import msgspec
import pytest

from tests.checkers.stale_histories import delete, get, put
from zkv.testing.checkers.history import Outcome
from zkv.testing.checkers.stale_reads import check
from zkv.testing.checkers.verdict import Status

A, B = put(0, 1, "a", 3), put(10, 11, "b", 5)
# name: (history, drift, status, part of the evidence). A read takes 1 ms, and B was acknowledged at 11 ms.
TABLE = {
    "empty history": ([], 0.0, Status.PASSED, "0 operations"),
    "latest version": ([A, B, get(50, "b", 5, 0)], 0.0, Status.PASSED, "1 operations on 1 keys"),
    "old within the bound": ([A, B, get(50, "a", 3, 38)], 0.0, Status.PASSED, ""),
    "older than the bound": ([A, B, get(50, "a", 3, 37)], 0.0, Status.VIOLATION, "version 5 was known 39.0 ms before"),
    "older by the clock drift": ([A, B, get(50, "a", 3, 37)], 0.1, Status.PASSED, ""),
    "missing row older than the bound": ([A, get(50, None, 0, 10)], 0.0, Status.VIOLATION, "version 3 was known"),
    "missing row after a delete": ([A, delete(20, 21, 4), get(50, None, 0, 10)], 0.0, Status.PASSED, ""),
    "missing row after an unknown delete": (
        [A, delete(20, None, None), get(50, None, 0, 10)],
        0.0,
        Status.PASSED,
        "",
    ),
    "missing row after a new put": (
        [delete(0, 1, 1), put(2, 3, "a", 3), get(50, None, 0, 10)],
        0.0,
        Status.VIOLATION,
        "version 3 was known",
    ),
    "missing row before the delete": (
        [A, get(50, None, 0, 10), delete(60, 61, 4)],
        0.0,
        Status.VIOLATION,
        "version 3",
    ),
    "deleted row": (
        [A, delete(20, 21, 4), get(50, "a", 3, 10)],
        0.0,
        Status.VIOLATION,
        "version 4 was known",
    ),
    "older than the last read, within the bound": (
        [A, put(10, None, "b", None, "unknown"), get(30, "b", 5, 0), get(50, "a", 3, 20)],
        0.0,
        Status.PASSED,
        "",
    ),
    "older than the last read, beyond the bound": (
        [A, put(10, None, "b", None, "unknown"), get(30, "b", 5, 0), get(50, "a", 3, 10)],
        0.0,
        Status.VIOLATION,
        "version 5 was known 19.0 ms before",
    ),
    "older than a linearizable read": (
        [A, put(10, None, "b", None, "unknown"), get(30, "b", 5, None), get(50, "a", 3, 10)],
        0.0,
        Status.VIOLATION,
        "version 5 was known 19.0 ms before",
    ),
    "value never written": ([A, get(50, "ghost", 4, 0)], 0.0, Status.VIOLATION, "never written"),
    "value not yet written": ([get(5, "a", 3, 0), put(10, 11, "a", 3)], 0.0, Status.VIOLATION, "never written"),
    "value of a rejected put": (
        [put(0, 1, "a", None, "none"), get(50, "a", 3, 0)],
        0.0,
        Status.VIOLATION,
        "never written",
    ),
    "version with another value": ([A, B, get(50, "a", 5, 0)], 0.0, Status.VIOLATION, "one version has two values"),
    "one version with two values in reads": (
        [
            put(0, None, "a", None, "unknown"),
            put(0, None, "b", None, "unknown"),
            get(50, "a", 5, 0),
            get(60, "b", 5, 0),
        ],
        0.0,
        Status.VIOLATION,
        "one version has two values",
    ),
    "value without a version": (
        [A, msgspec.structs.replace(get(50, "a", 0, 0), outcome=Outcome(None, "a", True))],
        0.0,
        Status.UNKNOWN,
        "1 reads without a version",
    ),
    "linearizable read is ignored": ([A, B, get(50, "a", 3, None)], 0.0, Status.PASSED, "0 operations"),
}


@pytest.mark.parametrize("name", TABLE)
def test_stale_read_status(name: str) -> None:
    history, drift, expected, evidence = TABLE[name]
    verdict = check(history, drift=drift)
    assert (verdict.status, evidence in str(verdict)) == (expected, True), str(verdict)


def test_clock_jump_widens_staleness_bound() -> None:
    history = [A, B, get(50, "a", 3, 32)]
    assert check(history).status is Status.VIOLATION
    assert check(history, jump_ms=5).status is Status.VIOLATION
    assert check(history, jump_ms=6).status is Status.PASSED
