"""Tests of the limits on connections, with real sockets."""

import socket
import time
from collections.abc import Callable, Iterator

import pytest

from zkv.net import sockets
from zkv.net.connection_limit import Connections
from zkv.net.poller import Poller
from zkv.testing.ports import ClaimedPorts

WITHIN_S = 20.0


class Server:
    """A ROUTER that accepts few connections."""

    def __init__(self, port: int, most: int) -> None:
        self.port = port
        self.context = sockets.context()
        self.poller = Poller()
        self.router = sockets.router(self.context, f"127.0.0.1:{port}")
        self.connections = Connections(self.context, self.poller, most)
        self.connections.watch(self.router)
        self.lines: list[str] = []

    def wait(self, condition: Callable[[], bool]) -> None:
        end_s = time.monotonic() + WITHIN_S
        while not condition():
            assert time.monotonic() < end_s
            self.lines += self.connections.update(self.poller.ready(10))

    def close(self) -> None:
        self.poller.close()
        self.connections.close()
        sockets.close(self.router, clean=False)
        self.context.term()


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    monkeypatch.setattr(sockets, "_HANDSHAKE_MS", 1_000)
    with ClaimedPorts(1) as claimed:
        created = Server(claimed.ports[0], most=8)
        yield created
        created.close()


def is_closed(client: socket.socket) -> bool:
    """Whether the server has closed the connection. It sends its greeting first."""
    try:
        return client.recv(100, socket.MSG_DONTWAIT) == b""
    except BlockingIOError:
        return False
    except ConnectionResetError:
        return True


@pytest.mark.slow
def test_connections_above_the_limit_are_closed(server: Server) -> None:
    clients = [socket.create_connection(("127.0.0.1", server.port)) for _ in range(6)]
    closed: set[socket.socket] = set()

    def count_closed() -> int:
        closed.update(client for client in clients if client not in closed and is_closed(client))
        return len(closed)

    server.wait(lambda: count_closed() == 2)
    assert closed == set(clients[4:])
    (line,) = server.lines
    assert line.startswith("refused a connection from 127.0.0.1: there are too many (4 in total): the host 127.0.0.1 ")
    server.wait(lambda: count_closed() == 6)  # libzmq ends the handshakes
    server.wait(lambda: len(server.connections.counts) == 0)
    for client in clients:
        client.close()
