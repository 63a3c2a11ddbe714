"""Ctrl-C and alarms: a signal handler can raise before any line of the main thread."""

import time
from collections.abc import Callable, Iterator
from itertools import count
from threading import Thread

import pytest

import zkv
from tests.client.fake_server import FakeServer, open_lane
from tests.client.interrupts import is_interrupted
from zkv.client import pipeline
from zkv.client.future import ResultFuture, WakeupChain

pytestmark = pytest.mark.interpreted

_SOON_S = 0.7  # less than the interval at which waiting threads check the outcome
_DEADLINE_S = 10


def ends(call: Callable[[], object], *, within_s: float = _DEADLINE_S) -> bool:
    """Whether the call ends within this time, in a separate thread."""
    thread = Thread(target=call, daemon=True)
    thread.start()
    thread.join(within_s)
    return not thread.is_alive()


@pytest.fixture
def client() -> Iterator[zkv.Client]:
    with FakeServer() as server, zkv.connect(server.coordinator) as client:
        yield client


def wait_while_another_does(step: int) -> bool:
    """Interrupt a wait at this step. Its result must remain available, and another thread must get its own result."""
    chain = WakeupChain(lambda: None)
    mine, other = ResultFuture[str](chain), ResultFuture[str](chain)
    sleeper = Thread(target=other.result, daemon=True)
    sleeper.start()

    def bring() -> None:
        while not (mine._has_waiter and other._has_waiter):
            time.sleep(0.001)
        mine.set_result("mine")
        other.set_result("other's")
        while chain:  # as the I/O thread does in each turn
            chain.wake_next()
            time.sleep(0.002)

    bringer = Thread(target=bring, daemon=True)
    bringer.start()
    was_interrupted = is_interrupted(mine.result, step)
    mine._has_waiter = True  # also if the interrupt came before
    bringer.join(_DEADLINE_S)
    sleeper.join(_DEADLINE_S)
    assert not sleeper.is_alive(), f"step {step}: the other thread is never woken"
    assert ends(mine.result), f"step {step}: the result is no longer available"
    return was_interrupted


def test_interrupted_wait_blocks_no_thread() -> None:
    steps = next(step for step in count() if not wait_while_another_does(step))
    assert steps > 10


def test_interrupted_call_does_not_delay_next_call(client: zkv.Client) -> None:
    for step in count():
        time.sleep(0.005)  # until the I/O thread sleeps again
        was_interrupted = is_interrupted(lambda: client.get("k", r="any"), step)
        assert ends(lambda: client.get("k", r="any"), within_s=_SOON_S), f"step {step}"
        if not was_interrupted:
            break
    assert step > 20


def test_interrupted_lane_is_free_and_counts_on(client: zkv.Client) -> None:
    open_lane(client, "n")
    last = 0
    for step in count():
        was_interrupted = is_interrupted(lambda: client.increment("n"), step)
        assert not client._io.lanes.is_used_here(), f"step {step}"
        before, last = last, client.increment("n")
        assert last - before in (1, 2)
        if not was_interrupted:
            break
    assert step > 50


def test_interrupted_pipeline_can_be_left(client: zkv.Client) -> None:
    def work(step: int) -> bool:
        with client.pipeline() as pipeline:
            return is_interrupted(lambda: pipeline.get("k").result(), step)

    for step in count():
        interrupted: list[bool] = []
        assert ends(lambda: interrupted.append(work(step))), f"step {step}"  # noqa: B023  it has ended by then
        if not interrupted[0]:
            break
    assert step > 20


def test_interrupted_full_pipeline_still_raises_errors(client: zkv.Client, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pipeline, "OUTSTANDING_MAX", 1)
    client.put("k", "v")

    def fill(full: pipeline.Pipeline, step: int) -> bool:
        full.put("k", "w", if_absent=True)
        return is_interrupted(lambda: full.get("k"), step)

    was_interrupted, step = True, 0
    while was_interrupted:
        with pytest.raises(zkv.ConditionFailed), client.pipeline() as full:
            was_interrupted = fill(full, step)
        step += 1
    assert step > 20
