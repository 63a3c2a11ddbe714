"""Copies and watchers of tenants miss nothing amid splits, merges, kills and dropped history (rules 36 and 96)."""

import asyncio
import os
from collections import Counter
from contextlib import suppress
from random import Random

import pytest

from tests.sim.followed_tenants import FollowedTenants, collection, document, feed_of
from zkv import AsyncTransaction
from zkv.core.client import admin
from zkv.core.client.changefeeds.follower import Follower
from zkv.core.formats.documents import DOCUMENTS
from zkv.errors import HistoryGone, Overloaded, Timeout, Unavailable, ZkvError
from zkv.lab.sim.faults.swarm import small_limits

pytestmark = pytest.mark.slow
SEEDS = int(os.environ.get("ZKV_FOLLOWER_SEEDS", "2"))
ACCOUNTS = [document(tenant) for tenant in (1, 3, 5, 7)]
COUNTERS = (2, 6)
TEMPORARY = (Overloaded, Timeout, Unavailable)
_RUN_S = 20


class Run:
    """Accounts transfer money, counters count up slowly, and neighbours fill the history.

    The value of an account is its balance and its number of transfers. `acknowledged` has the latter.
    """

    def __init__(self, seed: int) -> None:
        self.shop, self.rng = FollowedTenants(seed), Random(seed)
        self.client = self.shop.client
        self.acknowledged: Counter[bytes] = Counter()
        self.seen: Counter[str] = Counter()
        self.is_over = False

    async def pause(self, longest_s: float) -> None:
        await asyncio.sleep(self.rng.random() * longest_s)

    async def add(self, amounts: dict[bytes, int]) -> None:
        async def change(txn: AsyncTransaction) -> dict[bytes, int]:
            rows, counts = await txn.mget(amounts, table=DOCUMENTS), {}
            for key, amount in amounts.items():
                balance, count = numbers(rows[key])
                counts[key] = count + 1
                txn.put(key, b"%d %d" % (balance + amount, count + 1), table=DOCUMENTS)
            return counts

        with suppress(ZkvError):
            self.acknowledged |= Counter(await self.client.transact(change))

    async def transfer(self) -> None:
        while not self.is_over:
            await self.add(dict(zip(self.rng.sample(ACCOUNTS, 2), (-1, 1), strict=True)))
            await self.pause(0.3)

    async def count(self, tenant: int) -> None:
        while not self.is_over:
            await self.add({document(tenant): 0})
            await self.pause(4)

    async def fill_history(self) -> None:
        while not self.is_over:
            with suppress(*TEMPORARY):
                await self.client.put(document(self.rng.choice([0, 4, 8])), bytes(2_000), table=DOCUMENTS)
            await self.pause(0.2)

    async def report(self) -> None:
        """Load a copy, and check each refresh. A copy that has lost its place is loaded again."""
        while not self.is_over:
            with suppress(HistoryGone, *TEMPORARY):
                follower = Follower(keep_s=3_600)
                await self.shop.steps(follower.follow([key[:-3] for key in ACCOUNTS]))
                copy = {key: numbers(await self.client.get(key, table=DOCUMENTS)) for key in ACCOUNTS}
                while not self.is_over:
                    with suppress(*TEMPORARY):
                        await self.refresh(follower, copy)
                    await self.pause(self.rng.choice([0.05, 0.5]))

    async def refresh(self, follower: Follower, copy: dict[bytes, tuple[int, int]]) -> None:
        before = self.acknowledged.copy()
        for change in await self.shop.steps(follower.refresh()):
            copy[change.key] = max(copy[change.key], numbers(change.value), key=lambda row: row[1])
        if follower.is_current:
            assert sum(balance for balance, _ in copy.values()) == 0
            assert all(count >= before[key] for key, (_, count) in copy.items())
            self.seen["cuts"] += 1

    async def query(self, tenant: int) -> None:
        """Follow one collection within limits, as the copy of a query does."""
        key = document(tenant)
        while not self.is_over:
            with suppress(HistoryGone, *TEMPORARY):
                follower = Follower(keep_s=300, timeout_s=1, held_bytes=1_000)
                await self.shop.steps(follower.follow([collection(tenant)]))
                _, count = numbers(await self.client.get(key, table=DOCUMENTS))
                while not self.is_over:
                    with suppress(*TEMPORARY):
                        before, changes = self.acknowledged[key], await self.shop.steps(follower.refresh())
                        count = max([count, *[numbers(change.value)[1] for change in changes]])
                        assert count >= before or not follower.is_current
                        self.seen["queries"] += follower.is_current
                    await self.pause(0.2)

    async def watch(self, tenant: int, *, times: bool) -> None:
        """Resume after pauses. Each count must follow the last one, unless the loss was told."""
        cursor, last = None, None
        while not self.is_over:
            feed = feed_of(collection(tenant), cursor, times=times)
            try:
                batch = await self.client.ask(feed.next_request() if cursor else feed.start_request(), timeout_s=3)
            except TEMPORARY:
                continue
            except HistoryGone:
                cursor, last = None, None
                self.seen["losses"] += 1
                continue
            for change in batch.changes:
                assert last is None or numbers(change.value)[1] == last + 1
                last = numbers(change.value)[1]
                self.seen["changes"] += 1
            cursor = batch.cursor
            await self.pause(self.rng.choice([0, 0, 6]))

    async def reshape(self) -> None:
        while not self.is_over:
            order = self.rng.choice([admin.split_table, admin.merge_shards])
            with suppress(ZkvError):
                await self.client.ask(order(DOCUMENTS, collection(self.rng.choice([2, 4, 6]))))
            await self.pause(1.5)

    async def run(self) -> None:
        watchers = [self.watch(tenant, times=times) for tenant in COUNTERS for times in (True, False)]
        writers = [self.transfer(), self.transfer(), *map(self.count, COUNTERS), self.fill_history()]
        await asyncio.gather(*writers, *watchers, self.report(), self.query(2), self.query(3), self.reshape())


def numbers(value: bytes | None) -> tuple[int, int]:
    balance, count = (value or b"0 0").split()
    return int(balance), int(count)


@pytest.mark.rule(96, cases=["0"])
@pytest.mark.parametrize("seed", range(SEEDS))
def test_copies_keep_their_sum_and_watchers_miss_nothing(seed: int) -> None:
    rng = Random(seed)
    lowered = {
        "KEPT_CHANGES_BYTES": rng.choice([10_000, 40_000]),
        "DROPPED_GROUPS_BYTES": rng.choice([150, 10_000]),
        "SCAN_PAGE_ROWS_MAX": rng.choice([2, 1_000]),
        "LOG_CACHE_BYTES_PER_NODE_MAX": 2_000,
        "CATCH_UP_LOG_BYTES_MAX": 10_000,
        "zkv.core.shard.changefeed.history.RECENT_ROWS_MAX": rng.choice([3, 2_000]),
        "zkv.core.node.changefeeds.history_indexes.STEP_ROWS": rng.choice([2, 1_000]),
        "zkv.core.client.changefeeds.follower.HELD_BYTES_MAX": rng.choice([1_000, 10**6]),
    }
    with small_limits(lowered):
        run = Run(seed)
        shop = run.shop
        shop.cluster.network.slow("loads", "node2", 8_000)
        running = shop.processes.begin(run.run())
        for _ in range(_RUN_S // 5):
            shop.pass_s(3)
            node = rng.choice(shop.cluster.nodes)
            node.kill(power=rng.random() < 0.5)
            shop.pass_s(2)
            shop.cluster.restart(node)
        run.is_over = True
        shop.processes.wait_for(running)
        shop.processes.end([])
    assert run.seen.keys() >= {"cuts", "changes"}
    assert run.seen["queries"]
