"""What all protocols share: the number of connections, their memory, their turns, and their end."""

import asyncio
import gc
import itertools

import pytest

from tests.gateway.access.policies import access_of, rules_of
from tests.gateway.connections.clients import (
    PING,
    PONG,
    PROTOCOLS,
    MemoryGateway,
    command,
    documents,
    settle,
    until,
    upload,
)
from tests.gateway.connections.loops import in_loop
from tests.gateway.mongo.frames import message, section, sequence
from tests.gateway.redis.shortcut_client import ShortcutClient
from zkv.core.access.rules import Right
from zkv.gateway import limits
from zkv.gateway.http.connection import Pending
from zkv.gateway.http.messages import Response
from zkv.gateway.http.request_reader import RequestReader
from zkv.gateway.mongo import connection as mongo_connection
from zkv.gateway.mongo import large_commands
from zkv.gateway.mongo import limits as mongo_limits
from zkv.gateway.mongo.frames import EXHAUST_ALLOWED, MORE_TO_COME
from zkv.gateway.redis.model.rows import encode_string
from zkv.gateway.redis.protocol import limits as redis_limits
from zkv.gateway.redis.protocol.parser import CommandParser
from zkv.gateway.redis.server.command_queue import CommandQueue
from zkv.gateway.redis.server.sessions.session import Session
from zkv.gateway.stopping import close_connections
from zkv.net import machine
from zkv.server.repeated_lines import RepeatedLines

pytestmark = pytest.mark.rule(50)

each_protocol = pytest.mark.parametrize("protocol", PROTOCOLS)


def with_users():
    return MemoryGateway(access_of(rules_of(ada=(Right.WRITE, "*"))))


@each_protocol
@in_loop
async def test_a_connection_above_the_limit_gets_the_error_of_its_protocol(monkeypatch, protocol):
    monkeypatch.setattr(limits, "CONNECTIONS_MAX", 1)
    gateway = MemoryGateway()
    first, second = gateway.connect(protocol), gateway.connect(protocol)
    error = {"http": b"HTTP/1.1 503 ", "redis": b"-ERR max number of clients reached\r\n", "mongo": b""}[protocol]
    assert (second.is_closed, second.written[: len(error) or None]) == (True, error)
    first.close()
    await settle()
    third = gateway.connect(protocol)
    await third.send(PING[protocol])
    assert PONG[protocol] in third.written


@each_protocol
@in_loop
async def test_one_host_gets_half_of_the_connections(monkeypatch, protocol):
    monkeypatch.setattr(limits, "CONNECTIONS_MAX", 4)
    gateway = MemoryGateway()
    clients = [gateway.connect(protocol, host=host) for host in ["127.0.0.1"] * 3 + ["127.0.0.2"]]
    await settle()
    assert [client.is_closed for client in clients] == [False, False, True, False]
    assert gateway.connections.used_up()[f"{protocol} connections"].startswith("the host 127.0.0.1 holds 2 of the 3 ")
    for client in clients:
        client.close()
    await settle()
    assert gateway.connections.used_up() == {}


@pytest.mark.rule(51)
@each_protocol
@in_loop
async def test_a_long_pipeline_lets_other_connections_run(monkeypatch, protocol):
    readings = itertools.count()
    monkeypatch.setattr(machine, "monotonic_s", lambda: next(readings) * limits.TIME_SLICE_S / 20)
    client, counts = MemoryGateway().connect(protocol), [0]
    client.connection.data_received(PING[protocol] * 700)
    while counts[-1] < 700:
        counts.append(client.written.count(PONG[protocol]))
        await asyncio.sleep(0)
    assert max([after - before for before, after in itertools.pairwise(counts)]) <= 50


@each_protocol
@in_loop
async def test_a_client_can_send_a_long_pipeline_before_it_reads(monkeypatch, protocol):
    monkeypatch.setattr(limits, "READ_AHEAD_BYTES_MAX", 1_000_000)

    async def echo(gateway, peer, request):
        return {"ok": 1.0, "comment": request.body["comment"]}

    monkeypatch.setattr(mongo_connection, "reply_to", echo)
    gateway, request = MemoryGateway(), upload(protocol, 20_000) + (b"\n" if protocol == "redis" else b"\0")
    gateway.handle = lambda request: Response(200, request.body)
    client = gateway.connect(protocol, reads=False)
    assert await client.send(request * 40) == b""
    rest = await client.send(request * 40)
    assert rest
    assert gateway.connections.held_bytes < 1_500_000
    client.begin_to_read()
    while rest or gateway.connections.held_bytes:
        await settle()
        rest = await client.send(rest)
    assert client.written.count(bytes(20_000)) == 80


@in_loop
async def test_a_client_that_neither_reads_nor_can_send_is_closed(monkeypatch):
    monkeypatch.setattr(limits, "READ_AHEAD_BYTES_MAX", 100_000)
    client, echo = MemoryGateway().connect("redis", reads=False), upload("redis", 70_000) + b"\n"
    await client.send(echo)
    client.connection.check_times(machine.monotonic_s() + 2 * limits.STALLED_S_MAX)
    assert not client.is_closed
    await client.send(echo * 5)
    client.connection.check_times(machine.monotonic_s() + 2 * limits.STALLED_S_MAX)
    assert client.is_closed


@each_protocol
@in_loop
async def test_the_largest_connections_are_closed_above_the_budget_of_the_gateway(monkeypatch, protocol):
    monkeypatch.setattr(limits, "GATEWAY_BYTES_MAX", 1_000_000)
    gateway = MemoryGateway()
    large, middle, small = gateway.connect(protocol), gateway.connect("mongo"), gateway.connect("redis")
    await large.send(upload(protocol, 600_000))
    await middle.send(upload("mongo", 350_000))
    await small.send(upload("redis", 100_000) + b"\n")
    assert [large.is_closed, middle.is_closed, small.is_closed] == [True, False, False]
    assert bytes(100_000) in small.written
    assert large.written.startswith(b"HTTP/1.1 503 ") == (protocol == "http")
    middle.close()
    await settle()
    assert gateway.connections.held_bytes == 0


@in_loop
async def test_connections_without_a_login_are_closed_first(monkeypatch):
    monkeypatch.setattr(limits, "GATEWAY_BYTES_MAX", 1_000_000)
    gateway = with_users()
    user, stranger = gateway.connect("redis"), gateway.connect("http")
    await user.send(b"AUTH ada adaada\r\n")
    await until(lambda: user.written)
    await user.send(upload("redis", 700_000))
    await stranger.send(upload("http", 400_000, b"Authorization: wrong\r\n"))
    assert (user.is_closed, stranger.is_closed) == (False, True)


@each_protocol
@in_loop
async def test_a_large_request_needs_a_login(protocol):
    gateway = with_users()
    client = gateway.connect(protocol)
    await client.send(upload(protocol, 200_000))
    error = {"http": b"WWW-Authenticate: Basic", "redis": b"without a login", "mongo": b"requires authentication"}
    assert error[protocol] in client.written
    assert gateway.connections.held_bytes == 0


@in_loop
async def test_a_large_first_request_with_a_password_can_wait_for_its_turn(monkeypatch):
    monkeypatch.setattr(limits, "TIME_SLICE_S", 0.0)
    client = with_users().connect("http")
    await client.send(upload("http", 2_000_000, b"Authorization: Basic YWRhOmFkYWFkYQ==\r\n"))
    await until(lambda: not client.connection._unread)
    client.connection.data_received(bytes(1) + b"\r\n" * 10_000)
    await until(lambda: client.written)
    assert client.written.startswith(PONG["http"])


@pytest.mark.parametrize(("protocol", "first"), [("redis", b"AUTH ada adaada\r\n"), ("mongo", PING["mongo"])], ids=len)
@in_loop
async def test_a_connection_without_a_login_or_first_command_is_closed(protocol, first):
    gateway = with_users()
    silent, other = gateway.connect(protocol), gateway.connect(protocol)
    await other.send(first)
    await until(lambda: other.written)
    for client in (silent, other):
        client.connection.check_times(machine.monotonic_s() + 2 * limits.LOGIN_S_MAX)
    assert (silent.is_closed, other.is_closed) == (True, False)


@pytest.mark.parametrize("listen", [b"SUBSCRIBE news\r\n", b"MONITOR\r\n"])
@in_loop
async def test_a_listener_that_does_not_read_is_closed(monkeypatch, listen):
    monkeypatch.setattr(redis_limits, "UNREAD_MESSAGES_BYTES_MAX", 100_000)
    gateway = MemoryGateway()
    slow, fast, sender = gateway.connect("redis", reads=False), gateway.connect("redis"), gateway.connect("redis")
    await slow.send(listen)
    await fast.send(listen)
    for _ in range(20):
        await sender.send(b"PUBLISH news %b\r\n" % (b"x" * 10_000))
    assert (slow.is_closed, fast.is_closed, fast.written.count(b"x" * 10_000)) == (True, False, 20)


@in_loop
async def test_a_blocked_client_is_seen_to_leave_after_a_long_pipeline():
    gateway = MemoryGateway()
    blocked, other = gateway.connect("redis"), gateway.connect("redis")
    assert await blocked.send(b"BLPOP jobs 0\r\n" + PING["redis"] * 100_000) == b""
    assert blocked.is_read
    blocked.connection.eof_received()
    await other.send(b"RPUSH jobs a\r\n")
    await until(lambda: blocked.is_closed)
    await other.send(b"LLEN jobs\r\n")
    assert (blocked.written, other.written) == (b"", b":1\r\n:1\r\n")


@in_loop
async def test_empty_arguments_count_with_their_objects(monkeypatch):
    monkeypatch.setattr(limits, "CONNECTION_BYTES_MAX", 200_000)
    client = MemoryGateway().connect("redis")
    await client.send(b"*1000000\r\n" + b"$0\r\n\r\n" * 10_000)
    assert client.is_closed


@in_loop
async def test_a_command_of_many_small_documents_counts_with_its_objects(monkeypatch):
    monkeypatch.setattr(limits, "CONNECTION_BYTES_MAX", 1_000_000)
    client = MemoryGateway().connect("mongo")
    data = command(ping=1, comment=[{}] * 20_000) + PING["mongo"]
    garbage = [[{} for _ in range(40_000)]]
    garbage.append(garbage)
    parse = large_commands.parse_request

    def parse_with_a_collection(frame):
        if gc.isenabled():
            gc.collect()
        return parse(frame)

    monkeypatch.setattr(large_commands, "parse_request", parse_with_a_collection)
    del garbage
    await client.send(data)
    assert [reply.get("code") for reply in documents(client.written)] == [146, None]


@in_loop
async def test_state_counts_until_it_is_released_or_the_connection_ends(monkeypatch):
    monkeypatch.setattr(limits, "CONNECTION_BYTES_MAX", 100_000)
    gateway = MemoryGateway()
    client = gateway.connect("redis")
    assert [client.connection.hold(size) for size in (60_000, 60_000, -30_000, 60_000)] == [True, False, True, True]
    assert gateway.connections.held_bytes == 90_000
    client.close()
    await settle()
    assert gateway.connections.held_bytes == 0


@in_loop
async def test_responses_that_wait_for_an_earlier_one_count(monkeypatch):
    monkeypatch.setattr(limits, "CONNECTION_BYTES_MAX", 100_000)
    gateway, first = MemoryGateway(), asyncio.Future()
    answers = [Pending(first, Response), *[Response(200, bytes(30_000))] * 5]
    gateway.handle = lambda request: answers.pop(0)
    client = gateway.connect("http")
    await client.send(PING["http"] * 6)
    assert (client.is_closed, first.cancelled()) == (True, True)


@in_loop
async def test_fewer_gets_share_a_request_after_large_values(monkeypatch):
    monkeypatch.setattr(redis_limits, "SHORTCUT_REPLY_BYTES", 5_500)
    cluster = ShortcutClient(value=encode_string(b"abcd" * 250), has_shards=True)
    gateway = MemoryGateway(client=cluster)
    monkeypatch.setattr(gateway.rows, "hold", lambda versions: asyncio.sleep(0, result=True))
    client = gateway.connect("redis")
    await client.send(b"".join([b"GET %d\r\n" % number for number in range(20)]))
    await until(lambda: client.written.count(b"$1000") == 20)
    assert [len(request.items) for request in cluster.requests] == [20, 1, 2, 4, 4, 4, 4, 1]


@in_loop
async def test_a_long_reply_is_sent_whole_before_the_connection_closes():
    client = MemoryGateway().connect("redis", reads=False)
    await client.send(upload("redis", 3_000_000) + b"\nQUIT\r\n")
    assert len(client.written) < 500_000
    client.begin_to_read()
    await until(lambda: client.is_closed)
    assert client.written == b"$3000000\r\n%b\r\n+OK\r\n" % bytes(3_000_000)


def delay_commands(monkeypatch, gateway, wait):
    """Each command of each protocol awaits this function first."""
    handle, reply_to = Session.handle, mongo_connection.reply_to

    async def redis(*arguments):
        await wait()
        return await handle(*arguments)

    async def mongo(*arguments):
        await wait()
        return await reply_to(*arguments)

    async def http(request):
        await wait()
        return Response(200)

    monkeypatch.setattr(Session, "handle", redis)
    monkeypatch.setattr(mongo_connection, "reply_to", mongo)
    gateway.handle = http


@pytest.mark.interpreted
@each_protocol
@in_loop
async def test_a_stop_finishes_running_commands(monkeypatch, protocol):
    gateway, go_on = MemoryGateway(), asyncio.Event()
    delay_commands(monkeypatch, gateway, go_on.wait)
    busy, idle = gateway.connect(protocol), gateway.connect(protocol)
    await busy.send(PING[protocol])
    stopping = asyncio.create_task(close_connections(gateway.connections.of(protocol)))
    await settle()
    assert (busy.is_closed, idle.is_closed, stopping.done()) == (False, True, False)
    go_on.set()
    await stopping
    assert (busy.is_closed, PONG[protocol] in busy.written) == (True, True)


@pytest.mark.interpreted
@each_protocol
@in_loop
async def test_a_stop_does_not_wait_for_ever(monkeypatch, protocol):
    monkeypatch.setattr(limits, "STOP_S_MAX", 0.01)
    gateway = MemoryGateway()
    delay_commands(monkeypatch, gateway, asyncio.Event().wait)
    client = gateway.connect(protocol)
    await client.send(PING[protocol])
    await close_connections(gateway.connections.of(protocol))
    assert client.is_closed


@in_loop
async def test_a_stop_ends_a_blocked_command_at_once():
    client = MemoryGateway().connect("redis")
    await client.send(b"BLPOP l 0\r\n")
    client.connection.finish()
    await settle()
    assert (client.is_closed, client.written) == (True, b"")


@pytest.mark.interpreted
@each_protocol
@in_loop
async def test_an_unexpected_error_gives_a_reply_and_one_line(monkeypatch, caplog, protocol):
    gateway, errors = MemoryGateway(), [ZeroDivisionError("two\nlines")]

    async def fail_once():
        if errors:
            raise errors.pop()

    delay_commands(monkeypatch, gateway, fail_once)
    client = gateway.connect(protocol)
    await client.send(PING[protocol])
    start = {"http": b"HTTP/1.1 500 ", "redis": b"-UNKNOWN ", "mongo": b"InternalError"}[protocol]
    effect = {"http": b'"effect":"unknown"', "redis": b"may have been done", "mongo": b"may or may not"}[protocol]
    assert (start in client.written, effect in client.written) == (True, True)
    (record,) = caplog.records
    assert record.exc_info is None
    assert record.message.startswith(f"{protocol}: unexpected error at connections/test_connections.py:")
    assert record.message.endswith(": ZeroDivisionError: two\\nlines")
    await client.send(PING[protocol])
    assert PONG[protocol] in client.written


@pytest.mark.interpreted
@each_protocol
@in_loop
async def test_a_reply_that_cannot_be_encoded_gives_an_error(monkeypatch, protocol):
    async def reply(*arguments):
        return {"ok": object()}

    monkeypatch.setattr(Session, "_dispatch", reply)
    monkeypatch.setattr(mongo_connection, "reply_to", reply)
    gateway = MemoryGateway()
    gateway.handle = lambda request: Response(200, headers={"A": "\u20ac"})
    client = gateway.connect(protocol)
    await client.send(PING[protocol])
    assert (b"unexpected error" in client.written, client.is_closed) == (True, False)


@pytest.mark.parametrize(
    ("protocol", "owner", "name", "reply"),
    [
        ("http", RequestReader, "on_headers_complete", b"HTTP/1.1 500 "),
        ("redis", CommandParser, "feed", b"-UNKNOWN "),
        pytest.param("redis", CommandQueue, "take_shortcut", b"-UNKNOWN ", marks=pytest.mark.interpreted),
        pytest.param("redis", CommandQueue, "_tallies", b"-UNKNOWN ", marks=pytest.mark.interpreted),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
@in_loop
async def test_an_unexpected_error_outside_a_command_gives_a_last_reply(
    monkeypatch, caplog, protocol, owner, name, reply
):
    monkeypatch.setattr(owner, name, lambda *_: 1 / 0)
    gateway = MemoryGateway()
    client = gateway.connect(protocol)
    await client.send(PING[protocol] * 2)
    assert (client.written[: len(reply)], client.written.count(b"unexpected error")) == (reply, 1)
    assert ["ZeroDivisionError" in line for line in caplog.messages] == [True]
    await until(lambda: not gateway.connections.of(protocol))


@in_loop
async def test_a_stream_that_is_cancelled_from_within_ends_its_connection():
    async def parts():
        yield b"a"
        raise asyncio.CancelledError

    gateway = MemoryGateway()
    gateway.handle = lambda request: Response(200, stream=parts())
    client = gateway.connect("http")
    await client.send(PING["http"])
    assert client.is_closed


@in_loop
async def test_lines_of_one_kind_are_logged_once_a_minute_with_their_number(monkeypatch, caplog):
    now_s, gateway = [0.0], MemoryGateway()
    monkeypatch.setattr(machine, "monotonic_s", lambda: now_s[0])
    monkeypatch.setattr(caplog.handler, "handle", RepeatedLines(caplog.handler.emit).handle)
    for now_s[0] in range(0, 61, 10):
        await gateway.connect("mongo").send(b"this is no frame of MongoDB, %s")
    await gateway.connect("redis").send(b"POST / HTTP/1.1\r\n")
    first, count, second, other = caplog.messages
    assert (count, second) == (f"left out 5 similar lines; the last was: {first}", first)
    assert other.startswith("redis: ")


@pytest.mark.parametrize(("wait", "code"), [({}, 31368), ({"maxAwaitTimeMS": 0}, None), ({"maxAwaitTimeMS": 1}, None)])
@in_loop
async def test_a_streamed_hello_waits(monkeypatch, wait, code):
    monkeypatch.setattr(mongo_limits, "HELLO_STREAM_S", 60.0)
    gateway = MemoryGateway()
    client = gateway.connect("mongo")
    await client.send(command(EXHAUST_ALLOWED, hello=1, topologyVersion={}, **wait))
    await until(lambda: client.written)
    await asyncio.sleep(0.02)  # a stream without a wait would send further replies
    assert [reply.get("code") for reply in documents(client.written)] == [code]
    client.close()
    await settle()
    assert (len(gateway.connections.of("mongo")), len(asyncio.all_tasks())) == (0, 1)


@in_loop
async def test_the_parts_of_a_message_have_limits(monkeypatch):
    monkeypatch.setattr(mongo_limits, "SEQUENCE_DOCUMENTS_MAX", 2)
    monkeypatch.setattr(mongo_limits, "COMMAND_BYTES_MAX", 1_000)
    client, ping, empty = MemoryGateway().connect("mongo"), section({"ping": 1, "$db": "a"}), b"\5\0\0\0\0"
    await client.send(message(ping, sequence(b"a", [empty] * 3)) + message(ping, *[sequence(b"a", [empty])] * 2))
    await client.send(
        command(ping=1, comment=bytes(1_000)) + command(hello=1, client={"application": {"name": "a" * 129}})
    )
    assert [reply["code"] for reply in documents(client.written)] == [16, 9, 10334, 184]


@in_loop
async def test_an_invalid_command_gets_a_reply_only_if_the_client_reads_one():
    client = MemoryGateway().connect("mongo")
    for flags in (MORE_TO_COME, 0):
        await client.send(command(flags, insert="a", documents=1))
    assert [reply["codeName"] for reply in documents(client.written)] == ["TypeMismatch"]
