"""The iterators that `watch` returns. They request the next changes while the caller processes the current ones."""

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Final, Generic, TypeVar

from zkv.client.iterators.prefetch import MakeRequest, Prefetch
from zkv.core.client.changefeeds.changefeed import Change, ChangeBatch, Changefeed
from zkv.core.client.request import Request
from zkv.errors import ZkvError

Pending = TypeVar("Pending")  # a future or an awaitable
_REQUEST_S: Final = 60.0  # without a time limit of the caller, the request is repeated


Fetch = Callable[[Request[ChangeBatch], MakeRequest[ChangeBatch], float | None], Pending]  # ..., timeout_s


class _Feed(Generic[Pending]):
    """The state of both iterators. A request that an interrupt or a cancellation has left is used by the next call."""

    def __init__(self, feed: Changefeed, timeout_s: float | None, fetch: Fetch[Pending]) -> None:
        self._feed = feed
        self._timeout_s = timeout_s
        self._fetch = fetch
        self._pending: Pending | None = self._request_start()
        self._changes: deque[Change] = deque()
        self._last: Change | None = None
        self._behind = ""  # the cursor behind all changes that have arrived

    @property
    def cursor(self) -> str:
        """Pass it as `after` to continue after the last returned change. It also advances while nothing matches."""
        return self._last.cursor if self._last is not None and self._changes else self._behind

    def _add(self, batch: ChangeBatch) -> None:
        self._pending = None
        self._changes.extend(batch.changes)
        self._behind = batch.cursor

    def _take(self) -> Change:
        self._last = self._changes.popleft()
        return self._last

    def _request_start(self) -> Pending:
        return self._fetch(self._feed.start_request(), self._feed.start_request, None)

    def _request_next(self) -> Pending:
        timeout_s = _REQUEST_S if self._timeout_s is None else self._timeout_s
        return self._fetch(self._feed.next_request(), self._feed.next_request, timeout_s)


class ChangeIterator(_Feed[Prefetch[ChangeBatch]]):
    """Iterates over the changes, and waits for the next one. After an error, `next` tries again."""

    def __init__(self, feed: Changefeed, timeout_s: float | None, fetch: Fetch[Prefetch[ChangeBatch]]) -> None:
        super().__init__(feed, timeout_s, fetch)
        self._receive()

    def __iter__(self) -> Iterator[Change]:
        return self

    def __next__(self) -> Change:
        while not self._changes:
            if self._pending is None:
                self._pending = self._request_next()
            self._receive()
            if not self._changes and self._timeout_s is not None:
                raise StopIteration
        return self._take()

    def _receive(self) -> None:
        assert self._pending is not None
        ended = self._pending.wait()
        self._pending = None
        self._add(ended.result())


class AsyncChangeIterator(_Feed[Awaitable[ChangeBatch]]):
    """The same for asyncio."""

    def __init__(self, feed: Changefeed, timeout_s: float | None, fetch: Fetch[Awaitable[ChangeBatch]]) -> None:
        super().__init__(feed, timeout_s, fetch)
        self._has_begun = False

    async def begin(self) -> None:
        """Return when the feed has begun: it returns every later change. The first iteration does this, too."""
        if not self._has_begun:
            if self._pending is None:
                self._pending = self._request_start()
            await self._receive()
            self._has_begun = True

    def __aiter__(self) -> AsyncIterator[Change]:
        return self

    async def __anext__(self) -> Change:
        await self.begin()
        while not self._changes:
            if self._pending is None:
                self._pending = self._request_next()
            await self._receive()
            if not self._changes and self._timeout_s is not None:
                raise StopAsyncIteration
        return self._take()

    async def _receive(self) -> None:
        """If the await is cancelled, the request goes on, and the next call gets its changes."""
        assert self._pending is not None
        try:
            batch = await self._pending
        except ZkvError:
            self._pending = None
            raise
        self._add(batch)
