"""Ticks and new limits, as the code of an app sees them."""

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv.testing import Cluster, run_jobs

pytestmark = pytest.mark.cluster


def test_retry_keeps_the_tick_and_a_new_key_keeps_the_order() -> None:
    with Cluster(nodes=1) as cluster, cluster.client(timeout_s=20) as client:
        ran, ticks = [], []

        def apply(account: str, number: int) -> None:
            assert zkv.current_job().tick is None
            ran.append((account, number))

        for release, options in enumerate([{}, {"concurrency": 1, "key": lambda account, _: {"a": 1}[account]}]):
            app = client.app("bank")
            task = app.task(**options)(apply)
            for number in range(4):
                task.enqueue("a", 4 * release + number)
            if not release:
                task.enqueue("has no key", 0)
        assert run_jobs(app) == 9
        assert [number for account, number in ran if account == "a"] == [*range(8)]

        @app.task(cron="* * * * * *", skip_if_unfinished=True)
        def report() -> None:
            ticks.append(zkv.current_job().tick)
            raise zkv.Postpone(1.2)

        wait_until(lambda: run_jobs(app) and len(ticks) >= 2, "the job has run again")
        assert set(ticks) == {ticks[0].replace(microsecond=0)}
        with pytest.raises(zkv.InvalidRequest, match="without cron"):
            app.task(name="other", skip_if_unfinished=True)(apply)

        app.task(name="misfit", key=lambda account: account, concurrency=1)(apply)
        assert [(one.kind, one.subject) for one in app.migrate(check=True).problems] == [("task", "misfit")]
        assert app.migrate().passed
