"""One connection of a driver: reads frames, runs their commands in order, and writes the replies."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

from zkv.core.formats.documents import DOCUMENTS
from zkv.documents.errors import Code, DocumentError
from zkv.errors import BadFrame
from zkv.gateway import client_log, limits
from zkv.gateway.connections.connection import Connection as AnyConnection
from zkv.gateway.mongo.call import Gateway, Peer, Reply
from zkv.gateway.mongo.dispatch import COMMANDS, CloseConnection, reply_to
from zkv.gateway.mongo.eager_coroutines import run_now
from zkv.gateway.mongo.error_replies import error_reply
from zkv.gateway.mongo.frames import (
    ENVELOPE_BYTES,
    EXHAUST_ALLOWED,
    MORE_TO_COME,
    InvalidCommand,
    Request,
    encode_legacy_reply,
    encode_reply,
    envelope_of,
    frame_length,
    has_large_body,
    parse_request,
)
from zkv.gateway.mongo.large_commands import parse_and_count, parse_in_slices
from zkv.net import machine
from zkv.server.slow_log import SLOW_LOG

_MEASURED_BYTES: Final = 64 * 1024  # the objects of a larger frame are counted
_OBJECT_BYTES: Final = 72


class Connection(AnyConnection):
    """Serves one connection of a driver. `address` is the gateway's own address, as drivers know it.

    Invariants:

    - At most one command runs at a time, so replies have the order of the requests.
    - A client that still needs to log in cannot make the gateway keep a large frame.

    Fields:

    - `_buffer`: received bytes that are not parsed yet. It begins at the start of a frame.
    - `_is_serving`: `_serve` is running.
    - `_running`, `_running_bytes`: the command in progress, and the memory that it is charged.
    - `_hello`: the task of a `hello` that waits for a change. It is cancelled when the connection closes.
    - `_has_commands`: a first command has arrived. A connection without one is closed after a time.
    - `_is_finishing`: the gateway is stopping.
    - `_replies`: the id of the last reply.
    """

    def __init__(self, gateway: Gateway, address: str, *, is_mongos: bool = False) -> None:
        super().__init__(gateway.access.connections.of("mongo"))
        self._gateway = gateway
        self._peer = Peer(0, address, "", is_mongos=is_mongos)
        self._buffer = bytearray()
        self._length = 0  # of the frame that begins the buffer; 0: not known yet
        self._dropping = 0  # bytes that follow and belong to a refused command
        self._is_serving = False
        self._running: Request | None = None
        self._running_bytes = 0
        self._frame_bytes = 0  # of the last request
        self._hello: asyncio.Task[Reply] | None = None  # one that waits
        self._has_commands = False
        self._is_finishing = False
        self._replies = 0
        self._run_command: Callable[[Gateway, Peer, Request], Awaitable[Reply]] = reply_to

    @property
    def is_admitted(self) -> bool:
        """Whether the client has logged in, or does not need to."""
        return self._gateway.access.is_admitted(self._peer.login)

    @property
    def is_busy(self) -> bool:
        """Whether a command is in progress.

        While the gateway stops, a `getMore` with `maxTimeMS` does not count, because it only waits for new data.
        """
        running = self._running
        if self._is_finishing and running is not None and running.name == "getMore" and "maxTimeMS" in running.body:
            return False
        return self._is_serving

    def _user_and_program(self) -> tuple[str, str]:
        login = self._peer.login
        return login.user if login is not None else "", self._peer.application

    def _begin(self) -> None:
        counters = self._gateway.counters
        counters.connections += 1
        counters.connections_created += 1
        self._peer.id = self._gateway.access.workers.own_id(counters.connections_created)
        self._peer.remote = f"{self.host}:{self.port}"
        self._peer.stalls = self._gateway.stalls.count
        self._gateway.peers[self._peer.id] = self._peer

    def _input_ended(self) -> None:
        """Record that the client is gone, and cancel a waiting `hello`.

        Received commands still run, since they can be unacknowledged writes.
        """
        if self._peer.closed_s is None:
            self._peer.closed_s = machine.monotonic_s()
            self._gateway.counters.connections -= 1
            self._gateway.peers.pop(self._peer.id, None)
        if self._hello is not None:
            self._hello.cancel()

    def eof_received(self) -> bool:
        """Close the connection. Drivers never half-close, so the end of input means that the client is gone."""
        super().eof_received()
        return False

    def _check_times(self, now_s: float) -> None:
        is_silent = not self._has_commands and now_s > self.opened_s + limits.LOGIN_S_MAX
        is_within_frame = bool(self._buffer or self._dropping) and not self._is_serving
        if is_silent or (is_within_frame and now_s > self.active_s + limits.STALLED_S_MAX):
            self.abort()

    def _finish(self) -> None:
        self._is_finishing = True

    def _drop_commands(self) -> None:
        self._buffer, self._length = bytearray(), 0

    def _command_bytes(self) -> int:
        return len(self._buffer) + self._running_bytes

    # Input ----------------------------------------------------------------------------------------------------------

    def _wants_input(self) -> bool:
        return not self._is_serving and not 0 < self._length <= len(self._buffer)

    def _parse(self, data: bytes) -> None:
        if self._dropping:
            data, self._dropping = data[self._dropping :], max(self._dropping - len(data), 0)
        self._buffer += data
        self._has_frame()

    def _has_frame(self) -> bool:
        """Return whether the buffer begins with a complete frame.

        An invalid frame closes the connection, because the start of the next frame cannot be found. A large frame
        before the login gets an error, and is skipped.
        """
        buffer = self._buffer
        try:
            length = self._length = self._length or frame_length(buffer, 0)
        except BadFrame as error:
            self._refuse(error)
            return False
        if length > limits.COMMAND_BEFORE_LOGIN_BYTES_MAX and len(buffer) >= ENVELOPE_BYTES and not self.is_admitted:
            refusal = error_reply(DocumentError("Command requires authentication", Code.Unauthorized))
            request, self._dropping, self._length = envelope_of(buffer), max(length - len(buffer), 0), 0
            del buffer[:length]
            self._send(request, refusal)
            return self._has_frame()
        return 0 < length <= len(buffer)

    def _refuse(self, error: BadFrame) -> None:
        client_log.warn("mongo frame", f"mongo: closed the connection of {self._peer.remote}: {error}")
        self._drop_commands()
        self.stop_input(lingers=False)

    # Commands -------------------------------------------------------------------------------------------------------

    def _proceed(self) -> None:
        if not self._is_serving and 0 < self._length <= len(self._buffer):
            self._is_serving = self._has_commands = True
            run_now(self._serve())

    async def _serve(self) -> None:
        """Run the commands that have arrived, one after the other."""
        try:
            while True:
                began_s = machine.monotonic_s()
                await self._answer_next()
                self._running, self._running_bytes = None, 0
                if not self.can_write:
                    await self.writable()
                if self._buffer and self.is_time_slice_over(machine.monotonic_s() - began_s):
                    await asyncio.sleep(0)
                if not self._buffer or not self._has_frame():
                    break
        except BadFrame as error:
            self._refuse(error)
        except CloseConnection, asyncio.CancelledError:
            self.abort()
        self._running, self._running_bytes, self._is_serving = None, 0, False
        self.active_s = machine.monotonic_s()
        self.answered_all()

    async def _answer_next(self) -> None:
        """Parse and run the first command in the buffer, and send its reply. Raises BadFrame and CloseConnection.

        A streamed `hello` is run and answered again and again, until the connection closes or the command fails.
        """
        start, request = self._buffer[:ENVELOPE_BYTES], None
        try:
            is_slow = self._length > _MEASURED_BYTES and has_large_body(self._buffer, self._length)
            request = self._running = await self._take_large_request() if is_slow else self._take_request()
            reply = await self._reply_to(request)
            while self._is_stream(request, reply):
                # The client gets each change of the replica set without asking again.
                self._send(request, reply, flags=MORE_TO_COME)
                news = {"topologyVersion": reply["topologyVersion"]}
                request = request._replace(id=self._replies, body=request.body | news)
                await self.writable()
                reply = await self._reply_to(request)
            self._send(request, reply)
        except BadFrame, CloseConnection:
            raise
        except InvalidCommand as error:
            self._send(envelope_of(start), error_reply(error.cause))
        except Exception as error:
            self._send(request or envelope_of(start), error_reply(self.unexpected(error)))

    def _take_request(self) -> Request:
        """Remove the first frame from the buffer, count its memory, and return the parsed request."""
        frame = self._take_frame()
        return parse_request(frame) if len(frame) <= _MEASURED_BYTES else self._counted(*parse_and_count(frame))

    async def _take_large_request(self) -> Request:
        """Parse a large frame in time slices, so that other connections are served meanwhile.

        Its memory is charged only at the end. So only one connection at a time may do this.
        """
        async with self._gateway.parsing:
            if not self._length:  # it was closed to free its memory
                raise CloseConnection
            return self._counted(*await parse_in_slices(self._take_frame()))

    def _take_frame(self) -> bytes:
        length, self._length = self._length, 0
        frame = bytes(memoryview(self._buffer)[:length])
        del self._buffer[:length]
        self._running_bytes = self._frame_bytes = length
        return frame

    def _counted(self, request: Request, objects: int) -> Request:
        size = self._running_bytes + _OBJECT_BYTES * objects
        if size > limits.CONNECTION_BYTES_MAX:
            what = f"the command needs more than {limits.CONNECTION_BYTES_MAX} bytes of memory; send smaller batches"
            raise InvalidCommand(DocumentError(what, Code.ExceededMemoryLimit))
        self._running_bytes = size
        self._count_memory()
        return request

    def _is_stream(self, request: Request, reply: Reply) -> bool:
        is_wanted = request.flags & EXHAUST_ALLOWED and _is_waiting_hello(request) and request.wants_reply
        return bool(is_wanted) and "topologyVersion" in reply and self.is_open()

    async def _reply_to(self, request: Request) -> Reply:
        if _is_waiting_hello(request) and self._peer.closed_s is not None:
            raise CloseConnection
        if _is_waiting_hello(request):  # as a task, so that it ends with its connection; its time is that of the wait
            self._hello = self._loop.create_task(reply_to(self._gateway, self._peer, request))
            return await self._hello
        meter, namespace = self.meter, _namespace(request)
        user, program = self._user_and_program()
        meter.use(user, program, f"{DOCUMENTS}.{namespace}")
        delayed_s = 0.0 if meter.line is None else await self._wait_for_rate(request)
        meter.read_bytes += self._frame_bytes
        began_s = machine.monotonic_s()
        reply = await self._run_command(self._gateway, self._peer, request)
        name, outcome = request.name if request.name in COMMANDS else "unknown", "ok" if reply["ok"] else "error"
        seconds, has_waited, self._peer.awaits_data = machine.monotonic_s() - began_s, self._peer.awaits_data, False
        self._metrics.add(name, outcome, seconds)
        meter.requests += 1
        if not has_waited:
            meter.busy_s += seconds
            if seconds + delayed_s >= SLOW_LOG.after_s:
                self.log_slow(seconds + delayed_s, delayed_s, name, outcome, namespace=namespace, user=user)
        return reply

    async def _wait_for_rate(self, request: Request) -> float:
        """Wait for the user's rate limit, and return the seconds. Raises CloseConnection if the driver has given up."""
        delayed_s = await self.meter.wait(1)
        if self._peer.closed_s is not None and request.wants_reply:
            raise CloseConnection
        return delayed_s

    def _send(self, request: Request, reply: Mapping[str, Any], *, flags: int = 0) -> None:
        self._replies += 1
        if request.is_legacy:
            self.write(encode_legacy_reply(reply, request.id, reply_id=self._replies))
        elif request.wants_reply:
            self.write(encode_reply(reply, request.id, reply_id=self._replies, flags=flags))
        if self.meter.line is not None:
            self.meter.settle()


def _namespace(request: Request) -> str:
    """Return "database.collection", or only the database without a collection."""
    body, name = request.body, request.name
    database, collection = body.get("$db"), body.get("collection" if name == "getMore" else name)
    if not isinstance(database, str):
        return ""
    return f"{database}.{collection}" if isinstance(collection, str) and name in COMMANDS else database


def _is_waiting_hello(request: Request) -> bool:
    return "maxAwaitTimeMS" in request.body and request.name.lower() in ("hello", "ismaster")
