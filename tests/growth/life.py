"""Fills a cluster to given sizes, and counts the work of each step of its life."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import closing
from functools import partial
from typing import Any, NamedTuple

import pytest

from tests.growth.cluster import CountedCluster, pass_time
from tests.growth.meters import MEMORY
from zkv.core.client import admin
from zkv.lab.sim.gateways.program import Program

_VALUE = b"v" * 200
_MONTH_S = 30 * 86_400
_REPEATS = 12
_TABLES = ("plain", "expiring", "limited")
# These bounds are lowered as the data is, so that even the small cluster reaches them.
_LIMITS = {
    "zkv.limits.LOG_CACHE_BYTES_PER_NODE_MAX": 20_000,
    "zkv.limits.SESSION_IDLE_MS": 20_000,
    "zkv.limits.CLIENT_ID_MS": 5_000,
    "zkv.limits.SESSIONS_KEPT_FOR_OLD_IDS_MS": 0,  # a simulated node takes each id below a floor for an old one
    "zkv.limits.SMALL_SHARD_SAMPLES": -1,
    "zkv.gateway.redis.protocol.limits.COUNTED_ROWS_MAX": 100,
    "zkv.gateway.redis.protocol.limits.SWEEP_INTERVAL_S": 5,
    "zkv.gateway.redis.protocol.limits.SWEEP_QUIET_BYTES_PER_S": 100,
}


class Sizes(NamedTuple):
    """What a cluster stores or has served before the steps. `rows` are in two tables, in Redis and in a collection."""

    rows: int = 500
    shards: int = 4
    tables: int = 3
    rows_with_ttl: int = 500
    closed_clients: int = 15
    finished_jobs: int = 40


def measure(sizes: Sizes) -> dict[str, Counter[str]]:
    """Return the counts of each step, by its name."""
    with pytest.MonkeyPatch.context() as patch:
        for name, value in _LIMITS.items():
            patch.setattr(name, value, raising=False)  # so that earlier releases can be measured
        with closing(CountedCluster()) as cluster:
            life = _Life(cluster)
            cluster.run(life.fill(sizes))
            counts = {
                name: _least([cluster.run(operation(_key(number))) for number in range(_REPEATS)])
                for name, operation in life.operations().items()
            }
            cluster.run(pass_time(15))
            for name, step in life.events().items():
                counts[name] = cluster.run(step())
                counts[name][MEMORY] = cluster.memory()
            return counts


def _least(runs: list[Counter[str]]) -> Counter[str]:
    """Return the minimum of each count, which leaves out the background work that coincides with some runs."""
    return Counter({name: min([run[name] for run in runs]) for name in set().union(*runs)})


async def _repeat(operation: Callable[[str], Awaitable[object]], numbers: range) -> None:
    for number in numbers:
        await operation(_key(number))


def _key(number: int) -> str:
    return f"key{number:06}"


def _batches(count: int) -> list[list[str]]:
    return [[_key(number) for number in range(start, start + 100)] for start in range(0, count, 100)]


class _Life:
    def __init__(self, cluster: CountedCluster) -> None:
        self._cluster = cluster
        self._client = cluster.client

    async def fill(self, sizes: Sizes) -> None:
        client = self._client
        self._connection = await self._cluster.driver.redis(0)
        self._session = await self._cluster.driver.mongo(0, is_hasty=False)
        self._queue = client.queue("jobs")
        await client.ask(admin.change_settings(balance=False))
        await client.ask(admin.set_merge_size(0))
        await client.create_table("sharded", shards=sizes.shards)
        for table in (*_TABLES, *[f"table{number}" for number in range(sizes.tables)]):
            await client.create_table(table, "range")
            await client.put("first", _VALUE, table=table)
        await client.ask(admin.set_quota(["limited"], 2**30, None))
        await self._write_all_shards()
        for keys in _batches(sizes.rows):
            await client.mput(dict.fromkeys(keys, _VALUE), table="plain")
            await client.mput(dict.fromkeys(keys, _VALUE), table="limited")
            await self._redis("MSET", *[word for key in keys for word in (key, _VALUE)])
            await self._insert(*keys)
        for keys in _batches(sizes.rows_with_ttl):
            await asyncio.gather(*[client.put(key, _VALUE, table="expiring", ttl_s=_MONTH_S) for key in keys])
        await _repeat(self._use_new_client, range(sizes.closed_clients))
        await _repeat(self._finish_job, range(sizes.finished_jobs))
        await self._redis("DBSIZE")
        await self._lead_on("node1")
        await self._use_tables()

    def events(self) -> dict[str, Callable[[], Any]]:
        """The steps that include the background work which they cause."""
        return {
            "idle minute": partial(pass_time, 60),
            "few writes": self._use_tables,
            "change of leader": self._change_leader,
            "absence of a node": self._miss_writes,
            "restart": self._restart,
        }

    def operations(self) -> dict[str, Callable[[str], Awaitable[object]]]:
        """The basic operations, each as a function of a key."""
        client = self._client
        return {
            "get": partial(client.get, table="plain"),
            "put": lambda key: client.put(key, _VALUE, table="plain"),
            "put in a hash table": lambda _: client.put("key", _VALUE, table="sharded"),
            "put with a TTL": lambda key: client.put(key, _VALUE, table="expiring", ttl_s=_MONTH_S),
            "put with a quota": lambda key: client.put(key, _VALUE, table="limited"),
            "scan": self._scan,
            "transaction": self._transact,
            "delete": partial(client.delete, table="plain"),
            "job": self._finish_job,
            "GET": partial(self._redis, "GET"),
            "SET": lambda key: self._redis("SET", key, _VALUE),
            "LPUSH": partial(self._redis, "LPUSH", "list"),
            "SCAN": lambda _: self._redis("SCAN", "0"),
            "DBSIZE": lambda _: self._redis("DBSIZE"),
            "insert a document": lambda key: self._insert(f"new {key}"),
            "find a document": lambda key: self._session.command({"find": "people", "filter": {"_id": key}}),
            "new client": self._use_new_client,
        }

    async def _redis(self, *words: str | bytes) -> None:
        (reply,) = await self._connection.send([words], 30)
        assert type(reply) in (str, int, list), reply

    async def _insert(self, *keys: str) -> None:
        documents = [{"_id": key, "value": _VALUE} for key in keys]
        assert (await self._session.command({"insert": "people", "documents": documents}))["n"] == len(keys)

    async def _scan(self, key: str) -> None:
        assert len([row async for row in self._client.scan(start=key, limit=10, table="plain")]) == 10

    async def _transact(self, key: str) -> None:
        async with self._client.transaction() as transaction:
            transaction.put(key, await transaction.get(key, table="limited"), table="plain")

    async def _finish_job(self, key: str) -> None:
        await self._queue.put(key)
        await (await self._queue.claim(timeout_s=30)).ack()

    async def _use_new_client(self, key: str) -> None:
        program = Program(self._cluster.new_client(f"client {self._cluster.world.now_us}"), pytest.fail)

        async def write() -> None:
            await asyncio.gather(*[program.client.put("first", key, table=table) for table in _TABLES])

        task = program.loop.create_task(write())
        while not task.done():
            await pass_time(0.002)
        task.result()
        program.kill()
        self._cluster.clients.remove(program.name)

    async def _write_all_shards(self) -> None:
        await self._client.mput({_key(number): b"" for number in range(200)}, table="sharded")

    async def _use_tables(self) -> None:
        """Write a row of each large table, let one expire, and leave time for the background work."""
        for table in _TABLES:
            await self._client.put("first", _VALUE, table=table, timeout_s=30)
            await self._client.put("brief", _VALUE, table=table, ttl_s=1)
        await self._redis("SET", "first", _VALUE)
        await self._redis("DBSIZE")
        await pass_time(10)

    async def _lead_on(self, node: str) -> None:
        shards = (await self._client.shard_map()).shards
        await asyncio.gather(
            *[self._client.ask(admin.transfer_leadership(one.shard, node), timeout_s=60) for one in shards]
        )

    async def _change_leader(self) -> None:
        await self._lead_on("node2")
        await self._use_tables()

    async def _miss_writes(self) -> None:
        """Let a follower miss more writes than its leader keeps in memory."""
        node = self._cluster.nodes[2]
        node.machine.data_dir.engine.flush()  # as in `_restart`
        node.kill()
        await _repeat(lambda _: self._client.put("first", _VALUE * 10, table="plain"), range(30))
        await pass_time(3)
        node.start()
        await self._use_tables()

    async def _restart(self) -> None:
        """Kill and start all processes. The engines are flushed, so the time of the last checkpoint has no effect."""
        cluster = self._cluster
        for server in cluster.servers():
            server.machine.data_dir.engine.flush()
        for process in (*cluster.servers(), *cluster.gateways):
            process.kill()
            process.start()
        await pass_time(5)
        self._connection = await cluster.driver.redis(0)
        await self._use_tables()
