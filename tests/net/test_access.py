"""Tests of the keys that may connect: the decision, and real sockets of libzmq."""

from collections.abc import Iterator
from dataclasses import replace

import pytest
import zmq
from zmq.utils import z85

from tests.cluster.waits import wait_until
from zkv.net import socket_io, sockets
from zkv.net.access import access_control, answer_request
from zkv.net.keys import ClusterKeys, KeyClass, Keys, make_keys
from zkv.net.poller import Poller

WITHIN_MS = 10_000
SILENT_MS = 300
KEY = bytes(range(32))
ACCEPTED = {z85.encode(KEY).decode(): KeyClass.ADMIN}
REQUEST = [b"1.0", b"id", b"zkv", b"10.0.0.9", b"", b"CURVE", KEY]


def changed(position: int, frame: bytes) -> list[bytes]:
    return [*REQUEST[:position], frame, *REQUEST[position + 1 :]]


@pytest.mark.promise("secure")
@pytest.mark.parametrize(
    ("request_frames", "status"),
    [
        (REQUEST, b"200"),
        (changed(6, bytes(32)), b"400"),
        (changed(6, KEY[:31]), b"400"),
        (changed(6, b""), b"400"),
        (changed(5, b"NULL"), b"400"),
        (changed(5, b"PLAIN"), b"400"),
        (changed(2, b"other"), b"400"),
        (changed(0, b"2.0"), b"400"),
        (REQUEST[:6], b"400"),
        ([*REQUEST, KEY], b"400"),
        ([], b"400"),
    ],
)
def test_only_an_accepted_key_gets_access(request_frames: list[bytes], status: bytes) -> None:
    reply = answer_request(request_frames, ACCEPTED)
    assert (len(reply), reply[0], reply[2]) == (6, b"1.0", status)
    assert reply[1] == (b"id" if request_frames else b"")


def test_connections_without_keys_are_accepted_only_during_a_move_to_keys() -> None:
    plain = [*REQUEST[:5], b"NULL"]
    assert answer_request(plain, ACCEPTED, accepts_plain=True)[2:5] == [b"200", b"OK", b"plain"]
    assert answer_request(plain, ACCEPTED)[2] == b"400"
    assert answer_request([*plain[:2], b"other", *plain[3:]], ACCEPTED, accepts_plain=True)[2] == b"400"


class Server:
    """A ROUTER with keys, and its access control."""

    def __init__(self, keys: Keys, port: int, *, answers: bool = True) -> None:
        self.context = sockets.context(keys)
        self.poller = Poller()
        self.access = access_control(self.context, self.poller) if answers else None
        self.router = sockets.router(self.context, f"127.0.0.1:{port}")
        self.poller.add(self.router)
        self.lines: list[str] = []

    def receives(self, dealer: zmq.Socket[bytes], within_ms: int) -> bool:
        """Whether a message of the dealer arrives."""
        for _ in range(within_ms // 10):
            socket_io.send_nowait(dealer, b"message")
            ready = self.poller.ready(10)
            self.lines += self.access.answer(ready) if self.access is not None else []
            if self.router in ready and socket_io.receive_all_from_router(self.router):
                return True
        return False

    def close(self) -> None:
        self.poller.close()
        if self.access is not None:
            self.access.close()
        sockets.close(self.router, clean=False)
        self.context.term()


@pytest.fixture
def keys() -> ClusterKeys:
    return make_keys()


@pytest.fixture
def server(keys: ClusterKeys, port: int) -> Iterator[Server]:
    running = Server(keys[0], port)
    yield running
    running.close()


def reaches(server: Server, keys: Keys | None, port: int, within_ms: int) -> bool:
    context = sockets.context(keys)
    with sockets.dealer(context, f"127.0.0.1:{port}") as dealer:
        found = server.receives(dealer, within_ms)
    context.term()
    return found


def test_nodes_and_clients_of_the_cluster_connect(server: Server, keys: ClusterKeys, port: int) -> None:
    assert reaches(server, keys[0], port, WITHIN_MS)
    assert reaches(server, keys[1], port, WITHIN_MS)
    assert server.lines == []


@pytest.mark.slow
def test_other_clients_do_not_connect(server: Server, keys: ClusterKeys, port: int) -> None:
    foreign = make_keys()[1]
    assert not reaches(server, None, port, SILENT_MS)
    assert not reaches(server, foreign, port, SILENT_MS)
    assert server.lines == []
    stranger = replace(foreign, servers=keys[1].servers)
    with sockets.context(stranger) as context, sockets.dealer(context, f"127.0.0.1:{port}") as dealer:
        wait_until(lambda: server.receives(dealer, 10) or bool(server.lines), "the server has checked the key")
        assert not server.receives(dealer, SILENT_MS)
    assert server.lines == ["refused a connection from 127.0.0.1: its key is not one of this cluster"]


def test_no_client_connects_without_access_control(keys: ClusterKeys, port: int) -> None:
    server = Server(keys[0], port, answers=False)
    assert not reaches(server, keys[1], port, SILENT_MS)
    server.close()


@pytest.mark.slow
def test_connection_follows_a_server_to_the_next_key(keys: ClusterKeys, port: int) -> None:
    """While the keys of a cluster change, its clients know both, and each server has one."""
    old, client, _ = keys
    new = replace(make_keys()[0], accepts=old.accepts)
    context = sockets.context(replace(client, servers=(old.public, new.public)))
    with sockets.dealer(context, f"127.0.0.1:{port}") as dealer:
        for present in (old, new, old):
            server = Server(present, port)
            assert server.receives(dealer, WITHIN_MS)
            server.close()
    context.term()
