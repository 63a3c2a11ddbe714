"""Divides long work into time slices, so that one client does not hold up the gateway's event loop.

A coroutine checks a `TimeSlice` and pauses. Handlers are ordinary functions that cannot await, so they report their
steps to a meter instead. They first run `briefly`, without any pause. If that takes too long, they run again
`in_slices`, where the meter can pause them.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import suppress
from typing import Any, Final

from zkv.client.documents.async_metering import run_metered
from zkv.core.client.steps import Steps
from zkv.documents.meter import CURRENT, Meter, NotBrief
from zkv.gateway import limits
from zkv.gateway.redis.protocol import limits as redis_limits
from zkv.net import machine

_SLICE_ROWS: Final = 2_000


class TimeSlice:
    """The time for which a task may work before it lets other tasks run."""

    def __init__(self) -> None:
        self._end_s = machine.monotonic_s() + limits.TIME_SLICE_S

    def is_over(self) -> bool:
        """Whether it is time for `pause`."""
        return machine.monotonic_s() > self._end_s

    async def pause(self) -> None:
        """Let other tasks run, and begin the next time slice."""
        await asyncio.sleep(0)
        self._end_s = machine.monotonic_s() + limits.TIME_SLICE_S


async def in_time_slices[T](items: Iterable[T]) -> AsyncIterator[T]:
    """Iterate over the items. Other tasks run whenever the caller has worked on them for one time slice."""
    time_slice = TimeSlice()
    for item in items:
        if time_slice.is_over():
            await time_slice.pause()
        yield item


def slices_of(count: int) -> list[slice]:
    """Divide the indexes of `count` rows into slices of 2,000, between which the caller can let other tasks run."""
    return [slice(start, start + _SLICE_ROWS) for start in range(0, count, _SLICE_ROWS)]


class _BriefMeter(Meter):
    """Ends a computation after BRIEF_S. It reads the clock only after some steps, so short commands never do."""

    _began_s: float | None = None

    def pause(self) -> None:
        now_s, self.steps = machine.monotonic_s(), redis_limits.BRIEF_STEPS
        if self._began_s is None:
            self._began_s = now_s
        if now_s - self._began_s >= redis_limits.BRIEF_S:
            raise NotBrief


def briefly[T](compute: Callable[[Any], T], argument: object) -> T:
    """Compute without a pause. Raises NotBrief from within the computation after BRIEF_S."""
    meter = _BriefMeter()
    meter.steps = redis_limits.BRIEF_STEPS
    token = CURRENT.set(meter)
    try:
        return compute(argument)
    finally:
        CURRENT.reset(token)


async def in_slices[T](compute: Callable[[Any], T], argument: object) -> T:
    """Compute in time slices that alternate with other long computations. Other tasks can run at each step."""

    def steps() -> Steps[T]:
        yield from ()
        return compute(argument)

    return await run_metered(steps(), lambda request: asyncio.sleep(0))  # there is no request


async def on_rows[T](count: int, compute: Callable[[Any], T], argument: object) -> T:
    """Run a computation on `count` rows exactly once: at once if they are few, and otherwise in time slices."""
    return await in_slices(compute, argument) if count > _SLICE_ROWS else compute(argument)


async def computed[T](compute: Callable[[Any], T], argument: object) -> T:
    """Run a computation briefly. If it takes too long, run it again in time slices; so it must be repeatable."""
    with suppress(NotBrief):
        return briefly(compute, argument)
    return await in_slices(compute, argument)
