"""Commands from bytes, in any pieces and within limits."""

import random
import sys
from collections import deque

import hiredis
import pytest

from tests.fuzz.gateways.mutations import damaged
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.parser import CommandParser, SpeaksHttp
from zkv.gateway.redis.protocol.replies import RedisError


def parsed(data, size=16_384):
    commands = deque()
    parser = CommandParser(commands)
    for start in range(0, len(data), size):
        parser.feed(data[start : start + size])
    assert parser.unfinished_bytes == 0
    return list(commands)


@pytest.mark.parametrize("seed", range(20))
def test_any_pipeline_is_read_from_any_pieces(seed):
    rng = random.Random(seed)
    parts = [b"", b"a", b"\r\n", b"\r", b"\n", b"*2", b"$1", b"*1\r\n$1\r\na\r\n", b"x" * (5_000 if seed % 2 else 9)]
    sent, commands = b"", []
    for _ in range(30):
        words = [b"".join(rng.choices(parts, k=rng.randrange(3))) for _ in range(rng.randrange(1, 5))]
        other = rng.choice([b"", b"", b"PING\r\n", b"\r\n", b"*0\r\n", b"*-1\r\n"])
        sent += hiredis.pack_command(tuple(words)) + other
        commands += [words, [b"PING"]] if other == b"PING\r\n" else [words]
    for size in (3, 17, 100, 16_384):
        assert parsed(sent, size) == commands


def outcome(data, size):
    commands = deque()
    parser = CommandParser(commands)
    try:
        for start in range(0, len(data), size):
            parser.feed(data[start : start + size])
    except (RedisError, SpeaksHttp) as error:
        commands.append(repr(error))
    return list(commands)


@pytest.mark.parametrize("seed", range(5))
def test_damaged_commands_give_the_same_result_from_any_pieces(seed):
    rng = random.Random(seed)
    arrays = [(b"GET", b"a"), (b"SET", b"POST", b"*1\r\n$1\r\na\r\n"), (b"SET", b"", b"\r\nHost: h\r\n")]
    samples = [*map(hiredis.pack_command, arrays), b"SET 'a b' \"\\x41\"\n", b"*0\r\n"]
    for _ in range(200):
        data = damaged(rng, b"".join(rng.choices(samples, k=4)), rng.choice(samples))[:2_000]
        assert outcome(data, 1) == outcome(data, rng.randrange(2, 30)) == outcome(data, 16_384), data


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (rb'SET "a b" "\x41\n\"\xzz"', [b"SET", b"a b", b'A\n"xzz']),
        (rb"""  SET 'it\'s \n' "" a"b c"  """, [b"SET", rb"it's \n", b"", b"ab c"]),
        (b"SET a HTTP/1.1", [b"SET", b"a", b"HTTP/1.1"]),
    ],
)
def test_inline_commands_can_have_quotes(line, words):
    assert parsed(line + b"\r\n") == [words]


@pytest.mark.parametrize(
    ("data", "error"),
    [
        (b"*100000000\r\n", "invalid multibulk length"),
        (b"*" + b"1" * 30, "invalid multibulk length"),
        (b"*a\r\n", "invalid multibulk length"),
        (b"*1\r\n*100000000\r\n", "expected '\\$', got '\\*'"),
        (b"*1\r\n%100000000\r\n", "expected '\\$', got '%'"),
        (b"*1\r\n+PING\r\n", "expected '\\$', got '\\+'"),
        (b"*1\r\n$-1\r\n", "invalid bulk length"),
        (b"*1\r\n$%d\r\n" % (limits.COMMAND_BYTES_MAX + 1), "the command is larger than"),
        (b"a" * (limits.INLINE_BYTES_MAX + 1), "too big inline request"),
        (b'GET "a\r\n', "unbalanced quotes"),
        (b'GET "a"b\r\n', "unbalanced quotes"),
        (b'GET "a\\"\r\n', "unbalanced quotes"),
    ],
    ids=lambda value: str(value)[:24],
)
def test_wrong_bytes_are_refused_at_once(data, error):
    with pytest.raises(RedisError, match=error):
        parsed(data)


@pytest.mark.parametrize(
    "data", [b"*2\r\n$2\r\nab\r\n$2\r\ncd\r\n" * 500, b"ab\n" * 500, b"*2000\r\n" + b"$2\r\nab\r\n" * 2_000], ids=len
)
def test_the_objects_of_short_words_are_counted(data):
    commands = deque()
    counted = CommandParser(commands).feed(data)
    assert counted >= sum([sys.getsizeof(words) + sum(map(sys.getsizeof, words)) for words in commands])
