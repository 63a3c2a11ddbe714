"""One result for all requests that arrive within a short time."""

import asyncio
from collections.abc import Awaitable, Callable


class SharedResult[T]:
    """Caches the result of `read` for `age_s` from the start of the call, so that many callers cost one read."""

    def __init__(self, read: Callable[[], Awaitable[T]], age_s: float) -> None:
        self._read = read
        self._age_s = age_s
        self._result: asyncio.Future[T] | None = None
        self._begun_s = 0.0

    async def get(self) -> T:
        """Await the latest call of `read`, and return its result or raise its error.

        If there is no call yet, or the latest began more than `age_s` ago, a new call is started first.
        """
        now_s = asyncio.get_running_loop().time()
        if self._result is None or now_s - self._begun_s > self._age_s:
            self._begun_s = now_s
            self._result = asyncio.ensure_future(self._read())
            self._result.add_done_callback(_retrieve_exception)
        return await asyncio.shield(self._result)


def _retrieve_exception[T](result: "asyncio.Future[T]") -> None:
    """Mark the future's error as retrieved, so that asyncio does not log it if no caller waits for it."""
    if not result.cancelled():
        result.exception()
