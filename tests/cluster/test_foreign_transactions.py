"""A handle joins the transactions of any client of its cluster, and none of another cluster."""

import asyncio
import inspect
from collections.abc import Iterator
from typing import Any

import pytest

import zkv
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
JOINS = {
    "database": lambda client, txn: client.documents("foreign").within(txn).orders.insert_one({}),
    "collection": lambda client, txn: client.documents("foreign").orders.within(txn).insert_one({}),
    "queue": lambda client, txn: client.queue("foreign").within(txn).put(1),
    "argument": lambda client, txn: client.queue("foreign").put(1, txn=txn),
    "table": lambda client, txn: client.table("default").within(txn).put("foreign", b""),
    "memoized": lambda client, txn: memoized(client).within(txn).invalidate(),
}


def memoized(client: Any) -> Any:
    async def page() -> bytes:
        return b""

    function = page if isinstance(client, zkv.AsyncClient) else lambda: b""
    return client.table("default").memoize(ttl_s=1, name="page")(function)


@pytest.fixture(scope="module")
def other(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Any]:
    with zkv.start_local(tmp_path_factory.mktemp("other")) as client:
        yield client
        assert ([table.name for table in client.shard_map().tables], list(client.scan())) == (["default"], [])


@pytest.mark.parametrize("name", JOINS)
def test_blocking_handle(zkv_cluster: Cluster, other: zkv.Client, name: str) -> None:
    with zkv.LazyClient(zkv_cluster.address, timeout_s=30) as owner, zkv.LazyClient(zkv_cluster.address) as same:
        for _ in ("unconnected", "connected"):
            with other.transaction() as txn, pytest.raises(zkv.InvalidRequest, match="another cluster"):
                JOINS[name](owner, txn)
        owner.close()
        for _ in ("unconnected", "connected"):
            with same.transaction(timeout_s=30) as txn:
                JOINS[name](owner, txn)
            assert txn.may_have_effect


@pytest.mark.parametrize("name", JOINS)
def test_asyncio_handle(zkv_cluster: Cluster, other: Any, name: str) -> None:
    async def commit(owner: zkv.AsyncClient, client: zkv.AsyncClient) -> bool:
        async with client.transaction(timeout_s=30) as txn:
            if inspect.isawaitable(result := JOINS[name](owner, txn)):
                await result
        return txn.may_have_effect

    async def test() -> None:
        owner, same, foreign = [zkv.AsyncLazyClient(one.address) for one in (zkv_cluster, zkv_cluster, other)]
        async with owner, same, foreign:
            for _ in ("unconnected", "connected"):
                with pytest.raises(zkv.InvalidRequest, match="another cluster"):
                    await commit(owner, foreign)
            await owner.close()
            assert await commit(owner, same)
            assert await commit(owner, same)

    asyncio.run(test())


def test_job_and_function_of_the_other_kind_of_client(zkv_cluster: Cluster, other: zkv.Client) -> None:
    page = memoized(zkv.AsyncLazyClient(zkv_cluster.address))
    with zkv.connect(zkv_cluster.address, timeout_s=30) as owner, zkv.connect(zkv_cluster.address) as same:
        queue = owner.queue("foreign-job")
        queue.put(1)
        for join in (queue.claim().ack, page.within):
            with pytest.raises(zkv.InvalidRequest, match="another cluster"):
                other.transact(join)
            same.transact(join, timeout_s=30)
        assert queue.counts() == (0, 0, 0, 0)
