"""Tests that unread replies are bounded in bytes, and released when the client reads or disconnects."""

import time
from collections.abc import Callable, Iterator

import pytest
import zmq

from zkv import limits
from zkv.net import sockets
from zkv.net.send_buffer import ClientSendBuffers, SendBuffer

SMALL, LARGE = b"s" * 10_000, b"l" * 1_000_000
IN_THE_SYSTEM = 64 * 1024 * 1024  # at least the size of the kernel buffers of one connection


class Server:
    """A ROUTER that sends replies, and its clients."""

    def __init__(self) -> None:
        self.context = sockets.context()
        self.socket = self.context.socket(zmq.ROUTER)
        self.socket.set_hwm(100_000)  # far above the limit in bytes
        self.socket.setsockopt(zmq.LINGER, 0)
        self.socket.setsockopt(zmq.ROUTER_MANDATORY, 1)
        self.port = self.socket.bind_to_random_port("tcp://127.0.0.1")
        self.receivers = ClientSendBuffers(self.socket)
        self.clients: list[zmq.Socket[bytes]] = []
        self.now_ms = 0

    def client(self) -> tuple[bytes, zmq.Socket[bytes]]:
        """Connect another client, which reads only when the test does. Returns its routing id and socket."""
        client = self.context.socket(zmq.DEALER)
        client.setsockopt(zmq.RCVHWM, 1)
        client.setsockopt(zmq.LINGER, 0)
        client.connect(f"tcp://127.0.0.1:{self.port}")
        client.send(b"hello")
        self.clients.append(client)
        return self.socket.recv_multipart()[0], client

    def fill_buffer(self, receiver: bytes, body: bytes) -> int:
        """Send until the limit is reached and a reply is dropped. Returns the number of the replies before it."""
        before = self.receivers.dropped
        for count in range((IN_THE_SYSTEM + limits.SEND_BUFFER_BYTES_PER_CLIENT_MAX) // len(body)):
            self.receivers.send(receiver, body)
            if self.receivers.dropped > before:
                return count
        raise AssertionError("nothing was dropped")

    def unread_bytes(self, receiver: bytes) -> int:
        """The unread bytes of a client. The value may be too high, because sockets report progress late."""
        buffer = self.receivers._buffers.get(receiver)
        return buffer.bytes if buffer is not None else 0

    def wait_until(self, condition: Callable[[], bool]) -> None:
        """Wait for the condition, with a clock that runs fast."""
        end = time.monotonic() + 10
        while not condition():
            assert time.monotonic() < end, "not within 10 s"
            self.now_ms += 1_000
            self.receivers.maintain(self.now_ms)
            self.socket.poll(2)  # processes disconnections, as a node does


@pytest.fixture
def server() -> Iterator[Server]:
    new_server = Server()
    yield new_server
    for socket in (new_server.socket, *new_server.clients):
        socket.close(linger=0)
    new_server.context.term()


@pytest.mark.parametrize("body", [SMALL, LARGE], ids=["small", "large"])
def test_unread_replies_of_a_client_are_bounded(server: Server, body: bytes) -> None:
    receiver, client = server.client()
    count = server.fill_buffer(receiver, body)
    assert server.receivers.bytes <= limits.SEND_BUFFER_BYTES_PER_CLIENT_MAX
    assert receiver in server.receivers.slow_clients
    for _ in range(count):
        assert client.poll(10_000)
        assert client.recv() == body, "replies arrive complete and in order"
    assert count * len(body) > limits.SEND_BUFFER_BYTES_PER_CLIENT_MAX // 2
    server.wait_until(lambda: server.receivers.bytes == 0)
    assert server.receivers.slow_clients == set()
    dropped = server.receivers.dropped
    server.receivers.send(receiver, body)
    assert client.poll(5_000), "a client that has read gets replies again"
    assert server.receivers.dropped == dropped


def test_disconnected_client_releases_its_buffer(server: Server) -> None:
    receiver, client = server.client()
    server.fill_buffer(receiver, LARGE)
    client.close(linger=0)
    server.wait_until(lambda: server.receivers.bytes == 0)
    assert server.receivers.slow_clients == set()
    dropped = server.receivers.dropped
    server.receivers.send(receiver, SMALL)
    assert server.receivers.dropped == dropped + 1


def test_reading_client_is_served_at_the_total_limit(server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SEND_BUFFER_BYTES_MAX", 0)  # the other clients reach the limit
    for _ in range(4):
        server.fill_buffer(server.client()[0], LARGE)
    assert server.receivers.bytes <= 4 * (limits.SEND_BUFFER_BYTES_MIN + limits.SEND_BUFFER_TRACKED_BYTES)
    reader, client = server.client()
    dropped = server.receivers.dropped
    for _ in range(50):
        for _ in range(50):
            server.receivers.send(reader, SMALL)
        for _ in range(50):
            assert client.poll(5_000)
            assert client.recv() == SMALL
        server.wait_until(lambda: server.unread_bytes(reader) <= 2 * limits.SEND_BUFFER_TRACKED_BYTES)
    assert server.receivers.dropped == dropped


def test_few_small_messages_are_tracked() -> None:
    buffer = SendBuffer(limits.SEND_BUFFER_BYTES_PER_CLIENT_MAX)

    tracked = 0
    for _ in range(1_000):
        frame = buffer.frame(b"x" * 1_000)
        buffer.sent(frame)
        tracked += isinstance(frame, zmq.Frame)
    assert tracked == 1 + 1_000_000 // limits.SEND_BUFFER_TRACKED_BYTES
