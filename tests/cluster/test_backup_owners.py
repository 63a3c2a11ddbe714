"""A cluster is lost and built again, and its backup jobs start before the restore (rule 87)."""

import json
import time

import pytest

from tests.backup.s3_mock import mock_s3  # noqa: F401
from tests.backup.saved import KEY
from tests.cluster.backup_follower import Follower
from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.testing import Cluster

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


@pytest.mark.rule(87, cases=["nightly in a directory"])
@pytest.mark.parametrize("is_continuous", [False, True], ids=["nightly in a directory", "encrypted points in S3"])
def test_rebuilt_cluster_restores_and_adopts(is_continuous, tmp_path, mock_s3, monkeypatch, capsys):  # noqa: F811
    location, latest = str(tmp_path), []
    if is_continuous:
        location, latest = "s3://bucket/zkv/", ["--to", "latest"]
        monkeypatch.setenv("ZKV_BACKUP_KEY", KEY.hex())

    def job(cluster, *options):
        began_s = int(time.time())
        wait_until(lambda: int(time.time()) > began_s, "a backup gets a new name")
        if not is_continuous:
            assert run(["backup", location, "--keep", "1", "--address", cluster.address, *options]) == 0
            return
        with Follower(cluster, location, "--keep", "1", *options) as follower:
            follower.point_after_now()

    def restore(*options):
        return run(["restore", location, *latest, "--replace", "--address", new.address, *options])

    def listed():
        capsys.readouterr()
        assert run(["backups", "list", location, "--json"]) == 0
        return json.loads(capsys.readouterr().out)

    def owners():
        return {row["cluster"] for row in listed() if row["owner"]}

    with Cluster(nodes=1) as old, Cluster(nodes=1) as new, new.client(timeout_s=30) as client:
        with old.client(timeout_s=30) as writer:
            writer.put("order", "paid")
            old_id, new_id = (f"{one.shard_map().cluster:x}" for one in (writer, client))
        job(old)
        job(new)
        assert restore() == 2
        assert f"--cluster {old_id}" in capsys.readouterr().err
        assert restore("--cluster", "123") == 2
        assert restore("--cluster", old_id, "--table", "default", "--as", "part") == 0
        job(new)
        assert owners() == {old_id}

        assert restore("--cluster", old_id) == 0
        client.put("later", "too")
        job(new)
        assert (owners(), restore()) == ({new_id}, 0)
        assert (client.get("order"), client.get("later")) == (b"paid", b"too")

        job(old)
        assert owners() == {old_id}
        job(new, "--adopt")
        assert (owners(), len(listed())) == ({new_id}, 2)
        assert run(["backup", str(tmp_path / "one.zkv"), "--adopt", "--address", new.address]) == 2
