"""Lets a handler, which is an ordinary function, wait for a coroutine such as the load of a page.

`with_pauses` runs a coroutine in a greenlet. Any function below it can call `wait_for`, which passes the awaited
futures to the task. So the task sees one coroutine, and cancels it as usual.
"""

import types
from collections.abc import Callable, Coroutine, Generator
from contextvars import copy_context
from typing import Any, Final, cast

from greenlet import getcurrent, greenlet

from zkv.documents.meter import CURRENT, Meter
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.time_slices import TimeSlice
from zkv.net import machine

_PAUSED_S: Final[dict[greenlet, float]] = {}  # for each greenlet, the CPU time of other tasks during its pauses


async def with_pauses[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Await a coroutine whose functions can call `wait_for`."""
    child = greenlet(wait_for)
    child.gr_context, _PAUSED_S[child] = copy_context(), 0.0
    try:
        passed = child.switch(coroutine)
        while not child.dead:
            since_s = machine.thread_cpu_s()
            errors = await _suspend(passed)
            _PAUSED_S[child] += machine.thread_cpu_s() - since_s
            child.parent = getcurrent()
            passed = child.switch(errors)
        return cast(T, passed)
    finally:
        del _PAUSED_S[child]


@types.coroutine
def _suspend(future: object) -> Generator[object, None, list[BaseException]]:
    """Let the task wait. The result has the exception with which it was resumed, if any."""
    try:
        yield future
    except BaseException as error:
        return [error]
    return []


def can_pause() -> bool:
    """Whether the caller runs below `with_pauses`."""
    return getcurrent() in _PAUSED_S


def wait_for[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine to its end, and return its result. Other tasks run while it waits."""
    token = CURRENT.set(Meter())  # the tasks that it starts inherit the meter, and cannot pause
    errors: list[BaseException] = []
    try:
        while True:
            errors = getcurrent().parent.switch(coroutine.throw(errors.pop()) if errors else coroutine.send(None))
    except StopIteration as end:
        return cast(T, end.value)
    finally:
        CURRENT.reset(token)


def own_cpu_s() -> float:
    """A clock of the thread's CPU time that stands still while the caller is paused."""
    return machine.thread_cpu_s() - _PAUSED_S.get(getcurrent(), 0.0)


class _PausingMeter(Meter):
    def __init__(self) -> None:
        self.steps = limits.BRIEF_STEPS
        self._time_slice = TimeSlice()

    def pause(self) -> None:
        self.steps = limits.BRIEF_STEPS
        if self._time_slice.is_over():
            wait_for(self._time_slice.pause())


def sliced[T](compute: Callable[[Any], T], argument: object) -> T:
    """Below `with_pauses`, compute in time slices. Unlike with `in_slices`, the computation can call `wait_for`."""
    token = CURRENT.set(_PausingMeter())
    try:
        return compute(argument)
    finally:
        CURRENT.reset(token)
