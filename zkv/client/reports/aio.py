"""The result of `app.sql` for asyncio. A thread converts and computes, and the event loop sends its requests."""

import asyncio
from collections.abc import AsyncIterator, Callable, Hashable
from concurrent import futures
from functools import partial
from math import isfinite
from typing import Any, Final
from weakref import WeakValueDictionary

from zkv.client.documents.aio import run
from zkv.client.reports.blocking import Report, checked
from zkv.client.reports.deadlines import POLL_S, Deadline, Ended
from zkv.client.reports.limits import OPEN_REPORTS_MAX
from zkv.client.reports.requests import ReportRequest, Surroundings
from zkv.client.reports.results import Query, Rows, arrow_table, library
from zkv.client.reports.threads import started
from zkv.client.shared_methods import twin_of
from zkv.core.client.steps import Steps

_ROWS_AT_ONCE: Final = 1_000  # other tasks run after so many rows of an iteration
_turns: Final[WeakValueDictionary[Hashable, asyncio.Semaphore]] = WeakValueDictionary()


@twin_of(Report)
class AsyncReport[T]:
    """`Report` for asyncio, with `async for`. A cancellation ends the query, and keeps what is loaded."""

    def __init__(self, request: ReportRequest) -> None:
        self._request = request

    async def to_list(self) -> list[T]:
        return await self._fetch(Rows, lambda rows: list(rows.each(self._request.into)))

    async def to_arrow(self) -> Any:
        return await self._fetch(arrow_table, lambda table: table, "pyarrow")

    async def to_pandas(self) -> Any:
        return await self._fetch(Rows, Rows.frame, "pandas")

    async def __aiter__(self) -> AsyncIterator[T]:
        for number, row in enumerate(await self.to_list(), 1):
            yield row
            if number % _ROWS_AT_ONCE == 0:
                await asyncio.sleep(0)

    async def _fetch[R](self, fetch: Callable[[Query], Any], convert: Callable[[Any], R], *libraries: str) -> R:
        request, loop = self._request, asyncio.get_running_loop()
        store, deadline = request.begin()
        around = Surroundings(store, deadline, partial(_on_loop, loop, request.ask_until(deadline)))

        def work() -> R:
            for name in libraries:
                library(name)
            return convert(checked(request, deadline).run(around, fetch))

        # Reports wait here, so that those of one busy copy take one thread, and all take a bounded number.
        of_copy = _turns.setdefault((loop, store, request.scope), asyncio.Semaphore())
        of_loop = _turns.setdefault(loop, asyncio.Semaphore(OPEN_REPORTS_MAX))
        with request.traced():
            try:
                waiting = asyncio.timeout(left_s if isfinite(left_s := deadline.left_s()) else None)
                async with waiting, of_copy, of_loop:
                    waiting.reschedule(None)
                    return await _in_thread(work, deadline)
            except Ended, TimeoutError:
                raise request.timeout() from None


async def _in_thread[R](work: Callable[[], R], deadline: Deadline) -> R:
    outcome = started(work)
    try:
        return await asyncio.wrap_future(outcome)
    except asyncio.CancelledError:
        _cancel(outcome, deadline)
        raise


def _cancel(outcome: futures.Future[Any], deadline: Deadline) -> None:
    if not outcome.done():
        deadline.cancel()
        asyncio.get_running_loop().call_later(POLL_S, _cancel, outcome, deadline)


def _on_loop[R](loop: asyncio.AbstractEventLoop, ask: Callable[..., Any], steps: Steps[R]) -> R:
    """Run steps on the event loop, and wait for their end: their source serves one caller at a time."""
    if loop.is_closed():
        raise Ended
    outcome = asyncio.run_coroutine_threadsafe(run(ask, steps), loop)
    while not outcome.done() and not loop.is_closed():
        futures.wait([outcome], POLL_S)
    if not outcome.done() or outcome.cancelled():
        raise Ended
    return outcome.result()
