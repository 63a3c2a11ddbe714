"""Compares the checker with a brute-force check, and tests it on faults planted in large histories.

These are small parts of `python -m tests.checkers.agreement` and `python -m tests.checkers.planted`.
"""

import random

import msgspec
import pytest

from tests.checkers.agreement import PROFILES, compare
from tests.checkers.planted import Row, detected_and_passed, rows
from tests.checkers.planted_tails import call, get, noise, put
from tests.checkers.register_histories import random_history
from zkv.testing.checkers.history import Args, Call, Outcome, Recorder, Verb, from_lines, to_lines
from zkv.testing.checkers.linearizability import check
from zkv.testing.checkers.verdict import Status


@pytest.mark.slow
@pytest.mark.parametrize("profile", PROFILES)
def test_checker_agrees_with_brute_force(profile: str) -> None:
    increments = compare(profile, 500)
    assert increments["disagreements"] == 0
    assert min(increments["still right"], increments["wrong"], increments["by versions"]) > 50


@pytest.mark.slow
@pytest.mark.parametrize("row", rows(), ids=lambda row: f"{row.fault}, {row.where}")
def test_only_history_with_planted_fault_fails(row: Row) -> None:
    assert detected_and_passed(row, 3) == (3, 3)


def test_violation_names_key_and_last_possible_state() -> None:
    before = [put(1, "a", 1), get(11, "a", 1)]
    verdict = check([*before, get(21, "b", 2), msgspec.structs.replace(put(1, "x", 1), key="other")])
    [finding] = verdict.findings
    assert (verdict.status, verdict.calls, verdict.keys) == (Status.VIOLATION, 4, 2)
    assert (finding.key, finding.placed, finding.state, finding.next) == ("k", 2, ("a", 1, True), (get(21, "b", 2),))
    assert "key 'k': after 2 operations: 'a' at version 1" in str(verdict)


def test_search_beyond_step_limit_is_unknown() -> None:
    history, _ = noise(2, versions=False)
    assert check(history).status is Status.PASSED
    verdict = check(history, steps_max=100)
    assert (verdict.status, verdict.findings[0].status) == (Status.UNKNOWN, Status.UNKNOWN)


def test_violation_outweighs_unknown_key() -> None:
    history, _ = noise(1, versions=True)
    wrong = [msgspec.structs.replace(found, key="other") for found in (put(1, "a", 1), get(11, None, 0))]
    assert check([*history, *wrong], steps_max=100).status is Status.VIOLATION


def test_requested_stale_read_is_ignored() -> None:
    stale = msgspec.structs.replace(get(30, None, 0), stale_ms=50)
    assert check([put(1, "a", 1), stale]).status is Status.PASSED


def test_empty_history_passes() -> None:
    assert (check([]).status, check([]).calls) == (Status.PASSED, 0)


def test_unknown_writes_do_not_hide_stale_read() -> None:
    lost = [call(Verb.PUT, number, None, None, value=f"lost{number}") for number in range(40)]
    increments = [call(Verb.INCREMENT, 50 + number, None, None, by=1) for number in range(20)]
    correct = [put(100, "7", 5), get(110, "lost3", 6), get(120, "lost9", 9), put(130, "1", 12), get(140, "4", 20)]
    assert check([*lost, *increments, *correct]).status is Status.PASSED
    assert check([*lost, *increments, *correct, get(150, "lost3", 21)]).status is Status.VIOLATION


def test_large_history_needs_few_steps() -> None:
    history: list[Call] = []
    for number in range(20):
        rng = random.Random(number)
        history += random_history(rng, calls=500, clients=3, lost=0.01, key=f"k{number}")
    assert check(history, steps_max=5_000).status is Status.PASSED


def test_history_file_round_trip() -> None:
    history, _ = noise(3, versions=True)
    unusual = Call("c", "\x00\xff\n", Verb.PUT, Args("\u0080"), 1)
    assert from_lines(list(to_lines([*history, unusual]))) == [*history, unusual]


def test_history_line_format() -> None:
    recorder = Recorder()
    token = recorder.invoke("c1", b"k3", Verb.PUT, Args("x"), 17)
    recorder.invoke("c2", b"k3", Verb.GET, Args(), 18)
    recorder.complete(token, 91, outcome=Outcome(7), effect="done")
    assert b"".join(to_lines(recorder.calls)) == (
        b'{"client":"c1","key":"k3","op":"put","args":{"value":"x"},"invoked_ns":17,"completed_ns":91,'
        b'"outcome":{"version":7},"effect":"done"}\n'
        b'{"client":"c2","key":"k3","op":"get","args":{},"invoked_ns":18}\n'
    )
    assert recorder.pending() == 1
    with pytest.raises(AssertionError, match="completed twice"):
        recorder.complete(token, 92, outcome=None, effect="unknown")


def test_invalid_history_line_raises() -> None:
    with pytest.raises(ValueError, match="op"):
        from_lines([b'{"client":"c","key":"k","op":"drop","args":{},"invoked_ns":1}'])
