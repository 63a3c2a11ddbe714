"""Moves a running cluster to keys under load: process by process, without a refused request."""

import socketserver
import subprocess
import sys
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

import zkv
from tests.cluster.load import CheckedLoad
from tests.cluster.waits import wait_until
from zkv.client.io.refused_handshakes import NEEDS_KEYS
from zkv.core.access.rules import Right
from zkv.core.client.users.requests import grant
from zkv.local.health import unhealthy_reason
from zkv.net.keys import ADMIN_FILE, NODE_FILE, make_key_files
from zkv.testing import Cluster
from zkv.testing.cluster import Place
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.cluster

NAMES = ["coordinator", "node1", "node2", "node3"]


class MovingCluster(Cluster):
    """A cluster without keys, whose processes can restart with them."""

    def __init__(self, keys: Path, ports: list[int]) -> None:
        self.key_files = keys
        self.options: dict[str, list[str]] = {name: [] for name in NAMES}
        addresses = [f"127.0.0.1:{port}" for port in ports]
        places = {name: Place(listen=address) for name, address in zip(NAMES, addresses, strict=False)}
        places["coordinator"] = Place(listen=addresses[0], publish=addresses[-1])
        super().__init__(nodes=3, options=self.options, places=places)

    def restart(self, name: str, *options: str) -> None:
        """Restart a process with keys, and with these options."""
        self.terminate(name)
        self.options[name] = ["--keys", str(self.key_files / NODE_FILE), *options]
        self.start(name)
        with self.client() as client:
            wait_until(lambda: not unhealthy_reason(client, lag_max=1_000), f"{name} has caught up")

    def enforce(self, *options: str) -> subprocess.CompletedProcess[str]:
        """Run `zkv keys enforce`."""
        words = ["keys", "enforce", str(self.key_files), "--address", self.address, *options]
        return subprocess.run([sys.executable, "-m", "zkv", *words], capture_output=True, text=True, check=False)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[MovingCluster]:
    make_key_files(tmp_path)
    with ClaimedPorts(5, beside=(500,)) as claimed, MovingCluster(tmp_path, claimed.ports) as running:
        yield running


def load(address: str, tag: str) -> CheckedLoad:
    started = CheckedLoad(address, outstanding=4, clients=2, readers=1, tag=tag, rest_s=0.2)
    started.start()
    return started


def test_client_finds_the_secured_port_if_the_usual_one_closes_without_a_greeting() -> None:
    """A process without keys does that if it reads the client's greeting before it has sent its own."""
    with ClaimedPorts(1, beside=(500,)) as claimed:
        usual = claimed.ports[0]
        places = {"coordinator": Place(listen=f"127.0.0.1:{usual + 500}")}
        with (
            Cluster(nodes=1, places=places, secure=True) as running,
            socketserver.TCPServer(("127.0.0.1", usual), socketserver.BaseRequestHandler) as closing,
        ):
            threading.Thread(target=closing.serve_forever).start()
            try:
                with zkv.connect(f"127.0.0.1:{usual}", keys=running.keys, timeout_s=30) as client:
                    assert client.get("key") is None
            finally:
                closing.shutdown()


@pytest.mark.release
def test_a_cluster_moves_to_keys_under_load(cluster: MovingCluster) -> None:
    plain = load(cluster.address, "plain")
    for name in NAMES:
        cluster.restart(name, "--accept-plain")
    keys = cluster.key_files / ADMIN_FILE
    secured = load(f"zkv://{cluster.address}/?keys={keys}", "secured")
    with zkv.connect(cluster.address, keys=keys) as client, pytest.raises(zkv.InvalidRequest, match="without keys"):
        client.ask(grant("shop", Right.READ, "*")).result()
    refused = cluster.enforce()
    assert refused.returncode == 2
    assert "--yes disconnects the clients without keys at 127.0.0.1" in refused.stderr
    plain.wait_until_all_advanced()
    loads = [plain.stop()]
    done = cluster.enforce()
    assert (done.returncode, done.stderr) == (0, "")
    secured.wait_until_all_advanced()
    with pytest.raises(zkv.ProtocolError) as raised:
        zkv.connect(*cluster.addresses())
    assert NEEDS_KEYS in raised.value.what
    cluster.keys = keys
    with cluster.client() as client:
        client.ask(grant("shop", Right.READ, "*")).result()
    cluster.restart("node1", "--accept-plain")  # has no effect any more
    secured.wait_until_all_advanced()
    loads.append(secured.stop())
    assert [(one.faults, one.refused, one.unknown) for one in loads] == [([], 0, 0)] * 2
