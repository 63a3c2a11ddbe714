"""Backup jobs on real processes: to S3, a directory and a pipe, killed, and with few rights."""

import json
import os
import random
import re
import subprocess
import sys
import time
from collections.abc import Iterator
from http.client import HTTPConnection
from pathlib import Path

import pytest

from tests.backup.saved import KEY
from tests.backup.seaweedfs import s3, s3_server  # noqa: F401
from tests.cluster.backup_follower import Follower
from tests.cluster.users import command as as_administrator
from tests.cluster.users import target
from tests.cluster.waits import wait_until
from zkv.backup.locations import open_location
from zkv.backup.names import backup_name, backups_in, named
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
ZKV = [sys.executable, "-m", "zkv"]
ROWS, VALUE_BYTES = 600, 500_000
KILLED_AFTER_HALF = f"""
import os, runpy, zkv.backup.format as f
write = f.ArchiveWriter.write
f.ArchiveWriter.write = lambda self, *rest: os.kill(os.getpid(), 9) if self.rows > {ROWS // 2} else write(self, *rest)
runpy.run_module("zkv", run_name="__main__")
"""
WITH_PEAK_MEMORY = """
import atexit, runpy, sys
atexit.register(lambda: print(open("/proc/self/status").read(), file=sys.stderr))
runpy.run_module("zkv", run_name="__main__")
"""


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1) as running, running.client(timeout_s=60) as client:
        client.create_table("films", shards=2)
        for number in range(ROWS):
            client.put(str(number), value(number), table="films")
        yield running


def value(number: int) -> bytes:
    return random.Random(number).randbytes(VALUE_BYTES)


def measured(cluster: Cluster, *words: str, stdin: object = None) -> int:
    """Run a command, and return its peak memory in bytes."""
    line = [sys.executable, "-c", WITH_PEAK_MEMORY, *words, "--address", cluster.address]
    ended = subprocess.run(line, stdin=stdin, capture_output=True, text=True)
    assert ended.returncode == 0, ended.stderr
    peak = int(re.search(r"VmHWM:\s*(\d+)", ended.stderr)[1]) * 1_024
    print(f"zkv {words[0]} {words[1][:2]}: {peak // 10**6} MB of memory")  # noqa: T201
    return peak


def assert_copied(cluster: Cluster) -> None:
    with cluster.client(timeout_s=60) as client:
        assert sum(found == value(int(key)) for key, found in client.scan(table="copy")) == ROWS
        client.drop_table("copy")


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_encrypted_job_in_s3(cluster: Cluster, s3: str, monkeypatch: pytest.MonkeyPatch) -> None:  # noqa: F811
    monkeypatch.setenv("ZKV_BACKUP_KEY", KEY.hex())
    location = open_location(s3)
    with location.writing(backup_name(0)) as file:
        file.write(b"an old backup")
    job = ["backup", s3, "--keep", "1", "--address", cluster.address]
    assert subprocess.run([sys.executable, "-c", KILLED_AFTER_HALF, *job]).returncode == -9
    assert [one.name for one in location.list() if not one.name.startswith(".")] == [backup_name(0)]
    assert measured(cluster, *job[:4]) < 250 * 10**6
    (backup,) = backups_in(location)
    assert backup.size > ROWS * VALUE_BYTES
    assert measured(cluster, "restore", s3, "-t", "films", "--as", "copy") < 250 * 10**6
    assert_copied(cluster)


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_encrypted_pipe(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ZKV_BACKUP_KEY", KEY.hex())
    with subprocess.Popen([*ZKV, "backup", "-", "--address", cluster.address], stdout=subprocess.PIPE) as source:
        assert measured(cluster, "restore", "-", "-t", "films", "--as", "copy", stdin=source.stdout) < 250 * 10**6
    assert_copied(cluster)


def test_killed_backup_never_looks_complete(cluster: Cluster, tmp_path: Path) -> None:
    address = ["--address", cluster.address]
    killed = [sys.executable, "-c", KILLED_AFTER_HALF, "backup"]
    assert subprocess.run([*killed, tmp_path, *address]).returncode == -9
    (part,) = tmp_path.glob("zkv-*")
    assert backups_in(open_location(str(tmp_path))) == []
    part.unlink()
    with subprocess.Popen([*killed, "-", *address], stdout=subprocess.PIPE) as source:
        ended = subprocess.run([*ZKV, "restore", "-", "--replace", *address], stdin=source.stdout, capture_output=True)
    assert (ended.returncode, b"incomplete" in ended.stderr) == (2, True)
    with cluster.client(timeout_s=60) as client:
        assert client.get(str(ROWS - 1), table="films") == value(ROWS - 1)


def test_metric_survives_its_coordinator(tmp_path: Path) -> None:
    def exported() -> dict[str, str]:
        connection = HTTPConnection(cluster.http_url.removeprefix("http://").rstrip("/"), timeout=30)
        connection.request("GET", "/metrics")
        text = connection.getresponse().read().decode()
        connection.close()
        return dict(re.findall(r'^zkv_backup_last_success_timestamp_seconds\{kind="(\w+)"\} (\d+)$', text, re.M))

    with Cluster(nodes=1) as cluster:
        job = [*ZKV, "backup", "--json", "--address", cluster.address]
        assert subprocess.run([*job, tmp_path / "missing" / "a"]).returncode == 1
        assert exported() == {}
        times = {}
        for kind, options in (("full", []), ("partial", ["-t", "default"])):
            path = json.loads(subprocess.run([*job, tmp_path, *options], capture_output=True).stdout)["file"]
            times[kind] = str(named(os.path.basename(path)).created_s)
        assert int(times["full"]) <= time.time()
        cluster.kill("coordinator")
        cluster.start("coordinator")
        wait_until(lambda: exported() == times, "the metric is exported")


def test_reader_gets_its_backup_only_without_users(tmp_path: Path) -> None:
    with Cluster(nodes=1, secure=True) as cluster:
        for words in (["role", "grant", "readers", "read", "*"], ["user", "add", "ann", "--role", "readers"]):
            assert as_administrator(cluster, *words).returncode == 0
        job = [*ZKV, "backup", tmp_path, "--address", target(cluster)]
        for words in (job, [*ZKV, "backups", "follow", tmp_path, "--address", target(cluster)]):
            ended = subprocess.run(words, capture_output=True, text=True, timeout=60)
            assert (ended.returncode != 0, "--no-users" in ended.stderr) == (True, True), ended
        assert not any(tmp_path.iterdir())
        ended = subprocess.run([*job, "--no-users"], capture_output=True, text=True)
        assert ended.returncode == 0
        assert "metric of the last backup is not updated: that needs the right admin" in ended.stderr
        assert "metric" not in as_administrator(cluster, "backup", str(tmp_path)).stderr


def test_restore_that_lacks_a_right_drops_no_table(tmp_path: Path) -> None:
    with Cluster(nodes=1, secure=True) as cluster, cluster.client(timeout_s=30) as client:
        for words in (["role", "grant", "owners", "admin", "default"], ["user", "add", "ann", "--role", "owners"]):
            assert as_administrator(cluster, *words).returncode == 0
        client.create_table("other", shards=1)
        client.put("a", "1")
        assert as_administrator(cluster, "backup", str(tmp_path), "--no-users").returncode == 0
        restore = [*ZKV, "restore", tmp_path, "--replace", "--address", target(cluster)]
        for is_missing in (False, True):
            if is_missing:
                client.drop_table("other")
            ended = subprocess.run(restore, capture_output=True, text=True)
            assert (ended.returncode != 0, "other" in ended.stderr, client.get("a")) == (True, True, b"1")


def test_continuous_backup_needs_the_right_to_read_each_table(tmp_path: Path) -> None:
    with Cluster(nodes=1, secure=True) as cluster, cluster.client(timeout_s=30) as client:
        client.create_table("secrets", shards=1)
        for words in (["role", "grant", "readers", "read", "default"], ["user", "add", "ann", "--role", "readers"]):
            assert as_administrator(cluster, *words).returncode == 0
        follow = [*ZKV, "backups", "follow", str(tmp_path), "--no-users", "--address", target(cluster)]
        ended = subprocess.run(follow, capture_output=True, text=True, timeout=60, check=False)
        assert (ended.returncode != 0, "no right to read table secrets" in ended.stderr) == (True, True), ended
        assert not any(tmp_path.iterdir())
        assert as_administrator(cluster, "role", "grant", "readers", "read", "*").returncode == 0
        with Follower(cluster, str(tmp_path), "--no-users", "--address", target(cluster)) as follower:
            follower.next_point()
            client.put("key", "value", table="secrets")
            point = follower.point_after_now()
        restore = ["restore", str(tmp_path), "--to", point, "--table", "secrets", "--as", "copy"]
        assert as_administrator(cluster, *restore).returncode == 0
        assert client.get("key", table="copy") == b"value"
