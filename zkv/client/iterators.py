"""The iterators that `watch` returns, and the prefetching that all iterators use.

An iterator sends a request before its consumer needs the result. That request can fail in an outage that is over when
the consumer arrives. Then it is sent again, with the time that is left of the consumer's own timeout.
"""

from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterator
from typing import Final

from zkv.client import guards
from zkv.client.future import ResultFuture
from zkv.core.client.changefeeds.changefeed import Change, ChangeBatch, Changefeed
from zkv.core.client.durations import Duration, seconds
from zkv.core.client.paging import Fetch, MakeRequest
from zkv.core.client.request import Request
from zkv.core.client.scan import must_fetch_again
from zkv.errors import ZkvError
from zkv.net import machine

FeedStart = tuple[Awaitable[ChangeBatch], Callable[[], None]]  # the second is the result of `HeldCalls.hold`
_REQUEST_S: Final = 60.0  # without a time limit of the caller, the request for changes is repeated


class _Prefetch[T, Pending]:
    """A request that is sent at once, ahead of its use, and is repeated once if it has failed by then.

    `again` builds the repeated request. `default_s` is the client's timeout, which applies without `timeout_s`.
    """

    def __init__(
        self,
        ask: Callable[..., Pending],
        default_s: float,
        request: Request[T],
        again: MakeRequest[T],
        timeout_s: Duration | None,
    ) -> None:
        self._ask = ask
        self._again = again
        self._timeout_s = default_s if timeout_s is None else seconds(timeout_s, "timeout_s")
        self._pending = ask(request, timeout_s=self._timeout_s)
        self._asked_s = machine.monotonic_s()

    def _repeat(self, error: ZkvError, needed_s: float) -> bool:
        """Send the failed request again if its error is temporary and came from prefetching. Returns whether it did.

        `needed_s` is when the consumer began to wait. The new request gets the rest of the timeout since then.
        """
        now_s = machine.monotonic_s()
        left_s = self._timeout_s - (now_s - needed_s)
        request = self._again() if must_fetch_again(error, needed_s - self._asked_s, left_s) else None
        if request is not None:
            self._pending, self._asked_s = self._ask(request, timeout_s=left_s), now_s
        return request is not None


class Prefetch[T](_Prefetch[T, ResultFuture[T]]):
    """A request that the synchronous client has sent before its result is needed."""

    def wait(self) -> ResultFuture[T]:
        """Wait until the request has ended, and return its future. A failed prefetch may be repeated once first."""
        needed_s = machine.monotonic_s()
        error = self._pending.error()
        if error is not None and self._repeat(error, needed_s):
            self._pending.wait()
        return self._pending


class AsyncPrefetch[T](_Prefetch[T, Awaitable[T]]):
    """A request that the asyncio client has sent ahead of its use. It can be awaited again after a cancellation."""

    def __await__(self) -> Generator[object, None, T]:
        needed_s = machine.monotonic_s()
        try:
            return (yield from self._pending.__await__())
        except ZkvError as error:
            if not self._repeat(error, needed_s):
                raise
        return (yield from self._pending.__await__())


class _Feed[Pending]:
    """The state of a ChangeIterator or AsyncChangeIterator.

    If an interrupt or a cancellation ends a wait, its request stays in `_pending`, and the next call uses its result.
    """

    def __init__(self, feed: Changefeed, timeout_s: Duration | None, fetch: Fetch[ChangeBatch, Pending]) -> None:
        feed.is_awaited = True
        self._feed = feed
        self._process = guards.current_process()
        self._timeout_s = timeout_s
        self._fetch = fetch
        self._pending: Pending | None = None
        self._changes: deque[Change] = deque()
        self._last: Change | None = None
        self._after = ""  # the cursor after all changes that have arrived

    @property
    def cursor(self) -> str:
        """Pass it as `after` to continue after the last returned change. It also advances while nothing matches."""
        return self._last.cursor if self._last is not None and self._changes else self._after

    def _add(self, batch: ChangeBatch) -> None:
        self._pending = None
        self._changes.extend(batch.changes)
        self._after = batch.cursor

    def _take(self) -> Change:
        self._process.check()
        self._last = self._changes.popleft()
        return self._last

    def _request_start(self) -> Pending:
        return self._fetch(self._feed.start_request(), self._feed.start_request, None)

    def _request_next(self) -> Pending:
        timeout_s = _REQUEST_S if self._timeout_s is None else self._timeout_s
        return self._fetch(self._feed.next_request(), self._feed.next_request, timeout_s)


class ChangeIterator(_Feed[Prefetch[ChangeBatch]]):
    """Iterates over the changes of `client.watch`, and waits for the next one. After an error, `next` tries again."""

    def __init__(
        self, feed: Changefeed, timeout_s: Duration | None, fetch: Fetch[ChangeBatch, Prefetch[ChangeBatch]]
    ) -> None:
        super().__init__(feed, timeout_s, fetch)
        self._pending = self._request_start()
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
    """A ChangeIterator for asyncio. `await feed.begin()` returns when the feed has begun."""

    def __init__(
        self,
        feed: Changefeed,
        timeout_s: Duration | None,
        fetch: Fetch[ChangeBatch, Awaitable[ChangeBatch]],
        start: Callable[[Changefeed], FeedStart] | None = None,
    ) -> None:
        super().__init__(feed, timeout_s, fetch)
        self._has_begun = False
        self._stop_holding: Callable[[], None] = lambda: None
        if start is None or feed.is_resumed:
            self._pending = self._request_start()
        else:  # no prefetch: a silent repetition would begin after the calls that were held for this start
            self._pending, self._stop_holding = start(feed)

    async def begin(self) -> None:
        """Return when the feed has begun: it returns every later change. The first iteration does this, too."""
        self._stop_holding()
        await self._begin()

    async def _begin(self) -> None:
        if not self._has_begun:
            if self._pending is None:
                self._pending = self._request_start()
            await self._receive()
            self._has_begun = True

    def __aiter__(self) -> AsyncIterator[Change]:
        return self

    async def __anext__(self) -> Change:
        await self._begin()
        while not self._changes:
            if self._pending is None:
                self._pending = self._request_next()
            await self._receive()
            if not self._changes and self._timeout_s is not None:
                raise StopAsyncIteration
        return self._take()

    async def _receive(self) -> None:
        """Await the pending request, and buffer its changes. After a cancellation, the next call gets them."""
        assert self._pending is not None
        try:
            batch = await self._pending
        except ZkvError:
            self._pending = None
            raise
        self._add(batch)
