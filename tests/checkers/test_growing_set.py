"""The checker of growing sets passes correct histories and detects each planted violation."""

import pytest

from tests.checkers.set_histories import add, members
from zkv.testing.checkers.growing_set import check
from zkv.testing.checkers.verdict import Status

# name: (history, status, part of the evidence)
TABLE = {
    "empty history": ([], Status.PASSED, ""),
    "empty set": ([members(1, 2)], Status.PASSED, ""),
    "read after the add": ([add("a", 1, 2), members(3, 4, "a")], Status.PASSED, ""),
    "concurrent read without the element": (
        [add("a", 1, 5), members(2, 4), members(6, 7, "a")],
        Status.PASSED,
        "",
    ),
    "concurrent read with the element": (
        [add("a", 1, 5), members(2, 4, "a"), members(6, 7, "a")],
        Status.PASSED,
        "",
    ),
    "unknown add not applied": ([add("a", 1, None, "unknown"), members(9, 10)], Status.PASSED, ""),
    "unknown add applied late": (
        [add("a", 1, 2, "unknown"), members(3, 4), members(5, 6, "a"), members(7, 8, "a")],
        Status.PASSED,
        "",
    ),
    "rejected add, then a retry": ([add("a", 1, 2, "none"), add("a", 3, 4), members(5, 6, "a")], Status.PASSED, ""),
    "stale read without it": (
        [add("a", 1, 2), members(3, 4, stale_ms=9), members(5, 6, "a")],
        Status.PASSED,
        "",
    ),
    "no read": ([add("a", 1, 2)], Status.UNKNOWN, "1 acknowledged elements"),
    "no later read": ([members(0, 3), add("a", 1, 2)], Status.UNKNOWN, "1 acknowledged elements"),
    "one lost": (
        [add("a", 1, 2), add("b", 1, 2), members(3, 4, "a")],
        Status.VIOLATION,
        "not in a later read: 'b'",
    ),
    "element lost after a read": (
        [add("a", 1, 2), members(3, 4, "a"), members(5, 6)],
        Status.VIOLATION,
        "not in a later read: 'a'",
    ),
    "unknown add lost after a read": (
        [add("a", 1, None, "unknown"), members(3, 4, "a"), members(5, 6)],
        Status.VIOLATION,
        "not in a later read: 'a'",
    ),
    "element that was never added": ([members(3, 4, "ghost")], Status.VIOLATION, "never added: 'ghost'"),
    "read before the add": ([members(1, 2, "a"), add("a", 3, 4)], Status.VIOLATION, "never added: 'a'"),
    "rejected add applied": ([add("a", 1, 2, "none"), members(3, 4, "a")], Status.VIOLATION, "never added: 'a'"),
    "element twice in one read": (
        [add("a", 1, 2), members(3, 4, "a", "a")],
        Status.VIOLATION,
        "more than once in one read: 'a'",
    ),
    "stale read of an unknown element": (
        [members(1, 2, "a", stale_ms=5)],
        Status.VIOLATION,
        "never added: 'a'",
    ),
}


@pytest.mark.parametrize("name", TABLE)
def test_set_history_status(name: str) -> None:
    history, expected, evidence = TABLE[name]
    verdict = check(history)
    assert (verdict.status, evidence in str(verdict)) == (expected, True), str(verdict)
