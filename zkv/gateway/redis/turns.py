"""Lets long work give the event loop to the other clients."""

import asyncio
from collections.abc import AsyncIterator, Iterable
from typing import TypeVar

from zkv.gateway import limits
from zkv.net import machine

T = TypeVar("T")


class Turn:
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


async def in_turns(items: Iterable[T]) -> AsyncIterator[T]:
    """Iterate over the items. Other tasks run whenever the caller has worked on them for one turn."""
    turn = Turn()
    for item in items:
        if turn.is_over():
            await turn.pause()
        yield item
