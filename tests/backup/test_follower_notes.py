"""The follower of a standby reports its failures, and a promotion is none."""

from types import SimpleNamespace

import pytest

from zkv.backup.standby.following import Following
from zkv.errors import NotServing, Unavailable


@pytest.mark.parametrize(("error", "count"), [(NotServing("superseded"), 0), (Unavailable("no answer"), 1)])
def test_step_that_a_promotion_interrupts_is_no_failure(monkeypatch, error, count):
    def step():
        raise error

    notes = []
    job = Following(None, None, notes.append, print)
    job._has_begun = job._is_sound = True
    monkeypatch.setattr(job, "_next_step", lambda standby: step)
    monkeypatch.setattr("zkv.backup.standby.following._RETRY_S", 0)
    assert job._turn(SimpleNamespace(is_taken=True, problem=""), users=True, must_be_empty=False)
    assert len(notes) == count
