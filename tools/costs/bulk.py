"""The loads with thousands of rows. Their counts include the work that follows the replies, also that of followers."""

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from functools import partial
from typing import Final

from tools.costs.cluster import Cluster, Connection
from tools.costs.loads import VALUE, gather_leaders, key_of, redis_database, send_redis
from zkv.client.aio import AsyncClient
from zkv.core.client import operations as ops

_ROWS: Final = 2_000
_PIECES: Final = [[*map(key_of, range(start, start + 1_000))] for start in range(0, _ROWS, 1_000)]
_TTL_S: Final = 3_600
_EX: Final = (b"EX", b"%d" % _TTL_S)

BulkLoad = Callable[[], Awaitable[object]]


async def bulk_loads(cluster: Cluster, client: AsyncClient) -> AsyncIterator[tuple[str, BulkLoad]]:
    """Prepare and yield each load with its name. The caller runs it once, at the next full second."""
    for table in ("bulk", "restored"):
        await client.create_table(table, "range")
    await client.create_table("redis-3", "range", delimiter=b"/")
    connections = [await redis_database(cluster, 3) for _ in range(50)]
    first = connections[0]
    await gather_leaders(client)
    yield "2,000 pipelined SETs", partial(_pipelines, first, b"a")
    yield "20 SETs on 50 connections", partial(_single_sets, connections, b"b")
    yield "2,000 pipelined SETs with EX", partial(_pipelines, first, b"c", *_EX)
    yield "2,000 renewals by SET with EX", partial(_pipelines, first, b"c", *_EX)
    yield "20 SETs with EX, 50 connections", partial(_single_sets, connections, b"d", *_EX)
    yield "mput of 2,000 rows", partial(_mput, client, None)
    yield "scan of 2,000 rows", partial(_scan, client)
    yield "mput of 2,000 rows with a TTL", partial(_mput, client, _TTL_S)
    yield "restore of 2,000 rows", partial(_restore, client)
    lasting = await _key_count(first)
    await _pipelines(first, b"e", b"PXAT", b"%d" % (int(time.time()) * 1_000 + 2_100))
    await asyncio.sleep(1)
    yield "expiry of 2,000 keys", partial(_expiry, first, lasting)


async def _pipelines(connection: Connection, prefix: bytes, *options: bytes) -> None:
    for keys in _PIECES:
        await send_redis(connection, *[(b"SET", prefix + key, VALUE, *options) for key in keys])


async def _single_sets(connections: list[Connection], prefix: bytes, *options: bytes) -> None:
    async def send(place: int, connection: Connection) -> None:
        for key in _PIECES[0][place :: len(connections)]:
            await send_redis(connection, (b"SET", prefix + key, VALUE, *options))

    await asyncio.gather(*[send(*numbered) for numbered in enumerate(connections)])


async def _mput(client: AsyncClient, ttl_s: int | None) -> None:
    for keys in _PIECES:
        await client.mput(dict.fromkeys(keys, VALUE), table="bulk", ttl_s=ttl_s)


async def _scan(client: AsyncClient) -> None:
    assert len([row async for row in client.scan(table="bulk")]) == _ROWS


async def _restore(client: AsyncClient) -> None:
    """Send the requests of `RowWriter` for sorted rows, of which every second one has a TTL of its own."""
    for keys in _PIECES:
        expiring = {key: (VALUE, _TTL_S * 1_000 + place) for place, key in enumerate(keys[::2])}
        lasting = ops.mput(dict.fromkeys(keys[1::2], VALUE), table="restored")
        await asyncio.gather(client.ask(ops.mput_with_ttls(expiring, table="restored")), client.ask(lasting))


async def _expiry(connection: Connection, lasting: int) -> None:
    assert await _key_count(connection) == lasting + _ROWS
    while await _key_count(connection) > lasting:
        await asyncio.sleep(0.25)


async def _key_count(connection: Connection) -> int:
    reader, writer = connection
    writer.write(b"DBSIZE\r\n")
    return int((await reader.readline())[1:])
