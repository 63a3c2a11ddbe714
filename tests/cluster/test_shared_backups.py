"""Several processes save one snapshot in parts, on real nodes (rule 122)."""

import os
from collections import Counter
from contextlib import suppress
from random import Random

import psutil
import pytest

from tests.backup.saved import KEY
from tests.backup.seaweedfs import s3, s3_server  # noqa: F401
from tests.cluster.shared_work import counted_results, in_small_parts, zkv_process
from tests.cluster.waits import wait_until
from zkv.backup import part_saving
from zkv.backup import s3 as buckets
from zkv.backup.archives import stored_archive
from zkv.backup.format import LargePart
from zkv.backup.locations import open_location
from zkv.backup.names import backups_in
from zkv.cli.main import run
from zkv.core.shard.descriptor import leader_of
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

ROWS = {b"%05d" % number: Random(number).randbytes(100) for number in range(60_000)}
LARGE = {b"large%d" % number: Random(number).randbytes(1_500_000) for number in range(2)}


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1) as running, running.client(timeout_s=60) as client:
        client.create_table("big", shards=12)
        client.mput(ROWS, table="big")
        for key, value in LARGE.items():
            client.put(key, value)
        yield running


def command(cluster, *words):
    return run([*map(str, words), "--address", cluster.address])


def saved_rows(place, keys=()):
    location, found = open_location(str(place), keys), []
    with stored_archive(location, backups_in(location)[-1].name) as archive:
        for piece in archive.read()[1]:
            if isinstance(piece, LargePart) and piece.start:
                found[-1] = (piece.row.key, found[-1][1] + piece.row.value)
            else:
                found += [(row.key, row.value) for row in ([piece.row] if isinstance(piece, LargePart) else piece.rows)]
    return sorted(found)


def test_small_backup_is_one_file_and_a_larger_one_has_parts(cluster, tmp_path, monkeypatch):
    assert command(cluster, "backup", tmp_path, "-t", "big") == 0
    assert not list(tmp_path.glob("*.parts"))
    in_small_parts(monkeypatch)
    assert command(cluster, "backup", tmp_path, "--processes", 1) == 0
    assert command(cluster, "backup", tmp_path / "one.zkv") == 0
    assert command(cluster, "backup", tmp_path / "one.zkv", "--processes", 2) == 2
    assert len(list(tmp_path.glob("*.parts"))) == 1
    (partial,) = tmp_path.glob("*Z-*.zkv")
    partial.unlink()
    assert saved_rows(tmp_path) == sorted((ROWS | LARGE).items())


def test_four_processes_share_a_backup_beyond_the_limit_of_one_object(cluster, s3, monkeypatch):  # noqa: F811
    monkeypatch.setenv("ZKV_BACKUP_KEY", KEY.hex())
    in_small_parts(monkeypatch)
    monkeypatch.setattr(buckets, "PART_BYTES", 5 * 1024 * 1024)
    monkeypatch.setattr(buckets, "PARTS_MAX", 1)
    assert command(cluster, "backup", f"{s3}one.zkv", "-t", "big") != 0
    assert command(cluster, "backup", s3, "--processes", 1) == 0
    assert saved_rows(s3, [KEY]) == sorted((ROWS | LARGE).items())
    results = counted_results(monkeypatch)
    assert command(cluster, "backup", f"{s3}shared/", "-t", "big", "--processes", 4) == 0
    assert saved_rows(f"{s3}shared/", [KEY]) == sorted(ROWS.items())
    work = Counter()
    for process, saved in results:
        work[process] += saved.rows
    work["parent"] = len(ROWS) - work.total()
    assert len(work) == 5
    assert max(work.values()) <= len(ROWS) / 3


def test_processes_read_one_snapshot_although_its_leader_restarts(tmp_path, monkeypatch):
    in_small_parts(monkeypatch)
    rows, started = dict(list(ROWS.items())[:10_000]), part_saving.started
    with Cluster(nodes=3) as cluster, cluster.client(timeout_s=60) as client:
        client.create_table("big", shards=2)
        client.mput(rows, table="big")
        cluster.wait_until_whole()

        def start_after_changes(*arguments):
            client.mput(dict.fromkeys(rows, b"later"), table="big")
            node = leader_of(max(client.shard_map().shards, key=lambda info: info.shard))
            cluster.kill(node)
            cluster.start(node)
            return started(*arguments)

        monkeypatch.setattr(part_saving, "started", start_after_changes)
        assert command(cluster, "backup", tmp_path, "--processes", 2) == 0
        assert client.get(b"00000", table="big") == b"later"
    assert saved_rows(tmp_path) == sorted(rows.items())


def test_failed_backup_leaves_no_parts(cluster, tmp_path, monkeypatch):
    in_small_parts(monkeypatch)

    def kill_a_process(run, saved, add=part_saving._Run.add):
        add(run, saved)
        for child in psutil.Process().children():
            with suppress(psutil.Error):
                if "zkv.backup.processes" in " ".join(child.cmdline()):
                    child.kill()

    monkeypatch.setattr(part_saving._Run, "add", kill_a_process)
    assert command(cluster, "backup", tmp_path, "--processes", 2) != 0
    assert [name for name in os.listdir(tmp_path) if not name.startswith(".")] == []


def test_processes_end_with_a_killed_backup_which_does_not_count(cluster, tmp_path):
    hook = "import os, signal"
    hook += "; add = part_saving._Run.add"
    hook += (
        "; part_saving._Run.add = lambda run, one: os.kill(os.getpid(), signal.SIGSTOP) if run.rows else add(run, one)"
    )
    with zkv_process(hook, "backup", tmp_path, "--processes", 2, "--address", cluster.address) as backup:
        parent = psutil.Process(backup.pid)
        wait_until(lambda: parent.status() == psutil.STATUS_STOPPED, "the second part")
        children = parent.children()
        backup.kill()
    assert len(children) == 2
    wait_until(lambda: not any(map(is_running, children)), "the end of the processes")
    assert backups_in(open_location(str(tmp_path))) == []


def test_continuous_backup_has_parts_and_begins_anew_when_one_is_lost(cluster, tmp_path):
    options = ["--every", "200ms", "--processes", 2, "--address", cluster.address]
    with zkv_process("", "backups", "follow", tmp_path, *options):
        wait_until(lambda: len(list(tmp_path.glob("*.log/*.point"))) > 1, "a point after the full backup")
        assert run(["backups", "verify", str(tmp_path), "--to", "latest"]) == 0
        max(tmp_path.glob("*.parts/*")).unlink()
        wait_until(lambda: len(list(tmp_path.glob("*.zkv"))) > 1, "a new full backup")
    assert saved_rows(tmp_path) == sorted((ROWS | LARGE).items())


def test_backup_is_one_file_until_the_upgrade_is_finished(cluster, tmp_path, monkeypatch, capsys):
    in_small_parts(monkeypatch)
    monkeypatch.setattr("zkv.cli.backups.backup.finished_in", lambda shard_map: 0)
    assert command(cluster, "backup", tmp_path, "--processes", 2) != 0
    assert "zkv upgrade finish" in capsys.readouterr().err
    assert command(cluster, "backup", tmp_path) == 0
    assert [path.read_bytes()[:13] for path in tmp_path.glob("zkv-*")] == [b"zkv backup 3\n"]


def is_running(process):
    with suppress(psutil.NoSuchProcess):
        return process.status() != psutil.STATUS_ZOMBIE
    return False
