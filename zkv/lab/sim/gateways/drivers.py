"""Simulated client libraries. They speak the wire protocols, and retry as MongoDB's drivers do."""

import asyncio
import struct
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from random import Random
from typing import Any, Final, cast

import bson
import hiredis
from bson import Binary, Int64

from zkv.client.aio import AsyncClient
from zkv.gateway.mongo.frames import HEADER, OP_MSG
from zkv.lab.loads.driver import (
    DATABASE,
    Document,
    ErrorReply,
    MongoSession,
    RedisConnection,
    Unanswered,
    Words,
    checked,
)
from zkv.lab.loads.load import PATIENT_S
from zkv.lab.sim.gateways.gateway import SimGateway
from zkv.lab.sim.gateways.program import Program

_LATENCIES_US: Final = (50, 50, 200, 1_000, 3_000)
# The latency of some first attempts, which then arrive during or after their retries.
_LATE_US: Final = (10_000, 100_000)
_HASTY_S: Final = (0.0001, 0.001, 0.003, 0.01, 0.03)
_ATTEMPTS: Final = 3
_BODY_AT: Final = HEADER.size + 5  # after the flags and the kind of the section


class _Connection(asyncio.Protocol):
    """A connection of a client. Subclasses parse the replies."""

    def __init__(self) -> None:
        self._replies: deque[Any] = deque()
        self._arrival: asyncio.Future[None] | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def connection_lost(self, error: Exception | None) -> None:
        self._wake()

    def _wake(self) -> None:
        if self._arrival is not None and not self._arrival.done():
            self._arrival.set_result(None)

    async def _has_replies(self, count: int, timeout_s: float) -> bool:
        loop = asyncio.get_running_loop()
        end_s = loop.time() + timeout_s
        while len(self._replies) < count and loop.time() < end_s:
            if self._transport.is_closing():
                raise Unanswered("the connection is closed")
            self._arrival, timer = loop.create_future(), loop.call_at(end_s, self._wake)
            await self._arrival
            timer.cancel()
        return len(self._replies) >= count

    async def _exchange(self, data: bytes, count: int, timeout_s: float) -> list[Any]:
        if self._transport.is_closing():
            raise Unanswered("the connection is closed", "none")
        self._transport.write(data)
        if not await self._has_replies(count, timeout_s):
            self._transport.close()
            raise Unanswered(f"no reply within {timeout_s} s")
        return [self._replies.popleft() for _ in range(count)]

    async def close(self) -> None:
        self._transport.close()


class _Redis(_Connection):
    def __init__(self) -> None:
        super().__init__()
        self._reader = hiredis.Reader(encoding="utf-8")

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            self._replies.append(_with_errors(reply))
        self._wake()

    async def send(self, commands: Sequence[Words], timeout_s: float) -> list[Any]:
        data = b"".join([hiredis.pack_command(cast(Any, tuple(words))) for words in commands])
        return await self._exchange(data, len(commands), timeout_s)

    async def receive(self, timeout_s: float) -> Any:
        return self._replies.popleft() if await self._has_replies(1, timeout_s) else None


def _with_errors(reply: Any) -> Any:
    if isinstance(reply, list):
        return [*map(_with_errors, reply)]
    return ErrorReply(str(reply)) if isinstance(reply, hiredis.ReplyError) else reply


class _Mongo(_Connection):
    def __init__(self) -> None:
        super().__init__()
        self._unread = b""

    def data_received(self, data: bytes) -> None:
        """Collect the bytes and decode each complete reply. A large reply arrives in parts."""
        self._unread += data
        while len(self._unread) >= HEADER.size and len(self._unread) >= (size := HEADER.unpack_from(self._unread)[0]):
            self._replies.append(bson.decode(self._unread[_BODY_AT:size]))
            self._unread = self._unread[size:]
            self._wake()

    async def ask(self, command: Document, timeout_s: float) -> Document:
        body = bson.encode(command)
        frame = HEADER.pack(_BODY_AT + len(body), 1, 0, OP_MSG) + struct.pack("<IB", 0, 0) + body
        return cast(Document, (await self._exchange(frame, 1, timeout_s))[0])


class _Session:
    """A simulated `MongoSession`. As in real drivers, a later session may reuse its id and continue its numbers."""

    def __init__(self, driver: "SimDriver", gateway: int, *, is_hasty: bool) -> None:
        self._driver = driver
        self._gateway = gateway
        self._is_hasty = is_hasty
        self._id, self._number = driver.idle_sessions.pop() if driver.idle_sessions else (driver.rng.randbytes(16), 0)
        self._transaction: Document = {}  # the fields of its next command
        self._is_dirty = False  # a command of it got no reply

    async def _ask(self, command: Document, timeout_s: float = PATIENT_S, latency_us: int = 0) -> Document:
        connection = _Mongo()
        self._driver.connect("mongo", self._gateway, connection, latency_us)
        fields = {"lsid": {"id": Binary(self._id, 4)}, "$db": command.get("$db", DATABASE)}
        try:
            return await connection.ask(command | fields, timeout_s)
        except Unanswered:
            self._is_dirty = True
            raise
        finally:
            await connection.close()

    async def command(self, command: Document) -> Document:
        fields, self._transaction = self._transaction, _continued(self._transaction)
        return checked(await self._ask(command | fields, max(PATIENT_S, command.get("maxTimeMS", 0) / 1_000)))

    async def write(self, command: Document) -> Document:
        self._number += 1
        return await self._with_retries(command | {"txnNumber": Int64(self._number)})

    async def _with_retries(self, command: Document) -> Document:
        rng = self._driver.rng
        for attempt in range(_ATTEMPTS):
            is_hasty = self._is_hasty and attempt < _ATTEMPTS - 1
            latency_us = rng.choice(_LATE_US) if is_hasty and rng.random() < 0.15 else 0
            reply = None
            with suppress(Unanswered):
                reply = await self._ask(command, rng.choice(_HASTY_S) if is_hasty else PATIENT_S, latency_us)
            if reply is not None and "RetryableWriteError" not in reply.get("errorLabels", ()):
                return checked(reply)
            self._gateway = rng.choice((self._gateway, rng.randrange(self._driver.gateways)))
        raise Unanswered(f"no result in {_ATTEMPTS} attempts")

    async def begin(self) -> None:
        self._number += 1
        self._transaction = {"txnNumber": Int64(self._number), "autocommit": False, "startTransaction": True}

    async def commit(self) -> None:
        fields, self._transaction = _continued(self._transaction), {}
        await self._with_retries({"commitTransaction": 1, "$db": "admin"} | fields)

    async def close(self) -> None:
        if self._transaction:
            with suppress(Unanswered):
                await self._ask({"abortTransaction": 1, "$db": "admin"} | _continued(self._transaction))
        if not self._is_dirty or self._driver.rng.random() < 0.5:
            self._driver.idle_sessions.append((self._id, self._number))


def _continued(fields: Document) -> Document:
    return {name: value for name, value in fields.items() if name != "startTransaction"}


class SimDriver:
    """The `Driver` that connects the loads to simulated gateways. `program` is the process in which the loads run."""

    def __init__(self, program: Program, gateways: Sequence[SimGateway], rng: Random) -> None:
        self.rng = rng
        self.gateways = len(gateways)
        self.idle_sessions: list[tuple[bytes, int]] = []  # id and last transaction number
        self._program = program
        self._gateways = gateways
        self._moment_ns = 0

    @property
    def client(self) -> AsyncClient:
        """The native client of the loads' process."""
        return self._program.client

    def now_ns(self) -> int:
        """Return the simulated time. Each call returns a higher value than the last, so that times give an order."""
        self._moment_ns = max(self._moment_ns + 1, self._program.process.world.now_us * 1_000)
        return self._moment_ns

    def connect(self, name: str, gateway: int, connection: asyncio.Protocol, latency_us: int = 0) -> None:
        """Connect the protocol object to the service `name` of a gateway. Raises Unanswered if that does not serve.

        With a `latency_us` of 0, the latency is random.
        """
        latency_us = latency_us or self.rng.choice(_LATENCIES_US)
        self._gateways[gateway].accept(name, self._program.loop, connection, latency_us)

    async def redis(self, gateway: int, mode: str = "") -> RedisConnection:
        """Open a Redis connection to this gateway. `mode` selects the listener, as in `Driver.redis`."""
        self.connect(f"redis {mode}", gateway, connection := _Redis())
        return connection

    async def mongo(self, gateway: int, *, is_hasty: bool) -> MongoSession:
        """Open a MongoDB session on this gateway. With `is_hasty`, it retries writes after a very short wait."""
        return _Session(self, gateway, is_hasty=is_hasty)
