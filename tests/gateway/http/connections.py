"""A connection without a socket, for tests."""

import asyncio
from collections.abc import Callable

from zkv.gateway.access.access import Access
from zkv.gateway.http.connection import Answer, HttpConnection
from zkv.gateway.http.error_responses import problem, refusal
from zkv.gateway.http.messages import Request
from zkv.gateway.http.server import HttpServer


class FakeTransport(asyncio.Transport):
    """Keeps what the connection writes."""

    def __init__(self) -> None:
        super().__init__()
        self.written = b""
        self.is_reading = True
        self.is_closed = False

    def write(self, data: bytes) -> None:
        self.written += data

    def pause_reading(self) -> None:
        self.is_reading = False

    def resume_reading(self) -> None:
        self.is_reading = True

    def can_write_eof(self) -> bool:
        return False

    def close(self) -> None:
        self.is_closed = True

    abort = close

    def is_closing(self) -> bool:
        return self.is_closed

    def get_write_buffer_size(self) -> int:
        return 0

    @property
    def bodies(self) -> list[str]:
        """The bodies of the responses, which are lines of text."""
        return [part.partition("\r\n\r\n")[2] for part in self.written.decode().split("HTTP/1.1 ")[1:]]


def connect(handle: Callable[[Request], Answer]) -> tuple[HttpConnection, FakeTransport, HttpServer]:
    """A new connection to a server without users."""
    server, transport = HttpServer("http", Access(), failure=problem, refusal=refusal), FakeTransport()
    connection = server.connection(handle)
    connection.connection_made(transport)
    return connection, transport, server


async def settle() -> None:
    """Let the event loop do what is due."""
    for _ in range(10):
        await asyncio.sleep(0)
