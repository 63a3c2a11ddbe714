"""An error of S3 names its cause, which the library has only in its details."""

import socket
import ssl
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

from tests.backup.s3_mock import URL, MockS3, mock_s3  # noqa: F401
from tests.gateway.access.certificates import AUTHORITY, trustme, write_authority
from zkv.backup import s3, s3_requests


@pytest.fixture
def port(mock_s3: MockS3, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[socket.socket]:  # noqa: F811
    """The socket of the endpoint, which does not listen yet. Only AUTHORITY is trusted."""
    monkeypatch.setattr(s3_requests, "_RETRIES", 0)
    monkeypatch.setenv("SSL_CERT_DIR", str(tmp_path))
    monkeypatch.setenv("SSL_CERT_FILE", str(write_authority(tmp_path)))
    with socket.socket() as bound:
        bound.settimeout(30)
        bound.bind(("127.0.0.1", 0))
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"https://127.0.0.1:{bound.getsockname()[1]}")
        yield bound


@pytest.mark.usefixtures("port")
def test_closed_port() -> None:
    with pytest.raises(OSError, match="Connection refused"):
        s3.Bucket(URL).children("")


@pytest.mark.usefixtures("port")
def test_machine_without_authorities(tmp_path: Path) -> None:
    write_authority(tmp_path).write_bytes(b"")
    with pytest.raises(OSError, match=r"No CA certificates.*SSL_CERT_FILE"):
        s3.Bucket(URL).children("")


@pytest.mark.parametrize("cause", ["UnknownIssuer", "NotValidForName"])
def test_refused_certificate(port: socket.socket, cause: str) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    (trustme.CA() if cause == "UnknownIssuer" else AUTHORITY).issue_cert("other.example").configure_cert(context)

    def shake_hands() -> None:
        with suppress(OSError), port.accept()[0] as plain:
            context.wrap_socket(plain, server_side=True).close()

    port.listen()
    with ThreadPoolExecutor(1) as thread:
        thread.submit(shake_hands)
        with pytest.raises(OSError, match=cause):
            s3.Bucket(URL).children("")
