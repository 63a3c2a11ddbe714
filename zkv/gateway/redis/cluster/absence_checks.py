"""Checks that several rows are absent at one moment, without starving the writers of those rows.

A check over several shards locks its keys against writes. If the checks of many readers overlapped, a key would always
be locked. So further checks of a key that is being checked wait, and are sent together after a pause.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import Final

from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.protocol import limits
from zkv.net import machine

_PAUSE_S_MAX: Final = 0.25


class _Check:
    """One transaction that checks rows. Further rows can join it while `sent_s` is None."""

    task: asyncio.Task[None]

    def __init__(self) -> None:
        self.addresses: dict[RowAddress, None] = {}
        self.sent_s: float | None = None


class AbsentRows:
    """Merges and spaces the checks of absent rows. `check` commits a transaction that requires their absence."""

    def __init__(self, check: Callable[[Collection[RowAddress]], Awaitable[object]]) -> None:
        self._check = check
        self._last: dict[RowAddress, _Check] = {}  # for each row, the latest check that has not ended

    async def require(self, addresses: Collection[RowAddress]) -> None:
        """Check that all the rows are absent at one moment during this call, or raise the error of the check.

        Calls with a row in common can share one transaction. A call can then also fail because of another call's rows.
        """
        others = [self._last[one] for one in addresses if one in self._last]
        waiting = [one for one in dict.fromkeys(others) if one.sent_s is None]
        fitting = (one for one in waiting if len(one.addresses.keys() | addresses) <= limits.CHECKED_ROWS_MAX)
        check = next(fitting, None)
        if check is None:
            check = _Check()
            before = next((one for one in others if one.sent_s is not None), None)
            check.task = asyncio.create_task(self._run(check, before))
            check.task.add_done_callback(lambda task: task.cancelled() or task.exception())  # callers can be cancelled
        check.addresses |= dict.fromkeys(addresses)
        self._last |= dict.fromkeys(addresses, check)
        await asyncio.shield(check.task)

    async def _run(self, check: _Check, before: _Check | None) -> None:
        try:
            if before is not None and before.sent_s is not None:
                await asyncio.wait([before.task], timeout=limits.REQUEST_S / 8)
                took_s = machine.monotonic_s() - before.sent_s  # its locks end about half as much later
                await asyncio.sleep(min(took_s * (0.5 + machine.random() / 2), _PAUSE_S_MAX))
            check.sent_s = machine.monotonic_s()
            await self._check(check.addresses)
        finally:
            for address in check.addresses:
                if self._last.get(address) is check:
                    del self._last[address]
