"""The iterators that `watch` of a collection returns. `CollectionWatch` decides which changes they get."""

from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from math import inf
from typing import TYPE_CHECKING, Any, Final, Self

from zkv.client import guards, runners
from zkv.client.shared_methods import twin_of
from zkv.client.transactions.plain_writes import running_functions
from zkv.core.client.computation import running
from zkv.core.client.durations import Duration, seconds
from zkv.core.client.steps import Steps
from zkv.documents.store.change_streams.collection_watch import CollectionWatch, DocumentChange
from zkv.errors import InvalidRequest
from zkv.net import machine

if TYPE_CHECKING:  # the synchronous client does not load it
    pass

_WAIT_S: Final = 30.0  # of one read; the token of an idle watcher advances after it


def checked_timeout(timeout_s: Duration | None, *, is_in_transaction: bool) -> float:
    """Check a call of `watch`, and return its time-out in seconds. Raises InvalidRequest."""
    _check_caller(is_in_transaction=is_in_transaction)
    time_s = inf if timeout_s is None else seconds(timeout_s, "timeout_s")
    if time_s <= 0:
        raise InvalidRequest(f"timeout_s must be above 0, or None to wait for ever, not {timeout_s!r}")
    return time_s


def _check_caller(*, is_in_transaction: bool = False) -> None:
    if is_in_transaction or running_functions():
        what = "a watcher is no part of a transaction, and a repetition would not get its changes again"
        raise InvalidRequest(what, advice="watch outside, and begin a transaction for each change")
    if (computation := running()) is not None:
        computation.rely_on(None)  # no row shows when a token is outdated, so the result is not stored


class _Watcher[T]:
    def __init__(self, watch: CollectionWatch[T], timeout_s: float) -> None:
        self._watch = watch
        self._timeout_s = timeout_s
        self._mutex = guards.Mutex()
        self._is_closed = False

    @property
    def token(self) -> str:
        """Pass it as `after` to continue behind the last returned change. It also advances while nothing changes."""
        return self._watch.token

    def _waits(self) -> Iterator[float]:
        """Yield how long each read may wait, until there is a change, the time is over, or the watcher is closed."""
        self._mutex.process.check()
        _check_caller()
        left_s, end_s = self._timeout_s, machine.monotonic_s() + self._timeout_s
        while left_s > 0 and not self._watch.has_change and not self._is_closed:
            yield min(left_s, _WAIT_S)
            left_s = end_s - machine.monotonic_s()

    def _take(self, end: type[Exception]) -> DocumentChange[T]:
        if self._is_closed or not self._watch.has_change:
            raise end
        return self._watch.take()


class Watcher[T](_Watcher[T]):
    """Iterates over the changes of a collection, and waits for the next one. It keeps the tenant of its `watch`.

    After a time-out, an interrupt or an error, the next iteration continues at `token`.
    """

    def __init__(self, watch: CollectionWatch[T], timeout_s: float, run: Callable[[Steps[None]], None]) -> None:
        super().__init__(watch, timeout_s)
        self._run = run

    def close(self) -> None:
        """End the iteration. `token` stays valid."""
        self._is_closed = True

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __iter__(self) -> Iterator[DocumentChange[T]]:
        return self

    def __next__(self) -> DocumentChange[T]:
        with self._mutex:
            for wait_s in self._waits():
                self._run(self._watch.read(wait_s))
            return self._take(StopIteration)


@twin_of(Watcher)
class AsyncWatcher[T](_Watcher[T]):
    """A Watcher for asyncio. A cancellation loses no change: the read goes on for the next iteration."""

    def __init__(
        self, watch: CollectionWatch[T], timeout_s: float, run: Callable[[Steps[None]], Coroutine[Any, Any, None]]
    ) -> None:
        import asyncio

        super().__init__(watch, timeout_s)
        self._run = run
        self._loop = asyncio.get_running_loop()
        self._reading: asyncio.Task[None] | None = None

    async def close(self) -> None:
        self._is_closed = True
        if self._reading is not None and not self._mutex.process.is_forked_child:
            self._reading.cancel()

    aclose = close  # for `contextlib.aclosing`

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __aiter__(self) -> AsyncIterator[DocumentChange[T]]:
        return self

    async def __anext__(self) -> DocumentChange[T]:
        import asyncio

        for wait_s in self._waits():
            if asyncio.get_running_loop() is not self._loop:
                raise guards.other_loop()
            if self._reading is None or self._reading.done():  # if nobody has got its error, a new read can meet it
                self._reading = runners.start(self._run(self._watch.read(wait_s)))
            reading = self._reading
            await asyncio.wait([reading])
            if not self._is_closed:
                reading.result()
        return self._take(StopAsyncIteration)
