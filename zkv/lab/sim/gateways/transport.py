"""A simulated TCP connection between two event loops."""

import asyncio
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any

from zkv.lab.sim.environment.world import World
from zkv.lab.sim.gateways.event_loop import SimulatedLoop


class SimulatedTransport(asyncio.Transport):
    """One end of a connection. Its writes and its close reach the other end in order, after `latency_us`.

    The network takes all bytes at once. Methods without a docstring are those of asyncio.
    """

    other: "SimulatedTransport"

    def __init__(self, world: World, loop: SimulatedLoop, latency_us: int) -> None:
        super().__init__({"peername": ("127.0.0.1", 1)})
        self._world = world
        self._loop = loop
        self._protocol = asyncio.Protocol()
        self._latency_us = latency_us
        self._unread: deque[bytes] = deque()  # b"": the other end has closed
        self._is_reading = True
        self._is_closing = False

    def open(self, protocol: asyncio.Protocol) -> None:
        """Give the connection to its protocol."""
        self._protocol = protocol
        protocol.connection_made(self)

    def write(self, data: Any) -> None:
        if data and not self._is_closing and not self._loop.is_ended:
            self._send(bytes(data))

    def _send(self, data: bytes) -> None:
        self._world.after(self._latency_us, partial(self.other._arrive, data))

    def _arrive(self, data: bytes) -> None:
        self._world.trace(b"%d" % len(data))
        self._unread.append(data)
        self._loop.call_soon(self._read)

    def _read(self) -> None:
        while self._unread and self._is_reading and not self._is_closing:
            if data := self._unread.popleft():
                self._protocol.data_received(data)
            elif not self._protocol.eof_received():
                self.close()

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            self._send(b"")
            self._loop.call_soon(lambda: self._protocol.connection_lost(None))

    def abort(self) -> None:
        self.close()

    def can_write_eof(self) -> bool:
        return False

    def is_closing(self) -> bool:
        return self._is_closing

    def pause_reading(self) -> None:
        self._is_reading = False

    def resume_reading(self) -> None:
        self._is_reading = True
        self._loop.call_soon(self._read)

    def get_write_buffer_size(self) -> int:
        return 0

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        return


def connect(
    world: World,
    client: tuple[SimulatedLoop, asyncio.Protocol],
    server: tuple[SimulatedLoop, Callable[[], asyncio.Protocol]],
    latency_us: int,
) -> SimulatedTransport:
    """Connect a client with a server, which accepts the connection in its next turn. Returns the server's end."""
    (client_loop, protocol), (server_loop, new_protocol) = client, server
    near, far = SimulatedTransport(world, client_loop, latency_us), SimulatedTransport(world, server_loop, latency_us)
    near.other, far.other = far, near
    near.open(protocol)
    server_loop.call_soon(lambda: far.open(new_protocol()))
    return far
