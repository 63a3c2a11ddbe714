"""Redis clients that reach the gateways of a cluster over sockets."""

import socket

import hiredis
import pytest

from tests.gateway.gateways import running_gateway
from zkv.testing.ports import ClaimedPorts


class Connection:
    """A client over a socket."""

    def __init__(self, port):
        self.port = port
        self._socket = socket.create_connection(("127.0.0.1", port))
        self._reader = hiredis.Reader()

    def __call__(self, *words):
        self._socket.sendall(hiredis.pack_command(tuple(map(str, words))))
        return self.next()

    def pipeline(self, commands):
        self._socket.sendall(b"".join(map(hiredis.pack_command, commands)))
        return [self.next() for _ in commands]

    def next(self):
        while (reply := self._reader.gets()) is False:
            self._reader.feed(self._socket.recv(65_536))
        return str(reply) if isinstance(reply, hiredis.ReplyError) else reply

    def close(self):
        self._socket.close()


@pytest.fixture(scope="module")
def clients(zkv_cluster):
    with (
        ClaimedPorts(2) as claimed,
        running_gateway(zkv_cluster, "--redis", f"127.0.0.1:{claimed.ports[0]}"),
        running_gateway(zkv_cluster, "--redis", f"127.0.0.1:{claimed.ports[1]}"),
    ):
        connections = [Connection(port) for port in claimed.ports]
        yield connections
        for connection in connections:
            connection.close()
