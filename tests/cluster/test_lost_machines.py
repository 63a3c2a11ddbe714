"""`zkv recover cluster` on real processes, by the page for emergencies."""

import itertools
import re
import shutil
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

PAGE = Path(__file__).parents[2] / "docs/operate/emergencies.md"
LOST = ("coordinator2", "node2", "coordinator3", "node3")


def run(cluster: Cluster, line: str, keys: str = "admin.keys") -> subprocess.CompletedProcess[str]:
    options = ["--address", cluster.address_of("coordinator"), "--keys", str(cluster.data / keys)]
    command = [sys.executable, "-m", *line.split(), *options]
    return subprocess.run(command, input="a long password\n", capture_output=True, text=True, check=False, timeout=120)


def write(client: zkv.Client, level: str, acknowledged: list[bytes], ended: threading.Event) -> None:
    for key in (f"{level}/{number}".encode() for number in itertools.count()):
        if ended.wait(0.01):
            return
        with suppress(zkv.ZkvError):
            client.put(key, key, w=level)
            acknowledged.append(key)


def recover_by_the_page(cluster: Cluster) -> None:
    recover, health = re.findall(r"^(zkv .+) --address 10\.0\.0\.1:7400$", PAGE.read_text(), re.MULTILINE)
    wait_until(lambda: recover in run(cluster, "zkv status").stdout, "the status names the command")
    assert "administrator's key" in run(cluster, f"{recover} --yes", "client.keys").stderr
    unconfirmed = run(cluster, recover)
    assert unconfirmed.returncode != 0
    assert "may be missing" in unconfirmed.stdout
    for line in (f"{recover} --yes", health):
        done = run(cluster, line)
        assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.rule(84)
def test_two_of_three_machines_are_lost_under_load() -> None:
    everywhere: list[bytes] = []
    on_two: list[bytes] = []
    ended = threading.Event()
    with Cluster(coordinators=3, secure=True) as cluster, cluster.client() as client, ThreadPoolExecutor() as threads:
        client.set_quota("default", max_bytes=10**9)
        for line in ("zkv user add ada", "zkv tune --scrub 4000000"):
            assert run(cluster, line).returncode == 0
        writers = [threads.submit(write, client, *one, ended) for one in (("all", everywhere), ("majority", on_two))]
        try:
            wait_until(lambda: len(everywhere) >= 100, "the load runs")
            for name in LOST:
                cluster.kill(name)
            for name in LOST:
                shutil.rmtree(cluster.folder_of(name))
            with cluster.client(timeout_s=30) as reader:
                on_survivor = [key for key in list(on_two) if reader.get(key, r="any")]
            cluster.start(*LOST)
            stopped_at = len(on_two)
            recover_by_the_page(cluster)
            wait_until(lambda: len(on_two) > stopped_at + 20, "the same client writes again")
        finally:
            ended.set()
        assert [writer.result() for writer in writers] == [None, None]
        assert on_survivor
        assert [key for key in [*everywhere, *on_survivor, *on_two[stopped_at:]] if client.get(key) != key] == []
        assert client.quotas()["default"].max_bytes == 10**9
        assert "ada" in run(cluster, "zkv user list").stdout
        assert client.status()["coordinator"]["tuning"]["scrub_bytes_per_s"] == 4_000_000


def test_lost_nodes_that_reach_only_a_surviving_node_never_start_again() -> None:
    with Cluster(secure=True) as cluster, ThreadPoolExecutor() as threads:
        lost = ("node2", "node3")
        for name in lost:
            cluster.terminate(name)
        assert run(cluster, "zkv recover cluster --yes").returncode == 0

        def start(name: str) -> subprocess.CompletedProcess[str]:
            return subprocess.run(cluster.command(name), capture_output=True, text=True, check=False, timeout=60)

        for survivor in ("coordinator", "node1"):
            cluster.kill(survivor)
            for ended in threads.map(start, lost):
                assert ended.returncode == 70
                assert "recovered without this data directory" in ended.stderr
