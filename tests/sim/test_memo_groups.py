"""Groups of memoized results in a simulated cluster: what they cost, and how long their generations live."""

import asyncio
from collections.abc import Coroutine, Iterator
from contextlib import closing
from functools import wraps
from typing import Any

import pytest

from tests.growth.cluster import CountedCluster, pass_time
from tests.growth.meters import ROWS
from zkv.core.formats import apps
from zkv.testing.links.host_links import HostLink

pytestmark = pytest.mark.slow


class Site:
    """Pages that are grouped by tenant. A page shows the `state` with which its computation began."""

    def __init__(self, cluster: CountedCluster, *, in_app: bool = True, ttl_s: float = 600) -> None:
        self.client, self.state, self.computed = cluster.client, 0, 0
        self.owner = self.client.app("site") if in_app else self.client.table("pages", codec=int)
        self.page = self.owner.memoize(ttl_s=ttl_s, name="page", group="tenant", ignore=["pause_s"])(self.render)
        if in_app:
            cluster.run(self.client.create_table(apps.TABLE, partitioner="range", delimiter="/"))
        else:
            cluster.run(self.client.create_table("pages", shards=6))

    async def render(self, tenant: str, number: int, pause_s: float = 0) -> int:
        self.computed += 1
        state = self.state
        await pass_time(pause_s)
        return state

    async def cost(self, work: Coroutine[Any, Any, object]) -> tuple[int, int]:
        """Return the requests that the work sends, and the number of moments at which it sends them."""
        moments, ask = [], self.client.ask

        def counted(request, **options):
            moments.append(asyncio.get_running_loop().time())
            return ask(request, **options)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(self.client, "ask", counted)
            await work
        return len(moments), len(set(moments))


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[CountedCluster]:
    monkeypatch.setattr("zkv.lab.sim.environment.row_loader._STALLED", 0)  # a stall can outlast a short TTL
    with closing(CountedCluster((), HostLink(2))) as cluster:
        yield cluster


def test_invalidating_100_000_results_is_one_write(cluster: CountedCluster) -> None:
    async def fill() -> None:
        await site.page("other", 0)
        await site.page("acme", 0)
        keys = [site.page._keys.of_call(("acme", number), {})[0] for number in range(100_000)]
        row = await site.client.get(keys[0], table=apps.TABLE)
        await site.client.mput(dict.fromkeys(keys[1:], row), table=apps.TABLE, timeout_s=600)  # misses take too long
        site.state = 1
        assert {await site.page("acme", number) for number in sample} == {0}
        await pass_time(5)

    async def invalidate() -> None:
        assert await site.cost(site.page.invalidate_group("acme")) == (2, 1)

    async def check() -> None:
        assert {await site.page("acme", number) for number in sample} == {1}
        assert await site.page("other", 0) == 0

    site, sample = Site(cluster), range(0, 100_000, 11_111)
    cluster.run(fill())
    assert cluster.run(invalidate())[ROWS] < 20
    cluster.run(check())


def test_hit_takes_one_round_trip_and_miss_four(cluster: CountedCluster) -> None:
    async def main() -> None:
        await site.page("acme", 0)
        assert await site.cost(site.page("acme", 0)) == (1, 1)
        assert await site.cost(site.page("acme", 1)) == (4, 4)
        await site.page.invalidate_all()
        assert await site.cost(site.page("acme", 0)) == (5, 4)
        assert await site.cost(site.page("acme", 1)) == (4, 4)

    site = Site(cluster)
    cluster.run(main())


@pytest.mark.promise("cached-results", cases=["False"])
@pytest.mark.parametrize("in_app", [False, True])
def test_earlier_computations_neither_delay_nor_answer_later_calls(cluster: CountedCluster, *, in_app: bool) -> None:
    async def main() -> None:
        await site.page("other", 0)
        early = asyncio.gather(*[site.page("acme", number, 8) for number in (1, 2)])
        await pass_time(3)
        site.state = 1
        await site.page.invalidate_group("acme")
        assert (await site.page("acme", 1), early.done()) == (1, False)
        assert await early == [0, 0]
        assert [await site.page("acme", 1), await site.page("acme", 2), site.computed] == [1, 1, 5]

    site = Site(cluster, in_app=in_app)
    cluster.run(main())


@pytest.mark.parametrize("in_app", [False, True])
def test_callers_that_race_for_new_generations_compute_each_page_once(cluster: CountedCluster, *, in_app: bool) -> None:
    async def call(number: int) -> int:
        await pass_time(number / 3_000)
        return await site.page("ab"[number % 2], number % 3, 0.5)

    async def main() -> None:
        for site.state in (1, 2, 3):
            assert set(await asyncio.gather(*map(call, range(36)))) == {site.state}
            assert site.computed == 6 * site.state
            await site.page.invalidate_all()

    site = Site(cluster, in_app=in_app)
    cluster.run(main())


def spelled(site: Site, ttl_s: float) -> Any:
    @wraps(site.render)
    async def wrapper(*args: Any, **kwargs: Any) -> int:
        return await site.render(*args, **kwargs)

    return site.owner.memoize(ttl_s=ttl_s, name="spelled")(wrapper)


@pytest.mark.parametrize("in_app", [False, True])
def test_concurrent_callers_compute_each_spelling_once(cluster: CountedCluster, *, in_app: bool) -> None:
    async def call(number: int) -> int:
        await pass_time(number / 10)
        return await (page("a", 1, 0.5) if number % 2 else page("a", 1, pause_s=0.5))

    async def main() -> None:
        for site.state in (1, 2):
            assert set(await asyncio.gather(*map(call, range(30)))) == {site.state}
            assert site.computed == 2 * site.state
            assert [await site.cost(call(number)) for number in (0, 1)] == [(1, 1), (2, 2)]
            await page.invalidate("a", 1, 0.5)

    page = spelled(site := Site(cluster, in_app=in_app), 600)
    cluster.run(main())


def test_second_spelling_does_not_prolong_the_first_result(cluster: CountedCluster) -> None:
    async def main() -> None:
        await page("a", 1, 0.1)
        await pass_time(1)
        await page("a", 1, pause_s=0.1)
        site.state = 1
        await pass_time(1.5)
        assert await page("a", 1, 0.1) == 1

    page = spelled(site := Site(cluster), 2)
    cluster.run(main())


def test_generations_outlast_their_results_and_then_expire(cluster: CountedCluster) -> None:
    async def main() -> None:
        for number, pause_s in enumerate([0, 0, 0, 0, 0, 0, 12]):
            await site.page("acme", number, pause_s)
            await pass_time(1.8)
            await site.page("acme", number)
            assert site.computed == number + 1
        await site.page.invalidate_group("unused")
        await pass_time(10)
        assert [key.partition(b"#")[2] async for key, _ in site.client.scan(table=apps.TABLE)] == [
            b"groups/",
            b"swept/",
        ]

    site = Site(cluster, ttl_s=2)
    cluster.run(main())


def test_full_app_invalidates_and_computes(cluster: CountedCluster) -> None:
    async def main() -> None:
        await site.page("acme", 0)
        await site.client.set_quota(apps.TABLE, 1)
        await pass_time(4)
        await site.page.invalidate_group("acme")
        for site.state in (1, 2):
            assert await site.page("acme", 0) == site.state

    site = Site(cluster)
    cluster.run(main())


@pytest.mark.parametrize("group", [None, True])
def test_programs_with_other_groups_share_invalidations(cluster: CountedCluster, group: object) -> None:
    async def main() -> None:
        for function in (other, site.page, other):
            await function("acme", 0)
        for first, second in ((other, site.page), (site.page, other)):
            site.state += 1
            await site.page.invalidate_group("acme")
            assert [await first("acme", 0), await second("acme", 0)] == [site.state] * 2
            site.state += 1
            await first.invalidate("acme", 0)
            assert [await second("acme", 0), await first("acme", 0)] == [site.state] * 2

    site = Site(cluster)
    other = site.owner.memoize(ttl_s=600, name="page", group=group, ignore=["pause_s"])(site.render)
    cluster.run(main())
