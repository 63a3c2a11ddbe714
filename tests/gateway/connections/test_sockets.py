"""The end of connections on real sockets, with and without TLS, under both event loops."""

import asyncio
import functools
import socket
import struct
from contextlib import asynccontextmanager

import pytest
import uvloop

from tests.gateway.access.certificates import client_context, write_certificate
from tests.gateway.access.policies import access_of, rules_of
from tests.gateway.connections.clients import PING, PONG, MemoryGateway, command, until, upload
from zkv.core.access.rules import Right
from zkv.gateway import limits
from zkv.gateway.access.certificate import Certificate
from zkv.gateway.access.tls_connections import TlsConnections, accept_plain
from zkv.gateway.connections import connection as shell
from zkv.gateway.http.messages import Response
from zkv.gateway.mongo import connection as mongo_connection
from zkv.gateway.mongo.frames import MORE_TO_COME
from zkv.gateway.stopping import close_connections, finish_commands
from zkv.net import machine


class Sockets:
    """Connects blocking sockets with a gateway in memory. `certificate` None: without TLS."""

    def __init__(self, run_loop, certificate):
        self.run_loop = run_loop
        self._certificate = certificate

    @asynccontextmanager
    async def connected(self, gateway, protocol):
        """Yields the socket of the client, and the connection of the gateway."""
        accept = TlsConnections(self._certificate, gateway.connections).accept if self._certificate else accept_plain
        members, loop = gateway.connections.of(protocol).members, asyncio.get_running_loop()
        server = await loop.create_server(lambda: accept(protocol, gateway.new[protocol]), "127.0.0.1", 0)
        with await asyncio.to_thread(self._connect, server.sockets[0].getsockname()) as client:
            await until(lambda: members)
            server.close()
            yield client, next(iter(members))
        gateway.connections.of(protocol).abort()
        await until(lambda: not members)

    def _connect(self, address):
        client = socket.socket()
        client.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 32 * 1024)
        client.settimeout(30)
        client.connect(address)
        return client_context().wrap_socket(client, server_hostname="localhost") if self._certificate else client


@pytest.fixture(params=["asyncio", "asyncio-tls", "uvloop", "uvloop-tls"])
def sockets(request, tmp_path):
    certificate = Certificate(*write_certificate(tmp_path)) if "tls" in request.param else None
    return Sockets(uvloop.run if "uvloop" in request.param else asyncio.run, certificate)


def in_its_loop(test):
    @functools.wraps(test)
    def run(**named):
        named["sockets"].run_loop(test(**named))

    return run


def read(client, size):
    """So many bytes, or all until the end of the connection."""
    data = bytearray()
    while len(data) < size and (part := client.recv(min(size - len(data), 1 << 20))):
        data += part
    return data


async def turns():
    """Let the event loop look at its sockets several times."""
    for _ in range(10):
        await asyncio.sleep(0.001)


@in_its_loop
async def test_writes_without_a_reply_are_run_after_their_client_has_closed(sockets, monkeypatch):
    done, go_on = [], asyncio.Event()

    async def write(gateway, peer, request):
        if not request.wants_reply:
            await go_on.wait()
            done.append(request.body["insert"])
        return {"ok": 1.0}

    monkeypatch.setattr(mongo_connection, "reply_to", write)
    gateway = MemoryGateway()
    async with sockets.connected(gateway, "mongo") as (client, _):
        await asyncio.to_thread(lambda: (client.sendall(PING["mongo"]), client.recv(1_000)))
        for number in range(12):
            await asyncio.to_thread(client.sendall, command(MORE_TO_COME, insert=number, comment=bytes(10_000)))
            await asyncio.sleep(0.001)
        client.close()
        await turns()
        go_on.set()
        await until(lambda: not gateway.connections.of("mongo"))
    assert done == [*range(12)]


@in_its_loop
@pytest.mark.slow
async def test_a_slow_upload_without_a_login_gets_its_401(sockets, monkeypatch):
    """Browsers and Java send their password only after that."""
    monkeypatch.setattr(shell, "_LINGER_S", 0.1)
    request = upload("http", 1_000_000) + b"\0"
    async with sockets.connected(MemoryGateway(access_of(rules_of(ada=(Right.WRITE, "*")))), "http") as (client, _):
        for at in range(0, len(request), 20_000):
            client.sendall(request[at : at + 20_000])
            await asyncio.sleep(0.003)
        assert (await asyncio.to_thread(read, client, 10_000)).startswith(b"HTTP/1.1 401 ")


@in_its_loop
@pytest.mark.slow
async def test_a_slow_download_goes_on_until_its_client_stops_reading(sockets, monkeypatch):
    gateway, now_s = MemoryGateway(), [0.0]
    monkeypatch.setattr(machine, "monotonic_s", lambda: now_s[0])
    gateway.handle = lambda request: Response(200, bytes(12_000_000))
    async with sockets.connected(gateway, "http") as (client, connection):
        client.sendall(PING["http"])
        for size in [100_000] * 4 + [0] * 4:
            assert connection.is_open() or not size
            await asyncio.to_thread(read, client, size)
            await turns()
            now_s[0] += 0.6 * limits.STALLED_S_MAX
            connection.check_times(now_s[0])
        assert not connection.is_open()


@in_its_loop
async def test_a_stop_does_not_wait_for_an_idle_client(sockets):
    gateway = MemoryGateway()
    async with sockets.connected(gateway, "redis") as (client, _):
        client.sendall(PING["redis"])
        assert PONG["redis"] in await asyncio.to_thread(client.recv, 100)
        await finish_commands(gateway.connections.of("redis"), limits.STOP_S_MAX)
        assert not gateway.connections.of("redis")


@in_its_loop
@pytest.mark.slow
async def test_a_stop_waits_until_a_long_reply_is_read(sockets):
    gateway = MemoryGateway()
    async with sockets.connected(gateway, "redis") as (client, _):
        await asyncio.to_thread(client.sendall, upload("redis", 5_000_000) + b"\n")
        reply = await asyncio.to_thread(read, client, 1)
        stopping = asyncio.create_task(close_connections(gateway.connections.of("redis")))
        for _ in range(8):
            await turns()
        reply += await asyncio.to_thread(read, client, 6_000_000)
        client.close()
        await stopping
    assert len(reply) == len(b"$5000000\r\n\r\n") + 5_000_000


@in_its_loop
async def test_a_stop_ends_a_connection_that_was_just_reset(sockets):
    gateway = MemoryGateway()
    async with sockets.connected(gateway, "redis") as (client, connection):
        client.sendall(upload("redis", 10_000))
        await until(lambda: connection.held_bytes)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        client.close()
        await finish_commands(gateway.connections.of("redis"), limits.STOP_S_MAX)
        assert (len(gateway.connections.of("redis")), gateway.connections.held_bytes) == (0, 0)
