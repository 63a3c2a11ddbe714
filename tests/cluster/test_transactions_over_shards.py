"""Transactions whose keys lie in several shards and tables, on real processes."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from random import Random

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv.client.transactions.blocking import Transaction
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
ACCOUNTS = [(table, f"{letter}/account") for table in ("north", "south") for letter in "bhpw"]


@pytest.fixture
def client(zkv_cluster: Cluster) -> Iterator[zkv.Client]:
    with zkv_cluster.client(timeout_s=20) as client:
        client.create_table("north", "range", splits=["g", "m", "t"])
        client.create_table("south", "hash", shards=4)
        for table, key in ACCOUNTS:
            client.put(key, "100", table=table)
        yield client
        client.drop_table("north")
        client.drop_table("south")


def read_all(txn: Transaction) -> int:
    return sum(int(txn.get(key, table=table) or 0) for table, key in ACCOUNTS)


def test_concurrent_transfers_over_shards_keep_the_sum(client: zkv.Client) -> None:
    sums: list[int] = []

    def transfer(txn: Transaction, source: int, target: int) -> None:
        for place, sign in ((source, -1), (target, 1)):
            table, key = ACCOUNTS[place % len(ACCOUNTS)]
            balance = int(txn.get(key, table=table) or 0)
            txn.put(key, str(balance + sign * 7), table=table)

    def work(first: int) -> None:
        for place in range(first, first + 8):
            client.transact(lambda txn, place=place: transfer(txn, place, place + 3))
            sums.append(client.transact(read_all))

    workers = [threading.Thread(target=work, args=(first,)) for first in range(3)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    assert sums == [800] * 24


@pytest.mark.release
def test_twenty_workers_keep_the_sum_while_processes_are_killed(client: zkv.Client, zkv_cluster: Cluster) -> None:
    sums: list[int] = []
    ended = threading.Event()

    def transfer(txn: Transaction, source: tuple[str, str], target: tuple[str, str]) -> None:
        if int(txn.get(source[1], table=source[0]) or 0) >= 7:
            txn.increment(source[1], -7, table=source[0])
            txn.increment(target[1], 7, table=target[0])

    def work(rng: Random) -> None:
        while not ended.is_set():
            source, target = rng.sample(ACCOUNTS, 2)
            with suppress(zkv.Timeout, zkv.Unavailable, zkv.Conflict):
                client.transact(partial(transfer, source=source, target=target))
                sums.append(client.transact(read_all))

    def wait_for_progress() -> None:
        wanted = len(sums) + 50
        wait_until(lambda: len(sums) >= wanted, "the workers read further sums")

    with ThreadPoolExecutor(20) as pool:
        workers = [pool.submit(work, Random(seed)) for seed in range(20)]
        try:
            for name in ("node1", "coordinator", "node2", "node3") * 2:
                wait_for_progress()
                zkv_cluster.kill(name)
                wait_for_progress()
                zkv_cluster.start(name)
                zkv_cluster.wait_until_whole(lag_max=1_000)
        finally:
            ended.set()
    assert [worker.result() for worker in workers] == [None] * 20
    assert {*sums, client.transact(read_all)} == {800}


def test_failed_condition_in_one_shard_undoes_all(client: zkv.Client) -> None:
    txn = client.transaction()
    txn.put("a", "new", table="north")
    txn.put("z", "new", table="north")
    txn.put("b/account", "new", table="south", if_absent=True)
    with pytest.raises(zkv.ConditionFailed) as caught:
        txn.commit()
    assert caught.value.effect == "none"
    assert client.mget(["a", "z"], table="north") == {b"a": None, b"z": None}
    client.put("z", "unlocked", table="north", timeout_s=5)


def test_read_after_commit_returns_the_new_values(client: zkv.Client) -> None:
    for number in range(20):
        with client.transaction() as txn:
            for table, key in ACCOUNTS:
                txn.put(key, str(number), table=table)
        for table, key in ACCOUNTS:
            assert client.get(key, table=table) == str(number).encode()


def test_transaction_gives_rows_a_ttl(client: zkv.Client) -> None:
    with client.transaction() as txn:
        txn.put("a", "1", table="north", ttl_s=100)
        txn.put("z", "1", table="north", ttl_s=100)
        assert txn.get("z", table="north") == b"1"
        txn.put("b", "1", table="south")
    entries = [client.get_entry(key, table="north") for key in "az"]
    assert all(entry is not None and entry.ttl_s is not None and 50 < entry.ttl_s <= 100 for entry in entries)


@pytest.mark.parametrize("change", ["put", "insert", "delete"])
def test_scan_over_shards_is_a_condition(client: zkv.Client, change: str) -> None:
    client.mput({f"m{number}": "1" for number in range(999)}, table="north")  # more than one page
    client.mput({f"n{number}": "1" for number in range(999)}, table="north")
    txn = client.transaction()
    txn.put("c", "own", table="north")
    rows = dict(txn.scan(table="north"))
    assert len(rows) == 4 + 2 * 999 + 1
    assert rows[b"c"] == b"own"
    if change == "delete":
        client.delete("w/account", table="north")
    else:
        client.put("w/account" if change == "put" else "m9999", "2", table="north")
    with pytest.raises(zkv.Conflict):
        txn.commit()
    with client.transaction() as second:
        second.put("total", str(len(second.scan(table="north"))), table="south")
