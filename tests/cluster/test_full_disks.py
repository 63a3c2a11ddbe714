"""Real processes with a full disk: a single node, a follower, and a disk without a free byte."""

import os
import shutil
from functools import partial
from pathlib import Path

import pytest

import zkv
from tests.cluster.full_disks import shows_full
from tests.cluster.supervised import Supervised
from tests.cluster.waits import wait_until
from tests.small_disk import SmallDisk
from zkv import limits
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


def log_position(cluster: Cluster, name: str) -> int:
    """The total size of all records that the node has written to its log."""
    with cluster.client() as client:
        figures = client.status()[name]
    assert figures is not None
    written = figures["flushed_bytes"]
    assert isinstance(written, int)
    return written


def with_node1_on(small_disk: SmallDisk, tmp_path: Path) -> Path:
    """A data directory for a cluster with node1 on the small disk."""
    data = tmp_path / "data"
    data.mkdir()
    (data / "node1").symlink_to(small_disk.path / "node1")
    (small_disk.path / "node1").mkdir()
    return data


@pytest.mark.timeout(600)
def test_full_disk_rejects_writes_and_serves_reads(small_disk: SmallDisk) -> None:
    with Cluster(nodes=1, data=small_disk.path / "data") as cluster, cluster.client(timeout_s=5.0) as client:
        client.put("key", "before")
        small_disk.fill(left=limits.DISK_RESERVE_BYTES // 2)
        wait_until(lambda: shows_full(cluster, "node1"), "the node reports a full disk")
        with pytest.raises(zkv.OutOfDiskSpace, match="disk is full") as refused:
            client.put("key", "refused")
        assert refused.value.effect == "none"
        assert client.get("key") == b"before"
        assert client.delete("key") is True, "deletions are still accepted"
        small_disk.make_room()
        wait_until(lambda: not shows_full(cluster, "node1"), "the node reports free space")
        client.put("key", "after")
        assert client.get("key") == b"after"
        assert cluster.running() == cluster.names


@pytest.mark.timeout(600)
@pytest.mark.release
def test_disk_without_free_bytes_loses_no_data(small_disk: SmallDisk, tmp_path: Path) -> None:
    data = with_node1_on(small_disk, tmp_path)
    rows = {b"row-%06d" % number: os.urandom(500) * 20 for number in range(10_000)}
    keys = list(rows)
    with Cluster(nodes=3, data=data) as cluster, cluster.client(timeout_s=30.0) as client:
        cluster.kill("node1")
        with Supervised("node1", cluster.command("node1"), tmp_path / "log") as node:
            node.wait_until_logged("node node1 listens")
            cluster.wait_until_whole()
            small_disk.fill(left=0)
            for first in range(0, len(keys), 50):
                # Whenever node1 has made room, it gets leaderships. It refuses writes while it is full and leads.
                write = partial(client.mput, {key: rows[key] for key in keys[first : first + 50]})
                wait_until(write, "the leaders have free space")
            assert "not started again" not in node.output()
            small_disk.make_room()
            cluster.wait_until_whole(within_s=120.0)
            cluster.kill("node2")
            for first in range(0, len(keys), 50):
                part = keys[first : first + 50]
                assert client.mget(part) == {key: rows[key] for key in part}
            cluster.start("node2")
            cluster.wait_until_whole()
            assert node.stop() == 0


@pytest.mark.release  # the simulator has full disks in every run
@pytest.mark.timeout(600)
@pytest.mark.timing  # a full follower gets entries while the other one does not answer in time
def test_full_follower_keeps_its_reserve_and_catches_up(small_disk: SmallDisk, tmp_path: Path) -> None:
    data = with_node1_on(small_disk, tmp_path)
    rows = {b"row-%06d" % number: os.urandom(500) * 20 for number in range(6_000)}
    keys = list(rows)
    with Cluster(nodes=3, data=data) as cluster, cluster.client(timeout_s=30.0) as client:
        cluster.wait_until_whole()
        left = limits.DISK_RESERVE_BYTES - 1024 * 1024
        small_disk.fill(left=left)
        wait_until(lambda: shows_full(cluster, "node1"), "the node reports a full disk")
        before = log_position(cluster, "node1")
        for first in range(0, len(keys), 50):
            client.mput({key: rows[key] for key in keys[first : first + 50]})
        assert log_position(cluster, "node2") > 60_000_000
        assert log_position(cluster, "node1") - before < 8_000_000, "only entries in flight, terms and votes"
        assert shutil.disk_usage(small_disk.path).free > left // 2
        small_disk.make_room()
        cluster.wait_until_whole(within_s=120.0)
        cluster.kill("node2")
        for first in range(0, len(keys), 50):
            part = keys[first : first + 50]
            assert client.mget(part) == {key: rows[key] for key in part}
        assert cluster.running() == ["coordinator", "node1", "node3"]
