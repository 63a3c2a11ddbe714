"""`zkv diagnose`. Each name, key and value that the archive must lack has the word MARK."""

import base64
import json
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from zipfile import ZipFile

import pytest

from tests.core.coordinator.fake_cluster import serving_cluster, status_of
from zkv.cli.main import run
from zkv.monitoring.cluster_state import state_of
from zkv.monitoring.diagnosis import cluster_files
from zkv.monitoring.gateways import Gateway, GatewayReport
from zkv.monitoring.problem_kinds import Kind
from zkv.monitoring.task_problems import TaskProblem
from zkv.testing import Cluster

MARK = "planted"
Diagnose = Callable[..., dict[str, str]]


def assert_unmarked(text: str) -> None:
    for form in (MARK, MARK.encode().hex(), base64.b64encode(MARK[:6].encode()).decode()):
        assert form not in text


@pytest.fixture
def diagnose(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Diagnose:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ZKV_BACKUP_KEY", MARK)
    monkeypatch.setenv("ZKV_COPIES_MIB", "77")

    def files_of(*words: str) -> dict[str, str]:
        assert run(["diagnose", *words]) == 0
        (path,) = tmp_path.glob("zkv-diagnosis-*.zip")
        with ZipFile(path) as archive:
            files = {name: archive.read(name).decode() for name in archive.namelist()}
        path.unlink()
        assert_unmarked(repr(files))
        return files

    return files_of


def test_free_texts_and_unknown_fields_stay_out() -> None:
    fake = serving_cluster("n1", "n2", "n3")
    status = {
        **status_of(fake),
        "progress": {"problem": f"cannot read s3://user:{MARK}@bucket"},
        "used_up_limits": {"connections": f"user {MARK} has most"},
        "requested_keys": [[9, "default", MARK.encode().hex()]],
        "new_text": MARK,
        "new_counts": {MARK: 1},
        "new_number": 7,
    }
    report = GatewayReport(
        "g1", "1.0", {"redis": ("host:1",)}, refused_certificate=MARK, used_up_limits={"connections": MARK}
    )
    whole = replace(
        state_of({"c": status}, fake.map),
        gateways=[Gateway(report)],
        unserved_ttl=[f"crm:{MARK}.sessions"],
        tasks=[TaskProblem(Kind.DEAD_LETTERS, MARK, MARK, MARK)],
        tasks_error=MARK,
    )
    files = cluster_files({"c": status}, fake.map, whole)
    assert_unmarked(repr(files))
    assert '"new_number": 7' in json.dumps(files["processes.json"])
    for problem in ("limit of connections", "gateway g1 has refused", "TTL indexes", "dead letters", "not all tasks"):
        assert problem in str(files["health.txt"])


def test_existing_file_and_wrong_directory_are_refused(tmp_path: Path) -> None:
    (old := tmp_path / "old.zip").write_text("kept")
    assert run(["diagnose", str(old)]) == run(["diagnose", str(tmp_path / "new.zip"), "--data", str(tmp_path)]) == 2
    assert [file.read_text() for file in tmp_path.iterdir()] == ["kept"]


@pytest.mark.slow
@pytest.mark.cluster
def test_archive_of_a_cluster_that_fails_bit_by_bit(diagnose: Diagnose) -> None:
    with Cluster() as cluster, cluster.client(timeout_s=30) as client:
        client.create_table("events", "range", splits=[MARK])
        app = client.app("crm")
        app.tenants.create(MARK)
        with app.tenant(MARK):
            app.collection("notes", per_tenant=True).insert_one({"_id": MARK})
        client.put(MARK, MARK, table="events")
        while MARK.encode().hex() not in repr(client.status()):  # until it is a hot key
            for _ in range(200):
                client.get(MARK, table="events")
        everyone = ("--address", ",".join(cluster.addresses()), "--timeout", "1")

        cluster.wait_until_whole()
        files = diagnose("--address", cluster.address)
        about = json.loads(files["about.json"])
        assert (about["lacking"], about["variables"]["ZKV_COPIES_MIB"]) == ([], "77")
        assert "pyzmq" in about["libraries"]
        assert json.loads(files["settings.json"])["balance"] is True
        ranges = [one["range"] for one in json.loads(files["map.json"])["shards"] if one["table"] == "events"]
        assert [one.count("key") for one in ranges] == [1, 1]
        assert files["health.txt"] == "no problems\n"
        assert 'zkv_up{process="node3"} 1' in files["metrics.txt"]

        cluster.kill("coordinator")
        cluster.kill("node3")
        files = diagnose(*everyone)
        assert "no coordinator leads" in files["health.txt"]
        assert 'zkv_up{process="node3"} 0' in files["metrics.txt"]

        cluster.kill("node1")
        cluster.kill("node2")
        files = diagnose("--address", cluster.address, "--timeout", "0.3", "--data", str(cluster.data))
        assert f"{cluster.address}: Connection refused" in json.loads(files["about.json"])["lacking"]
        directories = json.loads(files["directories.json"])
        assert [(one["name"], one["lacks"], one["bytes"]["log"] > 0) for one in directories] == [
            (name, None, True) for name in cluster.names
        ]
