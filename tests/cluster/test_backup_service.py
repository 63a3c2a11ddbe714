"""What a backup needs so that it can replace a lost cluster: the tuned settings, and a warning when it fails."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.cluster.backup_follower import Follower
from tests.cluster.waits import wait_until
from zkv.backup.locations import Location, locate
from zkv.backup.points import follower
from zkv.cli.cluster.status import load_whole_state
from zkv.cli.main import run
from zkv.monitoring.problem_kinds import Kind
from zkv.monitoring.problems import find_problems
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


def test_settings_are_restored_only_on_request(tmp_path, capsys):
    def zkv(*arguments):
        capsys.readouterr()
        assert run([*arguments, "--address", cluster.address, "--json"]) == 0
        return json.loads(capsys.readouterr().out)

    file = str(tmp_path / "one.zkv")
    with Cluster(nodes=1) as cluster:
        saved = zkv("tune", "--grace", "77", "--balance", "off", "--scrub", "off")
        zkv("backup", file)
        with Follower(cluster, str(tmp_path)) as process:
            process.point_after_now()
        for source in ([file], [str(tmp_path), "--to", "latest"]):
            changed = zkv("tune", "--grace", "88", "--balance", "on", "--scrub", "5000000", "--moves", "7")
            zkv("restore", *source, "--replace")
            assert zkv("tune") == changed
            zkv("restore", *source, "--replace", "--settings")
            assert zkv("tune") == saved | {"moves_per_node": 7}


def test_health_warns_while_the_storage_refuses_points(tmp_path, monkeypatch):
    def warns():
        return Kind.BACKUP_FAILS in [problem.kind for problem in find_problems(load_whole_state(client))]

    def refuse_until_health_warns(*arguments):
        raise KeyboardInterrupt if warns() else PermissionError

    monkeypatch.setattr(follower, "_CHECK_S", 0.2)
    monkeypatch.setattr(Location, "writing", refuse_until_health_warns)
    location, settings = locate(str(tmp_path), ())[0], follower.Settings(0.1, 60, 60, None, True, 30)
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=30) as client, ThreadPoolExecutor(1) as thread:
        assert not warns()
        with pytest.raises(KeyboardInterrupt):
            follower.Follower(client, location, settings, print, print).run(thread)
        assert load_whole_state(client).coordinator.backups == {}
        with Follower(cluster, str(tmp_path)):
            wait_until(lambda: not warns(), "a point ends the warning")


def test_health_warns_of_a_job_that_fails_at_its_start(tmp_path):
    def zkv(*words):
        return run([*map(str, words), "--address", cluster.address])

    def warnings():
        return [one.what for one in find_problems(load_whole_state(client)) if one.kind is Kind.BACKUP_FAILS]

    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=30) as client:
        missing = f"{tmp_path}/unmounted/"
        assert (zkv("backup", f"{missing}one.zkv"), zkv("backup", missing, "-t", "default"), warnings()) == (1, 1, [])
        for words in ([missing], [missing.rstrip("/"), "--keep", 7], [tmp_path, "--encryption-key", tmp_path / "key"]):
            wait_until(lambda: int(time.time()) > load_whole_state(client).coordinator.backups.get("full", 0), "1 s")
            assert zkv("backup", *words) != 0
            assert ["`zkv backup` has failed" in text for text in warnings()] == [True]
            assert (zkv("backup", tmp_path), warnings()) == (0, [])
        assert set(load_whole_state(client).coordinator.backups) == {"full"}
        assert zkv("backups", "follow", missing) == 1
        assert ["continuous backup has failed" in text for text in warnings()] == [True]


@pytest.mark.parametrize("reader", ["archived_settings", "archived_quotas"])
def test_first_point_waits_for_the_quotas_and_settings(tmp_path, monkeypatch, reader):
    def stop(point):
        raise KeyboardInterrupt

    def note(line):
        notes.append(line)
        monkeypatch.undo()

    monkeypatch.setattr(follower, reader, lambda *_: None)
    location, settings, notes = locate(str(tmp_path), ())[0], follower.Settings(0.1, 60, 60, None, True, 30), []
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=30) as client, ThreadPoolExecutor(1) as thread:
        with pytest.raises(KeyboardInterrupt):
            follower.Follower(client, location, settings, note, stop).run(thread)
        assert "trying again: quotas and settings cannot be saved" in notes[0]


def test_backup_lacks_quotas_or_settings_only_on_request(tmp_path, monkeypatch, capfd):
    def zkv(*words):
        return run(["backup", str(tmp_path), *words, "--address", cluster.address])

    with Cluster(nodes=1) as cluster:
        for reader, words in (
            ("archived_settings", []),
            ("archived_quotas", []),
            ("archived_quotas", ["-t", "default"]),
        ):
            monkeypatch.setattr(f"zkv.cli.backups.backup.{reader}", lambda *_: None)
            assert (zkv(*words) != 0, "--no-users" in capfd.readouterr().err) == (True, True)
            assert not list(tmp_path.rglob("*.zkv"))
        assert (zkv("--no-users"), "are not saved" in capfd.readouterr().err) == (0, True)


def test_backup_refuses_a_second_tenant(tmp_path, capfd):
    words = ["backup", str(tmp_path / "a.zkv"), "--tenant", "shop/a", "--tenant", "shop/b", "--address"]
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=30) as client:
        assert all(map(client.app("shop").tenants.create, "ab"))
        assert run([*words, cluster.address]) != 0
    assert ("one tenant" in capfd.readouterr().err, list(tmp_path.iterdir())) == (True, [])
