"""`zkv health` and the metrics name the tasks of apps, on a secured cluster."""

import asyncio

import pytest

import zkv
from tests.cluster.users import PASSWORD, target
from zkv.cli.main import run
from zkv.core.access.rules import Right
from zkv.core.access.scram import make_verifier
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.client.users import requests as users
from zkv.core.prometheus import Metrics
from zkv.gateway.cluster_state import read_cluster_state
from zkv.monitoring.lagging_copies import RecentCommits
from zkv.monitoring.metrics import add_cluster
from zkv.testing import Cluster, run_jobs

pytestmark = pytest.mark.cluster


async def task_metrics(address: str) -> str:
    async with asyncio.timeout(60), await zkv.connect_async(address) as client:
        while True:
            state = await read_cluster_state(client, await client.status(), RecentCommits())
            if state.tasks:
                add_cluster(metrics := Metrics(), {}, state)
                return metrics.text()


def test_each_user_sees_the_tasks_that_it_may_read(capsys: pytest.CaptureFixture[str]) -> None:
    def health(user: str, options: str = "") -> tuple[int, str]:
        return run(["health", "--address", target(cluster, user), *options.split()]), "".join(capsys.readouterr())

    with Cluster(nodes=1, secure=True) as cluster, cluster.client(timeout_s=30) as admin:
        for name, pattern in (("ann", "documents.shop.*"), ("olga", "*")):
            admin.ask(users.grant(name, Right.WRITE, pattern)).result()
            admin.ask(users.add_user(name, make_verifier(PASSWORD, bytes(16)), [name])).result()
        assert run(["queues", "jobs", "--app", "shop", "--address", target(cluster)]) == 0
        assert "documents" not in [table.name for table in admin.shard_map().tables], "a list writes nothing"
        shop, bank = (zkv.App(name, target(cluster, "olga"), timeout_s=30) for name in ("shop", "bank"))
        with shop.client, bank.client:
            shop.task(name="ship")(lambda: None).enqueue()
            bank.task(name="charge", max_attempts=1)(lambda: 1 / 0).enqueue()
            run_jobs(bank, raises=False)
        admin.put(TaskRows("archive", "default").ready.start + b"1", b"no record", table="documents")

        status, text = health("olga", "--wait 30")
        assert (status, health("olga", "--strict")[0]) == (0, 1)
        assert "warning: app shop has no worker for the due jobs of task ship in queue tasks:default; " in text
        assert "warning: app bank has new dead letters of task charge in queue tasks:default; " in text
        assert "not all tasks were checked: queue tasks:default of app archive has a row that is no job" in text
        for options in ("", "--app shop"):
            status, text = health("ann", options)
            assert (status, "bank" in text, "ship" in text) == (0, False, bool(options))
            assert ("not all tasks were checked" in text) == (not options)
        status, text = health("ann", "--app bank")
        assert (status != 0, "charge" in text) == (True, False)
        assert "app shpo has no job" in health("olga", "--app shpo")[1]
        assert health("ann", "--app a/b")[0] == 2
        sample = 'zkv_task_problem{kind="jobs_unserved",app="shop",queue="tasks:default",task="ship"} 1'
        assert sample in asyncio.run(task_metrics(target(cluster, "olga")))
