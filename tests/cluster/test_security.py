"""Tests of a secured cluster: clients with and without keys, failover, and a gateway."""

import asyncio
import json
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.request import urlopen

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv.client.io.refused_handshakes import NEEDS_KEYS, OTHER_KEYS, UNKNOWN_KEY
from zkv.local.ports import is_free
from zkv.net.keys import ADMIN_FILE, NODE_FILE, make_key_files
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.cluster

STRANGERS = 300  # connections to each process
GREETING = bytes.fromhex("ff00000000000000017f0300") + b"NULL".ljust(52, b"\0")  # of ZMTP 3.0, without keys
STRANGERS_KIB_MAX = 16 * 1024  # memory of a process for all of them
TIMEOUT_S = 600.0  # above the time limit of a test: a refusal must arrive at once


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=3, secure=True) as running:
        yield running


@pytest.fixture
def client(cluster: Cluster) -> Iterator[zkv.Client]:
    with cluster.client(timeout_s=TIMEOUT_S) as connected:
        yield connected


def command(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, "-m", "zkv", *words], capture_output=True, text=True, check=False)


def test_writes_continue_after_the_leader_fails(cluster: Cluster, client: zkv.Client) -> None:
    client.put("key", "before")
    leader = cluster.leader_of("key")
    cluster.kill(leader)
    client.put("key", "after")
    assert client.get("key") == b"after"
    cluster.start(leader)
    cluster.wait_until_whole()


@pytest.mark.promise("secure")
def test_client_without_keys_gets_the_reason_at_once(cluster: Cluster) -> None:
    with pytest.raises(zkv.ProtocolError) as raised:
        zkv.connect(*cluster.addresses(), timeout_s=TIMEOUT_S)
    assert f"{cluster.address} {NEEDS_KEYS}" in raised.value.what


def test_asyncio_client_needs_keys_as_well(cluster: Cluster) -> None:
    async def use() -> bytes | None:
        with pytest.raises(zkv.ProtocolError, match="accepts only clients with keys"):
            await zkv.connect_async(cluster.address, timeout_s=TIMEOUT_S)
        async with await zkv.connect_async(cluster.address, timeout_s=TIMEOUT_S, keys=cluster.keys) as client:
            await client.put("async", "value")
            return await client.get("async")

    assert asyncio.run(use()) == b"value"


def test_client_with_a_wrong_key_gets_the_reason(cluster: Cluster, tmp_path: Path) -> None:
    make_key_files(tmp_path)
    foreign = tmp_path / ADMIN_FILE
    with pytest.raises(zkv.ProtocolError) as raised:
        zkv.connect(cluster.address, timeout_s=TIMEOUT_S, keys=foreign)
    assert raised.value.what == f"{cluster.address} {OTHER_KEYS}"
    assert cluster.keys is not None
    servers = json.loads(cluster.keys.read_text())["servers"]
    foreign.write_text(json.dumps(json.loads(foreign.read_text()) | {"servers": servers}))
    with pytest.raises(zkv.ProtocolError) as raised:
        zkv.connect(cluster.address, timeout_s=TIMEOUT_S, keys=foreign)
    assert raised.value.what == f"{cluster.address} {UNKNOWN_KEY}"


def test_commands_take_the_key_file_and_print_no_secret(cluster: Cluster) -> None:
    options = ["--address", cluster.address, "--timeout", str(TIMEOUT_S)]
    refused = command("get", "key", *options)
    assert (refused.returncode, refused.stdout) == (1, "")
    assert "accepts only clients with keys" in refused.stderr
    status = command("status", "--json", *options, "--keys", str(cluster.keys))
    assert json.loads(status.stdout)["nodes_up"] == 3
    secrets = [json.loads((cluster.data / name).read_text())["secret"] for name in (NODE_FILE, ADMIN_FILE)]
    printed = [status.stdout, status.stderr, *map(cluster.log, cluster.names)]
    printed += [" ".join(cluster.command(name)) for name in cluster.names]
    assert [text for text in printed for secret in secrets if secret in text] == []


def memory_kib(cluster: Cluster, name: str) -> int:
    status = Path(f"/proc/{cluster.pid(name)}/status").read_text()
    return int(status.partition("VmRSS:")[2].split()[0])


@pytest.mark.release
@pytest.mark.skipif(not Path("/proc/self/status").exists(), reason="needs /proc")
def test_connections_without_keys_take_little_memory(cluster: Cluster, client: zkv.Client) -> None:
    names = [cluster.names[0], cluster.names[1]]
    before = {name: memory_kib(cluster, name) for name in names}
    strangers = []
    for name in names:
        host, _, port = cluster.address_of(name).rpartition(":")
        for number in range(STRANGERS):
            strangers.append(socket.create_connection((host, int(port))))
            strangers[-1].send(GREETING[: number % (len(GREETING) + 1)])  # none, a part, or all of it
    client.put("beside", "strangers")
    used = {name: memory_kib(cluster, name) - before[name] for name in names}
    assert client.get("beside") == b"strangers"
    assert max(used.values()) < STRANGERS_KIB_MAX
    for stranger in strangers:
        stranger.settimeout(60.0)
        with suppress(ConnectionResetError):
            while stranger.recv(1_000):  # until the process ends the handshake
                continue
        stranger.close()


@pytest.mark.promise("secure")
def test_gateway_is_a_client_with_keys(cluster: Cluster, client: zkv.Client) -> None:
    client.put("greeting", "hello")
    with ClaimedPorts(1) as claimed:
        (port,) = claimed.ports
        words = ["gateway", "--http", f"127.0.0.1:{port}", "--address", cluster.address, "--keys", str(cluster.keys)]
        with subprocess.Popen([sys.executable, "-m", "zkv", *words], stderr=subprocess.DEVNULL) as gateway:
            try:
                wait_until(lambda: not is_free(port), "the gateway listens")
                with urlopen(f"http://127.0.0.1:{port}/v1/tables/default/keys/greeting") as reply:
                    assert reply.read() == b"hello"
            finally:
                gateway.terminate()
