"""The single SETs of many connections share a request, and each has its own outcome."""

import asyncio

import hiredis
import pytest

from tests.gateway.redis.memory_rows import MemoryRows
from tests.gateway.redis.shortcut_client import ShortcutClient
from tests.gateway.redis.transport import Transport
from zkv.core.client.retry_policy import batch_error
from zkv.errors import QuotaExceeded, Timeout, Unavailable
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.engine.shortcut.shared_puts import SharedPuts
from zkv.gateway.redis.model.rows import encode_string
from zkv.gateway.redis.server.service import RedisServer


class Puts:
    """The test answers the `requests`. `outcomes` has those of the callers, by the value that each has put."""

    def __init__(self):
        self.requests, self.outcomes = asyncio.Queue(), []
        self._shared = SharedPuts(lambda request, _, done: self.requests.put_nowait((request, done)))

    def put(self, *keys):
        for key in keys:
            self._shared.put(
                "redis-0", key[:1], encode_string(key), lambda one, key=key: self.outcomes.append((key, one))
            )

    async def send(self, *keys):
        self.put(*keys)
        return await asyncio.wait_for(self.requests.get(), 30)


def test_sets_of_many_connections_share_a_request_for_each_database():
    async def run():
        client, transports = ShortcutClient(), [Transport() for _ in range(50)]
        server = RedisServer(MemoryRows(), 6379, Channels(), client=client)
        connections = [server.connection() for _ in transports]
        for number, connection in enumerate(connections):
            connection.connection_made(transports[number])
            connection._session.database = number // 40
            connection.data_received(hiredis.pack_command(("SET", number, "v", *("EX", 600) * (number % 2))))
        while any(connection.is_busy for connection in connections):
            await asyncio.sleep(0)
        assert {transport.written for transport in transports} == {b"+OK\r\n"}
        return client.requests

    requests = asyncio.run(run())
    assert [(one.table, len(one.items)) for one in requests] == [
        *[("redis-0", 1)] * 4,
        ("redis-0", 36),
        ("redis-1", 10),
    ]
    assert [hasattr(put, "ttl_ms") for one in requests for put in one.items] == [False, True] * 25


def test_two_groups_of_many_callers_become_one():
    async def run():
        puts, keys = Puts(), [bytes([number]) for number in range(40)]
        _, done = await puts.send(*keys[:20])
        puts.put(*keys[20:])
        done(dict.fromkeys(keys[:20], 7))
        puts.put(*keys[:20])
        request, done = puts.requests.get_nowait()
        assert len(request.items) == 40
        done(dict.fromkeys(keys, 8))
        request, _ = await puts.send(b"a")  # the others do not come back
        assert len(request.items) == 1

    asyncio.run(run())


@pytest.mark.rule(40)
def test_only_the_last_put_of_a_key_gets_its_version():
    async def run():
        puts = Puts()
        request, done = await puts.send(b"a1", b"a2")
        assert [put.value for put in request.items] == [encode_string(b"a2")]
        done({b"a": 7})
        assert puts.outcomes == [(b"a1", 0), (b"a2", 7)]

    asyncio.run(run())


def test_slow_key_delays_neither_its_request_nor_the_next_one():
    async def run():
        puts, late, full = Puts(), Timeout("no reply", effect="unknown"), QuotaExceeded("full")
        request, done = await puts.send(b"a", b"b", b"c")
        _, next_done = await puts.send(b"d")
        request.results[b"b"] = 7
        request.on_progress()
        await asyncio.sleep(0)
        assert puts.outcomes == [(b"b", 7)]
        done(batch_error({b"a": late, b"b": 7, b"c": full}))
        next_done(closed := Unavailable("closed"))
        assert puts.outcomes == [(b"b", 7), (b"a", late), (b"c", full), (b"d", closed)]

    asyncio.run(run())
