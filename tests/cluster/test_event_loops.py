"""One app in the event loops of several threads. Their debug mode fails a call that touches another loop."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest

import zkv

pytestmark = [pytest.mark.cluster, pytest.mark.usefixtures("zkv_client")]


def test_loops_share_documents_results_locks_and_queues() -> None:
    app = zkv.AsyncApp("loops", timeout_s=30, cache=1 << 20)
    pages, visits = app.collection("pages"), app.queue("visits")
    app.blocking.collection("pages").insert_one({"_id": 1, "views": 0})

    @app.memoize(ttl_s=600, name="square")
    async def square(number: int) -> int:
        return number * number

    async def visit() -> None:
        async with app.client, asyncio.timeout(120):
            for number in range(10):
                await asyncio.gather(*(pages.update_one({"_id": 1}, {"$inc": {"views": 1}}) for _ in range(2)))
                assert await square(number) == number * number
            async with app.client.lock("visits", wait_s=60):
                await visits.put(1)

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(lambda _: asyncio.run(visit(), debug=True), range(4)))
    with app.blocking.client:
        assert app.blocking.collection("pages").find_one() == {"_id": 1, "views": 80}
        assert app.blocking.queue("visits").counts().ready == 4


def test_job_that_another_loop_extends_is_still_renewed_by_its_own() -> None:
    client = zkv.AsyncLazyClient(timeout_s=30)

    async def extend(job: zkv.AsyncJob[int]) -> None:
        async with client:
            await job.extend(60)

    async def work() -> None:
        async with client:
            await client.queue("long").put(1)
            async with await client.queue("long").claim(timeout_s=30) as job:
                await asyncio.to_thread(asyncio.run, extend(job))
                assert [(task.get_loop(), task.done()) for task in job._renewals] == [
                    (asyncio.get_running_loop(), False)
                ]

    asyncio.run(work(), debug=True)
