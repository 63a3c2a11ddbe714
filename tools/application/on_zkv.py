"""The application on three nodes of zkv with default settings, through the asyncio client."""

import inspect
import time
from contextlib import AsyncExitStack, ExitStack
from typing import Any, ClassVar, Final
from unittest.mock import patch

import zkv
from tools.application.driver import CALLER_LOADS, STORED, TTL_S, WORKER_LOADS, CollectionDriver, order_of
from tools.application.jobs import job_of, run_job
from tools.application.store import Statistics, Store
from zkv.core.client.transactions.commits import Commits
from zkv.testing import Cluster

_GATHER_S: Final = 10


class Nodes(Store):
    """A coordinator and three nodes."""

    def __init__(self, stack: ExitStack) -> None:
        self.cluster = cluster = stack.enter_context(Cluster())
        self._client = stack.enter_context(cluster.client(timeout_s=30))
        self.address = cluster.address
        self.pids = [cluster.pid(name) for name in cluster.names]
        self._of_clients: Statistics = {}
        if inspect.isfunction(Commits._number):  # a compiled method cannot be replaced
            self._count_two_phases(stack)

    def _count_two_phases(self, stack: ExitStack) -> None:
        """Count the commits of this process that get sequence numbers for several shards."""
        number, self._of_clients["two_phases"] = Commits._number, 0

        def counting(*arguments: Any) -> bool:
            has_begun = number(*arguments)
            self._of_clients["two_phases"] += has_begun
            return has_begun

        stack.enter_context(patch.object(Commits, "_number", counting))

    def settle(self) -> None:
        """Write until the leaders have gathered on one node, as they do under load on a small machine."""
        end_s = time.monotonic() + _GATHER_S
        while time.monotonic() < end_s and self._leading_nodes() > 1:
            for _ in range(50):
                self._client.mput({f"key{number}": "" for number in range(64)})

    def _leading_nodes(self) -> int:
        nodes = self._statuses()
        return sum(any(replica["role"] == "leader" for replica in node["shards"].values()) for node in nodes)

    def counters(self) -> Statistics:
        """The replies that leave a node together count as one round trip."""
        nodes, committed = self._statuses(), dict[str, int]()
        for node in nodes:
            for shard, replica in node["shards"].items():
                committed[shard] = max(committed.get(shard, 0), replica["committed"])
        return self._of_clients | {
            "round_trips": sum(node["answered"] for node in nodes),
            "entries": sum(committed.values()),
            "flushes": sum(node["flushes"] for node in nodes),
        }

    def _statuses(self) -> list[Any]:
        statuses = [status for name, status in self._client.status().items() if name.startswith("node")]
        assert all(statuses), "a node has not sent its status"
        return statuses


class Tables(CollectionDriver):
    """zkv with documents, jobs and the cache in three tables."""

    store = Nodes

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
