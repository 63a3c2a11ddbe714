"""One thread lets another run a function while that waits, and never after it has given up."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from threading import Event, Lock, RLock, get_ident
from typing import Self

import pytest
from pydantic import BaseModel, model_validator

import zkv
from tests.client.models.memory_database import holding
from tests.documents.store.shop import Shop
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


def test_thread_does_not_wait_for_a_function_that_needs_its_lock(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("zkv.client.documents.thread_metering._RUNS_WITHIN_S", 0)
    meter, lock = ThreadMeter(), Lock()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(meter.block, 60)
        with lock, pytest.raises(zkv.Conflict):
            meter.run_in_own_thread(partial(lock.acquire, timeout=10))
        meter.wake()


def test_write_passes_one_whose_validator_needs_the_lock_of_its_caller(monkeypatch: pytest.MonkeyPatch) -> None:
    shop, lock, validates = Shop(), RLock(), Event()
    monkeypatch.setattr(ThreadMeter, "block", lambda *_: shop.wait(1))

    class Counter(BaseModel):
        id: int
        count: int

        @model_validator(mode="after")
        def check(self) -> Self:
            if self.count == 1:
                validates.set()
                assert lock.acquire(timeout=10)
                lock.release()
            return self

    counters = holding(Counter, {"count": 0}, shop=shop)
    add = partial(counters.update_one, {"id": 0}, {"$inc": {"count": 1}})
    with ThreadPoolExecutor(1) as pool, lock:
        other = pool.submit(add)
        validates.wait()
        add()
    assert (other.result().modified_count, counters.find_one().count) == (1, 2)
