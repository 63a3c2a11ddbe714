"""A gateway uses the rows that it has read or written before, although other gateways change them."""

import asyncio

import hypothesis.strategies as st
import pytest
from hypothesis import example, given, settings

from tests.gateway.redis.conftest import RedisClient
from tests.gateway.redis.memory_rows import MemoryRows
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.model.recent_rows import RecentRows
from zkv.gateway.redis.model.row_store import RowAddress, StoredRow
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer

SCRIPT = "local job = redis.call('LPOP', KEYS[1]); return job and redis.call('HINCRBY', 'job:' .. job, 'runs', 1)"
LONG = f"RPUSH l {'x' * 3_000}"  # gives the list several pages
COMMANDS = [
    "INCR n",
    "GET n",
    "SET n 5",
    "SET n x NX",
    "DEL n",
    "RPUSH l a b",
    "LPOP l",
    "LRANGE l 0 -1",
    LONG,
    "LREM l 0 a",
    "SADD s a",
    "SREM s a",
    "DEL l",
    "HGETALL job:a",
    "EVAL",
]


def new_client(loop, rows):
    return RedisClient(RedisServer(rows, 6379, Channels()), loop)


def send(client, command):
    return client("EVAL", SCRIPT, 1, "l") if command == "EVAL" else client(*command.split())


@pytest.mark.slow
@settings(max_examples=60, deadline=None, derandomize=True)
@given(st.lists(st.tuples(st.booleans(), st.sampled_from(COMMANDS)), max_size=40))
@example(
    [*[(False, LONG)] * 3, (True, "RPUSH l a b"), (False, "LPOP l"), (False, "RPUSH l a b"), (True, "LRANGE l 0 -1")]
)
def test_two_gateways_reply_like_one(steps):
    loop = asyncio.new_event_loop()
    shared = MemoryRows()
    gateways = [new_client(loop, shared), new_client(loop, shared)]
    replies = [send(gateways[is_second], command) for is_second, command in steps]
    alone = MemoryRows()
    assert replies == [send(new_client(loop, alone), command) for _, command in steps]
    loop.close()


def test_a_known_key_is_not_loaded_before_a_write(redis, rows):
    redis("RPUSH", "queue", "a")
    loads = rows.loads
    assert redis("RPUSH", "queue", "b") == 2
    assert redis("LPOP", "queue") == b"a"
    assert rows.loads == loads
    assert redis("LRANGE", "queue", 0, -1) == [b"b"]
    assert rows.loads == loads + 1


@pytest.mark.rule(40)
def test_a_string_that_was_loaded_without_its_content_is_loaded_again_for_a_write(redis, remote):
    remote("SET", "a", "old")
    for command in ("MULTI", "EXISTS a", "DEL b"):
        redis(*command.split())
    assert redis("EXEC") == [1, 0]
    assert redis("APPEND", "a", "er") == 5
    assert remote("GET", "a") == b"older"


def test_keys_of_new_jobs_are_not_loaded_by_a_script_that_often_creates_some(redis, rows):
    script = "return redis.call('HSET', 'job:' .. redis.call('INCR', KEYS[1]), 'state', 'new')"
    for _ in range(4):
        redis("EVAL", script, 1, "id")
    loads = rows.loads
    assert redis("EVAL", script, 1, "id") == 1
    assert rows.loads == loads
    redis("HSET", "job:6", "state", "old")
    assert redis("EVAL", script, 1, "id") == 0  # the guess was wrong


def test_the_rows_have_a_limit(monkeypatch):
    monkeypatch.setattr(limits, "CACHE_BYTES", 10_000)
    recent = RecentRows()
    addresses = [RowAddress(0, b"%d" % number) for number in range(100)]
    recent.loaded({address: StoredRow(b"x" * 700, 1) for address in addresses})
    assert [address in recent for address in addresses] == [False] * 90 + [True] * 10
    recent.loaded({addresses[0]: StoredRow(b"x" * 100_000, 1)})
    assert addresses[0] not in recent
    recent.clear()
    assert addresses[99] not in recent
