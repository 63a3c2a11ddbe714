"""Real processes with faults: a failing disk, foreign data, a black hole connection, and a wrong clock."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import zkv
from tests.cluster.blackhole_proxy import BlackholeProxy
from tests.cluster.load import CheckedLoad
from tests.cluster.supervised import ROOT, Supervised, with_fault
from tests.cluster.waits import wait_until
from zkv.core.client import admin
from zkv.errors import StartError
from zkv.exit_codes import Exit
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

DAY_S = 86_400
NODES = ("node1", "node2", "node3")


@pytest.mark.release
def test_node_with_failed_flush_stops_until_it_rejoins_empty(cluster: Cluster, tmp_path: Path) -> None:
    load = CheckedLoad(cluster.address, outstanding=16, clients=2, readers=4, tag="flush")
    load.start()
    cluster.kill("node1")
    trigger = tmp_path / "the disk fails"
    with Supervised("node1", with_fault("flush", trigger, cluster.command("node1")), tmp_path / "log") as node:
        node.wait_until_logged("node node1 listens")
        cluster.wait_until_whole()
        trigger.touch()
        node.wait_until_logged("not started again")
        trigger.unlink()
        load.wait_until_all_advanced()
        assert "a flush failed: Input/output error; check the disk" in node.output()
        assert node.stop() == Exit.STORAGE
    assert node.output().count("node node1 listens") == 1
    with pytest.raises(StartError, match=r"(?s)node1 ended with exit status 70.*a flush failed.*rejoins empty"):
        cluster.start("node1")
    (cluster.data / "node1").rename(cluster.data / "node1.lost")
    cluster.start("node1")
    wait_until(lambda: voters_of(cluster, "node1") == 6, "node1 has a replica of every shard again")
    cluster.wait_until_whole()
    found = load.stop()
    assert found.faults == []


def voters_of(cluster: Cluster, node: str) -> int:
    """The number of shards with a voter on the node's current data directory."""
    with cluster.client() as client:
        shard_map = client.shard_map()
    (data_dir,) = [info.incarnation for info in shard_map.nodes if info.node == node]
    members = [member for info in shard_map.shards for member in info.membership.voters]
    return sum((member.node, member.incarnation) == (node, data_dir) for member in members)


@pytest.mark.release  # tests of the data directory cover the refusal
def test_node_with_foreign_data_is_refused_and_stays_stopped(cluster: Cluster, tmp_path: Path) -> None:
    with Cluster(nodes=1, data=tmp_path / "other") as other, other.client() as client:
        client.put("theirs", "kept")
        command = other.command("node1")
    command[command.index("--join") + 1] = cluster.address
    with Supervised("node1", command, tmp_path / "log") as node:
        node.wait_until_logged("not started again")
        [line] = [
            line for line in node.output().splitlines() if "the data directory of node node1 belongs to cluster" in line
        ]
        assert "the coordinator refuses this node: " in line
        assert "keep the directory, it may hold the last copy of its data" in line
        assert "see docs/operate/emergencies.md" in line
        assert node.stop() == Exit.STORAGE
    with Cluster(nodes=1, data=tmp_path / "other") as other, other.client() as client:
        assert client.get("theirs") == b"kept", "its data is unchanged"
    with cluster.client() as client:
        assert client.get("theirs") is None
    assert cluster.running() == cluster.names


def test_nodes_keep_serving_with_a_foreign_coordinator(cluster: Cluster, tmp_path: Path) -> None:
    cluster.wait_until_whole()
    cluster.kill("coordinator")
    data_dir = cluster.data / "coordinator"
    data_dir.rename(cluster.data / "coordinator.away")
    with Supervised("coordinator", [*cluster.command("coordinator"), "--new-cluster"], tmp_path / "log"):
        wait_until(lambda: all("registration refused" in cluster.log(name) for name in NODES), "all nodes are refused")
        with zkv.connect(*(cluster.address_of(name) for name in NODES)) as client:
            client.put("without", "the old coordinator")
            assert client.get("without") == b"the old coordinator"
        assert cluster.running() == list(NODES)
    shutil.rmtree(data_dir)
    (cluster.data / "coordinator.away").rename(data_dir)
    cluster.start("coordinator")
    cluster.wait_until_whole()
    with cluster.client() as client:
        assert {info.state.name for info in client.shard_map().nodes} == {"UP"}


@pytest.mark.release
def test_clocks_that_go_back_lose_and_duplicate_no_write(cluster: Cluster, tmp_path: Path) -> None:
    cluster.wait_until_whole()
    load = CheckedLoad(cluster.address, outstanding=16, clients=2, readers=4, tag="clock")
    load.start()
    cluster.kill("node1")
    with Supervised("node1", with_fault("clock", DAY_S, cluster.command("node1")), tmp_path / "log") as node:
        node.wait_until_logged("node node1 listens")
        cluster.wait_until_whole()
        cluster.kill("node2")
        load.wait_until_all_advanced()
        with zkv.connect(cluster.address_of("node1")) as client:
            receipt = client.get_entry("counter-clock-0", r="any")
        assert receipt is not None
        assert -1 <= receipt.receipt.stale_ms < 10_000, "-1 means a reply of the leader"
        command = with_fault("clock", DAY_S, [sys.executable, "-m", "zkv", "incr", "sum", "--address", cluster.address])
        sums = [subprocess.run(command, cwd=ROOT, capture_output=True, check=True).stdout for _ in range(3)]
        assert sums == [b"1\n", b"2\n", b"3\n"]
        cluster.start("node2")
        cluster.wait_until_whole()
        assert node.stop() == 0
    cluster.start("node1")
    found = load.stop()
    assert found.faults == []


def leading_nodes(client: zkv.Client) -> set[str]:
    return {leader.node for info in client.shard_map().shards if (leader := info.leader_member())}


@pytest.mark.release
def test_black_hole_connections_are_replaced(cluster: Cluster, tmp_path: Path) -> None:
    with cluster.client() as client:  # only a leader sends to node1, and an earlier load may have gathered them
        client.ask(admin.set_gathering(is_on=False)).result()
        wait_until(lambda: len(leading_nodes(client)) == len(NODES), "each node leads")
    cluster.wait_until_whole()
    cluster.kill("node1")
    with BlackholeProxy(cluster.address_of("node1")) as proxy:
        command = [*cluster.command("node1"), "--advertise", proxy.address]
        with Supervised("node1", command, tmp_path / "log") as node:
            node.wait_until_logged("node node1 listens")
            wait_until(lambda: proxy.connections >= 2, "the other nodes are connected to node1 through the proxy")
            cluster.wait_until_whole()
            proxy.swallow()
            with cluster.client(timeout_s=20.0) as client:
                client.mput({b"hole-%d" % number: b"v" for number in range(100)})
            cluster.wait_until_whole(within_s=30.0)
            for name in ("node2", "node3"):
                assert "no acknowledgement from node1 for 3 s; reconnecting" in cluster.log(name)
            assert node.stop() == 0
    cluster.start("node1")
    cluster.wait_until_whole()
