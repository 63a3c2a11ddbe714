"""`zkv status` and `zkv health` of a real cluster with a slow node, failed nodes and no coordinator."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.blackhole_proxy import BlackholeProxy
from tests.cluster.slow_process import SlowProcess
from tests.cluster.supervised import Supervised, with_fault
from tests.cluster.waits import wait_until
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

DELAY_S = 0.05  # of each flush, or of each message
SLOW_S = 30.0  # a slow node is named within this time


def run(cluster: Cluster, *arguments: str) -> tuple[int, str]:
    command = [sys.executable, "-m", "zkv", *arguments, "--address", ",".join(cluster.addresses())]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    return ended.returncode, ended.stdout


def slow_nodes(cluster: Cluster) -> dict[str, str]:
    rows = json.loads(run(cluster, "status", "--json")[1])["nodes"]
    return {row["id"]: row["slow"] for row in rows if row["slow"]}


@pytest.mark.release  # a busy machine can hide a slow node
def test_node_with_a_fifth_of_the_cpu_is_named(cluster: Cluster) -> None:
    assert run(cluster, "health", "--wait", "60") == (0, "healthy: every shard has a leader and all its copies\n")
    with SlowProcess(cluster.pid("node2")):
        wait_until(lambda: slow_nodes(cluster) == {"node2": "cpu"}, "node2 is named as slow", within_s=SLOW_S)
        # Each call compares the latest measurements, and a busy machine can delay the other nodes too.
        reason = "node2 is slow: its process waits "
        wait_until(lambda: reason in run(cluster, "status")[1], "the status gives the reason", within_s=SLOW_S)
    wait_until(lambda: slow_nodes(cluster) == {}, "no node is slow")


@pytest.mark.release  # a busy machine can hide a slow node
@pytest.mark.parametrize("reason", ["disk", "network"])
def test_node_with_slow_disk_or_network_is_named(cluster: Cluster, tmp_path: Path, reason: str) -> None:
    assert run(cluster, "health", "--wait", "60")[0] == 0
    cluster.kill("node3")
    with BlackholeProxy(cluster.address_of("node3"), delay_s=DELAY_S) as proxy:
        command = cluster.command("node3")
        command = with_fault("slow", DELAY_S, command) if reason == "disk" else [*command, "--advertise", proxy.address]
        with Supervised("node3", command, tmp_path / "log") as node, cluster.client(timeout_s=30.0) as client:
            node.wait_until_logged("node node3 listens")

            def is_named() -> bool:
                client.mput({b"%d" % number: b"v" for number in range(100)})
                return slow_nodes(cluster) == {"node3": reason}

            wait_until(is_named, f"node3 is named as slow ({reason})")
    cluster.start("node3")


def test_health_reports_missing_copies_and_leaders_and_waits_for_them(cluster: Cluster) -> None:
    assert run(cluster, "health", "--wait", "60")[0] == 0
    cluster.kill("node2")
    assert run(cluster, "health")[0] == 1
    wait_until(lambda: "not up: node2" in run(cluster, "health")[1], "the node is marked down")
    lines = run(cluster, "health")[1].splitlines()
    (summary,) = [line for line in lines if "copies" in line]
    assert summary.startswith("too few copies: shards 1 2 ")
    assert run(cluster, "status", "--check")[0] == 1
    cluster.kill("node3")
    wait_until(lambda: "no leader: shards 1 2 " in run(cluster, "health")[1], "a majority is down")
    cluster.start("node2", "node3")
    assert run(cluster, "health", "--wait", "60")[0] == 0
    assert run(cluster, "status", "--check")[0] == 0


def test_status_without_coordinator_and_majority_names_no_failed_node_as_leader(cluster: Cluster) -> None:
    assert run(cluster, "health", "--wait", "60")[0] == 0
    for name in ("coordinator", "node2", "node3"):
        cluster.kill(name)
    status = json.loads(run(cluster, "status", "--json")[1])
    assert (status["nodes_up"], status["nodes_down"]) == (1, 2)
    states = {row["id"]: (row["state"], row["leaders"]) for row in status["nodes"]}
    assert states == {"node1": ("up", 0), "node2": ("silent", 0), "node3": ("silent", 0)}
    assert len(status["shards_without_leader"]) == status["shards"]
    screen = run(cluster, "status")[1]
    assert f"was {cluster.address_of('node2')}" in screen
    assert "node2 does not answer; its last message came " in screen
    cluster.start("coordinator", "node2", "node3")


def test_next_node_may_stop_once_health_succeeds() -> None:
    with Cluster(nodes=3) as cluster, cluster.client(timeout_s=30.0) as client:
        assert run(cluster, "tune", "--rate", str(2 << 20))[0] == 0
        cluster.terminate("node3")
        for first in range(0, 30_000, 500):
            client.mput({f"row{number}": os.urandom(4_000) for number in range(first, first + 500)})
        missed = {shard: one["applied"] for shard, one in client.status()["node1"]["shards"].items()}
        cluster.start("node3")
        assert run(cluster, "health", "--wait", "120")[0] == 0
        replicas = client.status()["node3"]["shards"]
        assert [shard for shard, index in missed.items() if replicas[shard]["applied"] < index] == []
        cluster.terminate("node2")
        client.mput({f"new{number}": "x" for number in range(100)})


@pytest.mark.parametrize("name", ["node3", "coordinator"])
def test_hung_disk_is_not_healthy(cluster: Cluster, tmp_path: Path, name: str) -> None:
    cluster.kill(name)
    trigger = tmp_path / "hangs"
    command = with_fault("hang", trigger, cluster.command(name))
    with Supervised(name, command, tmp_path / "log"), cluster.client(timeout_s=30.0) as client:
        assert run(cluster, "health", "--wait", "60")[0] == 0
        for number in range(20):  # the first flushes run in the event loop, where a hang silences the process
            client.create_table(f"{name}-{number}", shards=1)
        trigger.touch()
        try:
            client.put("key", "value")
            wait_until(lambda: f"{name} hangs: no flush" in run(cluster, "health")[1], "the disk is named")
        finally:
            trigger.unlink()
        assert run(cluster, "health", "--wait", "60")[0] == 0
    cluster.start(name)
