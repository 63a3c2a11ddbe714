"""A flush that drops tables deletes only the keys of its databases, and each of them once (rules 38 and 43).

The gateway runs in this process, so that a test can act between its steps.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator

import pytest

import zkv
from tests.gateway.redis.direct_client import Connection
from zkv.client.aio import AsyncClient
from zkv.core.client.transactions.commits import Commits
from zkv.gateway.redis.cluster.table_drops import TableDrops
from zkv.gateway.redis.model.rows import metadata_key
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisService
from zkv.gateway.service import Listener
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

WAIT_S = 60
MANY_KEYS = [word for number in range(limits.FLUSH_ROWS_MAX + 1) for word in (f"key{number}", "v")]


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=3) as running:
        yield running


def with_gateway(cluster: Cluster, replicas: int, scenario: Callable[[Connection, AsyncClient], Awaitable[None]]):
    """Run the scenario on new tables for the databases 0 and 1. The older table commits their transactions."""

    async def run():
        async with asyncio.timeout(WAIT_S), await zkv.connect_async(*cluster.addresses(), timeout_s=30) as client:
            for table in ("redis-0", "redis-1"):
                if table in await client.tables():
                    await client.drop_table(table)
                await client.create_table(table, "range", delimiter=b"/", replicas=replicas)
            service = RedisService(client, [Listener("127.0.0.1", 0)])
            await service.start()
            try:
                await scenario(Connection(service), client)
            finally:
                await service.stop()

    try:
        asyncio.run(run())
    finally:
        cluster.start(*[name for name in cluster.names if name not in cluster.running()])


async def answered(redis: Connection, *words: object) -> object:
    """The first reply to a command that is no error of an outage."""
    while str(reply := await redis(*words)).startswith(("LOADING", "UNKNOWN")):
        pass
    return reply


async def assert_only_the_moved_key_is_left(redis: Connection) -> None:
    assert await answered(redis, "DBSIZE") == 0
    await redis("SELECT", 1)
    assert await answered(redis, "GET", "order") == b"paid"


def test_moved_key_survives_a_flush_right_after_the_leader_is_killed(cluster):
    async def scenario(redis, client):
        assert await redis("MSET", "order", "paid", *MANY_KEYS) == b"OK"
        node, shard_map = cluster.leader_of(metadata_key(b"order"), "redis-0"), await client.shard_map()
        (target,) = [table.table for table in shard_map.tables if table.name == "redis-1"]
        await client.transfer_leadership(next(info.shard for info in shard_map.shards if info.table == target), node)
        assert await redis("MOVE", "order", 1) == 1
        cluster.kill(node)
        assert await answered(redis, "FLUSHDB") == b"OK"
        await assert_only_the_moved_key_is_left(redis)

    with_gateway(cluster, 3, scenario)


@pytest.mark.interpreted
def test_flush_waits_for_the_node_of_a_moved_key(cluster, monkeypatch):
    send = Commits._send

    async def scenario(redis, client):
        assert await redis("MSET", "order", "paid", *MANY_KEYS) == b"OK"
        node = cluster.leader_of(metadata_key(b"order"), "redis-1")
        assert node != cluster.leader_of(metadata_key(b"order"), "redis-0")

        def pause_before_the_commit(commits, part, now_ms):
            if part.participants:
                monkeypatch.setattr(Commits, "_send", send)
                cluster.pause(node)  # a kill waits for the process, which can outlast the time-out of the command
            send(commits, part, now_ms)

        monkeypatch.setattr(Commits, "_send", pause_before_the_commit)
        assert await redis("MOVE", "order", 1) == 1
        cluster.kill(node)
        for _ in range(2):  # together longer than any time-out of a node for a drop
            assert str(await redis("FLUSHDB")).startswith("UNKNOWN")
        assert str(await redis("SET", "later", "v")).startswith("LOADING"), "the flush would delete it"
        assert await redis("GET", "key0") == b"v"
        cluster.start(node)
        while "redis-0" in await client.tables():  # the flush ends without a further command
            await answered(redis, "GET", "key0")
        await assert_only_the_moved_key_is_left(redis)

    with_gateway(cluster, 1, scenario)


def test_paused_gateway_does_not_repeat_a_flush_that_another_has_finished(cluster, monkeypatch):
    monkeypatch.setattr(limits, "FLUSH_CLAIM_S", 0.05)

    async def scenario(redis, client):
        paused = TableDrops(client)
        drop_all = paused._drop_all

        async def after_pause(tables):
            while await answered(redis, "GET", "old") is not None:  # until the gateway of `redis` has finished it
                pass
            assert await answered(redis, "SET", "new", "v") == b"OK"
            await drop_all(tables)

        assert await redis("SET", "old", "v") == b"OK"
        monkeypatch.setattr(paused, "_drop_all", after_pause)
        with pytest.raises(zkv.Unavailable, match="another gateway finishes the flush"):
            await paused.drop([0, 1])
        assert await redis("GET", "new") == b"v"

    with_gateway(cluster, 3, scenario)
