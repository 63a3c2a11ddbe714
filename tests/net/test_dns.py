"""Tests that host names are resolved, followed when they move, and never block other connections."""

import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing

import pytest
import zmq

from zkv.client.io.socket_loop import SocketLoop
from zkv.core.client.endpoints import Endpoint
from zkv.net import dns, socket_io, sockets
from zkv.net.dns import Resolver
from zkv.net.poller import Poller

WITHIN_S = 10.0
Addresses = tuple[str, ...]


class NameServer:
    """Returns the addresses in `known`. A lookup of a name in `silent` blocks until its event is set."""

    def __init__(self) -> None:
        self.known: dict[str, Addresses] = {}
        self.silent: dict[str, threading.Event] = {}
        self.lookups: list[str] = []

    def look_up(self, host: str) -> Addresses:
        self.lookups.append(host)
        if host in self.silent:
            assert self.silent[host].wait(WITHIN_S)
        if host not in self.known:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return self.known[host]


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    """Replaces the resolver of all sockets. Names are never cached."""
    server = NameServer()
    monkeypatch.setattr(dns, "FRESH_S", 0.0)
    monkeypatch.setattr(sockets, "RESOLVER", Resolver(server.look_up))
    monkeypatch.setattr(sockets, "_FOLLOW_S", 0.02)
    monkeypatch.setattr(sockets, "_SUBSCRIBER_S", 0.02)
    yield server
    for event in server.silent.values():
        event.set()


def wait_until(condition: Callable[[], bool]) -> None:
    end = time.monotonic() + WITHIN_S
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.001)


def test_quickly_resolved_name_is_known_at_once(server: NameServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(dns, "PATIENCE_S", WITHIN_S)
    server.known["db1"] = ("10.0.0.1", "[::1]")
    assert Resolver(server.look_up).addresses("db1") == ("10.0.0.1", "[::1]")


def test_slow_lookup_does_not_block_other_names(server: NameServer, monkeypatch: pytest.MonkeyPatch) -> None:
    server.known = {"late": ("10.0.0.1",), "other": ("10.0.0.2",)}
    server.silent = {"late": threading.Event(), "other": threading.Event()}
    resolver = Resolver(server.look_up)
    assert resolver.addresses("late") == ()
    monkeypatch.setattr(dns, "PATIENCE_S", WITHIN_S)  # a call that waits now would exceed the test's timeout
    assert resolver.addresses("late") == resolver.addresses("other") == ()
    wait_until(lambda: len(server.lookups) >= 2)
    assert sorted(server.lookups) == ["late", "other"]
    for event in server.silent.values():
        event.set()
    wait_until(lambda: resolver.addresses("late") == ("10.0.0.1",) and resolver.addresses("other") == ("10.0.0.2",))


def test_failed_lookup_keeps_the_last_addresses(server: NameServer, monkeypatch: pytest.MonkeyPatch) -> None:
    server.known["db1"] = ("10.0.0.1",)
    known = Resolver(server.look_up)
    monkeypatch.setattr(dns, "PATIENCE_S", WITHIN_S)
    monkeypatch.setattr(dns, "FRESH_S", 1_000.0)
    assert [known.addresses("db1") for _ in range(3)] == 3 * [("10.0.0.1",)]
    assert server.lookups == ["db1"]
    monkeypatch.setattr(dns, "FRESH_S", 0.0)
    del server.known["db1"]
    wait_until(lambda: known.addresses("db1") == ("10.0.0.1",) and len(server.lookups) > 3)
    server.known["db1"] = ("10.0.0.7",)
    wait_until(lambda: known.addresses("db1") == ("10.0.0.7",))


def test_system_resolver_returns_numeric_addresses() -> None:
    wait_until(lambda: bool(dns.RESOLVER.addresses("localhost")))
    assert dns.RESOLVER.addresses("localhost")[0] == "127.0.0.1"


def test_system_resolver_returns_nothing_for_an_unknown_name() -> None:
    assert dns.RESOLVER.addresses("no.such.host.invalid") == ()


@pytest.mark.interpreted
def test_dealer_follows_a_host_to_its_new_address(
    server: NameServer, context: zmq.Context[zmq.Socket[bytes]], port: int
) -> None:
    server.known, server.silent = {"db1": ("127.0.0.1",)}, {"db1": threading.Event()}
    poller = Poller()
    with sockets.dealer(context, f"db1:{port}") as dealer:
        poller.add(dealer)

        def is_reached(router: zmq.Socket[bytes]) -> bool:
            poller.ready(1)
            socket_io.send_nowait(dealer, b"message")
            return bool(socket_io.receive_all_from_router(router))

        with sockets.router(context, f"127.0.0.1:{port}") as router:
            assert not socket_io.send_nowait(dealer, b"message"), "the name is not resolved yet"
            server.silent["db1"].set()
            wait_until(lambda: is_reached(router))
            assert dealer.getsockopt(zmq.LAST_ENDPOINT) == f"tcp://127.0.0.1:{port}".encode(), (
                "libzmq gets a numeric address"
            )
        with sockets.router(context, f"127.0.0.2:{port}") as router:
            server.known["db1"] = ("127.0.0.2",)
            wait_until(lambda: is_reached(router))
        with sockets.router(context, f"127.0.0.3:{port}") as router:
            server.known["db1"] = ("127.0.0.2", "127.0.0.3")
            wait_until(lambda: is_reached(router))
        poller.remove(dealer)
    poller.close()


@pytest.mark.interpreted
def test_subscriber_follows_a_host_to_its_new_address(
    server: NameServer, context: zmq.Context[zmq.Socket[bytes]], port: int
) -> None:
    poller = Poller()
    with sockets.subscriber(context, f"db1:{port}") as subscriber:
        poller.add(subscriber)

        def is_received(publisher: zmq.Socket[bytes]) -> bool:
            socket_io.send_nowait(publisher, b"broadcast")
            poller.ready(1)
            return bool(socket_io.receive_all(subscriber))

        for address in ("127.0.0.1", "127.0.0.2"):
            server.known["db1"] = (address,)
            with sockets.publisher(context, f"{address}:{port}") as publisher:
                # Called in this iteration.
                wait_until(lambda publisher=publisher: is_received(publisher))  # type: ignore[misc]
        poller.remove(subscriber)
    poller.close()


def test_link_local_address_keeps_its_interface(monkeypatch: pytest.MonkeyPatch) -> None:
    def getaddrinfo(*_: object, **__: object) -> list[tuple[object, ...]]:
        return [(socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("fe80::1", 0, 0, 2))]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    assert dns.look_up("neighbour") == ("[fe80::1%2]",)


@pytest.mark.interpreted
def test_each_round_of_addresses_gives_more_time_for_a_handshake(
    server: NameServer, context: zmq.Context[zmq.Socket[bytes]], port: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(dns, "PATIENCE_S", WITHIN_S)
    monkeypatch.setattr(sockets, "_FOLLOW_S", 0.0)
    server.known = {"db1": ("127.0.0.1", "127.0.0.2")}
    tried = ""
    with sockets.dealer(context, f"db1:{port}") as dealer:
        for _ in range(14):
            tried += sockets._routes[dealer].address[-1]
            sockets.update_address(dealer)
    assert tried == "12111222111112"


@pytest.mark.interpreted
def test_client_forgets_the_descriptor_of_an_abandoned_handshake(
    server: NameServer, context: zmq.Context[zmq.Socket[bytes]], port: int
) -> None:
    server.known["db1"], address = ("127.0.0.1",), f"db1:{port}"
    with (
        socket.create_server(("127.0.0.1", port)),
        sockets.router(context, f"127.0.0.2:{port}"),
        closing(SocketLoop((address,), direct=True)) as loop,
    ):

        def after_turn() -> Endpoint:
            loop.receive(loop.wait(most_ms=1))
            return loop.router.endpoints.by_address[address]

        wait_until(lambda: after_turn().is_port_open)
        server.known["db1"] = ("127.0.0.2",)
        wait_until(lambda: after_turn().connected)
        (descriptor,) = loop._links[address].descriptors
        with socket.fromfd(descriptor, socket.AF_INET, socket.SOCK_STREAM) as connection:
            assert connection.getpeername()[0] == "127.0.0.2"
