"""Callers that repeat an operation for the time of a turn."""

import asyncio
import sys
from collections.abc import Awaitable, Callable
from typing import Protocol

import zkv
from tools.application.oltp.data import RolledBack
from tools.application.oltp.invariants import Outcomes

NextCall = Callable[[], tuple[str, Awaitable[object]]]  # returns the name of an operation, and its call


class Source(Protocol):
    """What makes a load in one process."""

    async def prepare(self) -> None:
        """Do what must precede each turn."""

    async def run(self, end: asyncio.Event) -> Outcomes:
        """Begin operations until `end` is set, and return when all have ended."""


class Callers:
    """Each of `count` callers begins its next call when the last one has ended."""

    def __init__(self, count: int, next_call: NextCall) -> None:
        self._count = count
        self._next_call = next_call

    async def prepare(self) -> None:
        """Callers are always ready."""

    async def run(self, end: asyncio.Event) -> Outcomes:
        """Begin calls until `end` is set, and return when all have ended."""
        outcomes = Outcomes()

        async def repeat() -> None:
            while not end.is_set():
                name, call = self._next_call()
                outcomes[name, await _outcome(call)] += 1

        await asyncio.gather(*[repeat() for _ in range(self._count)])
        return outcomes


async def _outcome(call: Awaitable[object]) -> str:
    try:
        await call
    except RolledBack:
        return "rolled back"
    except zkv.ZkvError as error:
        print(f"{error!r:.300}", file=sys.stderr)
        return "failed" if getattr(error, "effect", "") == "none" else "unknown"
    return "done"


async def for_each(count: int, call: Callable[[int], Awaitable[object]], at_once: int = 48) -> None:
    """Await `call` with each number below `count`."""
    numbers = iter(range(count))

    async def take() -> None:
        for number in numbers:
            await call(number)

    await asyncio.gather(*[take() for _ in range(at_once)])
