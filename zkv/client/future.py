"""Futures for the calls of the synchronous client. Each call needs one, so a future has just one lock, for speed.

Waiting threads are woken one after another (`WakeupChain`): each thread that wakes up wakes the next. If all woke at
once, they would compete for the interpreter's lock, and each would request it every few milliseconds.

A signal handler can raise between any two steps of the main thread, and then the following steps do not run. So a call
has ended when its outcome is set, whatever the state of the lock is. Waiting threads check the outcome periodically.
"""

import sys
from collections import deque
from collections.abc import Callable
from threading import Lock
from typing import Final

from zkv.client import guards
from zkv.core.client.attempts import NEVER
from zkv.errors import Effect, Timeout, ZkvError
from zkv.net.clock import now_ms

_CHECK_S: Final = 0.25  # the maximum delay of a wakeup that an interrupted thread did not pass on
_PENDING: Final = object()  # the outcome of an unfinished call
_LATE_MS: Final = 500  # the I/O thread has this long after the deadline to report the error itself


class WakeupChain:
    """Wakes the threads whose calls have ended, one after the other. `on_empty` is called when none is left.

    Each thread that wakes up wakes the next. If a thread is interrupted before that, the I/O thread continues the
    chain.
    """

    __slots__ = ("_finished", "_on_empty", "extended_ms", "process", "withdraw")

    def __init__(self, on_empty: Callable[[], None], withdraw: "Withdraw | None" = None) -> None:
        self._finished: deque[ResultFuture[object]] = deque()
        self._on_empty = on_empty
        self.withdraw = withdraw
        self.extended_ms = 0  # see Router.extended_ms and KeyOrder.until_ms
        self.process = guards.current_process()

    def __bool__(self) -> bool:
        return bool(self._finished)

    def add(self, future: "ResultFuture[object]") -> None:
        """Append the future of a call that has ended, so that its waiting thread is woken when its turn comes."""
        self._finished.append(future)

    def wake_next(self) -> None:
        """Remove the first future from the chain and wake its thread. If there is none, call `on_empty`."""
        try:
            future = self._finished.popleft()
        except IndexError:
            self._on_empty()
        else:
            future.wake()

    def wake_all(self) -> None:
        """Empty the chain by waking all its threads now, without waiting for each to wake the next."""
        while self._finished:
            self.wake_next()


class ResultFuture[T]:
    """The result of a call in progress, from `client.ask` or a pipeline. Any thread may read it, repeatedly."""

    __slots__ = ("_chain", "_deadline_ms", "_has_waiter", "_is_write", "_lock", "_outcome", "retrieved")

    def __init__(self, chain: WakeupChain, deadline_ms: int = NEVER, *, is_write: bool = True) -> None:
        self._lock = Lock()
        self._lock.acquire()
        self._chain = chain
        self._deadline_ms = deadline_ms
        self._is_write = is_write
        self._has_waiter = False
        self._outcome = _PENDING
        self.retrieved = False  # whether `result` has returned or raised the outcome

    def set_result(self, outcome: object) -> None:
        """Set the result, or the ZkvError that `result` raises. The caller then starts the wakeup chain."""
        self._outcome = outcome
        if self._has_waiter:
            self._chain.add(self)
        else:
            self._lock.release()  # later callers of `wait` do not sleep

    def wake(self) -> None:
        """Wake the waiting threads. The wakeup chain calls this once, after `set_result`."""
        self._lock.release()

    @property
    def is_done(self) -> bool:
        """Whether the call has ended with a result or an error, so that `result` does not wait."""
        return self._outcome is not _PENDING

    def wait(self) -> None:
        """Return when the call has ended, by its deadline at the latest.

        Raises Forked in a forked child, and InvalidRequest in the I/O thread of a client, because the result could
        never arrive there. Raises Timeout if the I/O thread is blocked, for example by a `__del__` method that waits
        for a lock.
        """
        while self._outcome is _PENDING:
            if self._chain.process.is_forked_child:  # the test spares each call a function call
                self._chain.process.check()
            if sys.is_finalizing():  # after the `atexit` handlers, other threads do not run
                raise guards.program_ends(self._withdraw())
            if guards.is_io_thread():
                raise guards.waits_in_io_thread(self._withdraw())
            self._has_waiter = True
            if self._lock.acquire(timeout=_CHECK_S):
                try:
                    self._chain.wake_next()
                finally:
                    self._lock.release()  # for other threads that wait for this result
            elif self._is_late() and self._outcome is _PENDING:
                raise Timeout("the I/O thread of the client is blocked", effect=self._withdraw())

    def _is_late(self) -> bool:
        return now_ms() > max(self._deadline_ms, self._chain.extended_ms) + _LATE_MS

    def _withdraw(self) -> Effect:
        """Cancel the request if the router has not got it yet, and return the effect for the caller's error.

        That is "unknown" for a write that could not be cancelled, and otherwise "none".
        """
        withdraw = self._chain.withdraw
        was_sent = withdraw is None or not withdraw(self)
        return "unknown" if was_sent and self._is_write else "none"

    def error(self) -> ZkvError | None:
        """Wait for the call, and return its ZkvError, or None after a success. This does not set `retrieved`."""
        self.wait()
        return self._outcome if isinstance(self._outcome, ZkvError) else None

    def result(self) -> T:
        """Wait, then return the result or raise the error."""
        self.wait()
        self.retrieved = True
        if isinstance(self._outcome, ZkvError):
            raise self._outcome
        return self._outcome  # type: ignore[return-value]  # the type of the request determines it


Withdraw = Callable[[ResultFuture[object]], bool]  # cancels a request that is not sent yet; returns whether it could
