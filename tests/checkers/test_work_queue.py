"""The checker of work queues finds each kind of wrong history."""

import pytest

from zkv.testing.checkers.work_queue import Attempt, JobHistory, job_findings

WRONG = {
    "before its delay": JobHistory("j", 20, "done", [Attempt(1, 10, 0, "done")]),
    "during the lease": JobHistory("j", 0, "done", [Attempt(1, 10, 30), Attempt(2, 20, 0, "done")]),
    "claimed again": JobHistory("j", 0, "done", [Attempt(1, 10, 0, "done"), Attempt(2, 20, 0)]),
    "effects 1 times": JobHistory("j", 0, "done", [Attempt(1, 10, 0, "none", True)], effects=1),
    "ended 2 times": JobHistory("j", 0, "done", [Attempt(1, 10, 0, "done")], is_dead=True),
    "has had no effect": JobHistory("j", 0, "unknown", [Attempt(1, 10, 0, "done")], is_marked=False),
    "without the other write": JobHistory("j", 0, "done", [Attempt(1, 10, 0, "done")], is_marked=False),
    "is lost": JobHistory("j", 0, "done", [Attempt(1, 10, 0, "unknown", True)]),
}


@pytest.mark.parametrize("expected", WRONG)
def test_wrong_history_is_found(expected: str) -> None:
    assert [finding for finding in job_findings(WRONG[expected]) if expected in finding] != []


def test_calls_without_a_reply_are_no_finding() -> None:
    attempts = [Attempt(1, 10, 15, "unknown", True), Attempt(2, 20, 25, "unknown")]
    assert list(job_findings(JobHistory("j", 5, "unknown", attempts))) == []
    assert list(job_findings(JobHistory("j", 5, "unknown"))) == []
