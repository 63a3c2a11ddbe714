"""Lets a test call the asyncio client as it calls the synchronous one. The event loop runs in another thread."""

import asyncio
import inspect
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

import zkv
from zkv.documents.methods import QueryBuilder

_DEADLINE_S = 30


class Blocking:
    """An object of the asyncio client. Each call returns when its result was awaited."""

    def __init__(self, inner: Any, loop: asyncio.AbstractEventLoop) -> None:
        self.inner = inner
        self._loop = loop

    def __getattr__(self, name: str) -> Any:
        member = getattr(self.inner, name)
        if not callable(member):
            return self._wrapped(member)
        return lambda *args, **options: self.call(lambda: member(*args, **options))

    def call(self, function: Callable[[], Any]) -> Any:
        async def there() -> Any:
            result = function()
            is_lazy = isinstance(result, QueryBuilder)  # the cursor begins at its first result, as its twin does
            return await result if inspect.isawaitable(result) and not is_lazy else result

        return self._wrapped(asyncio.run_coroutine_threadsafe(there(), self._loop).result(_DEADLINE_S))

    def transact(self, function: Callable[[Any], Any], **options: Any) -> Any:
        async def in_thread(given: Any) -> Any:
            return await asyncio.to_thread(function, Blocking(given, self._loop))

        return self.call(lambda: self.inner.transact(in_thread, **options))

    def watch(self, *args: Any, **options: Any) -> Any:
        feed = self.call(lambda: self.inner.watch(*args, **options))
        feed.begin()
        return feed

    def __enter__(self) -> Any:
        return self.call(self.inner.__aenter__)

    def __exit__(self, *error: object) -> Any:
        return self.call(lambda: self.inner.__aexit__(*error))

    def __iter__(self) -> "Blocking":
        return self

    def __next__(self) -> Any:
        try:
            return self.call(self.inner.__anext__)
        except StopAsyncIteration:
            raise StopIteration from None

    def _wrapped(self, result: Any) -> Any:
        is_async = type(result).__name__.lstrip("_").lower().startswith("async")
        return Blocking(result, self._loop) if is_async else result


@contextmanager
def blocking_client(address: str) -> Iterator[Blocking]:
    with ThreadPoolExecutor(1) as thread:
        loop = asyncio.new_event_loop()
        thread.submit(loop.run_forever)
        try:
            with Blocking(None, loop).call(lambda: zkv.connect_async(address)) as client:
                yield client
        finally:
            loop.call_soon_threadsafe(loop.stop)
    loop.close()
