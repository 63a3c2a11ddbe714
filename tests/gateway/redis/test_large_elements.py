"""Pages with large elements are stored in pieces."""

import random
import tracemalloc

import pytest

from tests.gateway.redis.conftest import RedisClient
from tests.gateway.redis.memory_rows import MemoryRows
from zkv.core.shard.atomic_batch import PutLarge
from zkv.gateway.redis import limits
from zkv.gateway.redis.data.rows import encode_in_parts, encode_page
from zkv.gateway.redis.pubsub import Channels
from zkv.gateway.redis.service import RedisServer

JOB = "j" * 3_000_000


def client_of(rows, loop):
    return RedisClient(RedisServer(rows, lambda *_: None, 6379, Channels()), loop)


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
            ("HSET", "h", field, value),
            ("HDEL", "h", field),
            ("HGETALL", rng.choice("hg")),
            ("COPY", "h", "g", "REPLACE"),
            ("XADD", "x", "MAXLEN", 5, number + 1, field, value),
            ("XRANGE", "x", "-", "+"),
            ("EVAL", "return redis.call('LRANGE', KEYS[1], 0, 3)", 1, "l"),
        ]
    )


@pytest.mark.usefixtures("clock")
def test_commands_reply_alike_with_and_without_pieces(loop, monkeypatch):
    rng = random.Random(1)
    commands = [random_command(rng, number) for number in range(500)]

    def replies(rows):
        clients = [client_of(rows, loop) for _ in range(2)]
        return [repr(clients[place // 7 % 2](*words)) for place, words in enumerate(commands)]

    expected, rows = replies(MemoryRows()), MemoryRows()
    for name, size in (("PAGE_BYTES", 64), ("PIECE_BYTES", 256), ("VALUE_BYTES_MAX", 1_000)):
        monkeypatch.setattr(limits, name, size)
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


@pytest.mark.parametrize("words", [("RPUSH", "k"), ("HSET", "k", ""), ("XADD", "k", "*", "")])
def test_an_element_has_a_limit(loop, words):
    rows = MemoryRows()
    redis = client_of(rows, loop)
    assert "larger than 8000000 bytes" in str(redis(*words, "x" * (limits.ELEMENT_BYTES_MAX + 1)))
    assert not rows.rows
    redis(*words, "x" * limits.ELEMENT_BYTES_MAX)
    assert redis("EXISTS", "k") == 1


@pytest.mark.parametrize(
    "words", [("SADD", "k", JOB), ("ZADD", "k", 1, JOB), ("HSET", "k", JOB, 1)], ids=lambda w: w[0]
)
def test_a_large_member_needs_a_tree_and_is_refused_before_its_upload(loop, words):
    rows = MemoryRows()
    rows.allows_trees = False
    assert "larger than 1000000 bytes" in str(client_of(rows, loop)(*words))
    assert not rows.large.uploaded_bytes
    rows.allows_trees = True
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
