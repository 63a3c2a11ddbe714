"""Tests of the verdict: a run passes only if all checks were complete and found no problem."""

from collections.abc import Callable
from pathlib import Path

import msgspec
import pytest

from zkv.lab.chaos.event_log import FaultInterval
from zkv.lab.chaos.history_stats import FINAL
from zkv.lab.chaos.verdict import RunData, RunVerdict, judge_run
from zkv.testing.checkers.history import Args, Call, Outcome, Verb

History = list[Call]


def call(client: str, key: str, op: Verb, at: int, outcome: Outcome, **args: object) -> Call:
    return Call(client, f"hash/{key}", op, msgspec.convert(args, Args), at, at + 5, outcome, "done")


def clean() -> History:
    """A history without faults.

    It has two writes, an increment with an unknown outcome, two elements of a set, and the final reads.
    """
    lost = Call("p1.0", "hash/c", Verb.INCREMENT, Args(by=1), 30, 40, None, "unknown")
    return [
        call("p1.0", "r", Verb.PUT, 0, Outcome(1), value="p1.1"),
        call("p2.0", "r", Verb.PUT, 10, Outcome(2), value="p2.1"),
        call("p2.0", "r", Verb.GET, 20, Outcome(2, "p2.1", True)),
        call("p1.0", "c", Verb.INCREMENT, 20, Outcome(3, "2"), by=2),
        lost,
        call("p1.0", "s", Verb.ADD, 40, Outcome(), value="p1.2"),
        call("p2.0", "s", Verb.ADD, 41, Outcome(), value="p2.2"),
        call(FINAL, "r", Verb.GET, 100, Outcome(value="p2.1", found=True)),
        call(FINAL, "c", Verb.GET, 100, Outcome(value="3", found=True)),
        call(FINAL, "s", Verb.MEMBERS, 100, Outcome(members=("p1.2", "p2.2"))),
    ]


def judge(history: History, *failures: str, is_recorded: bool = True) -> RunVerdict:
    spans = [FaultInterval("kill-node", 5, 20, 30)]
    return judge_run(history, RunData(7, 1.0, Path("kept"), {}, spans, failures, is_recorded), lambda call: 1)


def change_outcome(position: int, **outcome: object) -> Callable[[History], None]:
    """Change the outcome of the call at this position."""

    def tamper(history: History) -> None:
        history[position] = msgspec.structs.replace(history[position], outcome=msgspec.convert(outcome, Outcome))

    return tamper


def delete_call(position: int) -> Callable[[History], None]:
    return lambda history: history.__delitem__(position)


PLANTED = {
    "a write is lost": (change_outcome(7, value="p1.1", found=True), {"linearizable": "no"}),
    "a row is lost": (change_outcome(7, found=False), {"linearizable": "no"}),
    "a read is stale": (change_outcome(2, version=1, value="p1.1", found=True), {"linearizable": "no"}),
    "an increment is lost": (change_outcome(8, value="1", found=True), {"lost": 1, "linearizable": "no"}),
    "an increment is applied twice": (change_outcome(8, value="4", found=True), {"doubled": 1, "linearizable": "no"}),
    "an element is lost": (change_outcome(9, members=("p2.2",)), {"lost": 1, "linearizable": "yes"}),
    "an element was never added": (change_outcome(9, members=("p1.2", "p2.2", "p9.9")), {"linearizable": "yes"}),
    "an element is there twice": (change_outcome(9, members=("p1.2", "p2.2", "p2.2")), {"linearizable": "yes"}),
    "a key has no final read": (delete_call(7), {"linearizable": "yes"}),
}


def test_clean_history_passes() -> None:
    verdict = judge(clean())
    assert verdict.failures == []
    assert verdict.passed
    assert (verdict.lost, verdict.doubled, verdict.linearizable) == (0, 0, "yes")
    assert set(verdict.checks.values()) == {"passed"}
    assert [(one.kind, one.times) for one in verdict.faults] == [("kill-node", 1)]


@pytest.mark.parametrize("name", PLANTED)
def test_planted_fault_fails(name: str) -> None:
    tamper, expected = PLANTED[name]
    history = clean()
    tamper(history)
    verdict = judge(history)
    assert not verdict.passed
    assert verdict.failures != []
    assert {field: getattr(verdict, field) for field in expected} == expected


def test_unknown_check_fails() -> None:
    history = [one for one in clean() if one.op is not Verb.MEMBERS]  # without the final read of the set
    verdict = judge(history)
    assert verdict.checks["a set that only grows"] == "unknown"
    assert not verdict.passed


def test_failed_run_with_clean_history_fails() -> None:
    verdict = judge(clean(), "node1 ended unexpectedly")
    assert not verdict.passed
    assert verdict.failures == ["node1 ended unexpectedly"]


def test_incomplete_history_reports_no_violation() -> None:
    history = clean()
    del history[:5]  # the final reads show what they wrote
    verdict = judge(history, "a load process ended", is_recorded=False)
    assert not verdict.passed
    assert (verdict.lost, verdict.doubled, verdict.linearizable) == (0, 0, "unknown")
    assert set(verdict.checks.values()) == {"unknown"}
    assert "violation" not in "".join(verdict.failures)


def test_run_without_writes_fails() -> None:
    assert judge([]).failures == ["nothing was written"]


def test_run_without_a_fault_fails() -> None:
    verdict = judge_run(clean(), RunData(7, 1.0, Path("kept"), {}, [], []), lambda call: 1)
    assert (verdict.passed, verdict.failures) == (False, ["no fault was injected"])
