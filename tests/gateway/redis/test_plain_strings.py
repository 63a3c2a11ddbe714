import asyncio

import pytest

from zkv.client.cache import NO_CACHE
from zkv.core.client.request import READ, CommitRequest, ReplyInfo
from zkv.core.shard.key_layout import pack_row
from zkv.errors import Conflict, NoSuchTable, Unavailable
from zkv.gateway.redis.engine.plain_strings import PlainStrings
from zkv.gateway.redis.model import rows
from zkv.gateway.redis.model.rows import encode_marker, encode_string
from zkv.gateway.redis.protocol import limits

REPLY = ReplyInfo(1, "node1")
OLD, OK = b"$3\r\nold\r\n", b"+OK\r\n"


class Client:
    """Notes the requests that it gets, and answers them at once: with `error`, or each key has the row `value`.

    `has_shards`: each key has a reply of its own. `step`: how much the versions rise with each request.
    """

    _cache = NO_CACHE

    def __init__(self, error=None, value=None, *, has_shards=False, step=0):
        self.requests = []
        self.error, self.value, self.has_shards, self.step = error, value or encode_string(b"old"), has_shards, step

    def ask(self, request, *, timeout_s):
        assert timeout_s < 5
        self.requests.append(request)
        future = asyncio.Future()
        row = pack_row(1 + self.step * len(self.requests), self.value)
        if self.error is not None:
            future.set_exception(self.error)
        elif isinstance(request, CommitRequest) or request.kind != READ:
            future.set_result(None)
        elif request.single:
            future.set_result(request.convert(row, REPLY))
        else:
            rows = []
            for count in [1] * len(request.items) if self.has_shards else [len(request.items)]:
                rows += request.convert([row] * count, REPLY)
                request.remaining -= count
            self.kept = len([*filter(None, rows)])
            future.set_result(dict(zip(request.items, rows, strict=True)))
        return future


def run(pipeline, client):
    async def start():
        batch = PlainStrings(client).start(0, 2, [command.encode().split() for command in pipeline.split("|")])
        if batch is None:
            return 0, None
        done = asyncio.Event()
        batch.when_done(lambda _: done.set())
        await done.wait()
        return len(batch), batch.replies()

    return asyncio.run(start())


@pytest.mark.parametrize(
    ("pipeline", "started", "items"),
    [
        ("GET a|GET b|INCR a|GET a", 2, [2]),
        ("SET a 1|SET a 2|GET a|SET b 3", 4, [2]),
        ("GET a|GET a|GET b", 3, [2]),
        ("GET a|" * 8 + "SET b 1", 8, [1]),
        ("SET a 1|" * 8 + "GET b", 8, [1]),
        ("GET a|SET b 1", 0, []),
        ("SET a 1|GET b", 0, []),
        ("SET a 1 EX 5", 0, []),
        ("INCR a", 0, []),
    ],
)
def test_gets_or_sets_in_a_row_are_one_request(pipeline, started, items):
    client = Client()
    assert run(pipeline, client)[0] == started
    assert [len(request.items) for request in client.requests] == items


def test_sets_of_several_keys_are_a_transaction():
    client = Client()
    assert run("SET a 1|GET a|SET b 2|SET a 2|GET a", client)[1] == [OK, b"$1\r\n1\r\n", OK, OK, b"$1\r\n2\r\n"]
    assert [type(request) for request in client.requests] == [CommitRequest]


def test_large_values_end_a_request_of_gets(monkeypatch):
    monkeypatch.setattr(limits, "PLAIN_REPLY_BYTES", 2_500)
    client = Client(value=encode_string(bytes(1_000)), has_shards=True)
    assert run("|".join([f"GET {number}" for number in range(100)]), client) == (100, [])
    assert client.kept == 2
    assert len(run("GET a|" * 99 + "GET a", client)[1]) == 3


def test_gets_of_a_value_that_was_just_set_are_bounded():
    assert run(f"SET a {'x' * 1_000_000}" + "|GET a" * 100, Client())[0] == 3


def test_gets_of_several_shards_need_an_execution_if_a_row_changes():
    assert run("GET a|GET b", Client(has_shards=True)) == (2, [OLD, OLD])
    assert run("GET a|GET b", Client(has_shards=True, step=1)) == (2, None)


@pytest.mark.parametrize("pipeline", ["GET a", "GET a|GET a"])
@pytest.mark.parametrize(
    ("row", "reply"),
    [(encode_string(b"old", 2**60), OLD), (encode_string(b"old", 1), None), (encode_marker(1), b"$-1\r\n")],
)
def test_a_get_returns_no_expired_key_and_no_marker(pipeline, row, reply):
    count, replies = run(pipeline, Client(value=row))
    assert replies == (reply and [reply] * count)


@pytest.mark.parametrize("pipeline", ["SET a 1", "SET a 1|SET b 1"])
@pytest.mark.parametrize(
    ("error", "code"),
    [
        (Unavailable("no leader"), b"-LOADING"),
        (Unavailable("no leader", effect="unknown"), b"-UNKNOWN"),
        (NoSuchTable("dropped", effect="unknown"), b"-UNKNOWN"),
        (NoSuchTable("redis-0"), None),
        (Conflict("locked"), None),
    ],
)
def test_a_set_is_executed_again_only_if_it_had_no_effect(pipeline, error, code):
    count, replies = run(pipeline, Client(error))
    assert (replies and [reply[:8] for reply in replies]) == (code and [code] * count)


def test_pipeline_of_sets_with_a_ttl_is_one_commit(monkeypatch):
    monkeypatch.setattr(rows, "now_ms", lambda: 1_000)
    client = Client()
    sets = "SET a 1 EX 5|SET b 2 px 7|SET c 3 PXAT 1500|SET d 4 EX 9|SET d 5|SET e 6|SET e 7 PX 1|GET a"
    run(sets, client)
    (request,) = client.requests
    written = [(one.value, getattr(one, "ttl_ms", 0)) for _, one in request.items]
    expected = [(b"1", 6_000, 5_000), (b"2", 1_007, 7), (b"3", 1_500, 500), (b"5", 0, 0), (b"7", 1_001, 1)]
    assert written == [(encode_string(value, at_ms), ttl_ms) for value, at_ms, ttl_ms in expected]


@pytest.mark.parametrize("option", ["EX 0", "EX 01", "EX -1", "EX 1.5", "PX 99999999999999", "PXAT 5", "NX GET"])
def test_set_with_an_unusual_ttl_needs_an_execution(option):
    client = Client()
    run("|".join([f"SET a 1 {option}"] * 10), client)
    assert client.requests == []
