"""An app in a simulated cluster: under load, in a full table, and on full disks."""

import asyncio
from collections.abc import Iterator
from contextlib import closing
from functools import partial

import pytest

from tests.growth.cluster import CountedCluster, pass_time
from zkv.client.queues.blocking import surroundings
from zkv.client.runners import run_async
from zkv.core.apps.queues.dispatcher import Dispatcher
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.tasks.options import task_options
from zkv.core.apps.tasks.source import task_sources
from zkv.core.client import admin
from zkv.core.formats import apps
from zkv.core.protocol.quotas import WhenFull
from zkv.errors import InvalidRequest, OutOfDiskSpace, QuotaExceeded, ZkvError
from zkv.net import machine

pytestmark = pytest.mark.slow


class Shop:
    """An app with orders, their jobs, and cached pages. `computed` counts the misses."""

    def __init__(self, cluster: CountedCluster) -> None:
        self.cluster, self.app, self.computed, self.orders = cluster, cluster.client.app("shop"), 0, 0
        self.mail = self.app.queue("mail", max_attempts=9)

        @self.app.memoize(ttl_s=600, name="page")
        async def page(number: int) -> int:
            self.computed += 1
            return number

        self.page = page
        cluster.run(cluster.client.create_table(apps.TABLE, partitioner="range", delimiter="/"))

    async def order(self) -> None:
        self.orders = number = self.orders + 1

        async def place(txn) -> None:
            await self.app.collection("orders").within(txn).insert_one({"_id": number})
            await self.mail.put(number, txn=txn)
            self.page.within(txn).invalidate(number % 4)

        await self.app.transact(place)

    def borders_after(self, step) -> list[bytes]:
        """Repeat the step for ten seconds with a low threshold for hot shards, and return the borders in the app."""

        async def repeat() -> None:
            await step()
            await self.cluster.client.ask(admin.change_settings(balance=True))
            await self.cluster.client.ask(admin.set_load_split(20, 2))
            for _ in range(40):
                await asyncio.gather(step(), pass_time(0.25))

        self.cluster.run(repeat())
        starts = [info.start for info in self.cluster.coordinator.core.state.map.shards.values()]
        return [start for start in starts if start.startswith(apps.digits_of("shop")) and len(start) > apps.DIGITS]


@pytest.fixture
def shop() -> Iterator[Shop]:
    with closing(CountedCluster(())) as cluster:
        yield Shop(cluster)


def test_load_does_not_divide_an_app_with_a_worker_and_readers(shop: Shop) -> None:
    async def step() -> None:
        await shop.order()
        await (await shop.mail.claim()).ack()
        await asyncio.gather(*map(shop.page, range(8)))

    assert shop.borders_after(step) == []


def test_load_divides_independent_collections(shop: Shop) -> None:
    async def step() -> None:
        for name in ("users", "clicks"):
            await shop.app.collection(name).insert_many([{}, {}])

    assert len(shop.borders_after(step)) == 1


@pytest.mark.rule(53, cases=["QuotaExceeded"])
@pytest.mark.parametrize("refusal", [QuotaExceeded, OutOfDiskSpace])
def test_a_full_app_takes_no_jobs_or_results_but_can_be_emptied(shop: Shop, refusal: type[ZkvError]) -> None:
    async def fill() -> None:
        await shop.order()
        await shop.mail.put("x" * 20_000)
        await shop.page(0)
        await shop.cluster.client.ask(
            admin.set_quota([apps.TABLE], 20_000 * (refusal is QuotaExceeded), WhenFull.REFUSE)
        )
        for node in shop.cluster.nodes:
            node.machine.data_dir.is_below_reserve = refusal is OutOfDiskSpace
        await pass_time(4)

    async def use() -> None:
        for write in (shop.order, lambda: shop.mail.put(0), lambda: shop.mail.put(0, delay_s=1)):
            with pytest.raises(refusal):
                await write()
        assert (await shop.page(0), shop.computed) == (0, 1)
        await shop.page.invalidate(0)
        assert (await shop.page(0), await shop.page(0), shop.computed) == (0, 0, 3)
        first, second = await shop.mail.claim(), await shop.mail.claim()
        await first.extend()
        await first.retry(delay_s=0.1, error="later")
        await second.fail("never")
        await (await shop.mail.claim()).ack()
        assert await shop.mail.discard(second.id)
        assert not sum(await shop.mail.counts())

    shop.cluster.run(fill())
    shop.cluster.run(use())


@pytest.mark.parametrize("is_disk", [False, True])
@pytest.mark.parametrize("concurrency", [None, 1])
def test_a_full_app_takes_one_job_of_each_schedule(shop: Shop, *, is_disk: bool, concurrency: int | None) -> None:
    run = partial(run_async, shop.cluster.client.ask)

    async def use() -> None:
        await shop.mail.put("x" * 30_000)
        await shop.cluster.client.ask(admin.set_quota([apps.TABLE], 0 if is_disk else 20_000, WhenFull.REFUSE))
        for node in shop.cluster.nodes:
            node.machine.data_dir.is_below_reserve = is_disk
        await pass_time(4)
        purge = task_options("purge", cron="* * * * * *", concurrency=concurrency)
        around = surroundings()._replace(now_ms=lambda: int(machine.monotonic_s() * 1_000))
        worker = Dispatcher(task_sources("shop", [purge], ["default"], around, host="h", pid=1, slots=1))
        for way in (Way.POSTPONED, Way.DONE, Way.DEAD, Way.DONE):
            for _ in range(3):
                await run(worker.tick())
                await pass_time(1)
            assert (await shop.app.queue("tasks:default").counts()).ready == 1
            (job,) = (await run(worker.exchange(1))).jobs
            worker.finish(job, Ending(way))
            assert await run(worker.exchange(0)) == ([], [], [])

    shop.cluster.run(use())


def test_results_need_a_ttl_because_no_quota_evicts_them(shop: Shop) -> None:
    async def evict(when_full: WhenFull) -> None:
        with pytest.raises(ZkvError, match="rows of apps"):
            await shop.cluster.client.ask(admin.set_quota([apps.TABLE], 1, when_full))

    for when_full in set(WhenFull) - {WhenFull.REFUSE}:
        shop.cluster.run(evict(when_full))
    for ttl_s in (None, 0):
        with pytest.raises(InvalidRequest):
            shop.app.memoize(ttl_s=ttl_s)
