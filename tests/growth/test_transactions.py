"""The cost of a transaction on documents follows its own work, whatever others write. With -s, it prints the counts."""

import asyncio
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from functools import partial

import pytest

import zkv
from tests.growth.cluster import CountedCluster, pass_time
from tests.growth.meters import BYTES_SENT, MESSAGES, ROWS
from zkv.client.documents.aio import AsyncDatabase
from zkv.client.documents.blocking import Scope, new_store
from zkv.core.formats import apps
from zkv.core.raft.messages import EntryKind
from zkv.core.shard.state_machine import ShardStateMachine

pytestmark = [pytest.mark.slow, pytest.mark.interpreted]


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[CountedCluster]:
    monkeypatch.setattr("zkv.lab.sim.processes.node._COLD_ROWS", 0)  # a cold read can stall for over a second

    async def create() -> None:
        await cluster.client.create_table(apps.TABLE, "range", delimiter="/")

    with closing(CountedCluster(("redis",))) as cluster:
        for gateway in cluster.gateways:  # they write rows of their own
            gateway.kill()
        cluster.run(create())
        yield cluster


async def fill(shop: AsyncDatabase, count: int) -> None:
    await shop.products.create_index("sku", unique=True)
    await shop.products.insert_many([{"_id": number, "sku": number} for number in range(count)])


@pytest.fixture
def batches(monkeypatch: pytest.MonkeyPatch) -> set[tuple[int, int]]:
    """The shard and the index of each applied log entry that has requests of clients."""
    applied, apply = set(), ShardStateMachine.apply

    def recording(machine, entry, *arguments):
        if entry.kind == EntryKind.BATCH:
            applied.add((machine.descriptor.shard, entry.index))
        return apply(machine, entry, *arguments)

    monkeypatch.setattr(ShardStateMachine, "apply", recording)
    return applied


@pytest.mark.parametrize("field", ["_id", "sku"])
def test_look_ups_beside_a_writer_grow_linearly_and_write_no_log_entry(
    cluster: CountedCluster, batches: set[tuple[int, int]], field: str
) -> None:
    """Every tenth product is absent. Before each such look-up, another product is inserted, changed and deleted."""
    shop = cluster.client.documents("shop")

    async def look_up(count: int, cost: Counter[str], own: AsyncDatabase) -> None:
        cost["attempts"] += 1
        for number in range(count):
            if is_absent := number % 10 == 0:
                with zkv.outside_transaction():
                    await shop.products.insert_one({"_id": -1, "sku": -1})
                    await shop.products.update_one({"_id": -1}, {"$inc": {"sku": -1}})
                    await shop.products.delete_one({"_id": -1})
            before, entries = cluster.counts.copy(), len(batches)
            assert (await own.products.find_one({field: number + is_absent / 2}) is None) == is_absent
            cost.update(cluster.counts - before, entries=len(batches) - entries)

    cluster.run(fill(shop, 1_000))
    cluster.run(pass_time(20))  # the nodes measure the new rows
    cluster.run(shop.products.find_one({field: 0}))
    few, many = Counter(), Counter()
    for count, cost in ((100, few), (1_000, many)):
        cluster.run(shop.transact(partial(look_up, count, cost), timeout_s=100))
    sys.stdout.write(f"\n100 look-ups: {few}\n1,000 look-ups: {many}")
    assert [(cost["attempts"], cost["entries"]) for cost in (few, many)] == [(1, 0), (1, 0)]
    assert len(batches) >= 330, "those of the writer are counted"
    assert all(0 < many[name] <= 12 * few[name] for name in (MESSAGES, BYTES_SENT, ROWS))


def test_list_of_values_needs_about_as_many_round_trips_as_outside(cluster: CountedCluster) -> None:
    store, requests, round_trips = new_store(), [], []

    def ask(request, **options):
        round_trips[-1] += all(one.done() for one in requests)
        requests.append(asyncio.ensure_future(cluster.client.ask(request, **options)))
        return requests[-1]

    async def query(own: AsyncDatabase) -> None:
        round_trips.append(0)
        assert len(await own.products.find({"sku": {"$in": [*range(0, 300, 3)]}}).to_list()) == 100

    cluster.run(fill(cluster.client.documents("shop"), 300))
    shop = AsyncDatabase(Scope(ask, lambda: store), "shop")
    for work in (query(shop), query(shop), shop.transact(query)):
        cluster.run(work)
    _, outside, inside = round_trips
    sys.stdout.write(f"\nround trips: {outside} outside a transaction, and {inside} in one")
    assert inside <= outside + 2 < 50


@pytest.mark.rule(74)
def test_hot_document_is_a_queue_and_repeats_no_unrelated_transaction(cluster: CountedCluster) -> None:
    shop, attempts, payments = cluster.client.documents("bank"), Counter(), 20

    async def pay(account: str, txn: zkv.AsyncTransaction) -> None:
        attempts[account] += 1
        await shop.accounts.within(txn).update_one({"_id": account}, {"$inc": {"money": 1}})
        await shop.ledger.within(txn).insert_one({"account": account})

    async def customer(account: str) -> None:
        for _ in range(payments):
            await cluster.client.transact(partial(pay, account), timeout_s=60)

    async def work() -> None:
        for collection in (shop.accounts, shop.ledger):
            await collection.insert_many([{"_id": "hot"}, {"_id": "quiet"}])
        await asyncio.gather(*map(customer, ["hot"] * 4 + ["quiet"]))
        assert (await shop.accounts.find_one({"_id": "hot"}))["money"] == 4 * payments

    cluster.run(work())
    sys.stdout.write(f"\nattempts: {attempts}")
    assert attempts["quiet"] == payments
    assert 4 * payments < attempts["hot"] <= 1.2 * 4 * payments
