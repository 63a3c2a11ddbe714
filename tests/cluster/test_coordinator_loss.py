"""Tests of a cluster whose coordinators have lost their data directories, their majority or their addresses."""

import shutil
import subprocess
import sys

import pytest

from tests.cluster.waits import wait_until
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.cluster

ROWS = 100_000
BATCH = 1_000


def zkv_cli(cluster: Cluster, *arguments: str) -> subprocess.CompletedProcess[str]:
    addresses = ",".join(cluster.address_of(name) for name in cluster.coordinators)
    command = [sys.executable, "-m", "zkv", *arguments, "--address", addresses]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def write_rows(cluster: Cluster, rows: int) -> None:
    with cluster.client(timeout_s=30) as client:
        for first in range(0, rows, BATCH):
            client.mput({f"k{number}": str(number) for number in range(first, first + BATCH)})


def check_recovered(cluster: Cluster, rows: int, table: str) -> None:
    """Every row is served, and a new table can be created."""
    with cluster.client(timeout_s=30) as client:
        wait_until(lambda: client.shard_map().version >= 2**32, "the map is recovered")
        client.create_table(table)
        client.put("new", "row", table=table)
        assert sum(1 for _ in client.scan(prefix="k")) == rows


def test_lost_directory_of_single_coordinator_is_recovered_from_nodes() -> None:
    with Cluster(nodes=3) as cluster:
        write_rows(cluster, ROWS)
        with cluster.client(timeout_s=30) as client:
            client.set_quota("default", max_bytes=10**9)
            wait_until(lambda: client.quotas()["default"].used_bytes > 0, "the nodes have the quota")
        for number, restarted in enumerate(([], ["node1", "node2", "node3"])):
            for name in ("coordinator", *restarted):
                cluster.kill(name)
            shutil.rmtree(cluster.folder_of("coordinator"))
            cluster.start("coordinator", *restarted)
            check_recovered(cluster, ROWS, f"after{number}")
            with cluster.client(timeout_s=30) as client:
                assert client.quotas()["default"].max_bytes == 10**9
        cluster.start("node4")
        cluster.wait_until_whole()


def test_group_without_directories_is_recovered_by_command() -> None:
    with Cluster(nodes=3, coordinators=3) as cluster:
        write_rows(cluster, BATCH)
        for name in cluster.coordinators:
            cluster.kill(name)
            shutil.rmtree(cluster.folder_of(name))
        cluster.start(*cluster.coordinators)
        done: list[subprocess.CompletedProcess[str]] = []

        def is_recovered() -> bool:
            done[:] = [zkv_cli(cluster, "recover", "map", "--yes")]
            return done[0].returncode == 0

        wait_until(is_recovered, "the command recovers the map")
        assert "1 tables" in done[0].stdout
        check_recovered(cluster, BATCH, "after")


def test_coordinators_without_majority_are_listed_with_the_missing_ones() -> None:
    with Cluster(nodes=3, coordinators=3) as cluster:
        for name in ("coordinator2", "coordinator3"):
            cluster.kill(name)

        def lists_missing() -> bool:
            listed = zkv_cli(cluster, "coordinators")
            return "no coordinator leads; missing: coordinator2, coordinator3" in listed.stderr and (
                "coordinator3" in listed.stdout
            )

        wait_until(lists_missing, "`zkv coordinators` names the missing ones")
        addresses = ",".join(cluster.addresses())
        command = [sys.executable, "-m", "zkv", "status", "--address", addresses]
        assert "no leader" in subprocess.run(command, capture_output=True, text=True, check=False).stdout


def test_coordinators_with_new_addresses_find_each_other_by_group() -> None:
    with Cluster(nodes=3, coordinators=3) as cluster, ClaimedPorts(6) as claimed:
        for name in cluster.coordinators:
            cluster.terminate(name)
        ports = iter(claimed.ports)
        for name in cluster.coordinators:
            cluster._address[name] = f"127.0.0.1:{next(ports)}"
            cluster._publish[name] = f"127.0.0.1:{next(ports)}"
        cluster.start(*cluster.coordinators)
        wait_until(lambda: zkv_cli(cluster, "coordinators").returncode == 0, "one of them leads")
