"""A changefeed that opens amid transactions over several shards has all or nothing of each (rule 32)."""

import asyncio
from collections import Counter
from collections.abc import Iterator
from itertools import pairwise

import pytest

from tests.sim.calm_cluster import CalmCluster
from zkv.client.iterators import AsyncChangeIterator
from zkv.core.client.changefeeds.changefeed import Changefeed
from zkv.errors import Timeout, Unavailable

pytestmark = pytest.mark.slow
KEYS = 4


@pytest.fixture
def calm() -> Iterator[CalmCluster]:
    cluster = CalmCluster()
    yield cluster
    cluster.processes.end([])


async def check_starts(calm: CalmCluster, delays_ms: range) -> float:
    """Open a feed after each delay while three writers commit. Return the longest time without a commit, in seconds."""
    client, now = calm.client, asyncio.get_running_loop().time
    commits: dict[bytes, tuple[float, float]] = {}

    async def write(writer: int) -> None:
        is_last = False
        while not is_last:
            is_last, began, name = opening.done(), now(), b"%d %d" % (writer, len(commits))
            async with client.transaction() as txn:
                for number in range(KEYS):
                    txn.put(b"%b %d" % (name, number), name)
            commits[name] = (began, now())

    async def begin(delay_ms: int) -> tuple[Changefeed, float, float]:
        await asyncio.sleep(delay_ms / 1_000)
        feed, asked = Changefeed("default", prefix=None, keep_s=60, after=None), now()
        feed.is_awaited = True
        first = await client.ask(feed.start_request())
        assert not first.changes
        return feed, asked, now()

    opening = asyncio.gather(*map(begin, delays_ms))
    await asyncio.gather(*map(write, range(3)))
    for feed, asked, begun in await opening:
        seen: Counter[bytes | None] = Counter()
        while changes := (await client.ask(feed.next_request(), timeout_s=0.7)).changes:
            seen.update(change.value for change in changes)
        assert set(seen.values()) == {KEYS}
        assert all(name in seen for name, (began, _) in commits.items() if began >= begun)
        assert not any(name in seen for name, (_, ended) in commits.items() if ended < asked)
    return max(later[1] - earlier[1] for earlier, later in pairwise(commits.values()))


@pytest.mark.rule(32, cases=["few feeds"])
@pytest.mark.parametrize(
    ("distance_ms", "delays_ms", "longest_s"),
    [(4, range(50, 300, 100), 0.25), (4, range(50, 650, 30), 0.9), (150, range(900, 901), 1.5)],
    ids=["few feeds", "many feeds", "far client"],
)
def test_feed_divides_no_transaction(calm: CalmCluster, distance_ms: int, delays_ms: range, longest_s: float) -> None:
    calm.cluster.network.slow("loads", "node2", distance_ms * 1_000)
    assert calm.complete(check_starts(calm, delays_ms)) < longest_s


async def write_transaction(calm: CalmCluster, name: bytes, delay_ms: int = 0) -> None:
    if delay_ms:
        await asyncio.sleep(delay_ms / 1_000)
    async with calm.client.transaction() as txn:
        for number in range(12):
            txn.put(b"%b %d" % (name, number), name)


@pytest.mark.parametrize(("iterates_first", "begins"), [(False, False), (True, False), (True, True)])
def test_feed_without_begin_divides_no_transaction_and_has_the_later_ones_of_its_client(
    calm: CalmCluster, iterates_first: bool, begins: bool
) -> None:
    async def values(feed: AsyncChangeIterator) -> Counter[bytes | None]:
        if begins:  # in another task, for which the caller of `watch` does not wait
            await feed.begin()
        return Counter([change.value async for change in feed])

    async def watch(delay_ms: int) -> Counter[bytes | None]:
        earlier = asyncio.create_task(write_transaction(calm, b"earlier", 10))
        await asyncio.sleep(delay_ms / 1_000)
        reading = values(calm.client.watch(timeout_s=0.3))
        task = asyncio.create_task(reading) if iterates_first else None
        await asyncio.sleep(0)
        await asyncio.gather(earlier, write_transaction(calm, b"later"))
        return await (task or reading)

    calm.cluster.network.slow("loads", "node2", 4_000)
    for delay_ms in range(10, 30, 2):
        seen = calm.complete(watch(delay_ms))
        assert (seen[b"earlier"], seen[b"later"]) in ((0, 12), (12, 12))


def test_start_that_has_failed_is_reported_and_not_repeated_after_later_writes(calm: CalmCluster) -> None:
    async def watch() -> AsyncChangeIterator:
        return calm.client.watch(timeout_s=0.3)

    cut = {calm.shards_of("default")[0].shard}
    calm.separate_replicas(cut)
    feed = calm.complete(watch())
    calm.pass_s(6)
    cut.clear()
    calm.pass_s(3)
    calm.complete(write_transaction(calm, b"missed"))
    with pytest.raises((Timeout, Unavailable)):
        calm.complete(feed.begin())
    calm.complete(feed.begin())
    calm.complete(write_transaction(calm, b"later"))
    assert calm.complete(feed.__anext__()).value == b"later"
