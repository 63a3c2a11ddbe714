"""One HTTP/1.1 connection: answers pipelined requests in their order, with back pressure in both directions."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import aclosing
from functools import partial
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from zkv.core.load.owner import NAME_CHARACTERS_MAX
from zkv.errors import Effect, Unavailable, ZkvError
from zkv.gateway import limits as gateway_limits
from zkv.gateway.client_log import UnexpectedError
from zkv.gateway.connections.connection import Connection
from zkv.gateway.http import limits
from zkv.gateway.http.error_responses import LOGIN_HEADERS
from zkv.gateway.http.messages import Request, Response, encode
from zkv.gateway.http.request_reader import Refused, RequestReader
from zkv.net import machine
from zkv.server.slow_log import SLOW_LOG

if TYPE_CHECKING:
    from zkv.gateway.http.server import HttpServer

_UNANSWERED_BYTES: Final = 16 * 1024 * 1024  # while unanswered requests hold more, further input is not parsed
_FIRST_PARALLEL: Final = 4  # requests in progress, until small responses have shown that more need little memory
_SMALL_BYTES: Final = 64 * 1024  # a response up to this size counts as small
_JOINED_BYTES: Final = 256 * 1024  # responses up to this total size are joined into one write
_CONTINUE: Final = b"HTTP/1.1 100 Continue\r\n\r\n"
_SAFE: Final = ("GET", "HEAD", "OPTIONS")  # methods that change nothing, so that such requests can run side by side
_NO_REQUEST: Final = Request("", b"/", {})


class Pending(NamedTuple):
    """A response that is made from the outcome of a future. It needs no task, so it costs less than a coroutine."""

    future: "asyncio.Future[Any]"
    convert: Callable[[Any], "Response | Later"]  # gets the result
    failure: Callable[[ZkvError], Response] | None = None  # makes the response for an error; None: the server's default


Later = Coroutine[object, object, Response]
Answer = Response | Pending | Later
Handler = Callable[[Request], Answer]


class _Reply:
    """The place of one response in the order of the requests. `data` is None until the response is known.

    `size`: the memory of the request.
    """

    __slots__ = ("data", "endless", "future", "is_sized", "request", "size", "started_s", "stream")

    def __init__(self, request: Request, size: int, started_s: float, data: bytes | None = None) -> None:
        self.request = request
        self.size = size
        self.started_s = started_s
        self.data = data
        self.stream: AsyncGenerator[bytes] | None = None
        self.endless = False
        self.is_sized = False  # the length of the stream is in the head
        self.future: asyncio.Future[Any] | None = None


class HttpConnection(Connection):
    """Reads requests, and writes each response as soon as all earlier ones are written.

    Invariants:

    - `_replies` has the begun requests in their order, and only the first of them can be streaming.
    - Only GET, HEAD and OPTIONS run at the same time. Any other request runs alone.
    """

    def __init__(self, server: "HttpServer", handle: Handler) -> None:
        super().__init__(server.connections)
        self._server = server
        self._handle = handle
        self._reader = RequestReader()
        self._replies: deque[_Reply] = deque()
        self._reply_bytes = 0  # of the responses that wait for earlier ones
        # how many requests may be in progress; each small response raises it, and a large one resets it
        self._parallel = _FIRST_PARALLEL
        # the error for unreadable input, which is sent after the responses to earlier requests
        self._refused: Refused | None = None
        self._streaming: asyncio.Task[None] | None = None
        self._head_s: float | None = None  # since when the head of a request is awaited
        self._uncounted_bytes = 0  # of input, whose user is known only with the response
        self._is_gone = False  # the client has closed its side
        self._has_credentials = False  # a request had a password or token, right or wrong
        self._user = ""  # of the last answered request with a valid password or token
        self._agent = b""  # the User-Agent of the last answered request

    @property
    def is_admitted(self) -> bool:
        """Whether a request on this connection had a valid login, or the gateway admits clients without one."""
        return bool(self._user) or self._server.access.is_admitted(None)

    @property
    def is_busy(self) -> bool:
        """Whether a received request is still waiting, running, or sending its response."""
        return bool(self._replies or self._reader.requests)

    def _user_and_program(self) -> tuple[str, str]:
        return self._user, self._agent.decode("latin-1")

    def _bytes_max(self) -> int:
        """Return the connection's limit of memory. Any client that has sent credentials gets the limit for a login.

        The reason is that credentials are checked only after the body has arrived.
        """
        return gateway_limits.CONNECTION_BYTES_MAX if self._has_credentials else super()._bytes_max()

    def _command_bytes(self) -> int:
        reader = self._reader
        return reader.held_bytes + self._reply_bytes + (0 if reader.is_between_requests else reader.unfinished_bytes)

    # The end of the connection --------------------------------------------------------------------------------------

    def connection_lost(self, error: Exception | None) -> None:
        """Cancel the requests in progress, because the connection has ended. Their writes may still take effect."""
        self.stop_input()
        self._drop_commands()
        super().connection_lost(error)

    def _drop_commands(self) -> None:
        if self._streaming is not None:
            self._streaming.cancel()
        for reply in self._replies:
            if reply.future is not None:
                reply.future.cancel()
        self._replies.clear()
        self._reader.clear()
        self._reader.held_bytes = self._reply_bytes = 0
        self._refused = None

    def _input_ended(self) -> None:
        self._is_gone, self.active_s = True, machine.monotonic_s()

    def _refuse_connection(self) -> None:
        self._refuse(Refused(503, "the gateway has too many connections"))

    def _refuse_memory(self, reason: str) -> None:
        self._refuse_at_once(Refused(503, f"the gateway has no memory for this request: {reason}"))

    def _break_off(self, error: UnexpectedError) -> None:
        self._refuse_at_once(Refused(500, error.what))

    def _refuse_at_once(self, refused: Refused) -> None:
        if self._replies or not self.can_write or not self.is_open():
            self.abort()
        else:
            self._refuse(refused)

    def _check_times(self, now_s: float) -> None:
        reader, quiet_s = self._reader, now_s - self.active_s
        is_stalled = quiet_s > gateway_limits.STALLED_S_MAX
        if self.is_busy or not self.can_write:
            self._head_s = None if self._head_s is None else now_s
            waits = bool(self._replies) and self._replies[0].data is None
            is_abandoned = self._is_gone and waits and quiet_s > limits.HALF_CLOSED_S_MAX
            is_awaited = reader.incoming is not None and reader.incoming.wants_input
            if is_abandoned or (is_stalled and (is_awaited or not self.can_write)):
                self.abort()
        elif reader.is_between_requests:
            if quiet_s > limits.IDLE_S_MAX:
                self.close()
        elif is_stalled or (self._head_s is not None and now_s > self._head_s + limits.HEAD_S_MAX):
            self._refuse(Refused(408, "the request did not arrive in time"))

    def _finish(self) -> None:
        if self._reader.incoming is not None:
            self._reader.incoming.end(is_complete=False, error=_stopping("none"))
        if self._reader.requests or not self._reader.is_between_requests:
            self.stop_input()
            self._reader.clear()
        for reply in [*self._replies]:
            if reply.future is not None and _waits(reply.request) and reply.future.cancel():
                reply.future = None
                effect: Effect = "none" if reply.request.method in _SAFE else "unknown"
                self._complete(reply, self._server.failure(_stopping(effect)))
        if self._replies and self._replies[0].endless:
            self._drop_commands()

    # Requests -------------------------------------------------------------------------------------------------------

    def _wants_input(self) -> bool:
        if self._reader.incoming is not None:
            return self._reader.incoming.wants_input
        is_full = len(self._replies) >= limits.UNANSWERED_MAX or self._reader.held_bytes > _UNANSWERED_BYTES
        return not is_full and not self._reader.requests and self.can_write

    def _parse(self, data: bytes) -> None:
        reader = self._reader
        self._uncounted_bytes += len(data)
        try:
            reader.feed(data)
            if reader.body_bytes > gateway_limits.COMMAND_BEFORE_LOGIN_BYTES_MAX:
                self._require_credentials()
        except Refused as error:
            self._refused = error
            self.stop_input()
        if not reader.is_in_head:
            self._head_s = None
        elif self._head_s is None or reader.requests:
            self._head_s = machine.monotonic_s()

    def _require_credentials(self) -> None:
        if b"authorization" in self._reader.headers:
            self._has_credentials = True
        elif not self._server.access.is_admitted(None):
            raise Refused(401, "this gateway serves only users of the cluster")

    def _proceed(self) -> None:
        """Write the responses that are ready, and begin the requests that may run now.

        A write waits for all earlier requests, and later ones wait for it. Once all requests have begun, this queues
        the refusal of invalid input, or `100 Continue` for a client that waits for it.
        """
        replies, requests = self._replies, self._reader.requests
        if self._reader.incoming is not None and not self._has_input and not self._unread:
            self._reader.incoming.end(is_complete=False)
            self._refused = None  # its handler answers
        if replies and replies[0].data is not None:
            self._write()
        while requests and self.can_write and not self._is_scheduled:
            is_parallel = not replies or (replies[0].request.method in _SAFE and requests[0][0].method in _SAFE)
            if not is_parallel or len(replies) >= self._parallel:
                return
            began_s = machine.monotonic_s()
            self._begin_request(*requests.popleft(), began_s)
            if requests and self.is_time_slice_over(machine.monotonic_s() - began_s):
                self.advance_later()
        if requests:
            return
        if self._refused is not None:
            self._refuse(self._refused)
        elif self._reader.wants_continue and self._reader.incoming is None:
            self._reader.wants_continue = False
            self._add_reply(_CONTINUE)

    def _refuse(self, refused: Refused) -> None:
        """Send the error response for `refused` after the earlier responses, ignore further input, and close."""
        self._refused = None
        self.stop_input()
        self._reader.clear()
        response = self._server.refusal(refused)
        if refused.status == HTTPStatus.UNAUTHORIZED:
            response = response._replace(headers=LOGIN_HEADERS)
        self._add_reply(encode(response, date=self._server.date, connection="close"))
        self.advance()

    def _add_reply(self, data: bytes) -> None:
        self._replies.append(_Reply(_NO_REQUEST, 0, 0.0, data))
        self._reply_bytes += len(data)
        self._write()

    def _begin_request(self, request: Request, size: int, began_s: float) -> None:
        reply = _Reply(request, size, began_s)
        request.host = self.host
        if b"authorization" in request.headers:
            self._has_credentials = True
        if request.incoming is not None:
            request.incoming.on_read = self._read_on
        elif not request.keep_alive:
            self.stop_input(lingers=False)
        elif self._connections.process.is_draining and self._reader.is_between_requests and not self._reader.requests:
            request.keep_alive = False  # so the client sends its next request to another gateway
            self.stop_input()
        self._replies.append(reply)
        try:
            answer = self._handle(request)
        except Exception as error:
            answer = self._failure(error)
        if isinstance(answer, Response):
            self._complete(reply, answer)
        else:
            self._wait_for(reply, answer)

    def _read_on(self) -> None:
        """Read more of a large body. Its handler calls this when it needs bytes, after it has checked the rights."""
        if self._reader.wants_continue and self._reader.incoming is not None:
            self._reader.wants_continue = False
            self.write(_CONTINUE)
        self.active_s = machine.monotonic_s()  # the client has waited for the cluster
        self.advance()

    def _wait_for(self, reply: _Reply, answer: Pending | Later) -> None:
        if not isinstance(answer, Pending):
            answer = Pending(self._loop.create_task(answer), _unchanged)
        reply.future = answer.future
        answer.future.add_done_callback(partial(self._finished, reply, answer))

    def _finished(self, reply: _Reply, pending: Pending, future: "asyncio.Future[Any]") -> None:
        """Make the response from the finished future of a request, unless the request was dropped meanwhile.

        If `pending.convert` returns a coroutine, wait for that too. If the future of a request that is still wanted was
        cancelled, abort the connection.
        """
        is_wanted, reply.future = reply.future is not None and bool(self._replies), None
        if future.cancelled():
            if is_wanted:
                self.abort()
            return
        error = future.exception()
        if not is_wanted:
            return
        response: Response | Later
        try:
            if isinstance(error, ZkvError) and pending.failure is not None:
                response = pending.failure(error)
            else:
                response = pending.convert(future.result())
        except Exception as raised:
            response = self._failure(raised)
        if not isinstance(response, Response):
            self._wait_for(reply, response)
            return
        self._complete(reply, response)
        if len(self._replies) > 1:  # other responses may be complete in the same pass of the event loop
            self._count_memory()
            self.advance_later()
        elif self._replies or self._reader.requests or self._reader.wants_continue:
            self.advance()
        else:
            self.answered_all()

    def _failure(self, error: Exception) -> Response:
        return self._server.failure(error if isinstance(error, ZkvError) else self.unexpected(error))

    # Responses ------------------------------------------------------------------------------------------------------

    def _complete(self, reply: _Reply, response: Response) -> None:
        request = reply.request
        try:
            reply.data = self._encoded(request, response)
        except Exception as error:
            response = self._failure(error)
            reply.data = self._encoded(request, response)
        reply.stream = None if request.method == "HEAD" else response.stream
        reply.endless = response.endless and reply.stream is not None
        reply.is_sized = response.length is not None
        self._reply_bytes += len(reply.data)
        if len(reply.data) > _SMALL_BYTES:
            self._parallel = _FIRST_PARALLEL
        elif self._parallel < limits.UNANSWERED_MAX:
            self._parallel += 1
        self._user = request.user or self._user
        self._agent = request.headers.get(b"user-agent", b"")[:NAME_CHARACTERS_MAX]
        seconds = machine.monotonic_s() - reply.started_s
        self._metrics.add(request.method, str(response.status), seconds)
        busy_s = 0.0 if _waits(request) else seconds - request.delayed_s
        if seconds >= SLOW_LOG.after_s and not _waits(request):
            about = {"path": _path_without_key(request), "user": request.user}
            self.log_slow(seconds, request.delayed_s, request.method, str(response.status), **about)
        self._count(request, busy_s)
        if len(self._replies) == 1:
            self._write()

    def _count(self, request: Request, busy_s: float) -> None:
        """Count an answered request, with the input since the last one. Its response counts when it is written."""
        meter = self.meter
        meter.use(request.user, self._agent.decode("latin-1"), request.table)
        meter.requests += 1
        meter.read_bytes += self._uncounted_bytes
        meter.busy_s += busy_s
        meter.delayed_s += request.delayed_s
        self._uncounted_bytes = 0

    def _encoded(self, request: Request, response: Response) -> bytes:
        is_http_10, is_head = request.is_http_10, request.method == "HEAD"
        if request.incoming is not None and not request.incoming.is_complete:
            request.keep_alive = False
            self.stop_input()
            self._reader.clear()
        close = not request.keep_alive or (response.stream is not None and is_http_10)
        if close:
            self.stop_input(lingers=False)
        connection = "close" if close else "keep-alive" if is_http_10 else ""
        return encode(response, date=self._server.date, connection=connection, chunked=not is_http_10, is_head=is_head)

    def _write(self) -> None:
        """Write the responses that are known, in order, up to the first that is unknown or has a streamed body.

        For a streamed body, write the head and start the task that sends the body.
        """
        replies, ready, size = self._replies, [], 0
        while replies and (data := replies[0].data) is not None and self._streaming is None:
            ready.append(data)
            size += len(data)
            if replies[0].stream is None:
                self._reader.held_bytes -= replies.popleft().size
            else:
                self._streaming = self._loop.create_task(self._stream(replies[0], replies[0].stream))
                self._streaming.add_done_callback(self._streamed)
        if not ready:
            return
        self._reply_bytes -= size
        self.active_s = machine.monotonic_s()
        for data in ready if len(ready) == 1 or size > _JOINED_BYTES else [b"".join(ready)]:
            self.write(data)
        if self.meter.line is not None:
            self.meter.settle()

    async def _stream(self, reply: _Reply, parts: AsyncGenerator[bytes]) -> None:
        """Write a body in parts, no faster than the client reads it."""
        is_chunked = not reply.request.is_http_10 and not reply.is_sized
        async with aclosing(parts):
            async for part in parts:
                if self.meter.line is not None:
                    self.meter.settle()
                    await self.meter.wait(0)
                self.write(b"%x\r\n%b\r\n" % (len(part), part) if is_chunked else part)
                before_s, self.active_s = self.active_s, machine.monotonic_s()
                if not self.can_write:
                    await self.writable()
                elif self.is_time_slice_over(self.active_s - before_s):
                    await asyncio.sleep(0)
        if is_chunked:
            self.write(b"0\r\n\r\n")

    def _streamed(self, task: "asyncio.Task[None]") -> None:
        """Continue with the next responses after a streamed body, or abort the connection if the stream failed."""
        error = None if task.cancelled() else task.exception()
        if error is not None and not isinstance(error, ZkvError):
            self.unexpected(error)
        if not self._replies:  # it was dropped
            return
        if error is not None or task.cancelled():
            self.abort()
        else:
            self._streaming = None
            reply = self._replies.popleft()
            self._reader.held_bytes -= reply.size
            if reply.request.is_http_10:  # only the end of the connection ends its body
                self._drop_commands()
            self.advance()


def _waits(request: Request) -> bool:
    """Whether the request may wait on purpose: it has the parameter `wait`, or is a read with a Prefer header."""
    query = request.target.partition(b"?")[2]
    return (request.method in _SAFE and b"prefer" in request.headers) or b"&wait=" in b"&" + query


def _path_without_key(request: Request) -> str:
    """Return the start of the request's path, up to the route and table, so that the log shows no key."""
    parts = request.path.decode("latin-1").split("/", 5)
    kept = 5 if parts[1:3] == ["v1", "tables"] else 3 if parts[1] == "v1" else 2
    return "/".join(parts[:kept])


def _stopping(effect: Effect) -> Unavailable:
    return Unavailable("the gateway stops", effect=effect, advice="send the request again")


def _unchanged(response: Response) -> Response:
    return response
