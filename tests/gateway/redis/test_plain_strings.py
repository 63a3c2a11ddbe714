"""The GETs or SETs at the front of a pipeline take the shortcut as one request."""

import asyncio
from collections import deque

import pytest

from tests.gateway.redis.shortcut_client import ShortcutClient
from zkv.core.client.request import CommitRequest
from zkv.errors import Conflict, NoSuchTable, Unavailable
from zkv.gateway.redis.cluster.cluster_rows import ClusterRows
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.model import rows
from zkv.gateway.redis.model.rows import encode_marker, encode_string
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer
from zkv.gateway.redis.server.sessions.session import Wire

OLD, OK = b"$3\r\nold\r\n", b"+OK\r\n"


def run(pipeline, client):
    """Give the commands to the shortcut. Returns how many it has started, and their replies."""

    async def start():
        server, ended = RedisServer(ClusterRows(client), 6379, Channels(), client=client), asyncio.Future()
        session = server.new_session(Wire(print, lambda: True, print, "127.0.0.1:1"))
        pending = deque([command.encode().split() for command in pipeline.split("|")])
        count = server._shortcut.start(session, pending, len(pending), lambda replies, *_: ended.set_result(replies))
        return count, await ended if count else None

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
        ("SET a 1 EX 5|SET b 1", 0, []),
        ("SET a 1|SET b 1 NX|SET c 1", 1, [1]),
        ("SET a 1|SET b", 1, [1]),
        ("INCR a", 0, []),
    ],
)
def test_gets_or_sets_in_a_row_are_one_request(pipeline, started, items):
    client = ShortcutClient()
    assert run(pipeline, client)[0] == started
    assert [len(request.items) for request in client.requests] == items


def test_sets_of_several_keys_are_a_transaction():
    client = ShortcutClient()
    assert run("SET a 1|GET a|SET b 2|SET a 2|GET a", client)[1] == [OK, b"$1\r\n1\r\n", OK, OK, b"$1\r\n2\r\n"]
    assert [type(request) for request in client.requests] == [CommitRequest]


def test_large_values_end_a_request_of_gets(monkeypatch):
    monkeypatch.setattr(limits, "SHORTCUT_REPLY_BYTES", 2_500)
    client = ShortcutClient(value=encode_string(bytes(1_000)), has_shards=True)
    assert run("|".join([f"GET {number}" for number in range(100)]), client) == (100, [])
    assert client.kept == 2
    assert len(run("GET a|" * 99 + "GET a", client)[1]) == 3


def test_gets_of_a_value_that_was_just_set_are_bounded():
    assert run(f"SET a {'x' * 1_000_000}" + "|GET a" * 100, ShortcutClient())[0] == 3


def test_gets_of_several_shards_need_an_execution_if_a_row_changes():
    assert run("GET a|GET b", ShortcutClient(has_shards=True)) == (2, [OLD, OLD])
    assert run("GET a|GET b", ShortcutClient(has_shards=True, step=1)) == (2, None)


@pytest.mark.parametrize("pipeline", ["GET a", "GET a|GET a"])
@pytest.mark.parametrize(
    ("row", "reply"),
    [(encode_string(b"old", 2**60), OLD), (encode_string(b"old", 1), None), (encode_marker(1), b"$-1\r\n")],
)
def test_a_get_returns_no_expired_key_and_no_marker(pipeline, row, reply):
    count, replies = run(pipeline, ShortcutClient(value=row))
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
    count, replies = run(pipeline, ShortcutClient(error))
    assert (replies and [reply[:8] for reply in replies]) == (code and [code] * count)


@pytest.mark.interpreted
def test_pipeline_of_sets_with_a_ttl_is_one_commit(monkeypatch):
    monkeypatch.setattr(rows, "now_ms", lambda: 1_000)
    client = ShortcutClient()
    sets = "SET a 1 EX 5|SET b 2 px 7|SET c 3 PXAT 1500|SET d 4 EX 9|SET d 5|SET e 6|SET e 7 PX 1|GET a"
    run(sets, client)
    (request,) = client.requests
    written = [(one.value, getattr(one, "ttl_ms", 0)) for _, one in request.items]
    expected = [(b"1", 6_000, 5_000), (b"2", 1_007, 7), (b"3", 1_500, 500), (b"5", 0, 0), (b"7", 1_001, 1)]
    assert written == [(encode_string(value, at_ms), ttl_ms) for value, at_ms, ttl_ms in expected]


@pytest.mark.parametrize(
    "option", ["EX 0", "EX 01", "EX -1", "EX 1.5", "EX 99999999999999999", "EX", "PXAT 5", "NX GET"]
)
def test_set_with_an_unusual_ttl_needs_an_execution(option):
    client = ShortcutClient()
    run("|".join([f"SET a 1 {option}"] * 10), client)
    assert client.requests == []
