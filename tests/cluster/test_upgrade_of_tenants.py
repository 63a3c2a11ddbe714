"""Programs and workers of this and the last release serve the tenants of one app during an upgrade."""

import sys
from pathlib import Path

import pytest

import zkv
from tests.cluster.released_cluster import LAST_RELEASE, LAST_VERSION, ROOT, ReleasedCluster, extract_release
from tests.cluster.waits import wait_until
from tools.growth.rolling_upgrade import start_in, worker

pytestmark = [pytest.mark.cluster, pytest.mark.release]

APP = "tests.cluster.tenant_app"


def test_each_release_runs_the_jobs_of_a_tenant_that_the_other_has_created(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    old = extract_release(LAST_RELEASE, tmp_path)
    versions = {old: LAST_VERSION, ROOT: zkv.__version__}
    with ReleasedCluster(old, gateways=0) as cluster, cluster.client(timeout_s=30) as client:
        monkeypatch.setenv("ZKV_ADDRESS", cluster.address)
        app = client.app("desk")
        tickets = app.collection("tickets", per_tenant=True, indexes=[zkv.Index("number", unique=True)])
        # Each program creates its tenant under a coordinator of the other release, on nodes of both.
        for upgraded, producer, consumer in (("node1", ROOT, old), ("coordinator", old, ROOT)):
            cluster.upgrade(upgraded)
            assert start_in(producer, sys.executable, "-m", APP, upgraded).wait() == 0
            with worker(consumer, APP), app.tenant(upgraded):
                wait_until(lambda: len(tickets.find_one()["releases"]) > 1, "the job has run", within_s=60)
                assert tickets.find_one()["releases"] == [versions[producer], versions[consumer]]
        assert list(app.tenants) == ["coordinator", "node1"]
        with cluster.client(timeout_s=30) as script, pytest.raises(zkv.InvalidRequest, match="is per_tenant"):
            script.app("desk").collection("tickets").count_documents({})
