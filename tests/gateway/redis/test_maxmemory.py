"""`maxmemory` and `maxmemory-policy` are the quota of the databases."""

import pytest

from tests.gateway.access.policies import access_of, rules_of
from tests.gateway.redis.conftest import RedisClient
from zkv.core.access.rules import Right
from zkv.core.protocol.quotas import Quota, WhenFull
from zkv.errors import Unavailable
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.server.service import RedisServer


def test_all_gateways_have_the_settings(redis, remote, rows):
    assert redis("CONFIG", "SET", "MaxMemory", "2mb", "maxmemory-policy", "Volatile-LRU") == b"OK"
    assert rows.quota == Quota("redis-0", 2**21, WhenFull.EVICT_TTL, "volatile-lru")
    assert remote("CONFIG", "GET", "maxmemory*") == [b"maxmemory", b"2097152", b"maxmemory-policy", b"volatile-lru"]
    rows.quota = Quota("redis-0", 1_000, WhenFull.EVICT)
    assert b"maxmemory:1000\r\nmaxmemory_human:1000B\r\nmaxmemory_policy:allkeys-lru" in remote("INFO", "memory")


@pytest.mark.parametrize(
    "words",
    [
        ("maxmemory", "-1"),
        ("maxmemory", "9999999999gb"),
        ("maxmemory", "1", "maxmemory", "2"),
        ("maxmemory", "1", "maxmemory-policy", "allkeys-lfu"),
        ("maxmemory-policy", ""),
    ],
)
def test_an_invalid_setting_changes_nothing(redis, rows, words):
    assert redis("CONFIG", "SET", *words).startswith("ERR CONFIG SET failed")
    assert rows.quota == Quota("redis-0")


def test_info_needs_no_coordinator(redis, rows):
    async def fail(timeout_s):
        raise Unavailable("no coordinator")

    redis("CONFIG", "SET", "maxmemory", "1k")
    redis("INFO")
    rows.quotas = fail
    assert b"maxmemory:1000\r\n" in redis("INFO")
    assert redis("CONFIG", "GET", "maxmemory").startswith("LOADING")


def test_the_settings_need_the_admin_right_on_all_databases(rows, loop):
    policy = rules_of(app=(Right.WRITE, "redis-*"), one=(Right.ADMIN, "redis-0"), every=(Right.ADMIN, "redis-*"))
    client = RedisClient(RedisServer(rows, 6379, Channels(), access=access_of(policy)), loop)
    for user, reply in (("app", "NOPERM"), ("one", "NOPERM"), ("every", b"OK")):
        assert rows.quota == Quota("redis-0")
        assert client("AUTH", user, 2 * user) == b"OK"
        assert client("CONFIG", "SET", "maxmemory", "1")[:6] == reply
