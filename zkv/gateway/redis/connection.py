"""One client: parses its commands, executes them in order and writes the replies."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, Final, cast

import hiredis

from zkv.gateway.redis import limits
from zkv.gateway.redis.plain_strings import PlainBatch, outcome_of
from zkv.gateway.redis.replies import RedisError, encode
from zkv.gateway.redis.sessions.session import Session, Wire, command_names
from zkv.gateway.request_metrics import RequestMetrics
from zkv.net import machine

log = logging.getLogger("zkv")

_UNPARSED_BYTES_MAX: Final = 8 * 1024 * 1024  # of one command
_PENDING_MAX: Final = 1_000  # commands that wait; with more, see `_is_full`
_INLINE_BYTES_MAX: Final = 64 * 1024
LOGIN_S: Final = 30.0  # a connection without a login is closed, if there are users
_BYTES: Final = {bytes}
_BYTES_BEFORE_LOGIN_MAX: Final = 64 * 1024  # of one command

Words = Sequence[bytes]
Start = Callable[[int, int, Iterable[Words | RedisError]], PlainBatch | None]  # see PlainStrings.start


class RedisConnection(asyncio.Protocol):
    """`new_session` makes the state of the connection.

    `start` starts the commands at the front of a pipeline that need no execution.
    """

    def __init__(
        self,
        new_session: Callable[[Wire], Session],
        start: Start,
        closed: Callable[["RedisConnection"], None],
        metrics: RequestMetrics,
    ) -> None:
        self._new_session = new_session
        self._start = start
        self._closed = closed
        self._metrics = metrics
        self._reader = hiredis.Reader()
        self._unparsed = 0  # bytes of a command of which a part is missing; at least 1 if there is one
        self._line = b""  # the begin of an inline command
        self._pending: deque[Words | RedisError] = deque()
        self._is_paused = False
        self._ahead_bytes = 0  # received while _PENDING_MAX commands were waiting
        self._task: asyncio.Task[None] | None = None
        self._login_timer: asyncio.TimerHandle | None = None
        self._is_waiting = False  # for commands without a task
        self._to_execute = 0  # pending commands that were started without an execution, and need one
        self._is_lost = False
        self._can_write = asyncio.Event()
        self._can_write.set()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Begin a session."""
        transport = self._transport = cast(asyncio.Transport, transport)  # those of uvloop have other classes
        peer = transport.get_extra_info("peername") or ("", 0)
        wire = Wire(self._write, lambda: not transport.is_closing(), self.close, f"{peer[0]}:{peer[1]}")
        self._session = self._new_session(wire)
        if self._session.rights.is_limited:
            self._login_timer = asyncio.get_running_loop().call_later(LOGIN_S, self._end_without_login)

    @property
    def _lacks_login(self) -> bool:
        rights = self._session.rights
        return rights.is_limited and not rights.is_admitted

    def _end_without_login(self) -> None:
        if self._lacks_login:
            self.close()

    def eof_received(self) -> bool:
        """The client has closed its side. Its commands are still executed and answered."""
        self._session.input_ended.set()
        return self.is_busy and self._transport.get_extra_info("sslcontext") is None  # TLS has no half-open state

    def connection_lost(self, error: Exception | None) -> None:
        """End the session after the commands that have arrived."""
        if self._login_timer is not None:
            self._login_timer.cancel()
        self._is_lost = True
        self._session.input_ended.set()
        self._can_write.set()
        self._end_if_idle()

    def _end_if_idle(self) -> None:
        if self.is_busy or not self._session.input_ended.is_set():
            return
        if self._is_lost:
            self._session.end()
            self._closed(self)
        else:
            self._transport.close()

    @property
    def is_busy(self) -> bool:
        """Whether a command is in progress."""
        return self._is_waiting or self._task is not None

    def close(self) -> None:
        """Close the connection, and execute no further commands."""
        self._session.is_closing = True
        self._transport.close()
        if self._task is not None:
            self._task.cancel()

    def _write(self, data: bytes) -> None:
        if not self._transport.is_closing():
            self._transport.write(data)

    def pause_writing(self) -> None:
        """The client reads too slowly: execute no further commands."""
        self._can_write.clear()
        self._resume_reading()

    def resume_writing(self) -> None:
        """The client has read the replies."""
        self._can_write.set()

    def data_received(self, data: bytes) -> None:
        """Parse commands, and execute them unless others are in progress."""
        self._ahead_bytes = self._ahead_bytes + len(data) if len(self._pending) > _PENDING_MAX else 0
        try:
            self._parse(data)
        except (hiredis.ProtocolError, RedisError) as error:
            self._pending.append(RedisError(f"ERR Protocol error: {error}"))
        if self._task is None and not self._is_waiting and self._pending and not self._start_plain():
            self._start_task()
        if self._pending and not self._is_paused and self._is_full(_PENDING_MAX):
            self._is_paused = True
            self._transport.pause_reading()

    def _is_full(self, commands_max: int) -> bool:
        """Whether no further commands are to be read. Many clients read no reply until they have sent a pipeline."""
        if self._lacks_login:
            return bool(self._pending)
        if len(self._pending) <= commands_max:
            return False
        return self._can_write.is_set() or self._ahead_bytes > limits.READ_AHEAD_BYTES

    def _start_plain(self) -> bool:
        """Start the pending commands that need no execution. They need no task either, which saves a third."""
        if not self._session.is_plain or self._session.is_closing or not self._can_write.is_set():
            return False
        batch = self._start(self._session.database, self._session.version, self._pending)
        if batch is None:
            return False
        self._is_waiting = True
        batch.when_done(partial(self._plain_ended, batch, machine.monotonic_s()))
        return True

    def _plain_ended(self, batch: PlainBatch, began_s: float, request: "asyncio.Future[Any]") -> None:
        """Write the replies, and continue. Without replies, execute the commands."""
        self._is_waiting = False
        if request.cancelled():
            self.close()
        replies = None if request.cancelled() else batch.replies()
        if replies is None:
            self._to_execute = len(batch)
        else:
            self._write(b"".join(replies))
            seconds = machine.monotonic_s() - began_s
            for (name, outcome), count in batch.counts(replies).items():
                self._metrics.add(name, outcome, seconds, count)
            if len(replies) == len(self._pending):
                self._pending.clear()
            for _ in replies if self._pending else ():
                self._pending.popleft()
            self._resume_reading()
        if not self._pending or self._session.is_closing:
            self._end_if_idle()
        elif self._to_execute or not self._start_plain():
            self._start_task()

    def _start_task(self) -> None:
        self._task = asyncio.get_running_loop().create_task(self._run())
        self._task.add_done_callback(self._ended)

    def _resume_reading(self) -> None:
        if self._is_paused and not self._is_lost and not self._is_full(_PENDING_MAX // 2):
            self._is_paused = False
            self._transport.resume_reading()

    def _parse(self, data: bytes) -> None:
        data, self._line = self._line + data, b""
        while not self._unparsed and data and data[:1] != b"*":  # an inline command, as of telnet and redis-benchmark
            line, newline, data = data.partition(b"\n")
            if len(line) > _INLINE_BYTES_MAX:
                raise RedisError("too big inline request")
            if not newline:
                self._line = line
                return
            if words := line.split():
                self._pending.append(words)
        if not data:
            return
        self._reader.feed(data)
        self._unparsed += len(data)
        while self._unparsed and (words := self._reader.gets()) is not False:
            self._unparsed = int(self._reader.has_data())  # the rest is another command, or a part of one
            if type(words) is not list:
                raise RedisError("expected an array of bulk strings")
            for word in words:
                if type(word) is not bytes:
                    raise RedisError("expected an array of bulk strings")
            if words:
                self._pending.append(words)
        if self._unparsed > _BYTES_BEFORE_LOGIN_MAX and self._lacks_login:
            raise RedisError("the command is too large for a client without a login")
        if self._unparsed > _UNPARSED_BYTES_MAX:
            raise RedisError(f"the command is larger than {_UNPARSED_BYTES_MAX} bytes, the maximum of zkv")

    async def _run(self) -> None:
        """Execute commands until none is pending, or until some can start that need no execution."""
        while self._pending and not self._session.is_closing:
            await self._can_write.wait()
            if not self._to_execute and self._start_plain():
                break
            began_s = machine.monotonic_s()
            replies = await self._execute_next()
            self._write(b"".join(replies))
            self._count([self._pending.popleft() for _ in replies], replies, machine.monotonic_s() - began_s)
            self._to_execute = max(self._to_execute - len(replies), 0)
            self._resume_reading()
        self._task = None
        if self._session.is_closing:
            self._transport.close()

    async def _execute_next(self) -> list[bytes]:
        """Execute the next command, or several that can be committed together. Returns the reply of each."""
        calls = self._session.calls_together(self._pending) if len(self._pending) > 1 else []
        return await self._session.handle_together(calls) if len(calls) > 1 else [await self._execute(self._pending[0])]

    def _count(self, commands: Iterable[Words | RedisError], replies: Sequence[bytes], seconds: float) -> None:
        for words, reply in zip(commands, replies, strict=True):
            if not isinstance(words, RedisError):
                name = words[0].decode("latin-1").lower()
                self._metrics.add(name if name in command_names() else "unknown", outcome_of(reply), seconds)

    def _ended(self, task: "asyncio.Task[None]") -> None:
        """Close the connection after a fault of the gateway. The other connections go on."""
        if task is self._task:
            self._task = None
        if task.cancelled() or task.exception() is not None:
            self.close()
        if not task.cancelled() and task.exception() is not None:
            log.error("a Redis command failed", exc_info=task.exception())
        self._end_if_idle()

    async def _execute(self, words: Words | RedisError) -> bytes:
        if isinstance(words, RedisError):  # after a protocol error, the next command cannot be found
            self._session.is_closing = True
            return encode(words, self._session.version)
        return await self._session.handle(words)
