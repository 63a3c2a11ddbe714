"""Keyspace events: those of each command, and their way to the subscribers of all gateways."""

import asyncio
from contextlib import closing
from math import inf
from pathlib import Path

import pytest

from tests.gateway.access.policies import access_of, login_of, rules_of
from tests.gateway.redis.conftest import RedisClient
from tests.gateway.redis.keyspace_events import taken_events
from tests.gateway.redis.socket_clients import Connection, clients
from zkv.client.aio import AsyncClient
from zkv.core.access.rules import Right
from zkv.errors import HistoryGone
from zkv.gateway.redis.cluster.events.channel_names import databases_of
from zkv.gateway.redis.cluster.events.first_changes import feed_of_new_table, look_at
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.commands.registry import Message
from zkv.gateway.redis.model.keyspace_event_setting import parse_flags
from zkv.gateway.redis.server.service import RedisServer
from zkv.gateway.redis.server.topology.cluster_slots import ClusterMode
from zkv.gateway.redis.server.topology.modes import Address

__all__ = ["clients"]
RECORDED = Path(__file__).with_name("events.txt")  # commands, with the events of a real Redis for each key


def test_commands_have_the_events_of_redis(redis, rows):
    rows.events.learn(parse_flags("EAn"), inf)
    expected, found = RECORDED.read_text().splitlines(), []
    for command in [line.partition(" ->")[0] for line in expected]:
        redis(*command.split())
        found.append(" ".join([command, "->", *taken_events(rows)]))
    assert found == expected


@pytest.mark.parametrize("flags", ["", "A", "KE", "Ee", "Kl"])
def test_a_write_stores_only_wanted_events(redis, rows, flags):
    rows.events.learn(parse_flags(flags), inf)
    redis("SET", "a", 1)
    assert len(rows.rows) == 1
    assert rows.events.allows_shortcut_writes()


def test_a_gateway_that_does_not_know_the_setting_stores_all_events(redis, rows, clock):
    rows.events.learn("", clock.now_s + 1)
    clock.now_s += 1
    redis("SET", "a", 1)
    assert taken_events(rows) == ["0/a:new", "0/a:set"]
    assert not rows.events.allows_shortcut_writes()


@pytest.mark.rule(67)
@pytest.mark.parametrize(("command", "later"), [("GET a", []), ("INCR a", ["0/a:incrby"])])
def test_a_key_that_expires_by_the_clock_of_the_gateway(redis, rows, clock, command, later):
    redis("SET", "a", 1, "EX", 1)
    rows.events.learn("$xE", inf)
    clock.now_s += 2
    redis(*command.split())
    assert taken_events(rows) == ["0/a:expired", *later]


@pytest.mark.parametrize("command", ["SET a 2", "MSET a 2 b 2", "SETEX a 9 2", "WATCH a", "SUNIONSTORE a set"])
def test_an_expired_key_has_its_event_before_it_is_replaced(redis, rows, clock, command):
    redis("SET", "a", 1, "EX", 1), redis("SADD", "set", 1)
    rows.events.learn("xE", inf)
    clock.now_s += 2
    redis(*command.split())
    assert taken_events(rows) == ["0/a:expired"]
    assert not rows.events.allows_shortcut_writes()


@pytest.mark.parametrize(
    ("kind", "name", "databases"),
    [
        ("subscribe", b"__keyevent@12__:expired", [12]),
        ("subscribe", b"__keyevent@16__:expired", []),
        ("subscribe", b"*", []),
        ("ssubscribe", b"__keyspace@0__:a", []),
        ("psubscribe", b"__keyspace@3__:*", [3]),
        ("psubscribe", b"__keyevent@1*", [1, *range(10, 16)]),
        ("psubscribe", b"*", [*range(16)]),
        ("psubscribe", b"news.*", []),
    ],
)
def test_the_databases_of_a_subscription(kind, name, databases):
    assert databases_of(kind, name) == databases


def test_a_subscriber_gets_only_keys_of_its_rights_and_its_slots(rows, loop):
    policy, channels = rules_of(app=(Right.READ, "redis-*0"), admin=(Right.ADMIN, "*")), Channels()
    server = RedisServer(rows, 6379, channels, access=access_of(policy))
    limited, node = RedisClient(server, loop), RedisClient(server, loop)
    for client in (limited, node):
        client.session.rights.login = login_of("admin", policy)
        client("SUBSCRIBE", "events")
    limited.session.rights.login = login_of("app", policy)
    node.session.mode = ClusterMode(Address("a", 1), lambda: True, lambda: 0)
    node.session.mode.set_membership(dict.fromkeys([Address("a", 1), Address("b", 1)]))
    for database, key in ((0, b"foo"), (1, b"bar")):  # slots 12182 and 5061
        channels.publish_event(Message(b"events", key), database, key)
    assert [[reply[2] for reply in iter(one.next, False)] for one in (limited, node)] == [[b"foo"], [b"bar"]]


@pytest.mark.cluster
@pytest.mark.slow
def test_a_pattern_creates_no_table_and_gets_the_first_event_of_a_database(clients, zkv_cluster):
    one, other = clients
    assert one("CONFIG", "SET", "notify-keyspace-events", "K$") == b"OK"
    with closing(Connection(one.port)) as subscriber, closing(Connection(other.port)) as writer:
        subscriber("PSUBSCRIBE", "*")
        with zkv_cluster.client() as client:
            assert not {"redis-11", "redis-12"} & {table.name for table in client.shard_map().tables}
        for database, value in ((11, "small"), (12, "x" * 2_000_000)):
            writer("SELECT", database), writer("SET", "first", value)
            assert subscriber.next()[2:] == [b"__keyspace@%d__:first" % database, b"set"]
    assert one("CONFIG", "SET", "notify-keyspace-events", "") == b"OK"


@pytest.mark.cluster
@pytest.mark.slow
def test_a_table_that_is_dropped_before_the_next_look_ends_the_wait(zkv_cluster):
    async def wait():
        async with AsyncClient(zkv_cluster.address, timeout_s=60) as client, asyncio.timeout(60):
            before = await look_at(client, 13)
            await client.create_table("redis-13", "range")
            await client.drop_table("redis-13")
            await feed_of_new_table(client, 13, before)

    with pytest.raises(HistoryGone):
        asyncio.run(wait())


@pytest.mark.cluster
@pytest.mark.slow
def test_subscribers_get_the_events_of_all_gateways(clients):
    one, other = clients
    assert one("CONFIG", "SET", "notify-keyspace-events", "Em").startswith("ERR CONFIG SET failed")
    assert other("SET", "a", 0) == b"OK"
    subscribers = [Connection(client.port) for client in clients]
    assert one("CONFIG", "SET", "notify-keyspace-events", "K$gxe") == b"OK"
    for subscriber in subscribers:
        subscriber("SUBSCRIBE", "__keyspace@0__:a")

    def require(*names):
        for subscriber in subscribers:
            assert [subscriber.next()[2].decode() for _ in names] == [*names]

    other("SET", "a", 1), one("INCR", "a"), other("DEL", "a"), one("SET", "a", 1, "PX", 50)
    require("set", "incrby", "del", "set", "expire", "expired")
    other("SET", "a", 1, "PX", 5)
    while one("SET", "a", "x" * 2_000_000, "NX") is None:
        pass
    require("set", "expire", "expired", "set")
    assert one("CONFIG", "SET", "maxmemory", 1, "maxmemory-policy", "allkeys-lru") == b"OK"
    require("evicted")
    for subscriber in subscribers:
        subscriber.close()
