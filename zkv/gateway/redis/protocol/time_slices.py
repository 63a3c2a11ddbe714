"""Lets long work give the event loop to the other clients.

A coroutine uses `Turn`. Commands are plain functions, which report their steps to the meter: they run `briefly`, and if
that does not suffice, again `in_slices`.
"""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import suppress
from typing import Any, Final, TypeVar

from zkv.client.async_metering import run_metered
from zkv.core.client.steps import Steps
from zkv.documents.meter import CURRENT, Meter, NotBrief
from zkv.gateway import limits
from zkv.gateway.redis.protocol import limits as redis_limits
from zkv.net import machine

T = TypeVar("T")
_SLICE_ROWS: Final = 2_000


class TimeSlice:
    """The time for which a task has worked since other tasks could run."""

    def __init__(self) -> None:
        self._end_s = machine.monotonic_s() + limits.TURN_S

    def is_over(self) -> bool:
        """Whether it is time for `pause`."""
        return machine.monotonic_s() > self._end_s

    async def pause(self) -> None:
        """Let other tasks run, and begin the next turn."""
        await asyncio.sleep(0)
        self._end_s = machine.monotonic_s() + limits.TURN_S


async def in_time_slices(items: Iterable[T]) -> AsyncIterator[T]:
    """Iterate over the items. Other tasks run whenever the caller has worked on them for one turn."""
    time_slice = TimeSlice()
    for item in items:
        if time_slice.is_over():
            await time_slice.pause()
        yield item


def slices_of(count: int) -> list[slice]:
    """Divide the work on so many rows, so that other tasks can run between the slices."""
    return [slice(start, start + _SLICE_ROWS) for start in range(0, count, _SLICE_ROWS)]


class _BriefMeter(Meter):
    """Reads the clock after some steps, so a short command does not read it at all."""

    _began_s: float | None = None

    def pause(self) -> None:
        now_s, self.steps = machine.monotonic_s(), redis_limits.BRIEF_STEPS
        if self._began_s is None:
            self._began_s = now_s
        if now_s - self._began_s >= redis_limits.BRIEF_S:
            raise NotBrief


def briefly(compute: Callable[[Any], T], argument: object) -> T:
    """Compute without a pause. Raises NotBrief from within the computation after BRIEF_S."""
    meter = _BriefMeter()
    meter.steps = redis_limits.BRIEF_STEPS
    token = CURRENT.set(meter)
    try:
        return compute(argument)
    finally:
        CURRENT.reset(token)


async def in_slices(compute: Callable[[Any], T], argument: object) -> T:
    """Compute in turns with other long computations. Other tasks can run at each step."""

    def steps() -> Steps[T]:
        yield from ()
        return compute(argument)

    return await run_metered(steps(), lambda request: asyncio.sleep(0))  # there is no request


async def on_rows(count: int, compute: Callable[[Any], T], argument: object) -> T:
    """Do work on so many rows once: in slices if they are many."""
    return await in_slices(compute, argument) if count > _SLICE_ROWS else compute(argument)


async def computed(compute: Callable[[Any], T], argument: object) -> T:
    """Compute briefly, or else again in slices."""
    with suppress(NotBrief):
        return briefly(compute, argument)
    return await in_slices(compute, argument)
