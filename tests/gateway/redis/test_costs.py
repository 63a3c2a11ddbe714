"""A short command causes neither long work nor a large allocation, and odd arguments get the errors of Redis."""

import asyncio
import re
import sys
import tracemalloc
from collections import Counter
from contextlib import contextmanager
from itertools import count, product
from random import Random
from types import SimpleNamespace

import pytest

from tests.gateway.redis.conftest import RedisClient
from tests.gateway.redis.random_commands import FILLING, random_command
from tests.gateway.redis.shortcut_client import REPLY
from zkv.gateway.redis.cluster.cluster_rows import ClusterRows
from zkv.gateway.redis.commands.flags import BLOCKS, RUNS_SCRIPT
from zkv.gateway.redis.commands.registry import COMMANDS
from zkv.gateway.redis.model.recent_rows import RecentRows
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.model.rows import is_metadata
from zkv.gateway.redis.model.used_rows import UsedRows
from zkv.gateway.redis.model.working_set import WorkingSet
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.patterns import compile_glob
from zkv.gateway.redis.protocol.replies import RedisError, encode
from zkv.net import machine

MB = 1_000_000
ABOVE_LIMIT = "the maximum of zkv"


@contextmanager
def allocates_below(size):
    tracemalloc.start()
    try:
        yield
        assert tracemalloc.get_traced_memory()[1] < size
    finally:
        tracemalloc.stop()


@contextmanager
def runs_below(lines):
    """Fails as soon as more lines of Python have run."""
    ran = count()

    def trace(frame, event, argument):
        if sys.gettrace() is trace and next(ran) > lines:  # an idle greenlet keeps the function of an earlier test
            pytest.fail(f"more than {lines} lines have run")
        return trace

    earlier = sys.gettrace()
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(earlier)


def send(client, loop, *words):
    """The bytes of the reply, for arguments that are bytes."""
    return loop.run_until_complete(client.session.handle(words))


# Patterns ------------------------------------------------------------------------------------------------------------


def test_patterns_match_as_regular_expressions_do():
    atoms = {b"*": b".*", b"?": b".", b"a": b"a", b"b": b"b", b"[^a]": b"[^a]", b"\\*": b"\\*"}
    names = [bytes(name) for size in range(5) for name in product(b"ab*", repeat=size)]
    random = Random(1)
    for _ in range(600):
        chosen = random.choices([*atoms, b"*"], k=random.randint(0, 6))
        glob, expected = compile_glob(b"".join(chosen)), re.compile(b"".join(map(atoms.get, chosen)))
        assert [*filter(glob.fullmatch, names)] == [*filter(expected.fullmatch, names)], chosen


@pytest.mark.timeout(20)
@pytest.mark.parametrize("pattern", ["a*" * 30 + "b", "*?a" * 30 + "*b*", "*[ab]" * 30 + "*c*"])
def test_a_pattern_with_many_stars_does_not_backtrack(redis, other, pattern):
    name = "a" * 200
    redis("SADD", name, name)
    other("SUBSCRIBE", name)
    other("PSUBSCRIBE", pattern)
    assert redis("KEYS", pattern) == redis("PUBSUB", "CHANNELS", pattern) == redis("CONFIG", "GET", pattern) == []
    assert redis("SCAN", 0, "MATCH", pattern) == redis("SSCAN", name, 0, "MATCH", pattern) == [b"0", []]
    assert redis("PUBLISH", name, "text") == 1


@pytest.mark.parametrize("pattern", ["a" * 100_000, "?" * 1_000, "a*" * 1_000, "*?" + "a" * 1_000 + "*"], ids=len)
def test_a_costly_pattern_is_refused(redis, pattern):
    assert ABOVE_LIMIT in redis("KEYS", pattern)
    assert ABOVE_LIMIT in redis("PSUBSCRIBE", "fine", pattern)
    assert redis("PUBSUB", "NUMPAT") == 0


def test_the_patterns_that_each_message_meets_are_limited(redis, other, monkeypatch):
    monkeypatch.setattr(limits, "CONNECTION_PATTERNS_MAX", 3)
    monkeypatch.setattr(limits, "GATEWAY_PATTERNS_MAX", 4)
    assert ABOVE_LIMIT in redis("PSUBSCRIBE", "a*", "b*", "c*", "d*")
    assert ABOVE_LIMIT in redis("PSUBSCRIBE", "*a?b*")
    assert redis("PSUBSCRIBE", "a*", "b*", "c*")[2] == 1
    assert ABOVE_LIMIT in other("PSUBSCRIBE", "d*", "e*")
    assert ABOVE_LIMIT in other("PUBLISH", "a" * 100_000, "text")
    redis("RESET")
    assert other("PSUBSCRIBE", "d*", "e*")[2] == 1


# Memory --------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("words", ["SETRANGE k 536870911 x", "SETBIT k 400000000 1", "BITFIELD k SET u8 400000000 1"])
def test_an_offset_is_checked_before_the_string_is_made(redis, words):
    with allocates_below(MB):
        assert ABOVE_LIMIT in redis(*words.split())


def test_a_string_that_would_grow_too_large_stays_as_it_is(redis, monkeypatch):
    monkeypatch.setattr(limits, "STRING_BYTES_MAX", MB)
    redis("SETRANGE", "k", MB - 1, "x")
    redis("MULTI")
    redis("APPEND", "k", "x")
    redis("STRLEN", "k")
    refusal, length = redis("EXEC")
    assert (ABOVE_LIMIT in str(refusal), length) == (True, MB)


@pytest.fixture
def large(redis, monkeypatch):
    """Keys with one value of 100 kB, and small limits."""
    text = "x" * 100_000
    for words in (("SET", "k"), ("SADD", "set"), ("HSET", "hash", "f"), ("ZADD", "zset", 1), ("XADD", "x", "*", "f")):
        redis(*words, text)
    redis("RPUSH", "list", *["k"] * 300)
    monkeypatch.setattr(limits, "REPLY_BYTES_MAX", MB)
    monkeypatch.setattr(limits, "EXECUTION_BYTES_MAX", 2 * MB)


@pytest.mark.usefixtures("large")
@pytest.mark.parametrize(
    "words",
    [
        "SRANDMEMBER set -300",
        "HRANDFIELD hash -300 WITHVALUES",
        "ZRANDMEMBER zset -300",
        "MGET" + " k" * 300,
        "HMGET hash" + " f" * 300,
        "SORT list ALPHA GET *",
        "SORT list ALPHA GET * STORE copy",
        "XREAD STREAMS" + " x" * 300 + " 0" * 300,
        "COMMAND INFO" + " get" * 10_000,
    ],
    ids=lambda words: words[:32],
)
def test_a_huge_result_is_refused_before_it_is_built(redis, words):
    with allocates_below(10 * MB):
        assert ABOVE_LIMIT in redis(*words.split())


@pytest.mark.usefixtures("large")
@pytest.mark.parametrize("words", ["GETRANGE k 1 -1", "SETRANGE new{} 100000 x", "COPY hash new{}"])
def test_a_transaction_above_a_limit_takes_no_effect(redis, words):
    redis("MULTI")
    redis("DEL", "list")
    for number in range(300):
        redis(*words.format(number).split())
    with allocates_below(10 * MB):
        assert ABOVE_LIMIT in redis("EXEC")
    assert redis("LLEN", "list") == 300


@pytest.mark.usefixtures("large")
def test_a_pipeline_with_large_replies_is_executed_in_parts(redis, loop, monkeypatch):
    monkeypatch.setattr(limits, "PIPELINE_REPLY_BYTES", MB // 4)
    for pair in ([b"GETRANGE", b"k", b"1", b"-1"], [b"MGET", *[b"k"] * 9]):
        redis("DEL", "n")
        calls = redis.session.calls_together([pair, [b"INCR", b"n"]] * 50)
        replies = loop.run_until_complete(redis.session.handle_together(calls))
        assert MB // 4 < sum(map(len, replies)) < 2 * MB
        assert redis("INCRBY", "n", 0) == len(replies) // 2


def test_a_load_keeps_no_rows_above_the_limit(loop, monkeypatch):
    kept = []

    async def ask(request, timeout_s):
        for _ in request.items:  # a reply of the cluster for each row
            kept.extend(request.convert([bytes(MB)], REPLY))
        return dict(zip(request.items, kept, strict=True))

    monkeypatch.setattr(limits, "EXECUTION_BYTES_MAX", 3 * MB)
    load = ClusterRows(SimpleNamespace(ask=ask)).load([RowAddress(0, b"%d" % number) for number in range(10)])
    with pytest.raises(RedisError, match=ABOVE_LIMIT):
        loop.run_until_complete(load)
    assert kept.count(None) == 8


@pytest.mark.parametrize("words", ["MULTI,SET k v", "WATCH k", "SUBSCRIBE k", "PSUBSCRIBE k*"])
def test_state_counts_in_the_budget_of_the_connection(redis, words):
    held, room = [], 0

    def hold(size):
        held.append(size if sum(held) + size <= room else 0)
        return held[-1] == size

    redis.session = redis.server.new_session(redis.session.wire._replace(hold=hold))
    assert "no memory left" in [redis(*one.split()) for one in words.split(",")][-1]
    redis("RESET")
    room = MB
    for one in words.split(","):
        redis(*one.split())
    assert sum(held) > 0
    redis("RESET")
    assert sum(held) == 0


def payload(body):
    return body + b"\6\0" + bytes(8)


@pytest.mark.parametrize(
    "body",
    [
        b"\0\xc3\x80" + (300_002).to_bytes(4, "big") + b"\1\0a" + b"\xe0\xff\0" * 100_000,  # expands to 26 MB
        b"\0\xc3\x80" + (300_002).to_bytes(4, "big") + b"\x80\1\x92\xd5\1\0a" + b"\xe0\xff\0" * 100_000,  # and says so
        b"\0\xc3\5\5\1ab\x20\2",  # refers to bytes before the first
        b"\1\x81" + b"\xff" * 8,  # a list of 2**64 - 1 elements
        b"\1\0",  # an empty list
        b"\5\1\1a" + b"\xff" * 8,  # a score that is no number
    ],
    ids=len,
)
def test_restore_refuses_a_lying_payload(redis, loop, body):
    with allocates_below(5 * MB):
        assert send(redis, loop, b"RESTORE", b"k", b"0", payload(body)).startswith(b"-ERR ")


def test_restore_expands_overlapping_references(redis, loop):
    send(redis, loop, b"RESTORE", b"k", b"0", payload(b"\0\xc3\5\7\1ab\x60\1"))
    assert redis("GET", "k") == b"abababa"


# Time ----------------------------------------------------------------------------------------------------------------

NUMBERS = [str(number) for number in range(2_000)]


@pytest.mark.parametrize(
    ("before", "words"),
    [
        (["MSET", "a", "ab" * 1_000, "b", "ba" * 1_000], ["LCS", "a", "b"]),
        (["SETRANGE", "a", MB - 1, "x"], ["BITPOS", "a", 1]),
        (["SADD", "a", *NUMBERS], ["SUNION", *["a"] * 1_000]),
        (["SADD", "a", *NUMBERS], ["SINTERCARD", 1_000, *["a"] * 1_000]),
        (["SADD", "a", *NUMBERS], ["ZUNION", 1_000, *["a"] * 1_000]),
        (["SADD", "a", *NUMBERS], ["ZDIFF", 1_001, "a", *NUMBERS[:1_000]]),
        (["SADD", "a", *NUMBERS], ["SORT", "a", *["GET", "#"] * 1_000]),
        (["PING"], ["COMMAND", "INFO", *["client"] * 30_000]),
        (["PFADD", "a", 1], ["PFCOUNT", *["a"] * 1_000]),
        (["RPUSH", "a", *["x" * 3_000] * 900], ["RPUSH", "a", *NUMBERS]),
        (["SADD", "a", *[one * 750 for one in NUMBERS[1_700:]]], ["SMISMEMBER", "a", *["0"] * 1_000]),
    ],
    ids=lambda words: words[0],
)
def test_the_work_of_a_command_is_linear_or_refused(redis, monkeypatch, before, words):
    monkeypatch.setattr(limits, "BRIEF_S", 1e9)  # the lines of an abandoned first execution depend on the machine
    assert not isinstance(redis(*before), str)
    with runs_below(500_000):
        reply = redis(*words)
    assert not isinstance(reply, str) or ABOVE_LIMIT in reply


def test_bit_operations_do_not_copy_a_large_string_for_each_argument(redis):
    redis("SETRANGE", "a", MB - 1, "x")
    with allocates_below(20 * MB):
        assert redis("BITOP", "XOR", "b", *["a"] * 31, *NUMBERS[:30]) == MB
    assert redis("GETRANGE", "b", -1, -1) == b"x"


def test_a_command_with_too_many_keys_is_refused(redis, monkeypatch):
    monkeypatch.setattr(limits, "KEYS_MAX", 3)
    monkeypatch.setattr(limits, "AWAITED_KEYS_MAX", 2)
    assert ABOVE_LIMIT in redis("MGET", *"abcd")
    assert ABOVE_LIMIT in redis("BLPOP", *"abc", 0.01)
    redis("MULTI")
    assert redis("MSET", *"aabbcc") == b"QUEUED"
    assert ABOVE_LIMIT in redis("GET", "d")


@pytest.mark.parametrize(
    "words",
    [
        "KEYS *",
        "CONFIG GET " + " ".join(NUMBERS[:100]),
        "EXEC",
        "MGET " + " ".join(NUMBERS[:100]),
        "SMISMEMBER set " + " ".join(NUMBERS[:100]),
        "SORT set" + " GET #" * 30,
        "SRANDMEMBER set -10000",
        "LCS long short",
    ],
    ids=lambda one: one[:4],
)
def test_long_work_gives_other_clients_their_turns(redis, loop, monkeypatch, words):
    redis("MSET", *NUMBERS[:200], "long", "ab" * 5_000, "short", "ba")
    redis("SADD", "set", *NUMBERS[:200])
    for one in ["MULTI", *["DBSIZE"] * 100] if words == "EXEC" else ():
        redis(one)
    seconds = count()
    monkeypatch.setattr("zkv.gateway.redis.server.sessions.database_commands._MATCHED_AT_ONCE", 1)
    monkeypatch.setattr(machine, "monotonic_s", lambda: next(seconds) / 100)
    task, turns = redis.start(*words.split()), 0

    async def take_turns():
        nonlocal turns
        while not task.done():
            turns += 1
            await asyncio.sleep(0)

    loop.run_until_complete(take_turns())
    assert turns >= 50
    assert isinstance(redis.finish(task), list | bytes)


@pytest.fixture
def slow_machine(monkeypatch):
    """Each execution is long, and pauses at each step."""
    seconds = count()
    monkeypatch.setattr(machine, "monotonic_s", lambda: next(seconds) / 100)
    monkeypatch.setattr(limits, "BRIEF_STEPS", 0)
    monkeypatch.setattr(limits, "BRIEF_S", 0)


@pytest.mark.usefixtures("slow_machine")
def test_a_paused_command_sees_its_keys_at_one_moment(redis, other, loop):
    async def interleave(turns):
        await other.ask("MSET", "a", 0, "b", 0)
        running = asyncio.ensure_future(redis.ask("SORT", "list", "BY", "none", "GET", "*", "STORE", "copy"))
        for _ in range(turns):
            await asyncio.sleep(0)
        await other.ask("MSET", "a", 1, "b", 1)
        assert await running == 6
        return b"".join(await redis.ask("LRANGE", "copy", 0, -1))

    redis("RPUSH", "list", *"aaaaab")
    assert {loop.run_until_complete(interleave(turns)) for turns in range(0, 200, 7)} == {b"000000", b"111111"}


@pytest.mark.interpreted
@pytest.mark.usefixtures("slow_machine")
def test_a_long_reply_is_encoded_in_turns(redis, other, loop, monkeypatch):
    reply = [[*range(50_000)]]
    monkeypatch.setattr(redis.session, "_dispatch", lambda words: asyncio.sleep(0, reply))
    task = redis.start("PING")
    assert (other("SET", "k", 1), task.done()) == (b"OK", False)
    assert redis.finish(task) == reply


@pytest.mark.usefixtures("slow_machine")
def test_a_cancelled_long_command_leaves_its_place_to_the_next(redis, other, loop, monkeypatch):
    for _ in range(limits.LONG_EXECUTIONS + 1):
        task = redis.start("SADD", "set", *NUMBERS)
        other("SADD", "other", *NUMBERS[:3])
        task.cancel()
        loop.run_until_complete(asyncio.wait([task]))
    assert (redis("SCARD", "set"), other("SCARD", "other")) == (0, 3)


@pytest.mark.interpreted
@pytest.mark.parametrize(
    "words", [["MSET", *map(str, range(6_000))], ["EVAL", "for i = 1, 1e9 do redis.call('MSET', i, i) end", 0]], ids=len
)
def test_a_write_of_too_many_keys_is_refused_at_the_first_one_above_the_limit(redis, rows, monkeypatch, words):
    monkeypatch.setattr(limits, "BRIEF_S", 1e9)  # a slow machine would begin the execution again
    monkeypatch.setattr("zkv.gateway.redis.model.working_set.TRANSACTION_OPERATIONS_MAX", 1_000)
    written, set_ = count(), WorkingSet.set
    monkeypatch.setattr(WorkingSet, "set", lambda *arguments: (next(written), set_(*arguments)))
    assert "the maximum is 1000" in redis(*words)
    assert (next(written), rows.commits) == (1_001, 0)


@pytest.mark.interpreted
def test_other_clients_are_served_while_many_rows_are_chosen_and_kept(redis, loop, monkeypatch):
    turn, calls = [0], Counter()

    def counted(method):
        return lambda *arguments: (calls.update([(method, turn[0])]), method(*arguments))[1]

    def tick():
        turn[0] += 1
        handle[0] = loop.call_soon(tick)

    monkeypatch.setattr("zkv.documents.limits.SLICE_STEPS", 10)
    monkeypatch.setattr("zkv.gateway.redis.model.used_rows.is_metadata", counted(is_metadata))
    monkeypatch.setattr(UsedRows, "_is_new", counted(UsedRows._is_new))
    monkeypatch.setattr(RecentRows, "_drop", counted(RecentRows._drop))
    handle = [loop.call_soon(tick)]
    assert redis("DEL", *range(3_000)) == 0
    handle[0].cancel()
    assert calls.total() >= 6_000
    assert max(calls.values()) < 1_000


# Odd arguments -------------------------------------------------------------------------------------------------------

ODD = (b"9" * 5_000, b"i" + b"9" * 5_000, b"1-" + b"9" * 5_000, b"nan", b"inf", b"-inf", b"1e999999999999999999999")
ODD += (b"9223372036854775807", b"-9223372036854775808", b"1e308", b"0x1p9999", b"", b"\xff\r\n", b"-1", b"0e99999999")


@pytest.mark.slow
def test_no_argument_causes_an_exception(server, redis, loop, caplog):
    random = Random(49)
    for name in sorted(name for name, one in COMMANDS.items() if not one.flags & RUNS_SCRIPT and "flush" not in name):
        redis("FLUSHALL")
        for words in FILLING:
            redis(*words)
        for _ in range(12):
            client, words = RedisClient(server, loop), random_command(random, name, ODD)
            commands = [[b"MULTI"], words, [b"EXEC"]] if COMMANDS[name].flags & BLOCKS else [words]
            replies = [send(client, loop, *one) for one in commands]
            client.session.end()
            assert not caplog.records, (replies, [word[:30] for word in words])


@pytest.mark.timeout(20)
@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("SCAN {}", "ERR invalid cursor"),
        ("SSCAN k {}", "ERR invalid cursor"),
        ("XRANGE k {} +", "ERR Invalid stream ID"),
        ("ZUNION {} k", "ERR value is not an integer"),
        ("BITFIELD k GET i{} 0", "ERR Invalid bitfield type"),
        ("ZADD k {}x a", "ERR value is not a valid float"),
        ("INCRBYFLOAT k 0.{}", "ERR value is not a valid float"),
    ],
)
def test_a_number_with_many_digits_gets_the_error_of_redis(redis, words, error):
    assert redis(*words.format("9" * 200_000).split()).startswith(error)


@pytest.mark.parametrize("register", [51, 63])
def test_pfcount_takes_any_registers(redis, loop, register):
    send(redis, loop, b"SET", b"k", b"HYLL" + bytes(12) + (register * 0x41041).to_bytes(3, "little") * 4_096)
    assert redis("PFCOUNT", "k") >= 0


@pytest.mark.parametrize("kind", [str, RedisError])
def test_a_status_or_an_error_is_one_line(kind):
    assert encode(kind("a\r\n:7\n\ud800"), 2)[1:] == b"a  :7 ?\r\n"


@pytest.mark.parametrize("words", [["SETNAME"], ["SETINFO", "lib-name"], ["SETINFO", "lib-ver"]])
@pytest.mark.parametrize("text", ["x\nid=99", "x\n", "a b", "x" * 100_000], ids=len)
def test_a_client_cannot_add_lines_or_fields_to_client_list(redis, words, text):
    assert redis("CLIENT", *words, text).startswith("ERR ")


def test_a_transaction_that_cannot_run_keeps_no_commands(redis):
    redis("MULTI")
    redis("SET", "a", 1)
    queued = redis.session.transaction.calls
    assert "unknown command" in redis("NOTHING")
    assert (redis("SET", "b", 1), queued) == (b"QUEUED", [])
    assert redis("EXEC").startswith("EXECABORT")
