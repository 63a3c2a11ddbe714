"""The application on three nodes of zkv with default settings, through the asyncio client."""

from contextlib import AsyncExitStack
from typing import ClassVar

import zkv
from tools.application.driver import CALLER_LOADS, STORED, TTL_S, WORKER_LOADS, CollectionDriver, order_of
from tools.application.jobs import job_of, run_job


class Tables(CollectionDriver):
    """zkv with documents, jobs and the cache in three tables."""

    store = "zkv"

    async def open(self, stack: AsyncExitStack) -> None:
        await self._use(await stack.enter_async_context(await zkv.connect_async(self.address, timeout_s=30)))

    async def _use(self, client: zkv.AsyncClient) -> None:
        await client.create_table("cache", if_not_exists=True)
        self._owner: zkv.AsyncClient | zkv.AsyncApp = client
        self.orders, self._queue = client.documents("shop")[self.name], client.queue(self.name)
        self._cached = client.table("cache", codec="text").memoize(ttl_s=TTL_S, name=self.name)(self.render)

    async def enqueue(self, number: int, txn: zkv.AsyncTransaction | None = None) -> None:
        await self._queue.put(job_of(number), txn=txn)

    async def order(self, number: int) -> None:
        async def place(txn: zkv.AsyncTransaction) -> None:
            await self.orders.within(txn).insert_one(order_of(STORED + number))
            await self.enqueue(number, txn)
            self._cached.within(txn).invalidate(number)

        await self._owner.transact(place)

    async def cached(self, user: int) -> str:
        return await self._cached(user)

    async def jobs(self) -> int:
        return sum(await self._queue.counts())

    def worker(self, slots: int) -> list[str]:
        options = f"--queue {self.name} --address {self.address} --concurrency {slots}"
        return f"-m zkv worker {run_job.__module__}:run_job {options}".split()


class App(Tables):
    """zkv with an app, which has a collection, a queue and cached results."""

    loads: ClassVar[tuple[str, ...]] = CALLER_LOADS

    async def _use(self, client: zkv.AsyncClient) -> None:
        self._owner = app = client.app(self.name)
        self.orders, self._queue = app.collection("orders"), app.queue("jobs")
        self._cached = app.memoize(ttl_s=TTL_S, name="page")(self.render)


class Tasks(App):
    """zkv with an app whose jobs are those of a task."""

    loads = ("enqueue", "order", *WORKER_LOADS)

    async def _use(self, client: zkv.AsyncClient) -> None:
        await super()._use(client)
        assert isinstance(self._owner, zkv.AsyncApp)
        self._task, self._queue = self._owner.task(run_job), self._owner.queue("tasks:default")

    async def enqueue(self, number: int, txn: zkv.AsyncTransaction | None = None) -> None:
        task = self._task if txn is None else self._task.within(txn)
        await task.enqueue(job_of(number))

    def worker(self, slots: int) -> list[str]:
        return f"-m zkv worker tools.application.task_worker --concurrency {slots}".split()
