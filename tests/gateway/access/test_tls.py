import asyncio
import logging
import socket
import ssl
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
import uvloop

from tests.gateway.access.certificates import client_context, write_certificate
from zkv.errors import StartError
from zkv.gateway import limits
from zkv.gateway.access.certificate import Certificate
from zkv.gateway.access.tls_connections import TlsConnections
from zkv.gateway.connections.connection_limits import Connections

Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class Echo(asyncio.Protocol):
    """Sends back what it receives."""

    def connection_made(self, transport: Any) -> None:
        self.transport = transport

    def data_received(self, data: bytes) -> None:
        self.transport.write(data)


@asynccontextmanager
async def serving(certificate: Certificate) -> AsyncIterator[int]:
    """Serve Echo with TLS. Yields the port."""
    connections = TlsConnections(certificate, Connections())
    server = await asyncio.get_running_loop().create_server(lambda: connections.accept("echo", Echo), "127.0.0.1", 0)
    async with server:
        yield server.sockets[0].getsockname()[1]


@asynccontextmanager
async def connected(port: int, name: str = "localhost", *, tls: ssl.SSLContext | None = None) -> AsyncIterator[Streams]:
    """Connect with TLS."""
    context = tls or client_context()
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context, server_hostname=name)
    try:
        yield reader, writer
    finally:
        writer.close()
        await writer.wait_closed()


@asynccontextmanager
async def connected_plainly(port: int) -> AsyncIterator[Streams]:
    """Connect without TLS."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        yield reader, writer
    finally:
        writer.close()
        with suppress(ConnectionError):  # the gateway can be first
            await writer.wait_closed()


async def echoed(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, text: bytes) -> bytes:
    writer.write(text)
    return await reader.readexactly(len(text))


async def logged(caplog: pytest.LogCaptureFixture, count: int) -> None:
    async with asyncio.timeout(30):
        while len(caplog.messages) < count:
            await asyncio.sleep(0.001)


@pytest.mark.parametrize("run_loop", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def test_first_message_can_arrive_before_the_connection_is_accepted(tmp_path: Path, run_loop: Any) -> None:
    def begin(port: int) -> ssl.SSLSocket:
        plain = socket.create_connection(("127.0.0.1", port))
        plain.setblocking(False)
        secure = client_context().wrap_socket(plain, server_hostname="localhost", do_handshake_on_connect=False)
        with suppress(ssl.SSLWantReadError):
            secure.do_handshake()
        return secure

    def echo(secure: ssl.SSLSocket) -> bytes:
        with secure:
            secure.settimeout(30)
            secure.do_handshake()
            secure.sendall(b"a")
            return secure.recv(1)

    async def run() -> list[bytes]:
        async with serving(Certificate(*write_certificate(tmp_path))) as port:
            return [await asyncio.to_thread(echo, secure) for secure in [begin(port) for _ in range(3)]]

    assert run_loop(run()) == [b"a"] * 3


def test_new_certificate_is_used_without_ending_connections(tmp_path: Path) -> None:
    async def run() -> None:
        certificate = Certificate(*write_certificate(tmp_path))
        async with serving(certificate) as port, connected(port) as before:
            assert await echoed(*before, b"before") == b"before"
            write_certificate(tmp_path, "renewed.example")
            certificate.refresh()
            async with connected(port, "renewed.example") as after:
                assert await echoed(*after, b"after") == b"after"
                assert await echoed(*before, b"still open") == b"still open"

    asyncio.run(run())


def test_half_written_certificate_is_reported_and_the_old_one_stays(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def run() -> None:
        chain, key = write_certificate(tmp_path)
        certificate = Certificate(chain, key)
        chain.write_text("half of a certificate")
        async with serving(certificate) as port:
            for _ in range(2):
                certificate.refresh()
                async with connected(port) as streams:
                    assert await echoed(*streams, b"x" * 100_000) == b"x" * 100_000

    asyncio.run(run())
    (warning,) = [record.getMessage() for record in caplog.records if record.levelno == logging.WARNING]
    assert warning.startswith(f"cannot use the new certificate {tmp_path / 'gateway.pem'}: ")


def test_plain_client_is_refused_and_reported(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def run() -> None:
        async with serving(Certificate(*write_certificate(tmp_path))) as port:
            for _ in range(2):
                async with connected_plainly(port) as (reader, writer):
                    writer.write(b"GET / HTTP/1.1\r\n\r\n")
                    assert b"HTTP" not in await reader.read()
            await logged(caplog, 2)

    asyncio.run(run())
    assert caplog.messages == ["refused a connection from 127.0.0.1: the TLS handshake failed: http request"] * 2


def test_old_versions_of_tls_are_refused(tmp_path: Path) -> None:
    """The clients of this machine may not have them, so no connection can show it."""
    context = Certificate(*write_certificate(tmp_path)).context()
    assert context.minimum_version == ssl.TLSVersion.TLSv1_2


def test_handshakes_that_never_end_are_closed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(limits, "HANDSHAKES_PER_ADDRESS_MAX", 1)
    monkeypatch.setattr(limits, "HANDSHAKE_S_MAX", 0.05)

    async def run() -> None:
        certificate = Certificate(*write_certificate(tmp_path))
        async with serving(certificate) as port:
            for count in (1, 2):
                async with connected_plainly(port) as (reader, _):
                    assert await reader.read() == b""
                await logged(caplog, count)

    asyncio.run(run())
    assert caplog.text.count("the TLS handshake failed: SSL handshake is taking longer than 0.05 seconds") == 2


@pytest.mark.parametrize(
    ("limit", "reason"),
    [
        ("HANDSHAKES_PER_ADDRESS_MAX", "too many TLS handshakes at the same time"),
        ("HANDSHAKES_MAX", "too many TLS handshakes at the same time"),
        ("CONNECTIONS_MAX", "there are 1 connections"),
    ],
)
def test_handshakes_in_progress_are_bounded(
    limit: str, reason: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(limits, limit, 1)

    async def run() -> None:
        async with (
            serving(Certificate(*write_certificate(tmp_path))) as port,
            connected_plainly(port),
            connected_plainly(port) as (reader, _),
        ):
            assert await reader.read() == b""

    asyncio.run(run())
    assert caplog.messages[0] == f"refused a connection from 127.0.0.1: {reason}"


@pytest.mark.parametrize("is_missing", [True, False])
def test_unusable_files_are_refused_at_the_start(tmp_path: Path, is_missing: bool) -> None:
    chain, key = write_certificate(tmp_path)
    if is_missing:
        key.unlink()
    else:
        key.write_bytes(write_certificate(tmp_path)[0].read_bytes())
    with pytest.raises(StartError, match=f"cannot use the certificate {chain} with the key {key}: "):
        Certificate(chain, key)
