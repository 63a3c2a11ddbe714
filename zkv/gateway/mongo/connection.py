"""One connection of a driver: reads frames, runs their commands in order, and writes the replies."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from typing import Final, cast

from zkv.documents.errors import Code, DocumentError
from zkv.errors import BadFrame
from zkv.gateway.mongo.call import Gateway, Peer, Reply
from zkv.gateway.mongo.callbacks import run_now
from zkv.gateway.mongo.dispatch import COMMANDS, CloseConnection, reply_to
from zkv.gateway.mongo.error_replies import error_reply
from zkv.gateway.mongo.frames import (
    EXHAUST_ALLOWED,
    HEADER,
    MORE_TO_COME,
    InvalidCommand,
    Request,
    encode_legacy_reply,
    encode_reply,
    frame_length,
    parse_request,
)
from zkv.gateway.mongo.limits import CONNECTIONS_MAX, MESSAGE_BYTES_MAX, PIPELINED_MAX, UNSENT_BYTES_MAX
from zkv.gateway.request_metrics import request_metrics
from zkv.net import machine

log = logging.getLogger("zkv")

FIRST_COMMAND_S: Final = 30.0  # after which a connection without one is closed
BYTES_BEFORE_LOGIN_MAX: Final = 64 * 1024  # of one command


class Connection(asyncio.Protocol):
    """Serves one connection. `address`: the gateway's own, as drivers know it."""

    def __init__(self, gateway: Gateway, address: str, *, on_end: Callable[["Connection"], None]) -> None:
        self._gateway = gateway
        self._on_end = on_end
        self._metrics = request_metrics("mongo")
        self._peer = Peer(0, address, "")
        self._buffer = bytearray()
        self._frames: deque[bytes] = deque()
        self._waiting_bytes = 0  # of the frames
        self._dropping = 0  # bytes that follow and belong to a refused command
        self._is_serving = False
        self._idle = asyncio.Event()
        self._writable = asyncio.Event()
        self._writable.set()
        self._replies = 0
        self._is_paused = False
        self._transport: asyncio.Transport

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Count the connection. Above the limit, it is closed at once."""
        transport = self._transport = cast(asyncio.Transport, transport)  # those of uvloop have other classes
        counters = self._gateway.counters
        counters.connections += 1
        self._metrics.connections = counters.connections
        counters.connections_created += 1
        self._peer.id = counters.connections_created
        host, port, *_ = transport.get_extra_info("peername") or ("", 0)
        self._peer.remote = f"{host}:{port}"
        transport.set_write_buffer_limits(UNSENT_BYTES_MAX)
        self._silence = asyncio.get_running_loop().call_later(FIRST_COMMAND_S, transport.abort)
        if counters.connections > CONNECTIONS_MAX:
            log.warning("mongo: refused a connection: there are %d", CONNECTIONS_MAX)
            transport.abort()

    def connection_lost(self, error: Exception | None) -> None:
        """Commands that have arrived are still run: they can be writes without a reply. See `Call.allowance`."""
        self._peer.closed_s = machine.monotonic_s()
        self._silence.cancel()
        self._gateway.counters.connections -= 1
        self._metrics.connections = self._gateway.counters.connections
        self._writable.set()
        self._on_end(self)

    def pause_writing(self) -> None:
        """The client does not read its replies."""
        self._writable.clear()

    def resume_writing(self) -> None:
        """The client has read its replies."""
        self._writable.set()

    async def end(self) -> None:
        """Finish the command in progress, and close the connection."""
        while self._is_serving:
            self._idle.clear()
            await self._idle.wait()
        self._transport.close()

    def data_received(self, data: bytes) -> None:
        """Cut the bytes into frames. A connection with an invalid frame is closed, for its next one cannot be found."""
        if self._dropping:
            data, self._dropping = data[self._dropping :], max(self._dropping - len(data), 0)
        buffer = self._buffer
        buffer += data
        start = 0
        try:
            while (length := frame_length(buffer, start)) and len(buffer) - start >= length:
                self._frames.append(bytes(memoryview(buffer)[start : start + length]))
                self._waiting_bytes += length
                start += length
        except BadFrame as error:
            self._refuse(error)
            return
        if start:
            self._silence.cancel()
            del buffer[:start]
        if length > BYTES_BEFORE_LOGIN_MAX and not self._is_admitted:
            self._drop(length)
        if self._frames and not self._is_serving:
            self._is_serving = True
            run_now(self._serve())
        is_full = len(self._frames) > PIPELINED_MAX or self._waiting_bytes > MESSAGE_BYTES_MAX
        is_full = is_full or (self._waiting_bytes > BYTES_BEFORE_LOGIN_MAX and not self._is_admitted)
        if is_full and not self._is_paused and not self._transport.is_closing():
            self._is_paused = True
            self._transport.pause_reading()

    @property
    def _is_admitted(self) -> bool:
        return self._gateway.access.is_admitted(self._peer.login)

    def _drop(self, length: int) -> None:
        """Refuse the command that begins the buffer. The rest of its bytes is dropped when it arrives."""
        _, request_id, _, _ = HEADER.unpack_from(self._buffer)
        flags = int.from_bytes(self._buffer[HEADER.size : HEADER.size + 4], "little")
        self._dropping = length - len(self._buffer)
        self._buffer.clear()
        if not flags & MORE_TO_COME:
            self._send(error_reply(DocumentError("Command requires authentication", Code.Unauthorized)), request_id)

    async def _serve(self) -> None:
        """Run the commands that have arrived, one after the other."""
        try:
            while self._frames:
                frame = self._frames.popleft()
                self._waiting_bytes -= len(frame)
                await self._answer(frame)
                if not self._writable.is_set():
                    await self._writable.wait()
        except BadFrame as error:
            self._refuse(error)
        except CloseConnection:
            self._transport.abort()
        finally:
            self._is_serving = False
            self._idle.set()
        if self._is_paused:
            self._is_paused = False
            if not self._transport.is_closing():
                self._transport.resume_reading()

    async def _answer(self, frame: bytes) -> None:
        try:
            request = parse_request(frame)
        except InvalidCommand as error:
            self._send(error_reply(error.cause), error.request_id)
            return
        reply = await self._reply_to(request)
        while self._is_stream(request, reply):
            # The client gets each change of the replica set without asking again.
            reply_id = self._send(reply, request.id, flags=MORE_TO_COME)
            news = {"topologyVersion": reply["topologyVersion"]}
            request = request._replace(id=reply_id, body=request.body | news)
            await self._writable.wait()
            reply = await self._reply_to(request)
        if request.is_legacy:
            self._replies += 1
            self._write(encode_legacy_reply(reply, request.id, reply_id=self._replies))
        elif request.wants_reply:
            self._send(reply, request.id)

    def _is_stream(self, request: Request, reply: Reply) -> bool:
        is_wanted = request.flags & EXHAUST_ALLOWED and "topologyVersion" in request.body
        return bool(is_wanted) and "topologyVersion" in reply and not self._transport.is_closing()

    async def _reply_to(self, request: Request) -> Reply:
        began_s = machine.monotonic_s()
        try:
            reply = await reply_to(self._gateway, self._peer, request)
        except Exception as error:
            if not isinstance(error, CloseConnection):
                what = DocumentError(f"an error of the gateway: {error!r}", Code.InternalError, effect="unknown")
                self._send(error_reply(what), request.id)
            raise
        if "maxAwaitTimeMS" not in request.body:  # its time is that of the wait
            name, outcome = request.name if request.name in COMMANDS else "unknown", "ok" if reply["ok"] else "error"
            self._metrics.add(name, outcome, machine.monotonic_s() - began_s)
        return reply

    def _send(self, reply: Reply, request: int, *, flags: int = 0) -> int:
        """Write a reply, and return its id."""
        self._replies += 1
        self._write(encode_reply(reply, request, reply_id=self._replies, flags=flags))
        return self._replies

    def _write(self, frame: bytes) -> None:
        if not self._transport.is_closing():  # uvloop raises an error otherwise
            self._transport.write(frame)

    def _refuse(self, error: BadFrame) -> None:
        log.warning("mongo: closed the connection of %s: %s", self._peer.remote, error)
        self._transport.abort()
