"""Holds back the calls of an asyncio client until the changefeeds that it has opened before them have begun.

`watch` returns at once, but a start can take several rounds, and would miss a write that is sent meanwhile (rule 32).
"""

import asyncio
from collections import Counter, deque
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple, TypeAlias

from zkv.core.client.changefeeds.changefeed import ChangesRequest
from zkv.core.client.request import CommitRequest, KeyRequest, Request
from zkv.errors import Timeout, Unavailable

Ask: TypeAlias = Callable[[Request[Any], "asyncio.Future[Any]", int, int, int], None]  # see `AsyncIo._start`


class _Start(NamedTuple):
    table: str
    future: "asyncio.Future[Any]"
    task: Any  # that has called `watch`


class _Call(NamedTuple):
    request: Request[Any]
    future: "asyncio.Future[Any]"
    deadline_ms: int
    timer: asyncio.TimerHandle


class HeldCalls:
    """A queue of starts and of the calls behind them. The client passes each call to `submit`.

    While the queue is empty, `submit` is `send` itself. Calls for the keys of other tables never wait.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, send: Ask, now_ms: Callable[[], int]) -> None:
        self.submit = self._send = send
        self.queue: deque[_Start | _Call] = deque()
        self._loop = loop
        self._now_ms = now_ms
        self._tables: Counter[str] = Counter()  # of the starts in the queue

    def hold(self, table: str, future: "asyncio.Future[Any]") -> Callable[[], None]:
        """Hold later calls until this start has ended.

        The returned function cancels that if nothing waits yet, and if the same task calls it. Otherwise this task
        could go on to a write without waiting for the start.
        """
        start = _Start(table, future, asyncio.current_task(self._loop))
        self.queue.append(start)
        self._tables[table] += 1
        self.submit = self._submit
        future.add_done_callback(lambda _: self._advance())
        return partial(self._withdraw, start)

    def close(self) -> None:
        """End all held calls with Unavailable."""
        for one in self.queue:
            if isinstance(one, _Call):
                one.timer.cancel()
                _fail(one.future, partial(Unavailable, "the client was closed before the call was sent"))

    def _submit(
        self, request: Request[Any], future: "asyncio.Future[Any]", deadline_ms: int, now_ms: int, open_max: int
    ) -> None:
        if not self._must_wait(request):
            self._send(request, future, deadline_ms, now_ms, open_max)
        else:
            timer = self._loop.call_later((deadline_ms - now_ms) / 1_000, _fail, future, _late)
            self.queue.append(_Call(request, future, deadline_ms, timer))

    def _must_wait(self, request: Request[Any]) -> bool:
        if isinstance(request, KeyRequest):
            return self._tables[request.table] > 0
        if isinstance(request, CommitRequest):
            return any(self._tables[table] > 0 for table, _ in request.items)
        return not isinstance(request, ChangesRequest)

    def _withdraw(self, start: _Start) -> None:
        if self.queue and self.queue[-1] is start and start.task is asyncio.current_task(self._loop):
            self.queue.pop()
            self._tables[start.table] -= 1
            self._advance()

    def _advance(self) -> None:
        """Send the calls before the first start that has not ended."""
        while self.queue and (isinstance(self.queue[0], _Call) or self.queue[0].future.done()):
            one = self.queue.popleft()
            if isinstance(one, _Start):
                self._tables[one.table] -= 1
                continue
            one.timer.cancel()
            if not one.future.done():
                self._send(one.request, one.future, one.deadline_ms, self._now_ms(), 1)
        if not self.queue:
            self.submit = self._send
            self._tables.clear()


def _late() -> Timeout:
    what = "the call was not sent, because a changefeed that this client opened before it has not begun in time"
    return Timeout(what, advice="check `zkv status` and try again; after `await feed.begin()`, no call waits")


def _fail(future: "asyncio.Future[Any]", error: Callable[[], Exception]) -> None:
    if not future.done():
        future.set_exception(error())
