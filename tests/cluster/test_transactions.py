"""Transactions through both clients, on real processes."""

import asyncio
import inspect
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest

import zkv
from zkv.client.transactions.aio import AsyncTransaction
from zkv.client.transactions.blocking import Transaction
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
TABLE = "bank"
ACCOUNTS = [f"account/{number}" for number in range(4)]


@pytest.fixture
def client(zkv_cluster: Cluster) -> Iterator[zkv.Client]:
    with zkv_cluster.client(timeout_s=20) as client:
        client.create_table(TABLE, "range")
        client.mput(dict.fromkeys(ACCOUNTS, "100"), table=TABLE)
        yield client
        client.drop_table(TABLE)


@pytest.mark.promise("transactions")
def test_concurrent_transfers_keep_the_sum(client: zkv.Client) -> None:
    sums: list[int] = []

    def transfer(txn: Transaction, source: str, target: str) -> None:
        amount = int(txn.get(source, table=TABLE) or 0) // 10
        txn.increment(source, -amount, table=TABLE)
        txn.increment(target, amount, table=TABLE)

    def total(txn: Transaction) -> int:
        return sum(int(value) for _, value in txn.scan(prefix="account/", table=TABLE))

    def work(first: int) -> None:
        for place in range(first, first + 8):
            source, target = ACCOUNTS[place % 4], ACCOUNTS[(place + 1) % 4]
            client.transact(lambda txn, a=source, b=target: transfer(txn, a, b))
            sums.append(client.transact(total))

    workers = [threading.Thread(target=work, args=(first,)) for first in range(4)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    assert sums == [400] * 32


def test_transaction_reads_its_own_writes(client: zkv.Client) -> None:
    with client.transaction() as txn:
        txn.put("own", "5", table=TABLE)
        txn.increment("own", 2, table=TABLE)
        txn.delete(ACCOUNTS[0], table=TABLE)
        assert txn.get("own", table=TABLE) == b"7"
        assert [key for key, _ in txn.scan(table=TABLE)] == [name.encode() for name in [*ACCOUNTS[1:], "own"]]
    assert client.mget(["own", ACCOUNTS[0]], table=TABLE) == {b"own": b"7", ACCOUNTS[0].encode(): None}


@pytest.mark.parametrize("change", ["get", "scan"])
def test_changed_read_is_conflict_without_effect(client: zkv.Client, change: str) -> None:
    txn = client.transaction()
    if change == "get":
        txn.get(ACCOUNTS[0], table=TABLE)
        client.put(ACCOUNTS[0], "0", table=TABLE)
    else:
        txn.scan(prefix="account/", table=TABLE)
        client.put("account/9", "0", table=TABLE)
    txn.put("written", "x", table=TABLE)
    with pytest.raises(zkv.Conflict) as caught:
        txn.commit()
    assert caught.value.effect == "none"
    assert client.get("written", table=TABLE) is None


def test_failed_condition_undoes_all_writes(client: zkv.Client) -> None:
    txn = client.transaction()
    txn.put("written", "x", table=TABLE)
    txn.put(ACCOUNTS[0], "1", table=TABLE, if_absent=True)
    with pytest.raises(zkv.ConditionFailed):
        txn.commit()
    assert client.get("written", table=TABLE) is None


def test_exception_discards_the_transaction(client: zkv.Client) -> None:
    def fail(txn: Transaction) -> None:
        txn.put("written", "x", table=TABLE)
        raise KeyError

    txn = client.transaction()
    with pytest.raises(KeyError), txn:
        fail(txn)
    assert client.get("written", table=TABLE) is None
    with pytest.raises(zkv.InvalidRequest, match="has ended"):
        txn.put("written", "x", table=TABLE)


def test_scan_of_hash_table_is_refused(client: zkv.Client) -> None:
    with pytest.raises(zkv.InvalidRequest, match="range table"):
        client.transaction().scan()


def test_asyncio_transactions_count_every_call(client: zkv.Client, zkv_cluster: Cluster) -> None:
    async def count(txn: AsyncTransaction) -> None:
        txn.put("counter", str(int(await txn.get("counter", table=TABLE) or 0) + 1), table=TABLE)

    async def main() -> None:
        async with await zkv.connect_async(zkv_cluster.address, timeout_s=20) as own:
            await asyncio.gather(*(own.transact(count) for _ in range(10)))

    asyncio.run(main())
    assert client.get("counter", table=TABLE) == b"10"


Run = Callable[[Callable[[Transaction], object]], object]


@pytest.fixture(params=["sync", pytest.param("asyncio", marks=pytest.mark.release)])
def transact(request: pytest.FixtureRequest, client: zkv.Client, zkv_cluster: Cluster) -> Run:
    """`transact` of one client, for a function that is written for the synchronous one."""

    class Blocking:
        def __init__(self, txn: AsyncTransaction) -> None:
            self.txn, self.loop = txn, asyncio.get_running_loop()

        def __getattr__(self, name: str) -> object:
            method = getattr(self.txn, name)
            if not inspect.iscoroutinefunction(method):
                return method
            return lambda *args, **named: asyncio.run_coroutine_threadsafe(method(*args, **named), self.loop).result()

    async def main(run: Callable[[Any], object]) -> object:
        async with await zkv.connect_async(zkv_cluster.address, timeout_s=20) as own:
            return await own.transact(lambda txn: asyncio.to_thread(run, Blocking(txn)))

    return client.transact if request.param == "sync" else lambda run: asyncio.run(main(run))


def torn_sum(client: zkv.Client, txn: Transaction) -> int:
    """The sum of two accounts. At the first call, another transaction moves money between the two reads."""
    first = int(txn.get(ACCOUNTS[0], table=TABLE) or 0)
    if first == 100:
        with zkv.outside_transaction(), client.transaction() as other:
            other.increment(ACCOUNTS[0], -30, table=TABLE)
            other.increment(ACCOUNTS[1], 30, table=TABLE)
    return first + int(txn.get(ACCOUNTS[1], table=TABLE) or 0)


def raise_error(txn: Transaction) -> None:
    raise ValueError


def raise_error_of_zkv(txn: Transaction) -> None:
    raise zkv.ConditionFailed("the sum is wrong")


WAYS_OUT: dict[str, Callable[[Transaction], object]] = {
    "return": lambda txn: None,
    "exception": raise_error,
    "error of zkv": raise_error_of_zkv,
    "failed read": lambda txn: txn.get("key", table="missing"),
    "cancel": lambda txn: txn.cancel(),
    "failed condition": lambda txn: txn.check("missing"),
    "too large": lambda txn: [txn.put(str(number), value) for value in [bytes(2**20)] for number in range(65)],
}
QUICK_WAYS = ("error of zkv", "cancel", "failed condition")


@pytest.mark.parametrize(
    "way", [way if way in QUICK_WAYS else pytest.param(way, marks=pytest.mark.release) for way in WAYS_OUT]
)
def test_function_that_saw_half_of_a_transaction_is_repeated(client: zkv.Client, transact: Run, way: str) -> None:
    def audit(txn: Transaction) -> int:
        total = torn_sum(client, txn)
        if total != 200:
            WAYS_OUT[way](txn)
        return total

    assert transact(audit) == 200


@pytest.mark.parametrize("way", ["exception", pytest.param("cancel", marks=pytest.mark.release)])
def test_block_that_saw_half_of_a_transaction_raises_conflict(client: zkv.Client, way: str) -> None:
    def audit() -> None:
        with client.transaction() as txn:
            assert torn_sum(client, txn) == 230
            WAYS_OUT[way](txn)

    with pytest.raises(zkv.Conflict):
        audit()


@pytest.mark.parametrize("count", [2, pytest.param(1_200, marks=pytest.mark.release)])
def test_exception_after_consistent_reads_reaches_the_caller(client: zkv.Client, transact: Run, count: int) -> None:
    keys = [f"row/{number}" for number in range(count)]
    client.mput(dict.fromkeys(keys[:1_000], ""), table=TABLE)

    def fail(txn: Transaction) -> None:
        txn.mget(keys, table=TABLE)
        raise KeyError

    with pytest.raises(KeyError):
        transact(fail)


def test_exception_does_not_reach_the_caller_if_the_validation_fails(client: zkv.Client, zkv_cluster: Cluster) -> None:
    with zkv_cluster.client(timeout_s=20) as own:

        def fail(txn: Transaction) -> None:
            txn.mget(ACCOUNTS, table=TABLE)
            own.close()
            raise KeyError

        with pytest.raises(zkv.InvalidRequest, match="closed"):
            own.transact(fail)


@pytest.mark.parametrize("error", [KeyError(), zkv.Conflict("of another transaction")])
def test_function_is_not_repeated_after_its_commit(client: zkv.Client, transact: Run, error: Exception) -> None:
    def pay(txn: Transaction) -> None:
        txn.mget(ACCOUNTS, table=TABLE)
        txn.increment(ACCOUNTS[0], 1, table=TABLE)
        txn.commit()
        raise error

    with pytest.raises(type(error)):
        transact(pay)
    assert client.get(ACCOUNTS[0], table=TABLE) == b"101"


@pytest.mark.parametrize("read", ["get", "scan"])
def test_checked_read_after_an_unchecked_one_loses_no_update(client: zkv.Client, transact: Run, read: str) -> None:
    def add_one(txn: Transaction) -> None:
        if txn.get(ACCOUNTS[0], table=TABLE, check=False) == b"100":
            with zkv.outside_transaction():
                client.put(ACCOUNTS[0], "500", table=TABLE)
        if read == "scan":
            txn.scan(table=TABLE)
        txn.put(ACCOUNTS[0], str(int(txn.get(ACCOUNTS[0], table=TABLE) or 0) + 1), table=TABLE)

    transact(add_one)
    assert client.get(ACCOUNTS[0], table=TABLE) == b"501"


def test_function_that_would_not_run_is_refused(client: zkv.Client, zkv_cluster: Cluster) -> None:
    async def coroutine(txn: Transaction) -> None:
        txn.put("written", "x", table=TABLE)

    def generator(txn: Transaction) -> Iterator[None]:
        yield txn.put("written", "x", table=TABLE)

    async def with_plain_function() -> None:
        async with await zkv.connect_async(zkv_cluster.address, timeout_s=20) as own:
            await own.transact(lambda txn: txn.put("written", "x", table=TABLE))

    for run in (coroutine, lambda txn: coroutine(txn), generator):
        with pytest.raises(zkv.InvalidRequest):
            client.transact(run)
    with pytest.raises(zkv.InvalidRequest, match="async def"):
        asyncio.run(with_plain_function())
    assert client.get("written", table=TABLE) is None


@pytest.mark.parametrize("is_validated", [False, pytest.param(True, marks=pytest.mark.release)])
def test_condition_that_failed_after_a_change_of_the_read_is_repeated(
    client: zkv.Client, transact: Run, *, is_validated: bool
) -> None:
    """The shard of the order refuses the commit before that of the number is asked."""

    def order(txn: Transaction, *, is_overtaken: bool = True) -> int:
        number = int(txn.get("number") or 0)
        if is_validated:
            txn.get(ACCOUNTS[0], table=TABLE)
            assert not txn.has_conflict()
        if number == 1 and is_overtaken:
            with zkv.outside_transaction():
                client.transact(lambda other: order(other, is_overtaken=False))
                assert client.get("order/1", table=TABLE) == b""  # its row is not locked any more
        txn.increment("number")
        txn.put(f"order/{number}", "", table=TABLE, if_absent=True)
        return number

    client.put("number", "1")
    assert transact(order) == 2
