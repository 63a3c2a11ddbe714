"""Tests of a group of three coordinators: the leader is killed repeatedly, and members are added and removed."""

import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import zkv
from tests.cluster.load import CheckedLoad
from tests.cluster.waits import wait_until
from zkv.core.shardmap.messages import MapDelta
from zkv.core.shardmap.shard_map import ShardMap
from zkv.net import socket_io, sockets
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts
from zkv.wire import codec

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=3, coordinators=3) as running:
        yield running


class BroadcastReceiver:
    """Receives the broadcasts of all these addresses until `close`."""

    def __init__(self, addresses: tuple[str, ...]) -> None:
        self.received: list[MapDelta] = []
        self._context = sockets.context()
        self._sources = [sockets.subscriber(self._context, address) for address in addresses]
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._receive, daemon=True)
        self._thread.start()

    def _receive(self) -> None:
        while not self._closing.is_set():
            for source in [source for source in self._sources if source.poll(5)]:
                messages = map(codec.decode_broadcast, socket_io.receive_all(source))
                self.received += [message for message in messages if isinstance(message, MapDelta)]
        for source in self._sources:
            sockets.close(source, clean=False)
        self._context.term()

    def close(self) -> list[MapDelta]:
        """Stop, and return the received changes."""
        self._closing.set()
        self._thread.join()
        return self.received


def leader(client: zkv.Client) -> str:
    """The coordinator that reports itself as leader. Waits until there is exactly one."""
    found: list[str] = []

    def has_one_leader() -> bool:
        coordinators = {name: one for name, one in client.status().items() if one and one.get("role") == "coordinator"}
        found[:] = [name for name, one in coordinators.items() if one.get("leading")]
        return len(found) == 1

    wait_until(has_one_leader, "exactly one coordinator is leader")
    return found[0]


@pytest.mark.promise("available")
def test_coordinator_failover_fails_no_data_request(cluster: Cluster) -> None:
    load = CheckedLoad(cluster.address, outstanding=16, clients=2, readers=4, tag="ha")
    with cluster.client(timeout_s=15.0) as client:
        load.start()
        receiver = BroadcastReceiver(client.shard_map().publishers)
        changes: list[Callable[[], None]] = [
            lambda: client.create_table("young", shards=2),
            lambda: cluster.start("node4"),
            lambda: client.drop_table("young"),
        ]
        for change in changes:
            killed = leader(client)
            cluster.kill(killed)
            change()
            cluster.start(killed)
        found = load.stop()
        received = receiver.close()
        wait_until(lambda: maps_agree(client), "every coordinator and this client have the same map")
        names = {node.node for node in client.shard_map().nodes}
    assert found.faults == []
    assert (found.refused, found.unknown) == (0, 0)
    versions = [delta.version for delta in received]
    assert versions == sorted(versions), "versions are published in order"
    assert set(versions) == set(range(versions[0], versions[-1] + 1)), "no version is missing: the last one is repeated"
    assert names == {"node1", "node2", "node3", "node4"}


def maps_agree(client: zkv.Client) -> bool:
    coordinators = [one for one in client.status().values() if one and one.get("role") == "coordinator"]
    return len(coordinators) == 3 and {one["map_version"] for one in coordinators} == {client.shard_map().version}


def test_leading_coordinator_is_replaced(cluster: Cluster, tmp_path: Path) -> None:
    with ClaimedPorts(2) as claimed, cluster.client() as client:
        listen, publish = claimed.ports
        member = f"c4=127.0.0.1:{listen}/{publish}"
        group = ",".join([*map(cluster.member, cluster.coordinators), member])
        arguments = ["coordinator", "--id", "c4", "--data", str(tmp_path / "c4"), "--group", group]
        with subprocess.Popen([sys.executable, "-m", "zkv", *arguments]) as added:
            try:
                shown = zkv_cli(cluster, "coordinators", "add", member)
                assert shown == ""
                removed = leader(client)
                zkv_cli(cluster, "coordinators", "remove", removed, "--yes")
                cluster.terminate(removed)
                assert leader(client) != removed
                rows = zkv_cli(cluster, "coordinators").splitlines()[1:]
                expected = sorted({*cluster.coordinators, "c4"} - {removed})
                assert sorted(row.split()[0] for row in rows) == expected
                assert all(row.split()[-1] == "up" for row in rows)
                client.create_table("late", shards=1)
                wait_until(lambda: f"127.0.0.1:{listen}" in client.shard_map().coordinators, "clients get the address")
                assert ShardMap(client.shard_map()).table("late") is not None
            finally:
                added.terminate()


def zkv_cli(cluster: Cluster, *arguments: str) -> str:
    addresses = ",".join(cluster.addresses())
    command = [sys.executable, "-m", "zkv", *arguments, "--address", addresses]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout
