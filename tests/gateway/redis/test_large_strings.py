"""Strings in pieces behave as those in one row, and commands load only the bytes that they need."""

import random
import socket

import hiredis
import pytest

from tests.gateway.redis.conftest import RedisClient
from tests.gateway.redis.memory_rows import MemoryRows
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer

TEXT = "".join(map(str, range(200)))


@pytest.fixture
def tiny(monkeypatch):
    monkeypatch.setattr(limits, "PIECE_BYTES", 32)
    monkeypatch.setattr(limits, "LOADED_STRINGS_BYTES", 100)


def random_command(rng):
    key, other, value = rng.choice("abc"), rng.choice("abc"), TEXT[rng.randrange(9) : rng.choice([9, 23, 30, 70, 200])]
    first, last = rng.randrange(-90, 150), rng.randrange(-90, 150)
    options = rng.choice([(), ("NX",), ("XX", "GET"), ("GET",), ("KEEPTTL",), ("EX", 500)])
    return rng.choice(
        [
            *[(name, key) for name in ("GET", "STRLEN", "TYPE", "DEL", "GETDEL", "PERSIST", "TTL", "DUMP", "BITCOUNT")],
            *[(name, key, value) for name in ("APPEND", "APPEND", "GETSET", "SETNX", "RPUSH")],
            *[(name, key, other) for name in ("RENAME", "COPY", "MGET", "LCS")],
            ("SET", key, value, *options),
            ("MSET", key, value, other, value[::-1]),
            ("GETRANGE", key, first, last),
            ("SETRANGE", key, abs(first), value),
            ("SETBIT", key, abs(first) * 7, 1),
            ("GETBIT", key, abs(first) * 7),
            ("GETEX", key, "EX", 100),
            ("EXPIRE", key, 200),
            ("EVAL", "return {redis.pcall('APPEND', KEYS[1], 'x'), redis.pcall('GET', KEYS[1])}", 1, key),
        ]
    )


@pytest.mark.slow
@pytest.mark.usefixtures("clock")
def test_commands_reply_alike_with_and_without_pieces(loop, request):
    rng, commands = random.Random(1), []
    for _ in range(500):
        some = [random_command(rng) for _ in range(rng.randint(1, 3))]
        commands += some if len(some) == 1 else [("MULTI",), *some, ("EXEC",)]

    def replies(rows):
        client = RedisClient(RedisServer(rows, 6379, Channels()), loop)
        return [repr(client(*words)) for words in commands]

    expected, rows = replies(MemoryRows()), MemoryRows()
    request.getfixturevalue("tiny")
    for words, reply, wanted in zip(commands, replies(rows), expected, strict=True):
        assert reply == wanted, words
    assert rows.large.read_bytes > 10_000


@pytest.mark.usefixtures("tiny", "clock")
def test_commands_without_the_content_neither_read_nor_copy_it(redis, rows):
    redis("SET", "k", TEXT)
    uploaded = rows.large.uploaded_bytes
    replies = [redis(name, "k", *more) for name, *more in (["STRLEN"], ["TYPE"], ["EXPIRE", 99], ["TTL"], ["PERSIST"])]
    assert replies == [len(TEXT), b"string", 1, 99, 1]
    assert (redis("SET", "k", "x", "NX"), redis("KEYS", "*"), rows.large.read_bytes) == (None, [b"k"], 0)
    assert redis("GETRANGE", "k", 60, 69) == TEXT[60:70].encode()
    assert (redis("DEL", "k"), rows.large.read_bytes, rows.large.uploaded_bytes) == (1, 10, uploaded)


def replace_at_first_piece(rows, other):
    read = rows.large.read

    async def replacing(span):
        rows.large.read = read
        await other.ask("SET", "k", TEXT[:90][::-1])
        return await read(span)

    rows.large.read = replacing


@pytest.mark.usefixtures("tiny")
def test_replaced_string_is_read_again(redis, remote, rows):
    for words in (("GET", "k"), ("COPY", "k", "copy")):
        redis("SET", "k", TEXT[:90])
        replace_at_first_piece(rows, remote)
        assert redis(*words) in (TEXT[:90][::-1].encode(), 1)
    assert redis("GET", "copy") == TEXT[:90][::-1].encode()


@pytest.mark.usefixtures("tiny")
def test_streamed_string_that_is_replaced_closes_the_connection(redis, remote, rows):
    redis("SET", "k", TEXT)
    replace_at_first_piece(rows, remote)
    assert (redis("GET", "k"), redis.is_open) == (False, False)


@pytest.mark.usefixtures("tiny")
def test_limits_refuse_before_the_work(redis, rows, monkeypatch):
    redis("SET", "k", TEXT)
    uploaded = rows.large.uploaded_bytes
    for name in ("REPLY_BYTES_MAX", "COMPUTED_STRING_BYTES_MAX", "COPIED_STRINGS_BYTES_MAX"):
        monkeypatch.setattr(limits, name, 300)
    for words in (("GETDEL", "k"), ("BITCOUNT", "k"), ("RENAME", "k", "j")):
        assert "larger than 300 bytes" in redis(*words)
    assert "maximum" in redis("SETRANGE", "k", limits.STRING_BYTES_MAX, "x")
    assert (rows.large.read_bytes, rows.large.uploaded_bytes) == (0, uploaded)
    assert redis("GET", "k") == TEXT.encode()


def exchange(port, data, *, count):
    """Send the bytes, close this side, and read replies."""
    reader = hiredis.Reader()
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(data)
        connection.shutdown(socket.SHUT_WR)
        while part := connection.recv(1 << 20):
            reader.feed(part)
    return [reader.gets() for _ in range(count)]


def test_values_above_the_limit_of_a_command_pass_through_in_order(port, rows, monkeypatch):
    monkeypatch.setattr(limits, "PIECE_BYTES", 20_000)
    monkeypatch.setattr(limits, "COMMAND_BYTES_MAX", 30_000)
    monkeypatch.setattr(limits, "LOADED_STRINGS_BYTES", 0)
    value = random.Random(1).randbytes(700_001)
    commands = [
        ("SELECT", 1),
        ("SET", "a", value, "EX", 1_000),
        ("MULTI",),
        ("MSET", "b", value[1:], "c", "small", "d", value[2:]),
        ("EXEC",),
        ("MGET", "a", "b", "c", "d"),
        ("SET", "k" * 5_000, value),
        ("PING",),
    ]
    cut = hiredis.pack_command(("SET", "cut", value))[:-3]
    *replies, refusal, pong, none = exchange(port, b"".join(map(hiredis.pack_command, commands)) + cut, count=9)
    assert replies == [b"OK", b"OK", b"OK", b"QUEUED", [b"OK"], [value, value[1:], b"small", value[2:]]]
    assert ("key is larger" in str(refusal), pong, none) == (True, b"PONG", False)
    assert (len(rows.rows), len(rows.large.uploads)) == (4, 3)
    assert "larger than" in str(exchange(port, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$536870912\r\n", count=1))


def test_an_argument_that_no_key_keeps_is_deleted_after_its_command(port, rows, monkeypatch):
    monkeypatch.setattr(limits, "PIECE_BYTES", 20_000)
    value = b"x" * 300_000
    commands = [("SET", "a", value), ("SETNX", "a", value), ("MULTI",), ("APPEND", "a", value), ("EXEC",)]
    replies = exchange(port, b"".join(map(hiredis.pack_command, commands)), count=5)
    assert replies == [b"OK", 0, b"OK", b"QUEUED", [600_000]]
    assert len(rows.large.uploads) == 1


@pytest.mark.usefixtures("tiny")
def test_pipeline_with_writes_gets_a_string_above_the_limit_of_a_reply(port, monkeypatch):
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", 300)
    commands = [("SET", "k", TEXT), ("INCR", "n"), ("GET", "k"), ("DEL", "k"), ("INCR", "n")]
    replies = exchange(port, b"".join(map(hiredis.pack_command, commands)), count=5)
    assert replies == [b"OK", 1, TEXT.encode(), 1, 2]
