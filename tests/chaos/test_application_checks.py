"""Tests of the checks of transfers, locks and rows with a TTL, on good records and on records with one violation."""

from pathlib import Path

import pytest

from zkv.lab.chaos.application_checks import ROWS_WITH_TTL, Record, Statement, Transfer, check_applications, outcomes
from zkv.lab.chaos.application_load import records_of, write_records
from zkv.testing.checkers.expiry import ExpiringRow, Hold, RowRead
from zkv.testing.checkers.verdict import Status

MS = 1_000_000
TRANSFERS = [
    Transfer("a", 0, 0, 10, "done"),
    Transfer("b", 0, 20, 30, "unknown"),
    Transfer("c", 0, 20, 30, "unknown"),
    Transfer("d", 0, 20, 30, "none"),
]
STATEMENTS = [
    Statement(0, 15, 25, [{"a": 5}, {"a": -5}, {}]),
    Statement(0, 40, 50, [{"a": 5, "b": -2}, {"a": -5}, {"b": 2}]),
]
HOLDS = [
    Hold("hash", 3, 1_000, 0, 10 * MS, confirmed_ns=500 * MS),
    Hold("hash", 7, 1_000, 20 * MS, 510 * MS, lost_ns=1_100 * MS, replaced=3),
    Hold("hash", 9, 1_000, 505 * MS, 1_050 * MS, replaced=7),
    Hold("range", 2, 1_000, 0, 10 * MS),
]


def read(began_ms: int, *, found: bool) -> RowRead:
    return RowRead(began_ms * MS, (began_ms + 10) * MS, found)


def row(effect: str, *reads: RowRead) -> ExpiringRow:
    return ExpiringRow("hash/b1", 1_000, 0, effect, list(reads))  # type: ignore[arg-type]  # a literal


ROWS = [
    row("done", read(500, found=True), read(1_200, found=True), read(1_500, found=False), read(3_000, found=False)),
    row("unknown", read(100, found=False), read(500, found=True), read(1_500, found=False)),
    row("none", read(100, found=False)),
]
GOOD: list[Record] = [*TRANSFERS, *STATEMENTS, *HOLDS, *ROWS]


def statuses(records: list[Record]) -> dict[str, Status]:
    return {one.checker: one.status for one in check_applications(records)}


def test_good_records_pass() -> None:
    assert [str(finding) for one in check_applications(GOOD) for finding in one.findings] == []
    assert set(statuses(GOOD).values()) == {Status.PASSED}
    assert outcomes(GOOD) == {
        "transfer": {"done": 1, "unknown": 2, "none": 1},
        "lock": {"done": 4},
        "expiring row": {"done": 1, "unknown": 1, "none": 1},
    }


VIOLATIONS: dict[str, tuple[str, Record]] = {
    "add up to": ("transfers", Statement(0, 60, 70, [{"a": 5, "b": -2}, {"a": -5}, {"b": 3}])),
    "in 1 of 2 accounts": ("transfers", Statement(0, 60, 70, [{"a": 5, "b": -2}, {"a": -5, "c": 4}, {"b": 2}])),
    "a is missing": ("transfers", Statement(0, 60, 70, [{"b": -2}, {}, {"b": 2}])),
    "b is missing": ("transfers", Statement(0, 60, 70, [{"a": 5}, {"a": -5}, {}])),  # the statement before had it
    "without effect": ("transfers", Statement(0, 60, 70, [{"a": 5, "b": -2}, {"a": -5, "d": 1}, {"b": 2, "d": -1}])),
    "two holders at a time": ("locks", Hold("hash", 5, 1_000, 20 * MS, 400 * MS)),
    "is_abandoned=True": ("locks", Hold("range", 1, 1_000, 0, 5 * MS, is_abandoned=True)),
    "does not rise": ("locks", Hold("hash", 5, 1_000, 1_060 * MS, 1_070 * MS)),
    "one token": ("locks", Hold("range", 2, 1_000, 5 * MS, 15 * MS)),
    "later holder was replaced": ("locks", Hold("range", 4, 1_000, 20 * MS, 30 * MS, replaced=6)),
    "lost before its time": ("locks", Hold("range", 4, 1_000, 20 * MS, 30 * MS, lost_ns=900 * MS)),
    "after its expiry": (ROWS_WITH_TTL, row("done", read(1_500, found=False), read(3_000, found=True))),
    "never written": (ROWS_WITH_TTL, row("none", read(500, found=True))),
    "expired before its time": (ROWS_WITH_TTL, row("done", read(500, found=False))),
}


@pytest.mark.parametrize("what", VIOLATIONS)
def test_violation_is_found(what: str) -> None:
    checker, record = VIOLATIONS[what]
    records = [*GOOD, record]
    assert statuses(records) == statuses(GOOD) | {checker: Status.VIOLATION}
    assert any(what in str(finding) for one in check_applications(records) for finding in one.findings)


def test_missing_records_are_no_pass() -> None:
    assert set(statuses([]).values()) == {Status.UNKNOWN}
    assert statuses([*TRANSFERS, STATEMENTS[0], *HOLDS, *ROWS])["transfers"] is Status.UNKNOWN, "no final statement"


def test_records_are_read_back(tmp_path: Path) -> None:
    write_records(GOOD[:5], tmp_path / "applications-p1.jsonl")
    write_records(GOOD[5:], tmp_path / "applications-p2.jsonl")
    assert records_of(tmp_path) == GOOD
