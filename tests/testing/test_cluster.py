"""Tests of `zkv.testing.Cluster` and of port reservation."""

import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pytest

from tests.processes import is_running
from zkv.errors import StartError, Timeout, Unavailable
from zkv.local.ports import is_free
from zkv.testing import Cluster, ports
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.cluster


@pytest.mark.release
def test_cluster_kills_pauses_and_restarts_processes(tmp_path: Path) -> None:
    with Cluster(nodes=3, data=tmp_path / "data") as cluster:
        assert cluster.names == ["coordinator", "node1", "node2", "node3"]
        for name in cluster.names:
            assert int((cluster.data / name / "pid").read_text()) == cluster.pid(name)
        with cluster.client() as client:
            client.put("key", "before")
        leader = cluster.leader_of("key")
        killed = cluster.pid(leader)
        cluster.kill(leader)
        assert not is_running(killed)
        assert cluster.leader_of("key") != leader
        with cluster.client() as client:
            client.put("key", "after")
        cluster.start(leader)
        with pytest.raises(StartError):
            cluster.start(leader)
        paused = cluster.leader_of("key")
        cluster.pause(paused)
        assert cluster.leader_of("key") != paused
        cluster.resume(paused)
        assert cluster.terminate("coordinator") == 0
        cluster.start("coordinator")
        pids = [cluster.pid(name) for name in cluster.names]
    assert [pid for pid in pids if is_running(pid)] == []
    with Cluster(nodes=3, data=tmp_path / "data") as restarted, restarted.client() as client:
        assert client.get("key") == b"after"


def test_temporary_cluster_deletes_its_directory() -> None:
    cluster = Cluster(nodes=1)
    assert "node1 listens on" in cluster.log("node1")
    assert cluster.data.exists()
    cluster.stop()
    cluster.stop()
    assert not cluster.data.exists()


def test_cluster_with_any_default_table_serves() -> None:
    with Cluster(nodes=1) as cluster, cluster.client() as client:
        for partitioner, shards, splits in (("hash", 200, ()), ("range", None, ("m",))):
            client.drop_table("default")
            client.create_table("default", partitioner, replicas=1, shards=shards, splits=splits)
            cluster.wait_until_serving()
            assert all(shard.leader_member() is not None for shard in client.shard_map().shards)


def test_process_that_cannot_start_is_reported_with_its_log(tmp_path: Path) -> None:
    (tmp_path / "node1").write_text("not a folder")
    with pytest.raises(StartError, match=r"(?s)node1 ended with exit status 2.*is not a directory"):
        Cluster(nodes=1, data=tmp_path)


def test_cluster_without_nodes_times_out(tmp_path: Path) -> None:
    with Cluster(nodes=1, data=tmp_path) as cluster:
        cluster.kill("node1")
        with cluster.client(timeout_s=0.5) as client, pytest.raises((Timeout, Unavailable)):
            client.put("key", "value")


def test_two_reservations_never_share_a_port() -> None:
    with ClaimedPorts(20) as first, ClaimedPorts(20) as second:
        assert len(set(first.ports + second.ports)) == 40
        assert all(is_free(port) for port in first.ports)


def test_port_is_reserved_only_with_its_neighbours(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))  # without reservations of other processes
    monkeypatch.setattr(ports, "_FIRST", 31_000)
    monkeypatch.setattr(ports, "_LAST", 31_002)
    monkeypatch.setattr(ports, "is_free", lambda port: port != 31_001)
    with ClaimedPorts(1, beside=(10, 20)) as claimed:
        assert claimed.ports == [31_000]
        with pytest.raises(StartError):
            ClaimedPorts(1)
    with pytest.raises(StartError):
        ClaimedPorts(1, beside=(1,))
    with ClaimedPorts(1) as claimed:
        assert claimed.ports == [31_000]


OWNER = """
import signal
from zkv.testing import Cluster
cluster = Cluster(nodes=1)
cluster.pause("node1")
print(cluster.data, *(cluster.pid(name) for name in cluster.names), flush=True)
signal.pause()
"""


def test_killed_owner_leaves_no_process() -> None:
    with subprocess.Popen([sys.executable, "-c", OWNER], stdout=subprocess.PIPE, text=True) as owner:
        assert owner.stdout is not None
        data, *pids = owner.stdout.readline().split()
        assert len(pids) == 2
        assert all(is_running(int(pid)) for pid in pids)
        owner.kill()
    end = time.monotonic() + 20.0
    while Path(data).exists() or any(is_alive(int(pid)) for pid in pids):
        assert time.monotonic() < end, f"{data} or one of {pids} is still there"
        time.sleep(0.02)


def is_alive(pid: int) -> bool:
    """Whether the process runs. A zombie does not count."""
    state = subprocess.run(["ps", "-o", "stat=", "-p", str(pid)], capture_output=True, text=True, check=False).stdout
    return state.strip() != "" and not state.startswith("Z")


@pytest.mark.release
@pytest.mark.interpreted
def test_waits_end_for_a_client_that_gets_no_broadcasts(monkeypatch: pytest.MonkeyPatch) -> None:
    """After a start on other ports, the first shard map of a client can name the old address of the broadcasts."""
    monkeypatch.setattr("zkv.client.io.socket_loop.SocketLoop._subscribe", lambda self, address: None)
    with Cluster(nodes=3) as cluster:
        cluster.start("node4")
        cluster.wait_until_whole()
        with cluster.client() as client:
            assert len(client.shard_map().nodes) == 4
