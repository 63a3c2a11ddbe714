"""Dated jobs in the test of a user who freezes the time of day."""

from datetime import UTC, datetime, timedelta

import pytest

from zkv.net import machine
from zkv.testing import Cluster, run_jobs

pytestmark = pytest.mark.cluster


def test_run_jobs_judges_dates_by_the_clock_of_the_test(monkeypatch: pytest.MonkeyPatch) -> None:
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=20) as client:
        app = client.app("post")

        @app.task
        def remind() -> None: ...

        for year in (2001, 2101):
            now = datetime(year, 1, 1, microsecond=500, tzinfo=UTC)
            later = now + timedelta(hours=1)
            monkeypatch.setattr(machine, "wall_s", now.timestamp)
            remind.using(at=now - timedelta(hours=1)).enqueue()
            remind.using(at=now).enqueue()
            job = remind.using(at=later).enqueue()
            assert run_jobs(app) == 2
            assert job.status().state == "delayed"
            monkeypatch.setattr(machine, "wall_s", later.timestamp)
            assert run_jobs(app) == 1
