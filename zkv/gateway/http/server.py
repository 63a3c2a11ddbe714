"""What all HTTP connections of a service share: the date header, and how errors become responses."""

import asyncio
from collections.abc import Callable
from email.utils import formatdate
from typing import Final

from zkv.errors import ZkvError
from zkv.gateway.access.access import Access
from zkv.gateway.background import until_multiple_s
from zkv.gateway.http.connection import Handler, HttpConnection
from zkv.gateway.http.messages import Response
from zkv.gateway.http.request_reader import Refused
from zkv.gateway.stopping import close_connections

_TICK_S: Final = 1.0


class HttpServer:
    """Creates the connections of the service `name`.

    `failure` makes the response for an error of a handler, and `refusal` that for a request that cannot be read.
    """

    def __init__(
        self,
        name: str,
        access: Access,
        *,
        failure: Callable[[ZkvError], Response],
        refusal: Callable[[Refused], Response],
    ) -> None:
        self.access = access
        self.connections = access.connections.of(name)
        self.failure = failure
        self.refusal = refusal
        self.date = ""  # the header of all responses of this second
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Set the Date header, and renew it each second. Call this before the first connection."""
        self.date = f"Date: {formatdate(usegmt=True)}\r\n"
        self._timer = asyncio.get_running_loop().call_later(until_multiple_s(_TICK_S), self.start)

    async def stop(self) -> None:
        """Wait up to STOP_S_MAX for the responses in progress, and close all connections."""
        if self._timer is not None:
            self._timer.cancel()
        await close_connections(self.connections)

    def connection(self, handle: Handler) -> HttpConnection:
        """Return a new connection that passes its requests to `handle`."""
        return HttpConnection(self, handle)
