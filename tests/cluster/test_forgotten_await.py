"""A transaction of the asyncio client does not commit without a write whose `await` was forgotten."""

import asyncio
import inspect
from collections.abc import Callable, Coroutine, Iterator
from typing import Any
from unittest.mock import create_autospec

import pytest

import zkv
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

Run = Callable[[Callable[[zkv.AsyncClient], Coroutine[Any, Any, None]]], None]


@pytest.fixture(scope="module")
def run(zkv_cluster: Cluster) -> Iterator[Run]:
    async def connect() -> zkv.AsyncClient:
        return await zkv.connect_async(zkv_cluster.address, timeout_s=30)

    with asyncio.Runner() as runner:
        client = runner.run(connect())
        yield lambda test: runner.run(test(client))
        runner.run(client.close())


@pytest.mark.parametrize("end", ["block", "commit", "transact"])
@pytest.mark.parametrize("name", ["job.ack", "queue.put"])
def test_queue_call_without_await_fails_the_commit(run: Run, name: str, end: str) -> None:
    async def test(client: zkv.AsyncClient) -> None:
        key = f"forgotten-{name}-{end}"
        queue = client.queue(key)
        await queue.put(1)
        job = await queue.claim()
        forgotten = []

        async def work(txn: zkv.AsyncTransaction) -> None:
            txn.put(key, "paid")
            forgotten.append(job.ack(txn) if name == "job.ack" else queue.put(2, txn=txn))

        async def commit() -> None:
            if end == "transact":
                await client.transact(work)
                return
            async with client.transaction() as txn:
                await work(txn)
                if end == "commit":
                    await txn.commit()

        with pytest.raises(zkv.InvalidRequest, match=f"`{name}` was not awaited") as caught:
            await commit()
        (call,) = forgotten
        call.close()
        assert (caught.value.effect, await client.get(key), await queue.counts()) == ("none", None, (0, 0, 1, 0))

    run(test)


def test_calls_that_have_ended_do_not_fail_the_commit(run: Run) -> None:
    async def test(client: zkv.AsyncClient) -> None:
        queue = client.queue("awaited")
        async with client.transaction() as txn:
            await asyncio.gather(queue.put(1, txn=txn), asyncio.create_task(queue.put(2, txn=txn)))
            with pytest.raises(zkv.CodecError):
                await queue.put({3}, txn=txn)
        assert await queue.counts() == (2, 0, 0, 0)

    run(test)


def test_write_of_a_document_without_await_fails_the_commit(run: Run) -> None:
    async def test(client: zkv.AsyncClient) -> None:
        shop = client.documents("forgotten")
        await shop.orders.insert_one({"_id": 1})
        forgotten = []

        async def work(shop: zkv.AsyncDatabase) -> None:
            await shop.orders.insert_one({"_id": 2})
            forgotten.append(shop.orders.delete_one({"_id": 1}))

        with pytest.raises(zkv.InvalidRequest, match=r"`collection\.delete_one` was not awaited"):
            await shop.transact(work)
        (call,) = forgotten
        call.close()
        assert await shop.orders.find().to_list() == [{"_id": 1}]

    run(test)


def test_mock_of_a_job_is_still_awaited() -> None:
    call = create_autospec(zkv.AsyncJob, instance=True).ack()
    assert inspect.iscoroutine(call)
    call.close()
