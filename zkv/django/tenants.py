"""The middleware that runs each request of a Django project in a tenant."""

import asyncio
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Any, Self

from asgiref.sync import async_to_sync, iscoroutinefunction, sync_to_async
from django.http import HttpResponseBadRequest
from django.utils.decorators import sync_and_async_middleware

from zkv.client.app import App
from zkv.client.async_app import AsyncApp
from zkv.client.tenants.context import Resumed, TenantName, Using
from zkv.client.tenants.middleware import REFUSAL_HEADERS, InBlock, tenant_named
from zkv.errors import InvalidRequest


def tenant_middleware(
    *, of: App | AsyncApp, find: "Callable[[Any], TenantName | Awaitable[TenantName | None] | None]"
) -> Callable[[Any], Any]:
    """Return a middleware for the setting MIDDLEWARE, which runs each request in a tenant `of` an app.

    `find` gets the request, and returns the tenant's name, or None for no tenant. It can be a coroutine function.
    The block covers a streamed response. If no tenant can have the name, the answer is 400.
    """
    app = of.name
    find_blocking: Any = async_to_sync(find) if iscoroutinefunction(find) else find
    find_async: Any = find if iscoroutinefunction(find) else sync_to_async(find)

    def make(get_response: Any) -> Any:
        def respond(request: Any) -> Any:
            with Using(app, None):
                name = find_blocking(request)
            try:
                served = _Served(app, name)
            except InvalidRequest as error:
                return HttpResponseBadRequest(error.what, headers=REFUSAL_HEADERS)
            with served:
                return served.covering(get_response(request))

        async def respond_async(request: Any) -> Any:
            with Using(app, None):
                name = await find_async(request)
            try:
                served = _Served(app, name)
            except InvalidRequest as error:
                return HttpResponseBadRequest(error.what, headers=REFUSAL_HEADERS)
            with served:
                return served.covering(await get_response(request))

        return respond_async if iscoroutinefunction(get_response) else respond

    middleware: Callable[[Any], Any] = sync_and_async_middleware(make)
    return middleware


class _Served:
    """The block of one request. It ends with the `with`, unless the response is a stream. Raises InvalidRequest."""

    def __init__(self, app: str, name: "TenantName | None") -> None:
        self._block = Resumed(app, tenant_named(app, name))
        self._is_streaming = False

    def __enter__(self) -> None:
        self._block.__enter__()

    def __exit__(self, *_: object) -> None:
        self._block.__exit__()
        if not self._is_streaming:
            self._block.end()

    def covering(self, response: Any) -> Any:
        """Return the response. A stream runs in the block, and ends it."""
        if not response.streaming:
            return response
        block, close = self._block, response.close
        # `streaming_content` would wrap an async generator in another one, which does not pass `aclose` on.
        stream = _AsyncStream(block, response._iterator) if response.is_async else None
        # Django closes no response that is replaced. Some releases close none whose client has left.
        end = weakref.finalize(response, block.end if stream is None else stream.end)

        def close_in_block() -> None:
            try:
                with block:
                    close()
            finally:
                end()

        response.streaming_content = InBlock(block, response.streaming_content) if stream is None else stream
        response.close = close_in_block
        self._is_streaming = True
        return response


class _AsyncStream:
    """Makes each of the `chunks` inside the block. Django drops a stream whose client has left, so this closes it."""

    def __init__(self, block: Resumed, chunks: AsyncIterator[object]) -> None:
        self._block, self._chunks = block, chunks
        self._suspended_in: asyncio.AbstractEventLoop | None = None

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> object:
        self._suspended_in = None
        try:
            with self._block:
                chunk = await anext(self._chunks)
        except BaseException:
            self._block.end()
            raise
        self._suspended_in = asyncio.get_running_loop()
        return chunk

    def end(self) -> None:
        """End the block, after the `finally` of an unfinished generator has run in it. Any thread may call this."""
        if (loop := self._suspended_in) is None or loop.is_closed():
            self._block.end()
        else:
            loop.call_soon_threadsafe(lambda: loop.create_task(self._close()))

    async def _close(self) -> None:
        try:
            with self._block:
                if hasattr(self._chunks, "aclose"):
                    await self._chunks.aclose()
        finally:
            self._block.end()
