"""Pages with large elements are stored in pieces."""

import asyncio
import random
import tracemalloc
from uuid import uuid4

import pytest
from redis import OutOfMemoryError, Redis, ResponseError

from tests.cluster.waits import wait_until
from tests.gateway.redis.conftest import RedisClient
from tests.gateway.redis.memory_rows import MemoryRows
from zkv import limits as core_limits
from zkv.cli.main import run as run_command
from zkv.core.shard.atomic_batch import PutLarge
from zkv.errors import TooLarge
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.model.rows import encode_in_parts, encode_page
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer
from zkv.testing import Cluster

JOB = "j" * 3_000_000


def client_of(rows, loop):
    return RedisClient(RedisServer(rows, 6379, Channels()), loop)


def random_command(rng, number):
    value, field, index = f"{number}:" * rng.choice([1, 1, 1, 200, 400]), rng.randrange(12), rng.randrange(-6, 6)
    return rng.choice(
        [
            *[(name, "l", value, field) for name in ("LPUSH", "RPUSH")],
            *[(name, "l") for name in ("LPOP", "RPOP")],
            ("LSET", "l", index, value),
            ("LINSERT", "l", rng.choice(["BEFORE", "AFTER"]), field, value),
            ("LMOVE", "l", rng.choice("lm"), "LEFT", "RIGHT"),
            ("LRANGE", rng.choice("lm"), 0, -1),
            ("LTRIM", "m", 0, 3),
            ("SORT", "m", "ALPHA"),
            ("HINCRBY", "h", field, 1),
            ("HSTRLEN", "h", field),
            ("HSET", "h", field, value),
            ("HDEL", "h", field),
            ("HSETEX", "h", "EX", 9, "FIELDS", 1, field, value),
            ("HGETEX", "h", *rng.choice([["PERSIST"], ["EX", 5]]), "FIELDS", 1, field),
            ("HGETALL", rng.choice("hg")),
            ("COPY", "h", "g", "REPLACE"),
            ("XADD", "x", "MAXLEN", 5, number + 1, field, value),
            ("XRANGE", "x", "-", "+"),
            ("EVAL", "return redis.call('LRANGE', KEYS[1], 0, 3)", 1, "l"),
        ]
    )


@pytest.mark.rule(44, cases=["streamed"])
@pytest.mark.slow
@pytest.mark.usefixtures("clock")
@pytest.mark.parametrize("member_bytes", [8_000_000, 256], ids=["loaded", "streamed"])
def test_commands_reply_alike_with_and_without_pieces(loop, monkeypatch, member_bytes):
    rng = random.Random(1)
    commands = [random_command(rng, number) for number in range(350)]

    def replies(rows):
        clients = [client_of(rows, loop) for _ in range(2)]
        return [repr(clients[place // 7 % 2](*words)) for place, words in enumerate(commands)]

    expected, rows = replies(MemoryRows()), MemoryRows()
    for name, size in (("PAGE_BYTES", 64), ("PIECE_BYTES", 256), ("VALUE_BYTES_MAX", 1_000)):
        monkeypatch.setattr(limits, name, size)
    monkeypatch.setattr(limits, "MEMBER_BYTES_MAX", member_bytes)
    monkeypatch.setattr(limits, "LOADED_STRINGS_BYTES", 1_000)
    assert replies(rows) == expected
    assert len(rows.large.uploads) == sum(row.large is not None for row in rows.rows.values()) > 0


def test_a_large_job_is_written_once_and_read_once(loop):
    rows = MemoryRows()
    redis = client_of(rows, loop)
    for job in ("a", JOB, JOB, "b"):
        redis("LPUSH", "jobs", job)
    assert rows.large.read_bytes == 0
    assert [len(redis("RPOP", "jobs")) for _ in range(4)] == [1, len(JOB), len(JOB), 1]
    assert rows.large.read_bytes == rows.large.uploaded_bytes < 2 * len(JOB) + 100
    assert not rows.large.uploads


@pytest.fixture
def tiny(monkeypatch):
    for name, size in (
        ("PAGE_BYTES", 64),
        ("PIECE_BYTES", 100),
        ("MEMBER_BYTES_MAX", 300),
        ("LOADED_STRINGS_BYTES", 0),
    ):
        monkeypatch.setattr(limits, name, size)


@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("command", ["SADD k {}", "ZADD k 1 {}", "HSET k {} 1", "XADD k * {0:.150} {0:.151}"])
def test_what_a_reader_must_load_has_a_limit(redis, rows, command):
    assert "larger than 300 bytes" in redis(*command.format("x" * 301).split())
    assert not rows.rows
    assert redis(*command.replace("151", "150").format("x" * 299).split())
    assert redis("EXISTS", "k") == 1


@pytest.mark.usefixtures("tiny")
@pytest.mark.parametrize("protocol", [2, 3])
def test_elements_above_each_limit_of_memory_pass_through(port, rows, monkeypatch, protocol):
    for name in ("COMMAND_BYTES_MAX", "EXECUTION_BYTES_MAX", "REPLY_BYTES_MAX"):
        monkeypatch.setattr(limits, name, 5_000)
    one, other = [random.Random(seed).randbytes(6_000) for seed in (1, 2)]
    with Redis(port=port, protocol=protocol) as redis:
        assert [redis.rpush("l", one, "a", other), redis.linsert("l", "BEFORE", other, one)] == [3, 4]
        assert [redis.lpos("l", other), redis.lrem("l", -1, one), redis.copy("l", "m")] == [3, 1, True]
        assert [redis.blpop("l"), redis.rpoplpush("l", "m")][1:] == [other]
        assert [redis.lset("m", 2, one), redis.lpop("m", 9)] == [True, [other, one, one, other]]
        assert redis.pipeline().rpush("n", one).lpop("n").execute() == [1, one]
        assert [redis.hset("h", mapping={"a": one, "b": 1}), redis.hgetall("h")] == [2, {b"a": one, b"b": b"1"}]
        redis.xadd("x", {"a": one, "b": other}, "1-1"), redis.xgroup_create("x", "g", 0)
        assert repr({b"a": one, b"b": other}) in repr(redis.xreadgroup("g", "c", {"x": ">"}))
        with pytest.raises(ResponseError, match="larger than 300 bytes"):
            redis.dump("h")
        assert redis.delete("l", "h", "x") == 3
    assert not rows.large.uploads


@pytest.mark.cluster
@pytest.mark.release
def test_a_job_above_the_memory_of_an_execution_is_queued_moved_and_taken(tmp_path):
    job = random.Random(1).randbytes(limits.EXECUTION_BYTES_MAX + 1)
    with Cluster(nodes=1) as cluster, Redis.from_url(cluster.redis_url, socket_timeout=300) as redis:
        assert redis.rpush("jobs", "a", job) == 2
        for words in (["export"], ["import", "--replace"], ["import", "--verify"]):
            assert run_command([*words, str(tmp_path / "dump.rdb"), "--address", cluster.address]) == 0
        is_same = redis.rpop("jobs") == job
        assert (is_same, redis.lrange("jobs", 0, -1)) == (True, [b"a"])


@pytest.mark.parametrize(
    "words", [("SADD", "k", JOB), ("ZADD", "k", 1, JOB), ("HSET", "k", JOB, 1)], ids=lambda w: w[0]
)
def test_a_large_member_is_added_once(loop, words):
    rows = MemoryRows()
    assert [client_of(rows, loop)(*words) for _ in range(2)] == [1, 0]


@pytest.mark.parametrize("length", [0, 20], ids=["mostly empty", "long"])
@pytest.mark.parametrize("is_stream", [False, True])
def test_a_large_job_is_not_uploaded_again_when_another_gateway_changes_the_queue(loop, length, is_stream):
    rows = MemoryRows()
    redis, remote = client_of(rows, loop), client_of(rows, loop)
    push = ("XADD", "jobs", "*", "f") if is_stream else ("LPUSH", "jobs")
    for _ in range(length):
        remote(*push, "x" * 1_000)
    upload, commit, conflicts = rows.large.upload, rows.commit, [1, 2, 3]

    async def slow_upload(*arguments):
        await remote.ask(*push, "y" * 3_000)
        return await upload(*arguments)

    async def late_commit(required, writes, *options):
        if conflicts and any(isinstance(write, PutLarge) for _, write in writes):
            await (remote.ask("DEL", "jobs") if conflicts.pop() == 2 and not length else remote.ask(*push, "z"))
        return await commit(required, writes, *options)

    rows.large.upload, rows.commit = slow_upload, late_commit
    reply = redis(*push, JOB)
    assert rows.large.uploaded_bytes < len(JOB) + 100
    if is_stream:
        assert remote("XREVRANGE", "jobs", "+", "-", "COUNT", 1) == [[reply, [b"f", JOB.encode()]]]
    else:
        assert remote("LPOP", "jobs") == JOB.encode()


def test_a_large_job_is_not_read_again_when_another_gateway_changes_the_queue(loop):
    rows = MemoryRows()
    redis, remote = client_of(rows, loop), client_of(rows, loop)
    remote("LPUSH", "jobs", JOB)
    read = rows.large.read

    async def slow_read(span):
        await remote.ask("LPUSH", "jobs", "small")
        return await read(span)

    rows.large.read = slow_read
    assert redis("RPOP", "jobs") == JOB.encode()
    assert rows.large.read_bytes < len(JOB) + 100


@pytest.mark.parametrize("words", [("LPUSH", "k"), ("HSET", "k", "f"), ("XADD", "k", "*", "f")], ids=lambda w: w[0])
def test_a_further_attempt_does_not_copy_a_large_element(loop, words):
    """Otherwise it lasts longer than the pause between two commits of another gateway, and always meets a conflict."""
    rows = MemoryRows()
    commit, peaks = rows.commit, []

    async def late_commit(*arguments):
        peaks.append(tracemalloc.get_traced_memory()[1])
        if len(peaks) < 3:
            tracemalloc.start()
            return None
        return await commit(*arguments)

    rows.commit = late_commit
    try:
        client_of(rows, loop)(*words, JOB)
    finally:
        tracemalloc.stop()
    assert 0 < peaks[2] < len(JOB) // 10


@pytest.mark.parametrize("size", [0, 65_535, 65_536])
def test_the_parts_of_a_page_are_its_row(size):
    items = [(1, 2.5, [b"field", bytes(size)] * 9), bytes(size), None]
    assert b"".join(encode_in_parts(items)) == encode_page(items)


@pytest.mark.usefixtures("tiny")
def test_a_pop_that_took_effect_is_sent_without_free_memory(redis, rows, monkeypatch):
    """LOADING would say that nothing was written."""
    redis("RPUSH", "jobs", "x" * 400, "y" * 400)
    commit = rows.commit

    async def commit_and_fill(*arguments):
        monkeypatch.setattr(core_limits, "WORK_BYTES_MAX", 0)
        return await commit(*arguments)

    rows.commit = commit_and_fill
    assert redis("LPOP", "jobs") == b"x" * 400
    assert redis("LINDEX", "jobs", 0).startswith("LOADING")


@pytest.mark.usefixtures("tiny")
def test_clients_that_share_a_commit_have_their_own_copies(server, rows, loop):
    first, fast, slow = [RedisClient(server, loop) for _ in range(3)]
    first("XADD", "x", "1-1", "f", "x" * 70_000)
    for group in "ab":
        first("XGROUP", "CREATE", "x", group, 0)

    async def read_together():
        fast_has_read, before = asyncio.Event(), rows.commits
        slow.session.wire = slow.session.wire._replace(writable=fast_has_read.wait)
        tasks = [asyncio.create_task(first.ask("XGROUP", "CREATE", "x", "c", 0))]
        for client, group in ((fast, "a"), (slow, "b")):
            tasks.append(asyncio.create_task(client.ask("XREADGROUP", "GROUP", group, "c", "STREAMS", "x", ">")))
        tasks[1].add_done_callback(lambda _: fast_has_read.set())
        return (await asyncio.gather(*tasks))[1:], rows.commits - before

    assert loop.run_until_complete(read_together()) == ([[[b"x", [[b"1-1", [b"f", b"x" * 70_000]]]]]] * 2, 2)
    assert len(rows.large.uploads) == 1


@pytest.mark.usefixtures("tiny")
def test_copies_for_a_reply_have_a_limit(redis, rows, monkeypatch):
    redis("RPUSH", "jobs", *["x" * 400] * 3)
    monkeypatch.setattr(limits, "COPIED_STRINGS_BYTES_MAX", 1_000)
    before = rows.large.uploaded_bytes
    assert "larger than 1000 bytes" in redis("LPOP", "jobs", 3)
    assert (rows.large.uploaded_bytes, redis("LLEN", "jobs")) == (before, 3)
    assert redis("LPOP", "jobs", 2) == [b"x" * 400] * 2


@pytest.mark.usefixtures("tiny")
def test_a_refused_commit_keeps_no_copy(redis, rows):
    async def refuse(*arguments):
        raise TooLarge("too many shards")

    redis("RPUSH", "jobs", "x" * 400)
    rows.commit = refuse
    assert redis("LPOP", "jobs") == "ERR zkv: too many shards"
    assert len(rows.large.uploads) == 1


@pytest.mark.cluster
@pytest.mark.release
def test_a_full_database_lets_a_large_job_be_taken():
    job = random.Random(1).randbytes(limits.LOADED_STRINGS_BYTES + 1)
    with Cluster(nodes=1) as cluster, Redis.from_url(cluster.redis_url, socket_timeout=300) as redis:

        def is_full():
            return isinstance(redis.pipeline(False).incr(uuid4().hex).execute(False)[0], OutOfMemoryError)

        redis.rpush("jobs", job, job)
        redis.config_set("maxmemory", 1_000_000)
        wait_until(is_full, "the database is full")
        with pytest.raises(OutOfMemoryError):
            redis.rpush("jobs", job)
        are_same = [redis.lpop("jobs") == job, redis.pipeline().rpop("jobs").flushall().execute() == [job, True]]
        assert are_same == [True, True]
        wait_until(lambda: not is_full(), "the database has room")
