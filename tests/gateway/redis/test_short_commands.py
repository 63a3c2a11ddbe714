"""Lone commands on strings: they reply as an execution does, with one request, and never write twice."""

import asyncio
from random import Random
from types import SimpleNamespace

import hiredis
import pytest

from tests.gateway.access.policies import access_of, rules_of
from tests.gateway.redis.conftest import RedisClient
from tests.gateway.redis.memory_rows import MemoryRows
from tests.gateway.redis.transport import Transport
from zkv.client.io.read_cache import NO_CACHE
from zkv.core.access.rules import Right
from zkv.core.client.request import READ, ReplyInfo
from zkv.core.shard.atomic_batch import ANY_VERSION
from zkv.core.shard.commands import ConditionError, Failed
from zkv.core.shard.key_layout import pack_row
from zkv.errors import NoSuchTable, QuotaExceeded, Timeout
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.model.rows import metadata_key
from zkv.gateway.redis.server.service import RedisServer
from zkv.gateway.request_metrics import request_metrics

REPLY = ReplyInfo(1, "node1")


class Gateway:
    """Its short requests use the rows in memory. `errors`: the next ones end with these, after `before` was called."""

    def __init__(self, rows, loop, access=None):
        self.rows, self.loop = rows, loop
        self.requests, self.errors, self.tasks = [], [], []
        self.before = lambda: None
        client = SimpleNamespace(_cache=NO_CACHE, _io=SimpleNamespace(call=self._call))
        self.server = RedisServer(rows, 6379, Channels(), access=access, client=client)

    def _call(self, request, timeout_ms, done):
        self.requests.append(request)
        self.tasks.append(self.loop.create_task(self._outcome(request)))
        self.tasks[-1].add_done_callback(lambda task: done(task.result()))

    async def _outcome(self, request):
        self.before()
        if self.errors:
            return self.errors.pop(0)
        database, (item,) = int(request.table.removeprefix("redis-")), request.items
        if request.kind == READ:
            (row,) = (await self.rows.load([RowAddress(database, item)])).rows.values()
            return request.convert(row and pack_row(row.version, row.value), REPLY)
        version = getattr(item, "version", ANY_VERSION)
        required = {} if version == ANY_VERSION else {RowAddress(database, item.key): version}
        versions = await self.rows.commit(required, [(database, item)])
        return request.convert(versions[0] if versions else Failed(ConditionError.VERSION, 1), REPLY)


class Client:
    """A connection. A call sends commands, each in a read of its own, and returns the reply of the last."""

    def __init__(self, gateway):
        self._loop, self._reader = gateway.loop, hiredis.Reader()
        self._connection, self._transport = gateway.server.connection(), Transport()
        self._loop.run_until_complete(self._open())

    async def _open(self):
        self._connection.connection_made(self._transport)

    async def ask(self, *commands):
        for command in commands:
            self._connection.data_received(hiredis.pack_command(tuple(command.split())))
        while self._connection.is_busy:
            await asyncio.sleep(0)
        self._reader.feed(self._transport.written)
        self._transport.written = b""
        replies = [self._reader.gets() for _ in commands]
        assert self._reader.gets() is False
        return [str(reply) if isinstance(reply, hiredis.ReplyError) else reply for reply in replies]

    def __call__(self, *commands):
        return self._loop.run_until_complete(self.ask(*commands))[-1]


@pytest.fixture
def gateway(rows, loop):
    return Gateway(rows, loop)


@pytest.fixture
def client(gateway):
    return Client(gateway)


COMMANDS = (
    *("GET {}", "get {}", "GET {} a", "SET {}", "SET {} 5", "SET {} text", "SET {} 9223372036854775807"),
    *("SET {} 1 NX", "SET {} 2 XX", "SET {} 3 GET", "SET {} 4 NX GET", "SET {} 5 KEEPTTL", "SET {} 6 NX XX"),
    *("SET {} 1 EX 2", "set {} 2 px 700 nx", "SET {} 3 PXAT 5", "SET {} 4 EXAT 1900000000", "SET {} 5 EX 0"),
    *("SETNX {} 7", "SETEX {} 1 8", "PSETEX {} 1500 9", "GETSET {} 10", "INCRBYFLOAT {} 0.5"),
    *("INCR {}", "INCR {}", "DECR {}", "INCRBY {} 7", "DECRBY {} 3", "INCRBY {} x", "INCR"),
    *("DEL {}", "RPUSH {} a", "PTTL {}", "PTTL {}", "WATCH {}", "MULTI", "EXEC", "EXEC", "EXEC"),
    *("SELECT 0", "SELECT 15", "FLUSHDB", "SWAPDB 0 15"),
)


@pytest.mark.slow
def test_short_commands_of_two_gateways_reply_as_executions_do(rows, loop, clock):
    rng, gateways, model_rows = Random(1), [Gateway(rows, loop) for _ in range(2)], MemoryRows()
    model = RedisServer(model_rows, 6379, Channels())
    pairs = [(Client(gateway), RedisClient(model, loop)) for gateway in gateways]
    for _ in range(1_500):
        client, expected = pairs[rng.random() < 0.2]
        command = rng.choice(COMMANDS).format(rng.choice("ab"))
        assert repr(client(command)) == repr(expected(*command.split())), command
        clock.now_s += rng.choice((0, 0.125))
    assert len(gateways[0].requests) > 200


@pytest.mark.parametrize("command", ["GET a", "SET a 5", "SET a 5 EX 9", "SET a 5 XX GET", "INCR a", "DECRBY a 2"])
def test_a_short_command_is_one_request_in_its_database(client, gateway, rows, command):
    client("SELECT 7", "INCR a")
    counts, name = request_metrics("redis").counts, command.split()[0].lower()
    operations, count = rows.loads + rows.commits, counts[name, "ok"]
    client(command)
    assert [request.table for request in gateway.requests] == ["redis-7"]
    assert (rows.loads + rows.commits, counts[name, "ok"]) == (operations + 1, count + 1)


def test_the_cluster_gets_the_ttl_that_is_left(client, rows, clock):
    client("INCR a", "SET a 1 EX 9")
    clock.now_s += 2
    assert client("INCR a") == 2
    assert rows.expires_at[RowAddress(0, metadata_key(b"a"))] == 7_000


def test_later_commands_wait_for_a_short_one(client, loop):
    client("INCR a")
    assert loop.run_until_complete(client.ask("INCR a", "GET a", "SET a 7", "INCR a")) == [2, b"2", b"OK", 8]


def test_increments_of_many_connections_share_commits(gateway, rows, loop):
    clients = [Client(gateway) for _ in range(20)]
    clients[0]("INCR a")

    async def together():
        return await asyncio.gather(*[one.ask("INCR a") for one in clients])

    assert sorted(loop.run_until_complete(together())) == [[number] for number in range(2, 22)]
    assert (len(gateway.requests), rows.commits) == (1, 3)


@pytest.mark.rule(40)
@pytest.mark.parametrize("command", ["SET a 2", "SET a 2 EX 5", "INCR a"])
@pytest.mark.parametrize(
    ("error", "code", "value"),
    [
        (Timeout("no reply", effect="unknown"), "UNKNOWN", b"1"),
        (NoSuchTable("dropped", effect="unknown"), "UNKNOWN", b"1"),
        (Timeout("no leader", effect="none"), "LOADING", b"1"),
        (QuotaExceeded("full"), "OOM", b"1"),
        (NoSuchTable("redis-0"), "", b"2"),
    ],
)
def test_a_write_is_executed_again_only_if_it_had_no_effect(client, gateway, command, error, code, value):
    client("INCR a")
    gateway.errors.append(error)
    reply = client(command)
    assert reply.split()[0] == code if code else reply in (b"OK", 2)
    assert client("GET a") == value
    assert client("INCR a") == int(value) + 1  # the key is free again


def test_short_commands_need_their_rights(rows, loop):
    access = access_of(rules_of(ada=(Right.WRITE, "redis-0"), bob=(Right.READ, "redis-0")))
    gateway = Gateway(rows, loop, access)
    client = Client(gateway)
    assert client("SET a 1").startswith("NOAUTH")
    assert client("AUTH bob bobbob", "SET a 1").startswith("NOPERM")
    client("AUTH ada adaada", "SELECT 1")
    assert client("GET a").startswith("NOPERM")
    assert gateway.requests == []
    client("SELECT 0")
    assert client("SET a secret") == b"OK"
    gateway.before = lambda: access.use(rules_of(2, ada=(Right.WRITE, "redis-1")))
    assert client("GET a").startswith("NOPERM")
    assert len(gateway.requests) == 2
