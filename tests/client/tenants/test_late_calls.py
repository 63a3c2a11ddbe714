"""A coroutine of zkv, and the result of `within`, keep the tenant of their call."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

import zkv
from zkv.client.tenants.context import tenant_if_set


async def _made_in_a_and_awaited_in_b(app: zkv.App, make: Callable[[], Awaitable[Any]]) -> Any:
    with app.tenant("a"):
        made = make()
    with app.tenant("b"):
        return await made


def test_a_late_enqueue_keeps_the_tenant_of_its_call(app: zkv.App) -> None:
    @app.task(per_tenant=True)
    def send() -> None: ...

    async def main() -> None:
        job = await _made_in_a_and_awaited_in_b(app, send.aio.enqueue)
        assert (await job.status()).state == "queued"
        with app.tenant("a"):
            made = send.aio.enqueue()
        await made
        await app.aio.client.close()

    asyncio.run(main())
    assert [job.tenant for job in app.jobs(all_tenants=True)] == ["a", "a"]


def test_a_task_in_a_transaction_keeps_the_tenant_of_within(app: zkv.App) -> None:
    @app.task(per_tenant=True, unique="waiting")
    def send() -> None: ...

    def queue(txn: zkv.Transaction) -> None:
        with app.tenant("a"):
            joined = send.within(txn)
        with app.tenant("b"):
            job = joined.using(id="x").enqueue()
            assert (job.status().state, joined.job("x").status().state) == ("queued", "queued")

    async def queue_async(txn: zkv.AsyncTransaction) -> None:
        await _made_in_a_and_awaited_in_b(app, lambda: send.within(txn).enqueue())

    async def main() -> None:
        await app.aio.transact(queue_async)
        await app.aio.client.close()

    app.transact(queue)
    asyncio.run(main())
    assert [job.tenant for job in app.jobs(all_tenants=True)] == ["a", "a"]


def test_a_late_transaction_keeps_the_tenants_of_its_call(app: zkv.App) -> None:
    other = zkv.App("other")

    async def names(_: object) -> list[str | None]:
        return [found and found.name for found in map(tenant_if_set, ("billing", "other"))]

    async def main() -> None:
        for owner in app.aio, app.aio.client, app.aio.client.documents("billing"):
            with other.tenant("x"), app.tenant("a"):
                both = owner.transact(names)
            with app.tenant(None):
                neither = owner.transact(names)
            with app.tenant("b"):
                assert (await both, await neither, await names(None)) == (["a", "x"], [None, None], ["b", None])
        await app.aio.client.close()

    asyncio.run(main())


def test_calls_that_run_as_tasks_keep_their_tenant_after_the_block(app: zkv.App) -> None:
    aio, has_ended = app.aio, asyncio.Event()
    notes, begun = aio.collection("notes", per_tenant=True), asyncio.Barrier(3)

    async def after_the_block() -> None:
        await begun.wait()
        await has_ended.wait()

    async def write(txn: zkv.AsyncTransaction) -> None:
        if not has_ended.is_set():
            await after_the_block()
        await notes.within(txn).insert_one({"by": "transact"})

    @aio.memoize(ttl_s=60, per_tenant=True, name="cached")
    async def cached() -> None:
        await after_the_block()
        await notes.insert_one({"by": "memoize"})

    async def main() -> None:
        with app.tenant("a"):
            calls = aio.transact(write, timeout_s=30), cached(), notes.insert_one({"by": "insert"})
            tasks = asyncio.gather(*calls)
            await begun.wait()
        has_ended.set()
        await tasks
        with app.tenant("a"):
            assert sorted(await notes.distinct("by")) == ["insert", "memoize", "transact"]
        await aio.client.close()

    asyncio.run(main())
