"""Connections that carry bytes: to a server on loopback, or to a gateway in memory."""

import asyncio
import socket
from collections.abc import Callable
from typing import Any, Protocol

_REPLY_S = 60.0
_TURNS = 200  # of the event loop, after which a gateway in memory has done what needs no timer


class Link(Protocol):
    """One connection. Reads raise ConnectionError after the server has closed it."""

    def send(self, data: bytes) -> None: ...

    def read(self, size: int) -> bytes: ...

    def readline(self) -> bytes: ...

    def close(self) -> None: ...


class SocketLink:
    """A connection to a port of 127.0.0.1."""

    def __init__(self, port: int) -> None:
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=_REPLY_S)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._file = self._socket.makefile("rb")

    def send(self, data: bytes) -> None:
        self._socket.sendall(data)

    def read(self, size: int) -> bytes:
        data = self._file.read(size)
        if len(data) < size:
            raise ConnectionError
        return data

    def readline(self) -> bytes:
        return self._file.readline() or self.read(1)

    def close(self) -> None:
        self._file.close()
        self._socket.close()


class _Transport(asyncio.Transport):
    """Keeps what a gateway writes."""

    def __init__(self, protocol: asyncio.Protocol) -> None:
        super().__init__({"peername": ("127.0.0.1", 50_000)})
        self.written = bytearray()
        self.changed = asyncio.Event()
        self._protocol = protocol
        self._is_closing = False

    def write(self, data: Any) -> None:
        self.written += data
        self.changed.set()

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self.changed.set()
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None)

    abort = close

    def can_write_eof(self) -> bool:
        return False

    def is_closing(self) -> bool:
        return self._is_closing

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        pass

    def pause_reading(self) -> None:
        pass

    def resume_reading(self) -> None:
        pass


class MemoryLink:
    """A connection to a gateway on this event loop. The loop runs while the caller reads."""

    def __init__(self, loop: asyncio.AbstractEventLoop, protocol: asyncio.Protocol) -> None:
        self._loop = loop
        self._protocol = protocol
        self._transport = _Transport(protocol)
        loop.call_soon(protocol.connection_made, self._transport)

    def send(self, data: bytes) -> None:
        if self._transport.is_closing():
            raise ConnectionError
        self._loop.call_soon(self._protocol.data_received, data)

    def read(self, size: int) -> bytes:
        written = self._transport.written
        if len(written) < size:
            self._loop.run_until_complete(self._until(lambda: len(written) >= size))
        data = bytes(written[:size])
        del written[:size]
        return data

    def readline(self) -> bytes:
        written = self._transport.written
        if b"\n" not in written:
            self._loop.run_until_complete(self._until(lambda: b"\n" in written))
        return self.read(written.index(b"\n") + 1)

    def close(self) -> None:
        self._loop.call_soon(self._transport.close)

    async def _until(self, holds: Callable[[], bool]) -> None:
        async with asyncio.timeout(_REPLY_S):
            while not holds():
                if self._transport.is_closing():
                    raise ConnectionError
                self._transport.changed.clear()
                await self._transport.changed.wait()


def settle(loop: asyncio.AbstractEventLoop) -> None:
    """Let gateways in memory do all that needs no timer."""

    async def turns() -> None:
        for _ in range(_TURNS):
            await asyncio.sleep(0)

    loop.run_until_complete(turns())


def close_loop(loop: asyncio.AbstractEventLoop) -> None:
    """End the connections that were closed, cancel the remaining tasks, and close the loop."""

    async def cancel() -> None:
        for _ in range(3):
            await asyncio.sleep(0)
        while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    loop.run_until_complete(cancel())
    loop.run_until_complete(loop.shutdown_default_executor())
    loop.close()
