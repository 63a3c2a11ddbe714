"""Requests that an iterator sends before its consumer needs the result.

Such a request can fail in an outage that has ended when the consumer arrives. Then it is sent again, with the time that
is left of the consumer's own timeout.
"""

from collections.abc import Awaitable, Callable, Generator
from typing import Generic, TypeVar

from zkv.client.future import ResultFuture
from zkv.core.client.request import Request
from zkv.core.client.scan import must_fetch_again
from zkv.errors import ZkvError
from zkv.net import machine

T = TypeVar("T")
Pending = TypeVar("Pending")  # a future or an awaitable
MakeRequest = Callable[[], Request[T] | None]  # returns an equal request until its result is used


class _Prefetch(Generic[T, Pending]):
    """`request` is sent at once, and `again` makes its repetition."""

    def __init__(
        self, ask: Callable[[Request[T], float], Pending], request: Request[T], again: MakeRequest[T], timeout_s: float
    ) -> None:
        self._ask = ask
        self._again = again
        self._timeout_s = timeout_s
        self._pending = ask(request, timeout_s)
        self._asked_s = machine.monotonic_s()

    def _repeat(self, error: ZkvError, needed_s: float) -> bool:
        """Send the request again if that can help. `needed_s`: when the consumer began to wait."""
        now_s = machine.monotonic_s()
        left_s = self._timeout_s - (now_s - needed_s)
        request = self._again() if must_fetch_again(error, needed_s - self._asked_s, left_s) else None
        if request is not None:
            self._pending, self._asked_s = self._ask(request, left_s), now_s
        return request is not None


class Prefetch(_Prefetch[T, ResultFuture[T]]):
    """For the synchronous client."""

    def wait(self) -> ResultFuture[T]:
        """Return the future of the request when it has ended."""
        needed_s = machine.monotonic_s()
        error = self._pending.error()
        if error is not None and self._repeat(error, needed_s):
            self._pending.wait()
        return self._pending


class AsyncPrefetch(_Prefetch[T, Awaitable[T]]):
    """For the asyncio client. It can be awaited again after a cancellation."""

    def __await__(self) -> Generator[object, None, T]:
        needed_s = machine.monotonic_s()
        try:
            return (yield from self._pending.__await__())
        except ZkvError as error:
            if not self._repeat(error, needed_s):
                raise
        return (yield from self._pending.__await__())
