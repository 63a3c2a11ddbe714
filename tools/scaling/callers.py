"""Callers that repeat an operation for the time of a turn."""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import count, takewhile
from typing import Protocol

import zkv
from tools.application.oltp.data import RolledBack
from tools.application.oltp.invariants import Outcomes, outcome_of
from tools.harness.loads import run_callers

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

        async def attempt(_: int) -> None:
            (name, call), outcome = self._next_call(), "done"
            try:
                await call
            except (RolledBack, zkv.ZkvError) as error:
                outcome = outcome_of(error)
            outcomes[name, outcome] += 1

        await run_callers(self._count, attempt, takewhile(lambda _: not end.is_set(), count()))
        return outcomes
