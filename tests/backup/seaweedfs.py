"""A real S3 server for tests: SeaweedFS on loopback. Import both fixtures, and mark the tests `release`."""

import json
import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path
from secrets import token_hex

import pytest

from tests.cluster.waits import wait_until
from zkv.backup.locations import open_location
from zkv.testing.ports import ClaimedPorts

BUCKET = "backups"
_ACCESS_KEY, _SECRET = "zkv-test", "a-secret-of-this-test"
_PORTS = [f"{part}.port{grpc}" for part in ("master", "volume", "filer", "s3") for grpc in ("", ".grpc")]


@pytest.fixture(scope="module")
def s3_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """The URL of a server with the empty BUCKET."""
    if shutil.which("weed") is None:
        pytest.skip("needs `weed` of SeaweedFS on PATH")
    with seaweedfs(tmp_path_factory.mktemp("seaweedfs")) as url:
        yield url


@contextmanager
def seaweedfs(folder: Path) -> Iterator[str]:
    """As `s3_server`, in an empty directory."""
    claimed = ClaimedPorts(len(_PORTS))
    program, ports = shutil.which("weed"), dict(zip(_PORTS, claimed.ports, strict=True))
    credentials = [{"accessKey": _ACCESS_KEY, "secretKey": _SECRET}]
    identity = {"name": "test", "credentials": credentials, "actions": ["Admin", "Read", "Write", "List"]}
    (folder / "s3.json").write_text(json.dumps({"identities": [identity]}))
    command = [
        *(program, "server", "-s3", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-dir=."),
        *("-s3.config=s3.json", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"),
        *("-master.peers=none", "-master.volumeSizeLimitMB=256", "-volume.max=64", "-volume.minFreeSpace=0"),
        *(f"-{name}={port}" for name, port in ports.items()),
    ]
    url = f"http://127.0.0.1:{ports['s3.port']}"
    with (folder / "log").open("wb") as log:
        server = subprocess.Popen(command, cwd=folder, env={"HOME": str(folder)}, stdout=log, stderr=log)
    try:
        wait_until(lambda: _answers(ports["filer.port"], "POST", f"/buckets/{BUCKET}/"), f"the filer in {folder}")
        wait_until(lambda: _answers(ports["s3.port"], "GET", "/healthz"), f"the S3 server in {folder}")
        with pytest.MonkeyPatch.context() as patch:
            configure(patch, url)
            wait_until(_accepts_writes, f"a first object in {folder}")
        yield url
    finally:
        server.kill()
        server.wait()
        claimed.release()
    shutil.rmtree(folder)


@pytest.fixture
def s3(s3_server: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """An unused s3://BUCKET/PREFIX/. The environment has the endpoint and the credentials."""
    configure(monkeypatch, s3_server)
    return f"s3://{BUCKET}/{token_hex(4)}/"


def s3_variables(url: str) -> dict[str, str]:
    return {"AWS_ENDPOINT_URL": url, "AWS_ACCESS_KEY_ID": _ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": _SECRET}


def configure(patch: pytest.MonkeyPatch, url: str) -> None:
    """Let the environment name only this endpoint, and fixed credentials."""
    for name in [name for name in os.environ if name.startswith("AWS_") or name.lower().endswith("_proxy")]:
        patch.delenv(name)
    for name, text in s3_variables(url).items():
        patch.setenv(name, text)


def _answers(port: int, method: str, path: str) -> bool:
    connection = HTTPConnection("127.0.0.1", port, timeout=5)
    try:
        connection.request(method, path)
        return connection.getresponse().status in (200, 201, 409)
    except OSError:
        return False
    finally:
        connection.close()


def _accepts_writes() -> bool:
    """A new server can hold its second write for 15 s, while it adds volumes.

    In a test, that write would time out and be repeated. Its first attempt could then bring back a deleted object.
    """
    with suppress(OSError):
        for name in ("first", "second"):
            with open_location(f"s3://{BUCKET}/start/").writing(name) as file:
                file.write(bytes(100_000))
        return True
    return False
