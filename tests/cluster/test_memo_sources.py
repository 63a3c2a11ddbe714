"""A cached result ends with those from which it was computed, and none is stored from an open transaction."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from itertools import count
from typing import Any

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv import limits
from zkv.core.apps.memoize.entry import label_in
from zkv.core.formats import apps
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
NAMES = count()


@pytest.fixture(scope="module")
def node() -> Iterator[Cluster]:
    with Cluster(nodes=1) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def client(node: Cluster) -> Iterator[zkv.Client]:
    with zkv.connect(node.address, timeout_s=30) as client:
        client.create_table("fragments", "range")
        yield client


def cached(owner: Any, function: Any, **options: Any) -> Any:
    """With this lease, a claim that is left behind fails the test."""
    return owner.memoize(**{"ttl_s": 600, "name": f"f{next(NAMES)}", "lease_s": 600, "wait_s": 30} | options)(function)


def counting(owner: Any, function: Any, **options: Any) -> Any:
    """The result is the number of the computation, and then that of the function."""
    runs = count(1)
    return cached(owner, lambda: [next(runs), function()], **options)


@pytest.mark.parametrize("is_warm", [False, True])
@pytest.mark.parametrize(
    ("group", "invalidate"),
    [
        (None, lambda price, _: price.invalidate("tea")),
        (None, lambda price, _: price.invalidate_all()),
        (None, lambda price, client: client.transact(lambda txn: price.within(txn).invalidate("tea"))),
        ("sku", lambda price, _: price.invalidate_group("tea")),
        ("sku", lambda price, _: price.invalidate_all()),
    ],
)
def test_invalidation_reaches_outer_results(client: zkv.Client, group: Any, invalidate: Any, *, is_warm: bool) -> None:
    price = cached(client.table("fragments", codec=int), lambda sku: 450, group=group)
    line = counting(client.app("lines"), lambda: price("tea"), group=True)
    page = counting(client.table("default", codec="json"), line)
    if is_warm:
        line()
    assert page() == page() == [1, [1, 450]]
    price.invalidate("coffee")
    assert page() == [1, [1, 450]]
    invalidate(price, client)
    price("tea")  # an equal result is stored again
    assert page() == page() == [2, [2, 450]]


def test_invalidation_during_a_computation_counts(client: zkv.Client) -> None:
    def changing(function: Any) -> Any:
        result = function()
        if changes and changes.pop():
            inner.invalidate()
        return result

    app, changes = client.app("races"), list[bool]()
    inner = counting(app, lambda: changing(int))
    outer = counting(app, lambda: changing(inner))
    for number, changes[:] in enumerate([[True], [True, False]]):  # in the inner computation, and after it
        assert outer()[0] == 2 * number + 1
        assert outer() == outer() == [2 * number + 2, [2 * number + 2, 0]]
        inner.invalidate()


def test_tasks_and_threads_of_both_clients_count(client: zkv.Client, node: Cluster) -> None:
    async def fragment(number: int) -> int:
        return state

    async def whole() -> list[int]:
        return [*await asyncio.gather(inner(1), asyncio.to_thread(blocking))]

    async def main() -> None:
        nonlocal state
        assert await page() == [1, 1]
        state = 2
        assert await page() == [1, 1]
        await inner.invalidate(1)
        assert await page() == [2, 1]
        blocking.invalidate()
        assert await page() == [2, 2]
        await other.close()

    state, other = 1, zkv.AsyncLazyClient(node.address, timeout_s=30)
    blocking = cached(client.app("tasks"), lambda: state)
    inner, page = cached(other.app("tasks"), fragment), cached(other.app("tasks"), whole)
    asyncio.run(main())


def test_task_that_outlives_the_computation_adds_no_source(client: zkv.Client) -> None:
    app, contexts = client.app("later"), list[Any]()
    inner, outer = counting(app, int), counting(app, lambda: contexts.append(copy_context()))
    outer()
    assert contexts[0].run(inner) == contexts[0].run(inner) == [1, 0]
    inner.invalidate()
    assert outer() == [1, None]


def test_result_from_a_caught_error_is_not_stored(client: zkv.Client) -> None:
    def shown() -> object:
        with suppress(KeyError):
            return price()
        return None

    app, prices = client.app("errors"), dict[str, int]()
    price, page = cached(app, lambda: prices["tea"]), cached(app, shown)
    assert page() is None
    prices["tea"] = 450
    assert page() == 450


def test_expired_or_dropped_source_is_a_miss(client: zkv.Client) -> None:
    app = client.app("ends")
    brief = counting(app, int, ttl_s=0.05)
    page = counting(app, lambda: brief())
    page()
    wait_until(lambda: page()[1][0] > 1, "a new result")
    client.create_table("brief", shards=1)
    functions = [counting(client.table("brief", codec="json"), int)]
    page = counting(app, lambda: [one() for one in functions])
    page()
    functions.clear()
    client.drop_table("brief")
    assert page() == page() == [2, []]


def test_result_with_too_many_sources_is_not_stored(
    client: zkv.Client, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(limits, "CACHE_SOURCES_MAX", 2)
    inner = cached(app := client.app("many"), lambda number: number)
    few, many = counting(app, lambda: inner(1) + inner(2)), counting(app, lambda: few()[1])
    assert [few()[0], few()[0], many()[0], many()[0]] == [1, 1, 1, 2]
    assert "depends on more than 2" in caplog.text


def test_result_from_another_cluster_is_not_stored(client: zkv.Client, caplog: pytest.LogCaptureFixture) -> None:
    with Cluster(nodes=1) as other, other.client(timeout_s=30) as theirs:
        page = counting(client.app("far"), counting(theirs.app("far"), int))
        assert [page(), page()] == [[1, [1, 0]], [2, [1, 0]]]
    assert "in another cluster" in caplog.text


def test_large_derived_result_has_another_label_and_counts_only_under_its_key(client: zkv.Client) -> None:
    def row_of(function: Any) -> bytes:
        return client.get(function._keys.of_call((), {})[0], table=apps.TABLE) or b""

    app = client.app("original")
    inner = counting(app, lambda: "x" * 2 * limits.VALUE_BYTES_MAX)
    page, copy = counting(app, lambda: inner(), name="page"), counting(client.app("copy"), int, name="page")
    assert page()[0] == page()[0] == 1
    assert label_in(row_of(page)) not in (None, label_in(row_of(inner)))
    client.put(copy._keys.of_call((), {})[0], row_of(page), table=apps.TABLE)
    assert copy() == [1, 0]


def test_read_cache_answers_a_derived_hit(client: zkv.Client, node: Cluster) -> None:
    def is_from_memory() -> bool:
        misses = reader.cache_statistics().misses
        return page()[0] == 1 and reader.cache_statistics().misses == misses

    with zkv.connect(node.address, timeout_s=30, cache=1 << 20) as reader:
        page = counting(reader.app("memory"), counting(reader.app("memory"), int, name="inner"))
        wait_until(is_from_memory, "a hit of all rows")
        counting(client.app("memory"), int, name="inner").invalidate()
        assert page() == [2, [2, 0]]


@pytest.mark.parametrize(
    "read",
    [
        lambda txn, _: txn.get("money", table="fragments"),
        lambda txn, _: txn.mget(["money"], table="fragments")[b"money"],
        lambda txn, _: dict(txn.scan(prefix="money", table="fragments")).get(b"money"),
        lambda _, accounts: accounts.find_one({"_id": "ada"}),
        lambda _, accounts: accounts.count_documents({}),
    ],
)
def test_result_from_an_open_transaction_is_not_stored(client: zkv.Client, read: Any) -> None:
    def deposit(txn: zkv.Transaction) -> None:
        txn.put("money", "1030", table="fragments")
        joined[:] = txn, app.collection("accounts").within(txn)
        joined[1].insert_one({"_id": "ada"})
        assert [page(), balance(), unrelated()] == [True, True, [1, 0]]
        txn.cancel()

    app, joined = client.app("bank"), list[Any]()
    balance = cached(app, lambda: bool(joined and read(*joined)))
    page, unrelated = cached(app, lambda: balance()), counting(app, int)
    app.transact(deposit)
    joined.clear()
    assert [page(), balance(), unrelated()] == [False, False, [1, 0]]


def test_waiter_computes_its_own_result_after_one_from_a_transaction(client: zkv.Client) -> None:
    def compute(txn: Any = None) -> bool:
        if txn is not None:
            waiters.append(threads.submit(balance))
        return (txn or client).get("unsaved") is not None

    balance, waiters = cached(client.app("bank"), compute, ignore=["txn"]), list[Any]()
    with ThreadPoolExecutor(1) as threads, client.transaction() as txn:
        txn.put("unsaved", "1")
        assert (balance(txn), waiters[0].result()) == (True, False)
        txn.cancel()


def test_asyncio_stores_no_result_from_an_open_transaction(node: Cluster) -> None:
    async def compute(txn: Any = None) -> bool:
        return await (txn or other).get("unsaved") is not None

    async def main() -> None:
        async with other.transaction() as txn:
            txn.put("unsaved", "1")
            assert await balance(txn)
            txn.cancel()
        assert not await balance()
        await other.close()

    other = zkv.AsyncLazyClient(node.address, timeout_s=30)
    balance = cached(other.app("bank"), compute, ignore=["txn"])
    asyncio.run(main())


def test_own_transaction_counts_only_if_it_has_ended(client: zkv.Client) -> None:
    def left_open() -> bool:
        (txn := client.transaction()).put("unsaved", "1")
        return txn.get("unsaved") is not None

    ended = counting(client.app("bank"), lambda: client.transact(lambda txn: txn.get("unsaved")))
    still_open = counting(client.app("bank"), left_open)
    assert [ended()[0], ended()[0], still_open()[0], still_open()[0]] == [1, 1, 1, 2]


def test_id_and_its_text_share_invalidations_but_no_result(client: zkv.Client) -> None:
    runs = count()
    page = cached(client.app("ids"), lambda id: next(runs))
    assert [page(7), page("7"), page(7), page("07")] == [0, 1, 0, 2]
    page.invalidate("7")
    assert [page(7), page("7"), page("07")] == [3, 4, 2]
    client.transact(lambda txn: page.within(txn).invalidate(7))
    assert [page(7), page("7"), page("07")] == [5, 6, 2]


@pytest.mark.parametrize("is_begun", [False, True])
def test_result_from_an_earlier_snapshot_is_not_stored(client: zkv.Client, is_begun: bool) -> None:
    def read() -> str:
        with client.snapshot("fragments") as own:
            return dict(earlier.pop()() if earlier else own.scan("fragments"))[b"price"].decode()

    page = counting(client.app("bank"), cached(client.app("bank"), read))
    client.put("price", "old", table="fragments")
    with client.snapshot("fragments") as snapshot:
        client.put("price", "new", table="fragments")
        earlier = [partial(iter, snapshot.scan("fragments")) if is_begun else partial(snapshot.scan, "fragments")]
        assert page() == [1, "old"]
    assert page() == page() == [2, "new"]
