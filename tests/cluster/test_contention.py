"""Transactions that other writes interfere with, on real processes (rule 74)."""

import asyncio
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


def test_threads_that_buy_from_one_row_need_few_attempts(zkv_cluster: Cluster) -> None:
    attempts: Counter[int] = Counter()

    def order(number: int) -> None:
        def buy(txn: zkv.Transaction) -> None:
            attempts[number] += 1
            txn.put("threads", str(int(txn.get("threads") or 0) + 1))

        client.transact(buy, timeout_s=30)

    with zkv_cluster.client() as client, ThreadPoolExecutor(8) as pool:
        list(pool.map(order, range(48)))
        assert client.get("threads") == b"48"
    assert attempts.total() <= 3 * 48


def test_tasks_that_buy_from_one_row_need_few_attempts(zkv_cluster: Cluster) -> None:
    attempts = []

    async def buy(txn: zkv.AsyncTransaction) -> None:
        attempts.append(txn)
        txn.put("tasks", str(int(await txn.get("tasks") or 0) + 1))

    async def main() -> bytes | None:
        async with await zkv.connect_async(zkv_cluster.address) as client:
            await asyncio.gather(*[client.transact(buy, timeout_s=30) for _ in range(32)])
            return await client.get("tasks")

    assert asyncio.run(main()) == b"32"
    assert len(attempts) <= 3 * 32


def test_forty_threads_of_several_clients_take_their_numbers_from_one_document(zkv_cluster: Cluster) -> None:
    def open_ticket(app: zkv.App) -> int:
        def insert(txn: zkv.Transaction) -> int:
            counters = app.collection("counters", per_tenant=True).within(txn)
            number: int = counters.find_one_and_update({"_id": "tickets"}, {"$inc": {"next": 1}})["next"]
            app.collection("tickets", per_tenant=True).within(txn).insert_one({"number": number})
            attempts.append(number)
            return number

        with app.tenant("acme"):
            return app.transact(insert, timeout_s=60)

    attempts: list[int] = []
    with zkv_cluster.client() as one, zkv_cluster.client() as other, ThreadPoolExecutor(40) as pool:
        apps = [one.app("desk"), other.app("desk")]
        apps[0].tenants.create("acme")
        with apps[0].tenant("acme"):
            apps[0].collection("counters", per_tenant=True).insert_one({"_id": "tickets", "next": 0})
        assert sorted(pool.map(open_ticket, apps * 20)) == [*range(40)]
    assert len(attempts) <= 4 * 40


def test_row_of_a_conflict_is_reserved_at_the_first_attempt_of_the_same_function(
    zkv_cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_s, held = [0.0], []
    monkeypatch.setattr(
        "zkv.client.transactions.blocking.machine", SimpleNamespace(monotonic_s=lambda: now_s[0], random=float)
    )

    def count_reservations(txn: zkv.Transaction) -> None:
        txn.get("hot")
        held.append(client.status()[leader]["reservations"])

    def buy(txn: zkv.Transaction) -> None:
        count_reservations(txn)
        txn.increment("hot")
        if len(held) == 1:
            with zkv.outside_transaction():
                client.increment("hot")

    leader = zkv_cluster.leader_of("hot")
    with zkv_cluster.client() as client:
        wait_until(lambda: not client.status()[leader]["reservations"], "the end of earlier tests' reservations")
        for function, now_s[0] in ((buy, 0), (buy, 1), (count_reservations, 1), (buy, 11)):
            client.transact(function)
    assert held == [0, 1, 1, 0, 0]


def test_repeated_report_gets_one_moment_and_delays_no_write(zkv_cluster: Cluster) -> None:
    seen = []

    def report(txn: zkv.Transaction) -> None:
        first = txn.get("debit")
        with zkv.outside_transaction():
            client.transact(lambda own: (own.increment("debit"), own.increment("credit")))
        seen.append((first, txn.get("credit")))

    with zkv_cluster.client() as client:
        client.transact(report)
    assert seen == [(None, b"1"), (b"1", b"1")]


@pytest.mark.slow
def test_contention_ends_as_conflict_that_names_the_key(zkv_cluster: Cluster) -> None:
    def buy(txn: zkv.Transaction) -> None:
        txn.put("stock", txn.get("stock") or "0")
        with zkv.outside_transaction():
            client.increment("stock", timeout_s=2)

    with zkv_cluster.client() as client, pytest.raises(zkv.Conflict, match="key b'stock' of table default") as raised:
        client.transact(buy, timeout_s=0.5)
    assert raised.value.effect == "none"
