"""Connections: commands that arrive in pieces, and replies in the order of the commands."""

import asyncio

import pytest

from tests.gateway.access.policies import access_of, rules_of
from tests.gateway.redis.memory_rows import MemoryRows
from tests.gateway.redis.shortcut_client import ShortcutClient
from tests.gateway.redis.transport import Transport
from zkv.core.access.rules import Right
from zkv.errors import NoSuchTable, Unavailable
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.model.rows import encode_string, metadata_key
from zkv.gateway.redis.server.service import RedisServer

VALUES = {metadata_key(b"a"): encode_string(b"1"), metadata_key(b"b"): encode_string(b"2")}


def replies(pieces, client=None, access=None):
    """What the server writes. `client` answers the requests of the shortcut."""

    async def run():
        connection = RedisServer(MemoryRows(), 6379, Channels(), access=access, client=client).connection()
        transport = Transport()
        connection.connection_made(transport)
        for piece in pieces:
            connection.data_received(piece)
        while asyncio.all_tasks() - {asyncio.current_task()} or connection.is_busy or connection._is_scheduled:
            await asyncio.sleep(0)
        return transport.written

    return asyncio.run(run())


@pytest.mark.parametrize(
    "pieces",
    [[b"PING\r\nECHO a\r\n"], [b"PI", b"NG\r\nECH", b"O a\r", b"\n"], [b"*1\r\n$4\r\nPI", b"NG\r\n", b"ECHO a\r\n"]],
)
def test_commands_can_arrive_in_pieces(pieces):
    assert replies(pieces) == b"+PONG\r\n$1\r\na\r\n"


@pytest.mark.parametrize("size", [1, 2, 3, 5, 17, 40])
def test_a_pipeline_can_be_cut_anywhere(size):
    sent = b"*2\r\n$4\r\nECHO\r\n$3\r\na\r\n\r\n*1\r\n$4\r\nPING\r\n" * 4
    pieces = [sent[start : start + size] for start in range(0, len(sent), size)]
    assert replies(pieces) == b"$3\r\na\r\n\r\n+PONG\r\n" * 4


def test_a_single_get_is_answered_before_later_commands():
    assert (
        replies([b"GET a\r\n", b"PING\r\nGET b\r\n"], ShortcutClient(value=VALUES.get))
        == b"$1\r\n1\r\n+PONG\r\n$1\r\n2\r\n"
    )


def test_an_error_of_a_single_get_is_its_reply():
    assert replies([b"GET a\r\n"], ShortcutClient(Unavailable("no leader"))) == b"-LOADING zkv: no leader\r\n"


def test_a_missing_table_has_no_values():
    assert replies([b"GET a\r\n"], ShortcutClient(NoSuchTable("redis-0"))) == b"$-1\r\n"


def test_single_gets_need_a_login_too():
    access = access_of(rules_of(ada=(Right.WRITE, "redis-0")))
    sent = [b"GET a\r\n", b"AUTH ada adaada\r\nGET a\r\n"]
    assert (
        replies(sent, ShortcutClient(value=VALUES.get), access)
        == b"-NOAUTH Authentication required.\r\n+OK\r\n$1\r\n1\r\n"
    )


def test_large_commands_need_a_login():
    """So that a client without one needs little memory."""
    access = access_of(rules_of(ada=(Right.WRITE, "redis-0")))
    part = b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$900000\r\n" + b"x" * 100_000
    assert replies([part], access=access) == (
        b"-ERR Protocol error: the command is too large for a client without a login\r\n"
    )
    assert replies([part]) == b""


def test_a_large_command_can_follow_its_login_at_once():
    access = access_of(rules_of(ada=(Right.WRITE, "redis-0")))
    exists = b"*2001\r\n$6\r\nEXISTS\r\n" + b"$1\r\na\r\n" * 2_000
    assert replies([b"AUTH ada adaada\r\n" + exists[:-9], exists[-9:]], access=access) == b"+OK\r\n:0\r\n"


@pytest.mark.parametrize(
    "head",
    [
        b"POST / HTTP/1.1\r\n",
        b"DEL /a HTTP/1.1\r\n",
        b"post\r\n",
        b"SET b 1\r\nHost: 127.0.0.1\r\n",
        b"*1\r\n$4\r\nPING\r\nhost: a\r\n",
    ],
)
def test_http_closes_the_connection_and_none_of_it_runs(head, caplog):
    assert ended(head + b"\r\nSET a 1\r\n", lambda *_: None) == (b"", 0)
    assert "it sent HTTP" in caplog.text


def test_commands_before_a_protocol_error_are_answered_and_later_ones_are_not():
    assert ended(b"INCR a\r\n*100000000\r\nINCR b\r\n", lambda *_: None) == (
        b":1\r\n-ERR Protocol error: invalid multibulk length\r\n",
        1,
    )


def pipeline(sent, rows):
    """The replies to commands that arrive together, without requests for plain strings."""

    async def run():
        server, transport = RedisServer(rows, 6379, Channels()), Transport()
        connection = server.connection()
        connection.connection_made(transport)
        connection.data_received(sent)
        while connection.is_busy or connection._is_scheduled:
            await asyncio.sleep(0)
        return transport.written

    return asyncio.run(run())


def test_commands_of_a_pipeline_share_a_commit():
    rows = MemoryRows()
    assert pipeline(b"RPUSH l a b\r\nINCR n\r\nGET l\r\nLPOP l\r\n", rows).split(b"\r\n")[:3] == [
        b":2",
        b":1",
        b"-WRONGTYPE Operation against a key holding the wrong kind of value",
    ]
    assert rows.commits == 1


@pytest.mark.parametrize(
    ("sent", "replies"),
    [
        (b"INCR n\r\nBLPOP l 0.01\r\nINCR n\r\n", b":1\r\n*-1\r\n:2\r\n"),
        (b"INCR n\r\nINCR\r\nINCR n\r\n", b":1\r\n-ERR wrong number of arguments for 'incr' command\r\n:2\r\n"),
        (b"MULTI\r\nINCR n\r\nINCR n\r\nEXEC\r\nINCR n\r\n", b"+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n:2\r\n:3\r\n"),
    ],
)
def test_a_command_that_waits_or_fails_leaves_the_order_of_a_pipeline(sent, replies):
    assert pipeline(sent, MemoryRows()) == replies


@pytest.mark.parametrize("refused", [b"INCR " + b"k" * 5_000, b"SETBIT a 99999999 1"])
def test_a_command_past_a_limit_fails_alone(refused):
    replies = pipeline(b"INCR n\r\nSETRANGE a 999999 x\r\n" + refused + b"\r\nINCR n\r\n", MemoryRows())
    assert [reply[:8] for reply in replies.split(b"\r\n")] == [b":1", b":1000000", b"-ERR the", b":2", b""]


def ended(sent, end):
    """Sends commands, and calls `end` with the connection. Returns the replies and the keys, once it is closed."""

    async def run():
        rows, transport = MemoryRows(), Transport()
        connection = RedisServer(rows, 6379, Channels()).connection()
        connection.connection_made(transport)
        connection.data_received(sent)
        end(connection, transport)
        await transport.is_closed.wait()
        while connection.is_busy or connection._is_scheduled:
            await asyncio.sleep(0)
        return transport.written, len(await rows.names(0))

    return asyncio.run(run())


def close_own_side(connection, transport):
    assert connection.eof_received()


def reset(connection, transport):
    transport.close()
    connection.connection_lost(ConnectionResetError())


INCREMENTS = b"".join([b"INCR %d\r\n" % number for number in range(300)])


def test_commands_before_the_client_closes_its_side_are_executed_and_answered():
    assert ended(INCREMENTS, close_own_side) == (b":1\r\n" * 300, 300)


def test_commands_before_the_connection_breaks_are_executed():
    assert ended(INCREMENTS, reset) == (b"", 300)


def test_gets_are_skipped_after_the_connection_breaks():
    async def run():
        client = ShortcutClient()
        connection, transport = RedisServer(MemoryRows(), 6379, Channels(), client=client).connection(), Transport()
        connection.connection_made(transport)
        connection.data_received(b"GET a\r\n")
        connection.data_received(b"GET a\r\n" * 2)
        reset(connection, transport)
        await asyncio.sleep(0)
        return len(client.requests), connection.is_busy

    assert asyncio.run(run()) == (1, False)


def test_a_blocked_command_ends_when_the_client_closes_its_side():
    assert ended(b"INCR a\r\nBLPOP l 0\r\nINCR b\r\n", close_own_side) == (b":1\r\n", 1)


def test_a_connection_that_the_gateway_closes_executes_no_further_commands():
    assert ended(INCREMENTS, lambda connection, transport: connection.disconnect()) == (b"", 0)
