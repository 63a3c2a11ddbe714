"""No byte of a large value reaches the cluster before the login and the right are checked."""

import asyncio

import hiredis
import pytest

from tests.gateway.access.policies import access_of, rules_of
from tests.gateway.connections.loops import in_loop
from tests.gateway.http.connections import FakeTransport
from tests.gateway.http.memory_gateway import MemoryGateway
from tests.gateway.redis.memory_rows import MemoryRows
from zkv.core.access.rules import Right
from zkv.gateway.redis.cluster.pubsub import Channels
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.service import RedisServer

pytestmark = pytest.mark.rule(50)

POLICY = rules_of(reader=(Right.READ, "*"), writer=(Right.WRITE, "redis-0"))
VALUE = bytes(100_000)


@pytest.mark.parametrize(
    ("before", "reply"),
    [
        ([], b"without a login"),
        ([("AUTH", "writer", "wrong")], b"without a login"),
        ([("AUTH", "reader", "readerreader")], b"-NOPERM"),
        ([("AUTH", "writer", "writerwriter"), ("SELECT", 1)], b"-NOPERM"),
        ([("AUTH", "writer", "writerwriter")], b"+OK\r\n+OK"),
    ],
)
@in_loop
async def test_redis_uploads_only_with_the_right(before, reply: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PIECE_BYTES", 20_000)
    rows, transport = MemoryRows(), FakeTransport()
    connection = RedisServer(rows, 6379, Channels(), access=access_of(POLICY)).connection()
    connection.connection_made(transport)
    connection.data_received(b"".join(map(hiredis.pack_command, [*before, ("SET", "key", VALUE)])))
    async with asyncio.timeout(30):
        while transport.written.count(b"\r\n") <= len(before):
            await asyncio.sleep(0)
    connection.connection_lost(None)
    assert reply in transport.written
    assert bool(rows.large.uploaded_bytes) == reply.startswith(b"+OK")


@pytest.mark.parametrize(
    ("user", "path", "status"),
    [
        ("", "default/keys/a", 401),
        ("reader", "default/keys/a", 403),
        ("writer", "default/keys/a", 403),
        ("reader", "new", 413),
    ],
)
@in_loop
async def test_http_asks_for_no_body_without_the_right(user: str, path: str, status: int) -> None:
    gateway = MemoryGateway(access_of(POLICY))
    reply = await gateway.send(f"PUT /v1/tables/{path}", user=user, Content_Length="100000000", Expect="100-continue")
    assert (reply.status, reply.headers["Connection"], gateway.cluster.used) == (status, "close", [])
