"""Middleware that runs each request of an ASGI or WSGI application in a tenant. It needs no framework."""

from collections.abc import Awaitable, Callable, Iterable, Iterator, MutableMapping, Sized
from inspect import isawaitable
from typing import TYPE_CHECKING, Any, Final, TypeAlias, cast

from zkv.client.tenants.context import Resumed, TenantName, Using, name_text
from zkv.core.apps.tenants.tenant import Tenant
from zkv.errors import InvalidRequest

if TYPE_CHECKING:
    from zkv.client.app import App
    from zkv.client.async_app import AsyncApp

Scope: TypeAlias = MutableMapping[str, Any]
REFUSAL_HEADERS: Final = {"content-type": "text/plain; charset=utf-8", "x-content-type-options": "nosniff"}


def tenant_named(app: str, name: "TenantName | None") -> Tenant | None:
    """Return the tenant for the name that a request has given. Raises InvalidRequest."""
    return None if name is None else Tenant(app, name_text(name))


class ASGITenants:
    """Runs each request and websocket of the ASGI application `app` in a tenant `of` an App or AsyncApp.

    `find` gets the ASGI scope, and returns the tenant's name, or None for no tenant. It can be a coroutine function.
    The block covers a streamed response and the framework's background tasks. If no tenant can have the name, the
    answer is 400, or 403 for a websocket. See docs/guides/tenants.md.
    """

    def __init__(
        self,
        app: Callable[..., Awaitable[None]],
        *,
        of: "App | AsyncApp",
        find: "Callable[[Scope], TenantName | Awaitable[TenantName | None] | None]",
    ) -> None:
        self._inner, self._app, self._find = app, of.name, find

    async def __call__(self, scope: Scope, receive: Any, send: Any) -> None:
        if scope["type"] not in ("http", "websocket"):
            await self._inner(scope, receive, send)
            return
        with Using(self._app, None):  # a server can pass on the context of an earlier request that still runs
            found = self._find(scope)
            name = await found if isawaitable(found) else found
        try:
            tenant = tenant_named(self._app, name)
        except InvalidRequest as error:
            await _refuse(scope, send, error.what)
            return
        with Using(self._app, tenant):
            await self._inner(scope, receive, send)


async def _refuse(scope: Scope, send: Any, reason: str) -> None:
    if scope["type"] == "websocket":
        await send({"type": "websocket.close", "code": 1008})
        return
    headers = [(name.encode(), value.encode()) for name, value in REFUSAL_HEADERS.items()]
    await send({"type": "http.response.start", "status": 400, "headers": headers})
    await send({"type": "http.response.body", "body": reason.encode()})


class WSGITenants:
    """Runs each request of the WSGI application `app` in a tenant `of` an App.

    `find` gets the WSGI environment, and returns the tenant's name, or None for no tenant. The block covers a streamed
    response and its `close`. If no tenant can have the name, the answer is 400. See docs/guides/tenants.md.
    """

    def __init__(
        self,
        app: Callable[..., Iterable[bytes]],
        *,
        of: "App | AsyncApp",
        find: "Callable[[dict[str, Any]], TenantName | None]",
    ) -> None:
        self._inner, self._app, self._find = app, of.name, find

    def __call__(self, environ: dict[str, Any], start_response: Callable[..., Any]) -> Iterable[bytes]:
        with Using(self._app, None):
            name = self._find(environ)
        try:
            block = Resumed(self._app, tenant_named(self._app, name))
        except InvalidRequest as error:
            start_response("400 Bad Request", list(REFUSAL_HEADERS.items()))
            return [error.what.encode()]
        try:
            with block:
                items = self._inner(environ, start_response)
                return _SizedBody(block, items) if isinstance(items, Sized) else _Body(block, items)
        except BaseException:
            block.end()
            raise


class InBlock[T]:
    """Iterates over `items`, and makes each of them inside the block."""

    def __init__(self, block: Resumed, items: Iterable[T]) -> None:
        self._block, self._items = block, items

    def __iter__(self) -> Iterator[T]:
        with self._block:
            items = iter(self._items)
        while True:
            try:
                with self._block:
                    item = next(items)
            except StopIteration:
                return
            yield item


class _Body(InBlock[bytes]):
    """The body of a WSGI response. The server calls `close`, also if it has read nothing."""

    def close(self) -> None:
        try:
            with self._block:
                if hasattr(self._items, "close"):
                    self._items.close()
        finally:
            self._block.end()


class _SizedBody(_Body):
    """A body such as a list. If it has one item, a server sends its Content-Length."""

    def __len__(self) -> int:
        with self._block:
            return len(cast(Sized, self._items))
