import asyncio
import subprocess
import sys

import pytest

from tests.gateway.redis.conftest import RedisClient
from tests.shared_data import SHARED
from zkv.errors import Unavailable
from zkv.net import machine

PUBLIC_CASES = SHARED / "gateways"
# The cases that fail, with the name of their difference.
PUBLIC_DIFFERENCES = {"cts.json": {}, "errors.json": {"connection": "settings"}}

WRONG_TYPE = "WRONGTYPE Operation against a key holding the wrong kind of value"
TYPES = [
    [("SET s 5", b"OK"), ("INCR s", 6), ("APPEND s x", 2), ("GET s", b"6x")],
    [("RPUSH l a b c", 3), ("LPUSH l z", 4), ("LRANGE l 0 -1", [b"z", b"a", b"b", b"c"]), ("RPOPLPUSH l m", b"c")],
    [("HSET h a 1 b 2", 2), ("HINCRBY h a 4", 5), ("HGETALL h", [b"a", b"5", b"b", b"2"]), ("HDEL h a b", 2)],
    [("SADD s a b", 2), ("SADD t b c", 2), ("SINTER s t", [b"b"]), ("SMOVE s t a", 1), ("SCARD t", 3)],
    [("ZADD z 2 b 1 a", 2), ("ZRANGE z 0 -1 WITHSCORES", [b"a", b"1", b"b", b"2"]), ("ZPOPMIN z", [b"a", b"1"])],
    [("XADD x 1-1 f v", b"1-1"), ("XLEN x", 1), ("XRANGE x - +", [[b"1-1", [b"f", b"v"]]])],
    [("XADD x 1-1 f v", b"1-1"), ("XADD x 1-2 f v", b"1-2"), ("XTRIM x MAXLEN ~ 1", 0), ("XTRIM x MAXLEN ~ 0", 2)],
    [("SET a 1", b"OK"), ("LPUSH a x", WRONG_TYPE), ("TYPE a", b"string")],
    [("MSET a 1 b 2", b"OK"), ("RENAME a c", b"OK"), ("MGET a b c", [None, b"2", b"1"]), ("KEYS *", [b"b", b"c"])],
    [("RPUSH l a", 1), ("LPOP l", b"a"), ("EXISTS l", 0)],
]


@pytest.mark.parametrize("steps", TYPES)
def test_types(redis, steps):
    assert [redis(*command.split()) for command, _ in steps] == [reply for _, reply in steps]


@pytest.mark.usefixtures("clock")
def test_a_key_with_a_ttl_expires(redis, rows):
    redis("SET", "session", "x", "EX", "30")
    assert redis("TTL", "session") == 30
    rows.now_ms += 30_000
    assert redis("GET", "session") is None


def test_a_transaction_is_one_commit_and_fails_after_a_change_of_a_watched_key(redis, other, rows):
    redis("SET", "a", "1")
    redis("WATCH", "a")
    redis("MULTI")
    assert redis("INCR", "a") == b"QUEUED"
    other("SET", "a", "7")
    assert redis("EXEC") is None
    redis("MULTI")
    redis("INCR", "a")
    redis("RPUSH", "log", "x")
    before = rows.commits
    assert redis("EXEC") == [8, 1]
    assert rows.commits == before + 1


def test_an_error_of_the_cluster_is_the_reply_of_the_whole_transaction(redis, rows, monkeypatch):
    redis("MULTI")
    redis("SET", "a", "1")
    redis("RPUSH", "log", "x")

    async def commit(required, writes, flushed, in_parts, reservation):
        raise Unavailable("no leader")

    monkeypatch.setattr(rows, "commit", commit)
    assert redis("EXEC") == "LOADING zkv: no leader"


def test_a_script_runs_again_on_the_keys_that_it_names_itself(redis):
    redis("SET", "jobs:7", "x")
    script = "local id = 7; return redis.call('GET', 'jobs:' .. id)"
    assert redis("EVAL", script, 0) == b"x"
    digest = redis("SCRIPT", "LOAD", "return redis.call('INCRBY', KEYS[1], ARGV[1])")
    assert redis("EVALSHA", digest.decode(), 1, "n", 5) == 5


def test_a_script_cannot_run_forever_or_reach_the_host(redis, monkeypatch):
    monkeypatch.setattr("zkv.gateway.redis.protocol.limits.SCRIPT_S_MAX", 0.05)
    assert "ran for too long" in redis("EVAL", "while true do end", 0)
    for text in ("return io.open('/etc/hostname')", "return os.getenv('HOME')", "return python.eval('1')", "x = 1"):
        assert redis("EVAL", text, 0).startswith("ERR")
    assert redis("PING") == b"PONG"


def test_a_blocking_pop_gets_the_next_element(redis, other, loop, rows):
    waiting = redis.start("BLPOP", "queue", 0)
    loop.run_until_complete(asyncio.sleep(0))
    other("RPUSH", "queue", "job")
    assert redis.finish(waiting) == [b"queue", b"job"]
    assert other("LLEN", "queue") == 0


def test_commands_on_one_key_that_wait_for_a_commit_share_the_next_one(redis, other, loop, rows):
    tasks = [client.start("INCR", "n") for client in (redis, other) for _ in range(50)]
    loop.run_until_complete(asyncio.gather(*tasks))
    assert redis("GET", "n") == b"100"
    assert rows.commits <= 3


def test_workers_that_pop_from_the_same_keys_share_commits(redis, server, loop, rows):
    redis("RPUSH", "low", *range(18))
    redis("RPUSH", "high", "a", "b")
    before, workers = rows.commits, [RedisClient(server, loop) for _ in range(20)]
    tasks = [worker.start("BLPOP", "high", "low", 1) for worker in workers]
    popped = [worker.finish(task) for worker, task in zip(workers, tasks, strict=True)]
    assert [job for _, job in popped] == [b"a", b"b", *(b"%d" % number for number in range(18))]
    assert rows.commits - before <= 3


def test_transactions_on_the_same_keys_share_commits_unless_they_watch(server, loop, rows):
    clients = [RedisClient(server, loop) for _ in range(20)]
    for client in clients:
        for words in [("WATCH", "a")] * (client in clients[10:12]) + [("MULTI",), ("INCR", "a"), ("INCR", "b")]:
            client(*words)
    tasks = [client.start("EXEC") for client in clients]
    replies = [client.finish(task) for client, task in zip(clients, tasks, strict=True)]
    assert replies[10:12] == [None, None]
    assert [*replies[:10], *replies[12:]] == [[number, number] for number in range(1, 19)]
    assert rows.commits <= 3


def test_a_subscriber_gets_the_messages_of_its_channels(redis, other):
    assert redis("SUBSCRIBE", "news") == [b"subscribe", b"news", 1]
    assert other("PUBLISH", "news", "hello") == 1
    assert redis.next() == [b"message", b"news", b"hello"]
    assert redis("GET", "a").startswith("ERR Can't execute 'get'")


def test_the_full_information_on_a_stream_has_its_pending_entries(redis):
    redis("XADD", "x", "1-1", "f", "v")
    redis("XGROUP", "CREATE", "x", "g", "0")
    redis("XREADGROUP", "GROUP", "g", "c", "STREAMS", "x", ">")
    reply = redis("XINFO", "STREAM", "x", "FULL", "COUNT", 1)
    full = dict(zip(reply[::2], reply[1::2], strict=True))
    assert full[b"entries"] == [[b"1-1", [b"f", b"v"]]]
    (group,) = full[b"groups"]
    consumer = group[group.index(b"consumers") + 1][0]
    assert group[group.index(b"pel-count") + 1] == consumer[consumer.index(b"pel-count") + 1] == 1
    assert consumer[consumer.index(b"pending") + 1][0][::2] == [b"1-1", 1]


def test_a_consumer_that_polls_an_empty_stream_is_not_idle_and_rarely_writes(redis, rows, monkeypatch):
    redis("XGROUP", "CREATE", "x", "g", "$", "MKSTREAM")
    before = rows.commits
    for second in range(60):
        monkeypatch.setattr(machine, "wall_s", lambda second=second: 1_800_000_000 + second)
        assert redis("XREADGROUP", "GROUP", "g", "c", "STREAMS", "x", ">") is None
    (consumer,) = redis("XINFO", "CONSUMERS", "x", "g")
    assert consumer[consumer.index(b"idle") + 1] < 5_000
    assert rows.commits - before == 12


def test_the_list_of_clients_has_their_last_commands(redis, other):
    other("SUBSCRIBE", "news")
    assert " cmd=client|list " in redis("CLIENT", "LIST", "TYPE", "normal").decode()
    (line,) = redis("CLIENT", "LIST", "ID", other.session.number).decode().splitlines()
    assert " cmd=subscribe " in line


def test_a_value_past_the_limit_is_refused_and_nothing_is_written(redis):
    assert redis("SADD", "a", "x" * 8_000_001).startswith("ERR the value is larger")
    assert redis("EXISTS", "a") == 0


def test_a_key_past_the_limit_is_refused_with_the_limit(redis):
    assert redis("SET", "k" * 4_090, "x") == b"OK"
    assert redis("SET", "k" * 4_091, "x") == "ERR the key is larger than 4090 bytes, the maximum of zkv"
    assert redis("BLPOP", "k" * 4_091, 1).startswith("ERR the key is larger")
    assert redis("WATCH", "k" * 4_091).startswith("ERR the key is larger")


@pytest.mark.skipif(not PUBLIC_CASES.exists(), reason="needs public test data: cases of commands")
@pytest.mark.parametrize("name", PUBLIC_DIFFERENCES)
def test_public_cases(port, name):
    """The replies are those that a Redis server gave, except for those in docs/reference/compatibility.md."""
    command = [sys.executable, PUBLIC_CASES / "run.py", "--port", str(port), "--upto", "7.4.0", "--verbose", name]
    *failures, total = subprocess.run(command, capture_output=True, text=True, check=False).stdout.splitlines()
    assert int(total.split()[1]) > 0
    assert {line.split(":")[0].strip() for line in failures} == PUBLIC_DIFFERENCES[name].keys(), "\n".join(failures)


@pytest.mark.parametrize(
    "commands", [["MULTI", "PUBLISH news 1", "EXEC"], ["EVAL return{redis.call('PUBLISH','news',1)} 0"]]
)
def test_a_subscriber_gets_its_own_message_after_the_reply(redis, commands):
    redis("HELLO", 3), redis("SUBSCRIBE", "news")
    assert [redis(*command.split()) for command in commands][-1] == [1]
    assert redis.next() == [b"message", b"news", b"1"]


def test_flushall_is_a_step_of_a_transaction(redis):
    for command in ("SET a 1", "SELECT 1", "SET b 1", "MULTI", "SET c 1", "FLUSHALL", "SET d 1", "EXEC"):
        redis(*command.split())
    assert [redis("KEYS", "*"), redis("SELECT", 0), redis("KEYS", "*")] == [[b"d"], b"OK", []]


def test_scripts_get_the_version_that_clients_get(redis):
    text, number = redis("EVAL", "return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM}", 0)
    assert text == redis("HELLO", 3)[b"version"] == b"%d.%d.%d" % tuple(number.to_bytes(3, "big"))


@pytest.mark.parametrize(
    "command",
    ["größe", "NOTHING größe", "CLIENT größe", "CLIENT SETINFO größe 1", "EXPIRE key 1 größe", "CONFIG SET größe 1"],
)
def test_an_error_repeats_a_word_as_the_client_sent_it(redis, command):
    assert "größe" in redis(*command.split())
