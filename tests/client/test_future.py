"""Results that another thread sets, and the order in which waiting threads wake up."""

from collections import deque
from threading import Thread

import pytest

from zkv.client.future import ResultFuture, WakeupChain
from zkv.errors import Timeout

_SOON_S = 10


class Sleeper:
    """A thread that waits for a result."""

    def __init__(self, chain: WakeupChain) -> None:
        self.waiting: ResultFuture[object] = ResultFuture(chain)
        self.got: list[object] = []
        self._thread = Thread(target=self._wait, daemon=True)
        self._thread.start()
        while not self.waiting._has_waiter:
            pass

    def _wait(self) -> None:
        self.got.append(self.waiting.result())

    def wakes(self) -> bool:
        self._thread.join(_SOON_S)
        return not self._thread.is_alive()


def test_result_set_before_wait_returns_at_once() -> None:
    chain = WakeupChain(lambda: None)
    waiting: ResultFuture[str] = ResultFuture(chain)
    assert not waiting.is_done
    waiting.set_result("seven")
    assert waiting.is_done
    assert not chain, "there is no thread to wake"
    assert [waiting.result(), waiting.result()] == ["seven", "seven"]


def test_error_is_raised_on_each_result_call() -> None:
    waiting: ResultFuture[str] = ResultFuture(WakeupChain(lambda: None))
    waiting.set_result(Timeout("late"))
    assert isinstance(waiting.error(), Timeout)
    assert not waiting.retrieved
    for _ in range(2):
        with pytest.raises(Timeout):
            waiting.result()


def test_one_wakeup_wakes_all_waiting_threads() -> None:
    ended: list[bool] = []
    chain = WakeupChain(lambda: ended.append(True))
    sleepers = [Sleeper(chain) for _ in range(20)]
    for number, sleeper in enumerate(sleepers):
        sleeper.waiting.set_result(number)
    assert not any(sleeper.got for sleeper in sleepers), "no thread wakes before the first wakeup"
    chain.wake_next()
    assert all(sleeper.wakes() for sleeper in sleepers)
    assert [sleeper.got for sleeper in sleepers] == [[number] for number in range(20)]
    assert ended
    assert not chain


def test_interrupted_thread_delays_chain_until_next_turn() -> None:
    chain = WakeupChain(lambda: None)
    gone, other = Sleeper(chain), Sleeper(chain)
    lost: ResultFuture[object] = ResultFuture(chain)
    lost._has_waiter = True  # its thread was interrupted before it slept
    for waiting in (lost, gone.waiting, other.waiting):
        waiting.set_result("there")
    chain.wake_next()
    assert lost.is_done
    assert chain, "the chain has stopped"
    chain.wake_next()  # as the I/O thread does in its next turn
    assert gone.wakes()
    assert other.wakes()


def test_wake_all_wakes_all_threads() -> None:
    chain = WakeupChain(lambda: None)
    sleepers = [Sleeper(chain) for _ in range(3)]
    for sleeper in sleepers:
        sleeper.waiting.set_result("closed")
    chain.wake_all()
    assert all(sleeper.wakes() for sleeper in sleepers)


@pytest.mark.slow
def test_concurrent_results_and_waits_lose_no_wakeup() -> None:
    chain = WakeupChain(lambda: None)
    asked: deque[ResultFuture[object]] = deque()

    def ask() -> None:
        for _ in range(300):
            waiting: ResultFuture[object] = ResultFuture(chain)
            asked.append(waiting)
            assert waiting.result() == "there"

    threads = [Thread(target=ask, daemon=True) for _ in range(20)]
    for thread in threads:
        thread.start()
    while any(thread.is_alive() for thread in threads):
        while asked:
            asked.popleft().set_result("there")
        if chain:
            chain.wake_next()
