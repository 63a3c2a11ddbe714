"""Transactions that take their numbers from one counter wait in line, however slow they are (rule 74)."""

import asyncio
from collections.abc import Iterator
from contextlib import closing

import pytest

import zkv
from tests.growth.cluster import CountedCluster, pass_time
from zkv import limits
from zkv.client.runners import run_async
from zkv.core.client.transactions.reservation import Reservation
from zkv.core.formats import apps
from zkv.lab.sim.environment.world import SECOND
from zkv.lab.sim.gateways.program import Program
from zkv.net import machine

pytestmark = pytest.mark.slow
LASTS_S = limits.RESERVATION_MS / 1_000


class Desk:
    """An app that numbers its tickets. A transaction needs `work_s` between its read and its commit."""

    def __init__(self, cluster: CountedCluster, way: str, client: zkv.AsyncClient | None = None) -> None:
        self.client, self.way, self.attempts, self.work_s = client or cluster.client, way, 0, 0.0
        self.app = self.client.app("desk")
        self.counters, self.tickets = (self.app.collection(one, per_tenant=True) for one in ("counters", "tickets"))

    async def prepare(self) -> None:
        await self.client.create_table("rows", shards=1)
        await self.app.tenants.create("acme")
        with self.app.tenant("acme"):
            await self.counters.insert_one({"_id": "tickets", "last": -1})
        await self.client.put("last", "-1", table="rows")
        await self.open(5)

    async def open(self, timeout_s: float) -> int:
        with self.app.tenant("acme"):
            return await self.app.transact(self._insert, timeout_s=timeout_s)

    async def _insert(self, txn: zkv.AsyncTransaction) -> int:
        self.attempts, work_s = self.attempts + 1, self.work_s
        number = await self._next_number(txn)
        await pass_time(work_s)
        await self.tickets.within(txn).insert_one({"number": number})
        return number

    async def _next_number(self, txn: zkv.AsyncTransaction) -> int:
        counters, own = self.counters.within(txn), {"_id": "tickets"}
        if self.way == "row":
            number = int(await txn.get("last", table="rows")) + 1
            txn.put("last", str(number), table="rows")
        elif self.way == "replace":
            number = (await counters.find_one(own))["last"] + 1
            await counters.replace_one(own, {"last": number})
        else:
            number = (await counters.find_one_and_update(own, {"$inc": {"last": 1}}))["last"] + 1
        return number


@pytest.fixture
def cluster() -> Iterator[CountedCluster]:
    with closing(CountedCluster(())) as cluster:
        yield cluster


@pytest.mark.parametrize(
    ("way", "callers", "work_s"),
    [("row", 40, 0.3), ("increment", 40, 1.2 * LASTS_S), ("replace", 10, 1.5 * LASTS_S), ("row", 10, 1.5 * LASTS_S)],
)
def test_callers_commit_in_about_the_time_of_their_work(
    cluster: CountedCluster, way: str, callers: int, work_s: float
) -> None:
    desk = Desk(cluster, way)

    async def main() -> None:
        await desk.prepare()
        desk.attempts, desk.work_s = 0, work_s
        numbers = await asyncio.gather(*[desk.open(1.4 * callers * work_s) for _ in range(callers)])
        assert sorted(numbers) == [*range(1, callers + 1)]

    cluster.run(main())
    assert desk.attempts <= 2.5 * callers


def test_line_that_is_too_long_ends_no_call_before_its_deadline(cluster: CountedCluster) -> None:
    desk, failed_s = Desk(cluster, "increment"), []

    async def call() -> None:
        began_s = machine.monotonic_s()
        try:
            await desk.open(5)
        except zkv.Conflict:
            failed_s.append(machine.monotonic_s() - began_s)

    async def main() -> None:
        await desk.prepare()
        desk.work_s = 0.5
        await asyncio.gather(*[call() for _ in range(20)])

    cluster.run(main())
    assert 5 <= min(failed_s) <= max(failed_s) < 5 + desk.work_s + 2 * LASTS_S
    assert len(failed_s) <= 12


@pytest.mark.parametrize("fault", ["killed", "paused", "hangs"])
def test_slow_holder_that_stops_blocks_the_line_briefly(cluster: CountedCluster, fault: str) -> None:
    other = Program(cluster.new_client("other"), pytest.fail)
    desk, slow, work_s = Desk(cluster, "increment"), Desk(cluster, "increment", other.client), 2 * LASTS_S
    cluster.run(desk.prepare())
    slow.work_s = work_s
    call = other.loop.create_task(slow.open(60))
    other.process.wake()

    async def main() -> None:
        await pass_time(work_s / 2)
        slow.work_s = 30 if fault == "hangs" else work_s
        await desk.open(5)
        while slow.attempts < 2:
            await pass_time(0.01)
        await pass_time(LASTS_S / 2)
        await run_async(
            desk.client.ask, Reservation(0).keys(apps.TABLE, [apps.digits_of("desk")])
        )  # aligns the clock for ages
        {"killed": other.kill, "paused": other.process.pause, "hangs": int}[fault]()
        began_s = machine.monotonic_s()
        assert await desk.open(20) == 2
        assert LASTS_S / 2 < machine.monotonic_s() - began_s < (3.5 * work_s if fault == "hangs" else 1.5 * LASTS_S)

    cluster.run(main())
    if fault == "paused":
        other.process.resume()
        assert cluster.world.run(cluster.world.now_us + 20 * SECOND, call.done)
        assert call.result() == 3
    if fault != "killed":
        other.kill()
