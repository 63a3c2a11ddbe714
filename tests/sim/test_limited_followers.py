"""A follower with limits ends each refresh soon, and loses nothing by that."""

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest

from tests.sim.followed_tenants import FollowedTenants, collection, document
from zkv.client.runners import run, run_async
from zkv.core.client import admin
from zkv.core.client.changefeeds.changefeed import ChangePage
from zkv.core.client.changefeeds.follower import ROUND_TRIPS_MAX, Follower
from zkv.core.formats.documents import DOCUMENTS
from zkv.core.shardmap.messages import Partitioner
from zkv.errors import Timeout, Unavailable
from zkv.gateway.mongo.time_limits import Allowance, run_steps
from zkv.lab.sim.faults.swarm import small_limits

RUNNERS = {
    "client": lambda client, steps: run_async(client.ask, steps, 30),
    "gateway": lambda client, steps: run_steps(client, steps, Allowance()),
}


@pytest.mark.parametrize(("shards", "runner"), [(1, "client"), (2, "client"), (2, "gateway")])
def test_refresh_fails_after_its_own_timeout(shards: int, runner: str) -> None:
    shop = FollowedTenants()
    if shards == 2:
        shop.order(admin.split_table(DOCUMENTS, collection(1)))
    follower = shop.follower(collection(0), collection(1), timeout_s=0.5)
    shop.leader_of(document(1))[0].kill()

    async def failed_after_s() -> float:
        began = asyncio.get_running_loop().time()
        with pytest.raises((Timeout, Unavailable)):
            await RUNNERS[runner](shop.client, follower.refresh())
        return asyncio.get_running_loop().time() - began

    assert 0.4 < shop.complete(failed_after_s()) < 0.7


@pytest.mark.parametrize(("limit", "pages"), [({"timeout_s": 5}, ROUND_TRIPS_MAX), ({"held_bytes": 1}, 1)])
def test_refresh_returns_a_backlog_in_parts(limit: dict[str, int], pages: int) -> None:
    with small_limits({"SCAN_PAGE_ROWS_MAX": 2}):
        shop = FollowedTenants()
        follower, written = shop.follower(collection(0), **limit), [document(0, number) for number in range(15)]
        shop.write(written)
        keys = shop.refreshed(follower)
        assert (len(keys), follower.is_current) == (2 * pages, False)
        while not follower.is_current:
            keys += shop.refreshed(follower)
    assert sorted(keys) == sorted(written)


def test_blocking_runner_gives_the_request_of_each_shard_the_timeout_of_the_follower() -> None:
    timeouts = []

    def ask(request: Any, *, timeout_s: float) -> Mock:
        timeouts.append(timeout_s)
        window = request.items[0]
        end = b"b/" if window.start < b"b/" else b""
        page = ChangePage((), b"position", end, 1, Partitioner.RANGE, is_timed=True, start=window.start)
        return Mock(error=lambda: None, result=lambda: page)

    follower = Follower(keep_s=1, timeout_s=0.5)
    run(ask, follower.follow([b"a/", b"b/"]), 30)
    run(ask, follower.refresh(), 30)
    assert (timeouts, follower.is_current) == ([0.5] * 4, True)
