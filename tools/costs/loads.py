"""The loads whose costs are stored. Each sends one round of requests and checks the replies.

Gets repeat their keys: the first read of a row costs more if the engine has flushed it. Each find is for another
document, because the gateway has a read cache. The gateway's count for a script includes the Python code of its worker.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

import bson

from tools.costs.cluster import NODES, Cluster, Connection
from tools.costs.counter import uncounted
from zkv.client.aio import AsyncClient
from zkv.core.client import admin
from zkv.gateway.mongo.frames import HEADER, OP_MSG

VALUE: Final = b"v" * 100
_SPLITS: Final = [b"1000/", b"2000/", b"3000/"]  # a Redis key begins with its slot, in hexadecimal
_PREFIXES: Final = (b"0", b"1", b"2", b"3")
_RATE_LIMIT: Final = b"""
local tenth = redis.call('LINDEX', KEYS[1], 9)
if tenth and ARGV[1] - tenth < 10 then return redis.error_reply('more than one hit in a round') end
redis.call('LPUSH', KEYS[1], ARGV[1])
redis.call('LTRIM', KEYS[1], 0, 9)
redis.call('EXPIRE', KEYS[1], 3600)
return 1
"""

Load = Callable[[int], Awaitable[object]]  # gets the number of the round


async def gather_leaders(client: AsyncClient) -> None:
    """Let one node lead all shards, as the coordinator does under load on one machine."""
    for info in (await client.shard_map()).shards:
        await client.ask(admin.transfer_leadership(info.shard, NODES["leader"]))


async def prepare(cluster: Cluster, client: AsyncClient) -> dict[str, Load]:
    """Create the tables, and return the loads."""
    await client.ask(admin.change_settings(balance=False))
    await client.create_table("plain", shards=1)
    await client.create_table("four", "range", splits=_PREFIXES[1:])
    for table, splits in (("redis-0", []), ("redis-1", []), ("redis-2", _SPLITS)):
        await client.create_table(table, "range", delimiter=b"/", splits=splits)
    plain, with_ttl, sharded = [await redis_database(cluster, number) for number in range(3)]
    by_shard = await redis_database(cluster, 2, by_shard=True)
    mongo = await cluster.connect("mongo")
    await _insert(mongo, -1)
    await client.mput({key_of(number): VALUE for number in range(64)}, table="plain")
    await gather_leaders(client)

    def put(number: int) -> Awaitable[object]:
        return client.put(key_of(number), VALUE, table="plain")

    async def get(number: int) -> None:
        assert await client.get(key_of(number), table="plain") == VALUE

    return {
        "put": put,
        "get": lambda _: get(0),
        "64 outstanding puts": lambda _: asyncio.gather(*map(put, range(64))),
        "64 outstanding gets": lambda _: asyncio.gather(*map(get, range(64))),
        "transaction in one shard": partial(_transact, client, (b"0a", b"0b")),
        "transaction in two shards": partial(_transact, client, (b"1a", b"2b")),
        "SET": lambda number: send_redis(plain, (b"SET", key_of(number), VALUE)),
        "SET with a TTL": lambda number: send_redis(with_ttl, (b"SET", key_of(number), VALUE, b"EX", b"3600")),
        "LPUSH": lambda _: send_redis(plain, (b"LPUSH", b"list", VALUE)),
        "16 pipelined SETs, four shards": partial(_pipeline, sharded),
        "16 pipelined SETs, by shard": partial(_pipeline, by_shard),
        "SCAN": lambda _: _scan(sharded),
        "insert a document": partial(_insert, mongo),
        "find a document": partial(_find, mongo),
        "a script": lambda number: send_redis(plain, (b"EVAL", _RATE_LIMIT, b"1", b"hits", b"%d" % number)),
    }


def key_of(number: int) -> bytes:
    """The key with this number."""
    return b"key:%012d" % number


async def _transact(client: AsyncClient, prefixes: tuple[bytes, ...], number: int) -> None:
    """Commit two puts."""
    async with client.transaction() as transaction:
        for prefix in prefixes:
            transaction.put(prefix + key_of(number), VALUE, table="four")


async def redis_database(cluster: Cluster, number: int, *, by_shard: bool = False) -> Connection:
    """Open a connection that has selected this database, and has written a key."""
    connection = await cluster.connect("redis", by_shard=by_shard)
    await send_redis(connection, (b"SELECT", b"%d" % number))
    await send_redis(connection, (b"SET", b"first", VALUE))
    return connection


async def send_redis(connection: Connection, *commands: tuple[bytes, ...]) -> None:
    """Send commands whose reply is OK or a number."""
    reader, writer = connection
    encoded = [[b"*%d\r\n" % len(words), *(b"$%d\r\n%b\r\n" % (len(one), one) for one in words)] for words in commands]
    writer.write(b"".join(map(b"".join, encoded)))
    for _ in commands:
        reply = await reader.readline()
        assert reply.startswith((b"+OK", b":")), reply


async def _pipeline(connection: Connection, number: int) -> None:
    await send_redis(connection, *[(b"SET", key_of(number * 16 + place), VALUE) for place in range(16)])


async def _scan(connection: Connection) -> None:
    """Make one call in the middle of a pass over the keys of the pipelines."""
    reader, writer = connection
    writer.write(b"*2\r\n$4\r\nSCAN\r\n$4\r\n5000\r\n")
    header = [await reader.readline() for _ in range(4)]
    assert header[3] == b"*10\r\n", header
    for _ in range(2 * 10):
        await reader.readline()


async def _mongo(connection: Connection, command: dict[str, object]) -> dict[str, Any]:
    reader, writer = connection
    with uncounted():
        body = bytes(5) + bson.encode({**command, "$db": "costs"})  # no flags, and one section
    writer.write(HEADER.pack(HEADER.size + len(body), 1, 0, OP_MSG) + body)
    size = HEADER.unpack(await reader.readexactly(HEADER.size))[0]
    reply = await reader.readexactly(size - HEADER.size)
    with uncounted():
        return bson.decode(reply[5:])


def _document(number: int) -> dict[str, object]:
    return {"_id": number, "name": "Ada", "age": 36, "text": VALUE.decode()}


async def _insert(connection: Connection, number: int) -> None:
    reply = await _mongo(connection, {"insert": "people", "documents": [_document(number)]})
    assert reply.get("n") == 1, reply


async def _find(connection: Connection, number: int) -> None:
    reply = await _mongo(connection, {"find": "people", "filter": {"_id": number}, "limit": 1, "singleBatch": True})
    assert reply["cursor"]["firstBatch"] == [_document(number)], reply
