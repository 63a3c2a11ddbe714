"""A database gets its table and first key after another gateway has found no table. A later key is in database 0."""

import pytest

import zkv
from tests.gateway.redis.direct_client import Connection
from zkv.gateway.redis.cluster.cluster_rows import ClusterRows
from zkv.gateway.redis.cluster.table_drops import TableDrops
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisService
from zkv.gateway.service import Listener
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def cluster():
    with Cluster(nodes=1) as running:
        yield running


@pytest.fixture
def gateways(cluster, loop):
    """A client of each of two gateways, and a client of the cluster."""

    async def start():
        clients = [await zkv.connect_async(*cluster.addresses(), timeout_s=30) for _ in range(2)]
        services = [RedisService(client, [Listener("127.0.0.1", 0)]) for client in clients]
        for service in services:
            await service.start()
        return clients, services, [Connection(service) for service in services]

    clients, services, connections = loop.run_until_complete(start())
    loop.run_until_complete(connections[1]("SET", "later", "old"))
    yield *connections, clients[0]
    for ending in (*[service.stop() for service in services], *[client.close() for client in clients]):
        loop.run_until_complete(ending)


def write_before(monkeypatch, owner, name, writer, database):
    """Write both keys before the next call of a method."""
    method = getattr(owner, name)

    async def late(*arguments, **options):
        monkeypatch.setattr(owner, name, method)
        commands = [("SELECT", database), ("SET", "first", "new"), ("SELECT", 0), ("SET", "later", "new")]
        assert await writer.pipeline(*commands) == [b"OK"] * 4
        return await method(*arguments, **options)

    monkeypatch.setattr(owner, name, late)


def reads(database):
    return ("MULTI",), ("SELECT", database), ("GET", "first"), ("SELECT", 0), ("GET", "later"), ("EXEC",)


async def both(client, database):
    return (await client.pipeline(*reads(database)))[-1][1::2]


async def databases(client):
    return {int(one.name[6:]) for one in (await client.shard_map()).tables if one.name[6:].isdigit()}


@pytest.mark.rule(41, cases=["alone"])
@pytest.mark.parametrize(
    ("database", "commands"),
    [
        (1, [("FLUSHALL",)]),
        (2, [("MULTI",), ("FLUSHALL",), ("SET", "next", 1), ("EXEC",)]),
        (3, [("EVAL", "return redis.call('FLUSHALL')", 0)]),
        (4, [("MULTI",), ("SELECT", 4), ("FLUSHDB",), ("SELECT", 0), ("FLUSHDB",), ("EXEC",)]),
    ],
    ids=["alone", "transaction", "script", "single databases"],
)
def test_a_flush_deletes_the_first_key_with_the_later_one(gateways, loop, monkeypatch, database, commands):
    one, other, client = gateways
    write_before(monkeypatch, ClusterRows, "_commit", other, database)

    async def run():
        assert "zkv" not in str(await one.pipeline(*commands))
        assert await both(other, database) == [None, None]
        assert max(await databases(client) - {16}) == database

    loop.run_until_complete(run())


def test_a_flush_that_drops_tables_does_so_too_and_the_next_one_drops_none(gateways, loop, monkeypatch):
    one, other, client = gateways

    async def run():
        with monkeypatch.context() as patch:
            patch.setattr(limits, "FLUSH_ROWS_MAX", 0)
            write_before(patch, TableDrops, "_drop_all", other, 5)
            assert await one("FLUSHALL") == b"OK"
        assert await both(other, 5) == [None, None]
        monkeypatch.setattr(TableDrops, "drop", None)
        assert await one.pipeline(("SET", "later", 1), ("FLUSHALL",), ("GET", "later")) == [b"OK", b"OK", None]
        assert max(await databases(client) - {16}) == 5

    loop.run_until_complete(run())


def test_a_snapshot_has_the_first_key_with_the_later_one(gateways, loop, monkeypatch):
    one, other, _ = gateways
    monkeypatch.setattr(limits, "READ_CONFLICTS_MAX", 0)
    write_before(monkeypatch, ClusterRows, "load", other, 6)
    assert loop.run_until_complete(both(one, 6)) == [b"new", b"new"]


@pytest.mark.parametrize("table", ["redis-7", "gateway-settings"])
def test_a_flush_is_one_transaction_after_a_user_has_dropped_a_table(gateways, loop, monkeypatch, table):
    one, other, client = gateways
    monkeypatch.setattr(TableDrops, "drop", None)

    async def run():
        assert await other.pipeline(("SELECT", 7), ("SET", "first", 1), ("SELECT", 0)) == [b"OK"] * 3
        await client.drop_table(table)
        assert await one("FLUSHALL") == b"OK"
        assert await both(other, 7) == [None, None]
        assert max(await databases(client) - {16}) == 7

    loop.run_until_complete(run())
