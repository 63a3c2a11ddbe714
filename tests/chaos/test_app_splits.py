"""An app on real processes stays right while it is split and merged at each border, and its leaders are killed."""

import asyncio
from pathlib import Path
from random import Random

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv.core.formats import apps
from zkv.lab.chaos.gateway_drivers import RealDriver
from zkv.lab.loads import kinds
from zkv.lab.loads.app_orders import AppOrders
from zkv.lab.loads.load import Scale
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


def test_each_order_has_one_job_and_no_page_is_stale(tmp_path: Path) -> None:
    def kill_leaders(load: AppOrders) -> None:
        def reach(what: str, count: int) -> None:
            wait_until(lambda: bool(load.failures) or load.counts[what] >= count, f"the load has {count} {what}")

        for change in ("splits", "merges"):
            reach(change, len(load.borders) - 1)
            leader = cluster.leader_of(load.borders[-1], apps.TABLE)
            cluster.kill(leader)
            reach("orders", load.counts["orders"] + 5)
            cluster.start(leader)
            reach(change, len(load.borders))
        reach("duplicates", 1)

    async def run() -> list[str]:
        async with zkv.AsyncClient(cluster.address) as client:
            load = AppOrders(RealDriver(client, [], Random(1)), Random(1), Scale(0.05, 0, 0), slowness=2)
            await kinds.prepare([load])
            stopping = asyncio.Event()
            running = asyncio.create_task(load.run(stopping))
            try:
                await asyncio.to_thread(kill_leaders, load)
            finally:
                stopping.set()
                await running
            return await kinds.finish([load])

    with Cluster(3, tmp_path) as cluster:
        assert asyncio.run(run()) == []
