"""One thread lets another run a function while that waits, and never after it has given up."""

from concurrent.futures import ThreadPoolExecutor
from threading import get_ident

import pytest

import zkv
from zkv.client.documents.thread_metering import ThreadMeter

TAKEN_WITHIN_S = "zkv.client.documents.thread_metering._TAKEN_WITHIN_S"


def test_waiting_thread_runs_the_function(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted() -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(TAKEN_WITHIN_S, 60)
    meter = ThreadMeter()
    with ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(meter.block, 60)
        assert meter.run_in_own_thread(get_ident) != get_ident()
        with pytest.raises(ZeroDivisionError):
            meter.run_in_own_thread(lambda: 1 / 0)
        with pytest.raises(zkv.Conflict):
            meter.run_in_own_thread(interrupted)
        assert isinstance(waiting.exception(), KeyboardInterrupt)


def test_function_is_withdrawn_from_a_thread_that_does_not_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(TAKEN_WITHIN_S, 0)
    meter, calls = ThreadMeter(), []
    with pytest.raises(zkv.Conflict):
        meter.run_in_own_thread(lambda: calls.append(1))
    assert (meter.block(0), calls) == (False, [])
