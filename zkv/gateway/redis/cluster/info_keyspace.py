"""Counts the keys of each database for INFO.

Libraries send INFO when they connect, so it waits only a short time for a count.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Sequence
from contextlib import suppress

from zkv.core.shard.key_counts import KeyCounts
from zkv.errors import ZkvError
from zkv.gateway.redis.model.row_store import Rows
from zkv.gateway.redis.protocol import limits


class Keyspace:
    """The last known key counts of the databases, and the counts in progress.

    At most one count of each database runs, and one more waits for it. `expired` has, for each database, the number of
    keys that have expired between its counts. `evicted` also has the evictions before the first count.
    """

    def __init__(self, rows: Rows) -> None:
        self._rows = rows
        self.expired = Counter[int]()
        self.evicted = Counter[int]()
        self._known: dict[int, KeyCounts] = {}
        self._running: dict[int, asyncio.Task[None]] = {}
        self._next: dict[int, asyncio.Task[None]] = {}

    async def counts(self, is_wanted: Callable[[int], bool]) -> dict[int, KeyCounts]:
        """Count the wanted databases, and return those with keys. After INFO_S, the last known count stands in."""
        databases: Sequence[int] = [*self._known]
        with suppress(ZkvError):
            databases = await self._rows.databases()
        tasks = {one: self._next.get(one) or self._start(one) for one in filter(is_wanted, databases)}
        if tasks:
            await asyncio.wait(tasks.values(), timeout=limits.INFO_S)
        return {one: self._known[one] for one in tasks if self._known.get(one, KeyCounts()).keys}

    def close(self) -> None:
        """Cancel the counts that are in progress or waiting."""
        for task in (*self._running.values(), *self._next.values()):
            task.cancel()

    def _start(self, database: int) -> asyncio.Task[None]:
        task = self._next[database] = asyncio.create_task(self._count(database))
        return task

    async def _count(self, database: int) -> None:
        if database in self._running:
            await asyncio.wait([self._running[database]])
        self._running[database] = self._next.pop(database)
        try:
            with suppress(ZkvError):
                counts = await self._rows.key_counts(database)
                self.expired[database] += max(counts.expired - self._known.get(database, counts).expired, 0)
                self.evicted[database] += max(counts.evicted - self._known.get(database, KeyCounts()).evicted, 0)
                self._known[database] = counts
        finally:
            del self._running[database]
