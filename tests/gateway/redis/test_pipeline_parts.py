"""The SETs of a pipeline are committed by shard where the mode allows it, and each command gets its own reply."""

import asyncio

import hiredis
import pytest

from tests.core.node.sampled_loads import split_key
from tests.gateway.redis.memory_rows import MemoryRows
from tests.gateway.redis.shortcut_client import ShortcutClient
from tests.gateway.redis.transport import Transport
from zkv.errors import Conflict, NoSuchTable, QuotaExceeded, Timeout, Unavailable
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.model.rows import SLOT_BYTES, metadata_key
from zkv.gateway.redis.server.service import RedisServer
from zkv.gateway.redis.server.topology.cluster_slots import ClusterMode
from zkv.gateway.redis.server.topology.modes import STANDALONE, Address, ByShardMode

STARTS = (b"", b"2000/")  # `b` and `c` are in the first shard, `a` and `d` in the second
BY_SHARD = ByShardMode()


class Gateway:
    """One connection. The shortcut commits to `client`, and executions commit to `rows`."""

    def __init__(self, client, mode=BY_SHARD, starts=STARTS):
        client.starts, self.rows, self.transport = starts, MemoryRows(), Transport()
        server = RedisServer(self.rows, 6379, Channels(), client=client)
        self.statistics, self.connection = server.info.statistics, server.connection(mode)
        self.connection.connection_made(self.transport)

    def send(self, pipeline):
        self.connection.data_received(pipeline.replace("|", "\r\n").encode() + b"\r\n")

    async def replies(self):
        """Those so far, after the connection has no more work. An error is its code."""
        while self.connection.is_busy:
            await asyncio.sleep(0)
        reader = hiredis.Reader(encoding="utf-8")
        reader.feed(self.transport.written)
        return [str(one).split()[0] if isinstance(one, Exception) else one for one in iter(reader.gets, False)]


def names_in(commit):
    return "".join(sorted([put.key[SLOT_BYTES + 1 :].decode() for _, put in commit.items]))


def run(pipeline, client, **options):
    """Returns the replies and the gateway."""

    async def exchange():
        gateway = Gateway(client, **options)
        gateway.send(pipeline)
        return await gateway.replies(), gateway

    return asyncio.run(exchange())


def failing(**errors):
    """A client whose commits fail if they have one of these keys."""
    return ShortcutClient(lambda commit: next((errors[key] for key in names_in(commit) if key in errors), None))


@pytest.mark.rule(44)
@pytest.mark.parametrize(
    ("mode", "starts", "commits"),
    [
        (STANDALONE, STARTS, ["abcd"]),
        (BY_SHARD, STARTS, ["ad", "bc"]),
        (ClusterMode(Address("a", 1), lambda: True, lambda: 0), STARTS, ["ad", "bc"]),
        (BY_SHARD, (), ["abcd"]),
    ],
)
def test_mode_decides_on_the_commits(mode, starts, commits):
    client = ShortcutClient()
    replies, _ = run("SET a 1|SET b 2|GET a|SET c 3|SET a 4|SET d 5|GET a", client, mode=mode, starts=starts)
    assert replies == ["OK", "OK", "1", "OK", "OK", "OK", "4"]
    assert [*map(names_in, client.requests)] == commits


@pytest.mark.rule(44)
def test_hash_tag_in_two_shards_is_one_commit():
    client = ShortcutClient()
    run("SET {a}1 x|SET b x|SET {a}2 x", client, starts=(*STARTS, metadata_key(b"{a}2")))
    assert [*map(names_in, client.requests)] == ["{a}1{a}2", "b"]


def test_transaction_is_not_divided():
    client = ShortcutClient()
    replies, _ = run("MULTI|SET a 1|SET b 2|EXEC", client)
    assert (replies[-1], client.requests) == (["OK", "OK"], [])


@pytest.mark.rule(40)
@pytest.mark.parametrize(
    ("errors", "of_a", "of_b"),
    [
        ({"a": Unavailable("no leader")}, "LOADING", "OK"),
        ({"b": Timeout("no reply", effect="unknown")}, "OK", "UNKNOWN"),
        ({"a": Timeout("no reply", effect="unknown"), "b": Unavailable("no leader")}, "UNKNOWN", "LOADING"),
        ({"b": QuotaExceeded("full")}, "OK", "OOM"),
    ],
)
def test_each_command_gets_the_outcome_of_its_shard(errors, of_a, of_b):
    replies, gateway = run("SET a OK|SET b 2|GET a|SET c 3|SET d 4", failing(**errors))
    assert replies == [of_a, of_b, of_a, of_b, of_a]
    counts = {name: (one.calls, one.failed) for name, one in gateway.statistics.commands.items()}
    assert counts == {"set": (4, 2 * len(errors)), "get": (1, "a" in errors)}
    assert gateway.statistics.hits == ("a" not in errors)


@pytest.mark.parametrize("error", [Conflict("locked"), NoSuchTable("redis-0"), QuotaExceeded("full")])
@pytest.mark.parametrize(("other", "of_b"), [(None, "OK"), (Timeout("no reply", effect="unknown"), "UNKNOWN")])
def test_only_the_part_without_an_effect_is_executed(error, other, of_b):
    replies, gateway = run("SET b 1|SET a 2|SET c 3|GET a|SET d 4|SET b 5|MGET a b c d", failing(a=error, b=other))
    assert replies == [of_b, "OK", of_b, "2", "OK", of_b, ["2", None, None, "4"]]  # MGET shows what was executed
    sets = gateway.statistics.commands["set"]
    assert (sets.calls, sets.failed) == (5, 3 if other else 0)


class SlowClient(ShortcutClient):
    """Its commits end when the test ends them."""

    def __init__(self):
        super().__init__()
        self.commits = {}

    def ask(self, request, *, timeout_s):
        return self.commits.setdefault(names_in(request), asyncio.Future())


async def after_first_part():
    """A gateway whose SET of `a` is done, and the commit of `b`."""
    gateway = Gateway(client := SlowClient())
    gateway.send("SET a 1|SET b 2|PING")
    client.commits["a"].set_result(None)
    await asyncio.wait([client.commits["a"]])
    return gateway, client.commits["b"]


def test_later_commands_wait_for_all_parts():
    async def exchange():
        gateway, commit = await after_first_part()
        assert (gateway.transport.written, gateway.connection.is_busy) == (b"", True)
        commit.set_result(None)
        assert await gateway.replies() == ["OK", "OK", "PONG"]

    asyncio.run(exchange())


def test_part_of_a_closed_connection_is_not_executed():
    async def exchange():
        errors = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context))
        gateway, commit = await after_first_part()
        gateway.connection.disconnect()
        commit.set_exception(Conflict("locked"))
        assert (await gateway.replies(), errors, gateway.statistics.commands) == ([], [], {})

    asyncio.run(exchange())


@pytest.mark.parametrize("mode", [STANDALONE, BY_SHARD])
@pytest.mark.parametrize("options", ["", " EX 100"])
def test_only_pipelines_by_shard_let_load_split_their_shard(mode, options) -> None:
    commits = []
    run("|".join([f"SET k{n} v{options}" for n in range(40)]), ShortcutClient(commits.append), mode=mode, starts=())
    keys = [[put.key for _, put in commit.items] for commit in commits]
    assert bool(split_key(keys, table="redis-0")) == mode.writes_by_shard
