"""Replies rest on rows of one moment, whatever a gateway has cached and whatever other gateways write."""

import asyncio
import random
from hashlib import sha1
from itertools import count

import pytest

from tests.gateway.redis.conftest import RedisClient
from zkv.errors import Timeout, Unavailable
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.commands.registry import COMMANDS, Command, first_key
from zkv.gateway.redis.commands.required_rights import WRITE
from zkv.gateway.redis.engine.command_batch import Call, CommandBatch
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer
from zkv.net import machine

LIBRARY = (
    "#!lua name=shop\nredis.register_function('price', function(keys) return redis.call('INCRBY', keys[1], %d) end)"
)


def beside(rows, write):
    """Await `write` with a rising number before each request of another client."""
    numbers, is_writing = count(1), False

    async def between():
        nonlocal is_writing
        if not is_writing:
            is_writing = True
            await write(next(numbers))
            is_writing = False

    rows.between = between


def transaction(client, *commands):
    client("MULTI")
    for command in commands:
        client(*command.split())
    return client("EXEC")


# Cached rows ---------------------------------------------------------------------------------------------------------


def test_two_gateways_take_each_job_of_a_long_queue(redis, remote):
    jobs = [f"{number:04}{'x' * 1_000}" for number in range(40)]
    remote("LPUSH", "jobs", *jobs)
    taken = [(remote if number % 5 == 4 else redis)("BRPOP", "jobs", 1)[1].decode() for number in range(40)]
    assert taken == jobs


@pytest.mark.timeout(30)
def test_a_cached_page_with_fewer_items_than_its_directory_says_is_loaded_again(redis, remote):
    redis("RPUSH", "jobs", *["x" * 1_000] * 5)
    remote("RPUSH", "jobs", "y")
    redis("LPUSH", "jobs", "z")  # loads the new metadata row, but not the last page
    assert redis("EVAL", "return #redis.call('LRANGE', KEYS[1], 0, -1)", 1, "jobs") == 7


def test_an_error_does_not_rest_on_a_cached_row(redis, remote, monkeypatch):
    monkeypatch.setattr(limits, "CACHED_ROW_BYTES_MAX", 2_000_000)
    redis("SETRANGE", "text", 999_999, "x")
    remote("SET", "text", "short")
    assert redis("APPEND", "text", "er") == 7


def test_a_commit_is_not_too_large_because_of_a_cached_row(redis, remote):
    redis("SET", "keys", 2_000)
    remote("SET", "keys", 2)
    script = "for n = 1, redis.call('GET', KEYS[1]) + 0 do redis.call('SET', n, n) end return 1"
    assert redis("EVAL", script, 1, "keys") == 1


def test_an_exception_is_a_reply_only_if_the_rows_are_current(redis, remote, monkeypatch, caplog):
    command = Command("divide", 2, first_key, "Divide", WRITE, 0, lambda c, key: 6 // int(c.string(key)))
    monkeypatch.setitem(COMMANDS, "divide", command)
    redis("INCRBY", "n", 0)
    assert redis("DIVIDE", "n").startswith("ERR zkv: the command failed with ZeroDivisionError")
    remote("SET", "n", 2)
    assert redis("DIVIDE", "n") == 3
    assert len(caplog.records) == 1


def test_a_missing_page_is_reported_as_damage(redis, rows):
    redis("RPUSH", "log", *["x" * 100] * 300)
    del rows.rows[next(address for address in rows.rows if not r.is_metadata(address.key))]
    assert redis("LRANGE", "log", 0, -1).startswith("ERR zkv: the key 'log' is damaged")
    assert redis("DEL", "log") == 1
    assert rows.rows == {}


def test_a_replaced_or_deleted_function_does_not_run(redis, remote):
    redis("FUNCTION", "LOAD", LIBRARY % 10)
    assert remote("FCALL", "price", 1, "bill") == 10
    redis("FUNCTION", "LOAD", "REPLACE", LIBRARY % 20)
    assert remote("FCALL", "price", 1, "bill") == 30
    redis("FUNCTION", "DELETE", "shop")
    assert remote("FCALL", "price", 1, "bill") == "ERR Function not found"


def test_the_last_id_of_a_stream_is_not_that_of_a_cached_row(redis, remote):
    redis("XADD", "x", "1-1", "f", "v")
    remote("XADD", "x", "2-1", "f", "v")
    assert transaction(redis, "INCR n", "XREAD STREAMS x $") == [1, None]


def test_a_write_after_a_flush_of_another_gateway_begins_a_new_key(redis, remote):
    redis("RPUSH", "jobs", "old")
    remote("FLUSHDB")
    remote("RPUSH", "jobs", "first")
    redis("RPUSH", "jobs", "second")
    assert remote("LRANGE", "jobs", 0, -1) == [b"first", b"second"]


def test_a_flush_in_a_transaction_takes_effect_at_its_place(redis):
    redis("MSET", "a", 1, "b", 2)
    replies = transaction(redis, "INCR a", "FLUSHDB", "GET b", "INCR a", "KEYS *")
    assert replies == [2, b"OK", None, 1, [b"a"]]
    assert redis("MGET", "a", "b") == [b"1", None]


def test_a_collection_that_loses_its_last_item_leaves_no_pages(redis, rows):
    redis("RPUSH", "log", *["x" * 100] * 300)
    redis("LPOP", "log", 300)
    assert rows.rows == {}


# One moment ----------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    "read",
    [
        ("MGET", "a", "b", "c"),
        ("EVAL", "return {redis.call('GET', 'a'), redis.call('GET', 'b'), redis.call('GET', 'c')}", 0),
        ("EVAL_RO", "return redis.call('MGET', unpack(KEYS))", 3, "a", "b", "c"),
    ],
)
def test_a_read_of_several_requests_sees_no_half_of_a_write(redis, remote, rows, monkeypatch, read):
    monkeypatch.setattr(limits, "LOAD_ROWS_MAX", 2)
    beside(rows, lambda number: remote.ask("MSET", "a", number, "b", number, "c", number))
    a, b, c = redis(*read)
    assert a == b == c is not None


def test_a_key_that_moves_is_counted_once(redis, remote, rows, monkeypatch):
    monkeypatch.setattr(limits, "LOAD_ROWS_MAX", 1)
    remote("SET", "a", 1)
    beside(rows, lambda number: remote.ask("RENAME", *("ab" if number % 2 else "ba")))
    assert [redis("EXISTS", *keys) for keys in ("ab", "ba", "abc")] == [1, 1, 1]


@pytest.mark.parametrize(("rows_max", "snapshots"), [(1_000, 0), (5, 1)])
def test_a_large_collection_is_read_whole_beside_a_writer(redis, remote, rows, monkeypatch, rows_max, snapshots):
    for name, value in {"PAGE_BYTES": 100, "PAGES_AHEAD": 2, "LOAD_ROWS_MAX": rows_max}.items():
        monkeypatch.setattr(limits, name, value)
    remote("HSET", "accounts", *[word for number in range(200) for word in (f"{number:03}", 1_000)])
    beside(rows, lambda number: remote.ask("HSET", "accounts", "000", 1_000 + number, "199", 1_000 - number))
    assert sum(map(int, redis("HVALS", "accounts"))) == 200_000
    assert rows.snapshots == snapshots


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1, 3, 5])
def test_transfers_through_three_gateways_keep_their_sum(rows, loop, monkeypatch, caplog, seed):
    choose = random.Random(seed)
    small = {"PAGE_BYTES": 40, "PAGES_AHEAD": 1, "LOAD_ROWS_MAX": choose.choice([2, 5, 50]), "CACHE_BYTES": 3_000}
    for name, value in small.items():
        monkeypatch.setattr(limits, name, value)
    monkeypatch.setattr(machine, "random", choose.random)
    servers = [RedisServer(rows, 6379, Channels()) for _ in range(3)]
    transfer = "redis.call('HINCRBY', KEYS[1], ARGV[1], -1); return redis.call('HINCRBY', KEYS[2], ARGV[2], 1)"
    total = """local sum = 0
        for _, key in ipairs(KEYS) do for _, one in ipairs(redis.call('HVALS', key)) do sum = sum + one end end
        return sum"""

    async def between():
        for _ in range(choose.randrange(4)):
            await asyncio.sleep(0)

    async def work(client):
        for _ in range(10):
            keys, fields = choose.choices("ab", k=2), choose.choices(range(20), k=2)
            assert isinstance(await client.ask("EVAL", transfer, 2, *keys, *fields), int)
            assert await client.ask(choose.choice(["EVAL", "EVAL_RO"]), total, 2, "a", "b") == 0

    async def run():
        await asyncio.gather(*[work(RedisClient(server, loop)) for server in servers * 2])

    rows.between = between
    loop.run_until_complete(run())
    assert caplog.records == []


def test_a_read_of_one_page_needs_two_requests(redis, remote, rows):
    remote("RPUSH", "log", *["x" * 100] * 300)
    requests = []
    beside(rows, lambda number: asyncio.sleep(0, requests.append(number)))
    assert redis("LINDEX", "log", 0) == b"x" * 100
    assert requests == [1, 2]


def test_a_command_that_makes_progress_has_no_time_limit(redis, remote, monkeypatch):
    monkeypatch.setattr(limits, "REQUEST_S", 0)
    monkeypatch.setattr(limits, "PAGES_AHEAD", 1)
    remote("RPUSH", "log", *["x" * 100] * 1_000)
    assert len(redis("LRANGE", "log", 0, -1)) == 1_000


def test_a_write_that_always_conflicts_fails_without_an_effect(redis, remote, rows, monkeypatch):
    monkeypatch.setattr(limits, "REQUEST_S", 0)
    beside(rows, lambda number: remote.ask("SET", "text", "x"))
    assert redis("APPEND", "text", "y").startswith("LOADING zkv: other clients changed the key 'text'")


# Expiry: the clock of the shards stands still, as during an outage ----------------------------------------------------


@pytest.mark.parametrize(
    ("command", "reply"),
    [
        ("GET token", None),
        ("EXISTS token cart", 0),
        ("PTTL token", -2),
        ("PERSIST token", 0),
        ("KEYS *", []),
        ("SCAN 0", [b"0", []]),
        ("DBSIZE", 0),
        ("SET token new NX", b"OK"),
        ("BLPOP cart 0.001", None),
    ],
)
def test_an_expired_key_does_not_exist(redis, clock, command, reply):
    transaction(redis, "SET token secret EX 20", "RPUSH cart old", "EXPIRE cart 20")
    clock.now_s += 20
    assert redis(*command.split()) == reply


def test_a_write_after_the_expiry_begins_a_new_key(redis, rows, clock):
    redis("RPUSH", "cart", *["x" * 100] * 300)
    redis("EXPIRE", "cart", 20)
    clock.now_s += 25
    assert redis("RPUSH", "cart", "new") == 1
    rows.now_ms += 60_000
    assert (redis("LRANGE", "cart", 0, -1), len(rows.rows)) == ([b"new"], 1)


def test_a_key_that_was_read_as_expired_does_not_return_with_an_earlier_clock(redis, remote, clock):
    remote("SET", "token", "secret", "EX", 20)
    clock.now_s += 20
    assert redis("GET", "token") is None
    clock.now_s -= 5
    assert remote("PERSIST", "token") == 0


# WATCH ---------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("key", "others", "is_aborted"),
    [
        ("new", "SET new 1|DEL new", True),
        ("new", "RPUSH new 1|LPOP new|WATCH new", True),
        ("new", "SET new 1|FLUSHDB", True),
        ("old", "FLUSHDB", True),
        ("old", "DEL old|SET old 1", True),
        ("new", "WATCH new|GET new|DEL new|LPOP new|SET new 1 XX|EXPIRE new 5|FLUSHDB", False),
        ("new", "SET {new}other 1|DEL {new}other", False),
    ],
)
def test_watch_sees_each_write_of_its_key_and_no_other(redis, remote, key, others, is_aborted):
    redis("SET", "old", 1)
    redis("WATCH", key)
    for command in others.split("|"):
        remote(*command.split())
    assert transaction(redis, "SET result 1") == (None if is_aborted else [b"OK"])


@pytest.mark.parametrize(("before_s", "after_s", "reply"), [(0, 20, None), (20, 0, [1]), (0, 19, [1])])
def test_watch_sees_the_expiry_of_its_key(redis, remote, clock, before_s, after_s, reply):
    remote("SET", "lock", 1, "EX", 20)
    clock.now_s += before_s
    redis("WATCH", "lock")
    clock.now_s += after_s
    assert transaction(redis, "INCR n") == reply


def test_watch_sees_a_new_key_that_has_expired(redis, remote, rows):
    redis("WATCH", "lock")
    remote("SET", "lock", 1, "EX", 20)
    rows.now_ms += 20_000
    assert transaction(redis, "INCR n") is None


def test_a_watched_key_that_does_not_exist_is_not_visible(redis, remote):
    redis("WATCH", "new")
    commands = ("EXISTS new", "TYPE new", "DBSIZE", "KEYS *", "SETNX new 1")
    assert [remote(*command.split()) for command in commands] == [0, b"none", 0, [], 1]


# Errors --------------------------------------------------------------------------------------------------------------


def test_each_part_of_a_divided_pipeline_has_its_own_error(redis, rows, loop, monkeypatch):
    outcomes, commit = [None, Timeout("no answer", effect="unknown"), Unavailable("no leader")], rows.commit

    async def failing(*arguments):
        if (error := outcomes.pop(0)) is not None:
            raise error
        return await commit(*arguments)

    rows.commit = failing
    monkeypatch.setattr(limits, "COPIED_STRINGS_BYTES_MAX", 0)
    values = (b"1", b"2", b"x" * 2_000_000, b"4", b"5", b"6")
    calls = [Call(COMMANDS["set"], [b"%d" % number, value], 0) for number, value in enumerate(values)]
    replies = loop.run_until_complete(redis.session.executor.execute(CommandBatch(calls, version=2)))
    assert [str(reply).split()[0] for reply in replies] == ["OK", "UNKNOWN", "ERR", "LOADING", "LOADING", "LOADING"]


def test_commands_that_wait_for_a_key_during_an_outage_fail_in_time(redis, other, rows, loop, clock):
    commits = []

    async def commit(*arguments):
        commits.append(arguments)
        await asyncio.sleep(0)
        clock.now_s += limits.REQUEST_S
        raise Timeout("no answer", effect="unknown")

    async def send():
        return await asyncio.gather(redis.ask("INCR", "n"), other.ask("INCR", "n"), other.ask("DEL", "m", "n"))

    rows.commit = commit
    assert [reply.split()[0] for reply in loop.run_until_complete(send())] == ["UNKNOWN", "LOADING", "LOADING"]
    assert len(commits) == 1


def test_a_blocked_command_sees_a_push_of_the_same_commit(server, redis, other, rows, loop):
    """The first command holds the key, so the two others are executed together."""
    waits = []

    async def wait(address, version, timeout_s):
        waits.append(rows.rows[address].version != version)
        return True

    rows.wait = wait
    commands = [("LREM", "jobs", 0, "none"), ("BLPOP", "jobs", 0), ("RPUSH", "jobs", "job")]
    clients = [redis, other, RedisClient(server, loop)]
    tasks = [client.start(*words) for client, words in zip(clients, commands, strict=True)]
    assert other.finish(tasks[1]) == [b"jobs", b"job"]
    assert waits == [True]


# Scripts -------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("loading", [("SCRIPT", "LOAD", "return 1"), ("EVAL", "return 1", 0)], ids=["load", "eval"])
def test_no_gateway_knows_a_script_after_its_flush(redis, remote, monkeypatch, loading):
    monkeypatch.setattr(limits, "SCRIPTS_KNOWN_S", 0.05)
    digest = sha1(b"return 1").hexdigest()
    for _ in range(2):
        redis(*loading)
        assert redis("EVALSHA", digest, 0) == 1
        assert remote("SCRIPT", "EXISTS", digest) == [int(loading[0] == "SCRIPT")]
        assert remote("SCRIPT", "FLUSH") == b"OK"
        for client in (redis, remote):
            assert client("EVALSHA", digest, 0).startswith("NOSCRIPT")
            assert client("SCRIPT", "EXISTS", digest) == [0]


def test_a_known_script_needs_no_read(redis, remote, rows, clock):
    digest = remote("SCRIPT", "LOAD", "return 1").decode()
    redis("EVALSHA", digest, 0)
    loads = rows.loads
    assert (redis("EVALSHA", digest, 0), rows.loads) == (1, loads)
    clock.now_s += limits.SCRIPTS_KNOWN_S
    assert (redis("EVALSHA", digest, 0), redis("EVALSHA", digest, 0), rows.loads) == (1, 1, loads + 1)


def test_a_flush_of_scripts_in_a_transaction_takes_effect_at_its_place(redis, monkeypatch):
    monkeypatch.setattr(limits, "SCRIPTS_KNOWN_S", 0.05)
    exists = f"SCRIPT EXISTS {redis('SCRIPT', 'LOAD', 'return 1').decode()}"
    assert transaction(redis, exists, "SCRIPT FLUSH", exists) == [[1], b"OK", [0]]
    assert "not allowed from script" in redis("EVAL", "return redis.call('SCRIPT', 'FLUSH')", 0)


@pytest.mark.parametrize("reason", ["TIMEOUT", "ERROR"])
@pytest.mark.parametrize("turns", range(12))
def test_client_unblock_replies_1_only_if_no_element_is_delivered(redis, other, remote, loop, reason, turns):
    async def race():
        pop = loop.create_task(redis.ask("BLPOP", "jobs", 0))
        while not redis.session.executor.blocked:
            await asyncio.sleep(0)
        push = loop.create_task(remote.ask("RPUSH", "jobs", "job"))
        for _ in range(turns):
            await asyncio.sleep(0)
        return await asyncio.gather(other.ask("CLIENT", "UNBLOCK", redis.session.number, reason), pop, push)

    unblocked, popped, _ = loop.run_until_complete(race())
    assert unblocked == (popped != [b"jobs", b"job"]) == remote("LLEN", "jobs")


@pytest.mark.parametrize("has_element", [False, True])
def test_client_unblock_waits_for_the_first_read_of_a_pop(redis, other, remote, loop, has_element):
    """A client that has seen the pop in CLIENT LIST cannot know whether that read has ended."""

    async def race():
        if has_element:
            await remote.ask("RPUSH", "jobs", "job")
        pop = loop.create_task(redis.ask("BLPOP", "jobs", 1))
        await asyncio.sleep(0)
        assert b"cmd=blpop" in await other.ask("CLIENT", "LIST")
        assert not redis.session.executor.blocked
        assert not pop.done()
        return await other.ask("CLIENT", "UNBLOCK", redis.session.number), await pop

    assert loop.run_until_complete(race()) == ((0, [b"jobs", b"job"]) if has_element else (1, None))


def test_a_pop_that_keeps_losing_its_page_takes_no_snapshot(redis, remote, rows, monkeypatch):
    """A snapshot would read the whole list, and its commit would conflict again."""
    monkeypatch.setattr(limits, "PAGE_BYTES", 50)
    monkeypatch.setattr(rows, "snapshot", None)
    remote("RPUSH", "jobs", *[f"{number:040}" for number in range(200)])

    async def pop(number):
        if number < 6 * limits.READ_CONFLICTS_MAX:
            await remote.ask("RPOP", "jobs", 2)

    beside(rows, pop)
    assert redis("RPOP", "jobs").isdigit()


def test_a_script_that_only_reads_and_keeps_losing_its_page_gets_a_snapshot(redis, remote, rows, clock, monkeypatch):
    """No execution ends, so none shows that the script writes nothing."""
    monkeypatch.setattr(limits, "PAGE_BYTES", 50)
    remote("RPUSH", "jobs", *[f"{number:040}" for number in range(600)])

    async def pop(number):
        clock.now_s += limits.REQUEST_S / 50
        await remote.ask("RPOP", "jobs", 2)

    beside(rows, pop)
    reply = redis("EVAL", "return redis.call('LINDEX', KEYS[1], -1)", 1, "jobs")
    assert reply.isdigit(), reply
