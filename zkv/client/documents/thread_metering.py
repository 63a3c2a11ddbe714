"""Lets an operation on documents wait for that of another thread, and run its own model's code for it meanwhile."""

from collections.abc import Callable
from queue import Empty, SimpleQueue
from typing import Any, Final, cast

from zkv.client import guards
from zkv.documents.meter import Meter
from zkv.errors import Conflict

_TAKEN_WITHIN_S: Final = 0.05  # a thread that needs longer is waiting for a reply, or has left
_RUNS_WITHIN_S: Final = 1.0  # a function that needs longer may be waiting for a lock of the thread that has asked


class _Call:
    """A function for another thread. The first thread that removes it from `function` either runs or withdraws it."""

    def __init__(self, function: Callable[[], Any]) -> None:
        self.function = {"once": function}
        self.outcome: SimpleQueue[tuple[Any, Exception | None]] = SimpleQueue()

    def run(self) -> None:
        outcome: tuple[Any, Exception | None]
        if (function := self.function.pop("once", None)) is not None:
            try:
                outcome = function(), None
            except BaseException as error:
                if isinstance(error, Exception):  # the other thread raises it
                    outcome = None, error
                    return
                outcome = None, _not_waiting()
                raise  # such as KeyboardInterrupt, which concerns only this thread
            finally:
                self.outcome.put(outcome)


class ThreadMeter(Meter):
    """The meter of an operation of the blocking client."""

    can_block = True

    def wake(self) -> None:
        """End the present or the next call of `block`."""
        self._signals().put(None)

    def block(self, most_s: float) -> bool:
        """Wait for `wake`, and return False after this time without any signal."""
        guards.check_may_wait()
        try:
            while (call := self._signals().get(timeout=most_s)) is not None:
                call.run()
        except Empty:
            return False
        return True

    def run_in_own_thread[T](self, function: Callable[[], T]) -> T:
        """Wait until the operation's thread has called the function in `block`. Raises Conflict if that takes long."""
        call = _Call(function)
        self._signals().put(call)
        for most_s in _TAKEN_WITHIN_S, _RUNS_WITHIN_S:
            try:
                result, error = call.outcome.get(timeout=most_s)
            except Empty:
                if call.function.pop("once", None):
                    break
            else:
                if error is not None:
                    raise error
                return cast(T, result)
        raise _not_waiting()

    def _signals(self) -> SimpleQueue[_Call | None]:
        """Few operations wait, so the first thread that needs the queue creates it."""
        signals: SimpleQueue[_Call | None] = vars(self).setdefault("signals", SimpleQueue())
        return signals


def _not_waiting() -> Conflict:
    return Conflict("the caller of another write in the same commit does not wait for it")
