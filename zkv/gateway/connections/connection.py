"""The base class of all client connections. No other code of a protocol uses the asyncio transport.

Input stays unparsed until the protocol has room for more commands, and is then parsed in chunks. So a long pipeline
costs only its own size in memory, and other connections are served between its chunks.
"""

import asyncio
from abc import ABC, abstractmethod
from collections import deque
from contextlib import suppress
from typing import Any, Final, cast

from zkv.core.load.owner import Owner, printable
from zkv.gateway import client_log, limits
from zkv.gateway.client_log import UnexpectedError
from zkv.gateway.connections.connection_limits import SMALL_BYTES, ConnectionSet
from zkv.gateway.connections.load import Meter
from zkv.gateway.connections.send_queue import queued_bytes
from zkv.gateway.connections.unsent_replies import PART_BYTES, Unsent
from zkv.net import machine
from zkv.server.slow_log import SLOW_LOG

CHUNK_BYTES: Final = 16 * 1024  # at most this much is parsed at once
_OBJECT_BYTES: Final = 64  # the memory of a chunk beside its content
_UNREAD_BYTES: Final = 64 * 1024  # with more unparsed input, the socket is normally not read
UNCOUNTED_BYTES: Final = 2 * 1024  # a usual command is too small to be worth counting
_PARTS_PER_FLUSH: Final = 8
# a closing connection waits until no input has come for this long, so its client can read the last reply
_LINGER_S: Final = 2.0


class Connection(asyncio.Protocol, ABC):
    """The connection of one client: it buffers input and replies, and applies the limits on memory and time.

    A protocol implements the abstract methods, and calls `advance` when a command has ended. `advance` parses input and
    begins commands as far as there is room.

    Invariants:

    - `advance` is never nested: a call during another call returns at once.
    - `held_bytes` is exactly what this connection has added to the memory budget of all connections.
    - A connection stays in its `ConnectionSet` until the transport is lost and all its commands have ended.

    `can_write` is true while the client reads its replies, so that further commands may begin. `active_s` is the last
    time at which bytes arrived or the client was seen to read. `meter` counts the client's load.
    """

    _transport: asyncio.Transport
    _loop: asyncio.AbstractEventLoop

    def __init__(self, connections: ConnectionSet) -> None:
        self.held_bytes = 0
        self.meter = Meter(connections.process.load, connections.protocol)
        self.can_write = True
        self.host = ""  # of the client
        self.port = 0
        self.opened_s = self.active_s = machine.monotonic_s()
        self._connections = connections
        self._metrics = connections.metrics
        self._unread: deque[bytes] = deque()  # chunks of input that are not parsed yet
        self._unread_bytes = 0
        self._unsent = Unsent()
        self._buffered_bytes = 0  # the size of the transport's buffer while writing is paused; otherwise 0
        self._queued_bytes: int | None = None  # the size of the socket's send queue at the last check
        self._state_bytes = 0  # see `hold`
        self._worked_s = 0.0  # the used part of the current time slice
        self._writable: asyncio.Event | None = None
        self._is_member = False  # the `ConnectionSet` has accepted this connection
        self._has_tls = False
        self._is_reading = True
        self._is_blocked = False  # see `set_blocked`
        self._is_advancing = False
        self._is_scheduled = False  # `advance` runs in the next pass of the event loop
        self._has_input = True  # further bytes can arrive, and are used
        self._lingers = False  # input was dropped, so the client may still be sending
        self._still_sends = False  # input was dropped since the last call of `_linger`
        self._is_closed = False  # no further replies are accepted
        self._is_lost = False  # the transport has ended

    def owner(self) -> Owner:
        """Return who uses this connection now. Each connection counts as a client of its own."""
        user, program = self._user_and_program() if self._is_member else ("", "")
        return Owner(user, self.host, printable(program), f"{self.host}:{self.port}".encode())

    def log_slow(self, seconds: float, delayed_s: float, command: str, outcome: str, **about: str | int) -> None:
        """Log a request that has taken `SLOW_LOG.after_s` or longer, with its `delayed_s` for a rate limit.

        No text may have a key, value or password.
        """
        protocol, client = self._connections.protocol, f"{self.host}:{self.port}"
        about |= {"program": self.owner().program, "outcome": outcome, "client": client}
        waited_for = self._connections.process.load.waited_for(seconds, delayed_s)
        SLOW_LOG.write(seconds, protocol=protocol, command=command, **about, waited_for=waited_for)

    # Implemented by each protocol -----------------------------------------------------------------------------------

    @property
    @abstractmethod
    def is_admitted(self) -> bool:
        """Whether the client has logged in, or does not need to."""

    @property
    @abstractmethod
    def is_busy(self) -> bool:
        """Whether a command is in progress or waits to begin."""

    @abstractmethod
    def _user_and_program(self) -> tuple[str, str]:
        """The user that has logged in, and the name that the client gives itself. Each can be empty."""

    @abstractmethod
    def _wants_input(self) -> bool:
        """Whether there is room for further commands."""

    @abstractmethod
    def _parse(self, data: bytes) -> None:
        """Parse the next chunk of input, of at most CHUNK_BYTES, into commands or a part of one."""

    @abstractmethod
    def _proceed(self) -> None:
        """Start the parsed commands that may run now. `advance` calls this after it has parsed input."""

    @abstractmethod
    def _command_bytes(self) -> int:
        """The memory of the commands that are unfinished, queued or running, and of their replies."""

    @abstractmethod
    def _drop_commands(self) -> None:
        """Forget the commands that have not begun, because the connection is being aborted."""

    @abstractmethod
    def _finish(self) -> None:
        """Begin no further command, and end those that only wait, because the gateway stops. Can be called again."""

    @abstractmethod
    def _check_times(self, now_s: float) -> None:
        """End the connection if it has exceeded one of the protocol's own time limits."""

    @abstractmethod
    def _input_ended(self) -> None:
        """React when the client has closed its side, or the connection is lost. Can be called again."""

    def _begin(self) -> None:
        """Set up the protocol's state for an accepted connection."""

    def _refuse_connection(self) -> None:
        """Refuse the client because there are too many connections. This is called in place of `_begin`."""
        self.abort()

    def _refuse_memory(self, reason: str) -> None:
        """End the connection to free memory: it has exceeded its own limit, or all connections their shared one."""
        self.abort()

    def _break_off(self, error: UnexpectedError) -> None:
        """End the connection after a bug outside a command, which leaves its state unknown."""
        self.abort()

    def _end(self) -> None:
        """Release the protocol's state, after the connection and all its commands have ended."""

    def _bytes_max(self) -> int:
        return limits.CONNECTION_BYTES_MAX if self.is_admitted else limits.BEFORE_LOGIN_BYTES_MAX

    # Called by the event loop ---------------------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Add the new connection to its ConnectionSet and set it up, or refuse it if the set is full."""
        self._transport = cast(asyncio.Transport, transport)  # those of uvloop have other classes
        self._loop = asyncio.get_running_loop()
        self.host, self.port, *_ = transport.get_extra_info("peername") or ("", 0)
        self.meter.host = self.host
        self._has_tls = transport.get_extra_info("ssl_object") is not None
        if self._has_tls:  # a pause must reach the socket: at its end, uvloop drops what it has not decrypted
            cast(Any, transport).set_read_buffer_limits(high=1, low=0)
        self._is_member = self._connections.add(self)
        if self._is_member:
            self._begin()
        else:
            self.stop_input()
            self._refuse_connection()

    def data_received(self, data: bytes) -> None:
        """Queue the received bytes, and parse and start as many commands as the protocol has room for.

        After `stop_input`, the bytes are dropped.
        """
        if not self._has_input:
            self._still_sends = True
            return
        self.active_s = machine.monotonic_s()
        if len(data) <= CHUNK_BYTES and not self._unread and self._wants_input():  # the usual case, for speed
            self.advance(data)
            return
        chunks = [data[at : at + CHUNK_BYTES] for at in range(0, len(data), CHUNK_BYTES)]
        self._unread += chunks
        self._unread_bytes += len(data) + _OBJECT_BYTES * len(chunks)
        self.advance()

    def eof_received(self) -> bool:
        """End the input because the client has closed its side. Return whether the transport stays open for replies.

        The commands that have arrived are still executed, and without TLS also answered.
        """
        self._has_input = self._lingers = False
        if self._is_member:
            self._input_ended()
        if self._is_closed and not self._unsent.size:
            return False
        self.advance()
        return not self._has_tls  # TLS has no half-open state

    def connection_lost(self, error: Exception | None) -> None:
        """Drop the unsent replies, because the transport has ended. Commands that have arrived still run."""
        self._is_lost = self._is_closed = True
        self._has_input = False
        if self._is_member:
            self._input_ended()
        self._drop_replies()
        self.advance()

    def pause_writing(self) -> None:
        """Begin no further command, because the transport's buffer is full: the client reads too slowly."""
        self.can_write = False
        self.active_s = machine.monotonic_s()
        self._buffered_bytes = max(self._transport.get_write_buffer_size(), 1)
        self.advance_later()

    def resume_writing(self) -> None:
        """Continue writing soon, but not in this call: asyncio fails if the transport is closed within it."""
        self.active_s = machine.monotonic_s()
        self._buffered_bytes = 0
        self._loop.call_soon(self._continue_flush)

    # Called by the set of connections -------------------------------------------------------------------------------

    def check_times(self, now_s: float) -> None:
        """Close the connection if it has exceeded a time limit. Also report its load."""
        self.meter.settle()
        if self._is_lost:
            return
        if self._is_closed or not self.can_write:
            self._notice_reading(now_s)
        is_stuck = self._is_closed or not (self.can_write or (self._is_reading and self._has_input))
        if is_stuck and now_s > self.active_s + limits.STALLED_S_MAX:
            self.abort()
        elif not self._is_closed:
            self._check_times(now_s)

    def _notice_reading(self, now_s: float) -> None:
        """Count the client as active if the socket's send queue has changed.

        A socket holds megabytes, so a slow client can read for a long time before the transport resumes writing.
        """
        before, self._queued_bytes = self._queued_bytes, queued_bytes(self._transport)
        if self._queued_bytes != before:
            self.active_s = now_s

    def finish(self) -> None:
        """Close the connection after the commands in progress, because the gateway stops. Call it until it ends."""
        if self._has_tls and self._transport.is_closing() and not self._is_lost:
            before, self._queued_bytes = self._queued_bytes, queued_bytes(self._transport)
            if before == self._queued_bytes == 0:  # the client has all; an idle one would not confirm the end of TLS
                self.abort()
        self._finish()
        self.stop_input(lingers=bool(self._unread))
        self.advance()

    def evict(self, reason: str) -> None:
        """Log a warning with the reason, and close the connection to free its memory."""
        protocol = self._connections.protocol
        what = f"{protocol}: closed the connection of {self.host}:{self.port} with {self.held_bytes} bytes: {reason}"
        client_log.warn(f"{protocol} memory", what)
        self._refuse_memory(reason)
        self._count_memory()

    # Input ----------------------------------------------------------------------------------------------------------

    def advance(self, data: bytes = b"") -> None:
        """Parse `data` and the queued input, and begin commands as far as there is room.

        Then count the memory, pause or resume reading, and close the connection if its input has ended and no command
        is left. A nested call does nothing. An exception of the protocol is logged, and ends the connection.
        """
        if self._is_advancing:
            return
        self._is_advancing = True
        try:
            if data:
                self._parse(data)
            if self._unread:
                self._parse_unread()
            self._proceed()
        except Exception as error:
            self._break_off(self.unexpected(error))
        finally:
            self._is_advancing = False
        if self._unread or not self._is_reading:
            self._control_input()
        self._count_memory()
        if not self._has_input and not self._unread and not self.is_busy:
            self._close_idle()

    def answered_all(self) -> None:
        """Call `advance` if input is unparsed, memory is counted, or the input has ended.

        A protocol calls this cheaper form of `advance` when it has answered its last command.
        """
        if self._unread or self.held_bytes or not self._has_input:
            self.advance()

    def advance_later(self) -> None:
        """Call `advance` after the other connections have been served."""
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._advance_scheduled)

    def _advance_scheduled(self) -> None:
        self._is_scheduled = False
        self.advance()

    def is_time_slice_over(self, seconds: float) -> bool:
        """Add `seconds` to the used time. If the time slice is used up, begin a new one and return True.

        The caller must then let other connections run.
        """
        self._worked_s += seconds
        if self._worked_s < limits.TIME_SLICE_S:
            return False
        self._worked_s = 0.0
        return True

    def stop_input(self, *, lingers: bool = True) -> None:
        """Ignore all further input, and close after the commands that are already parsed.

        With `lingers`, the client may still be sending, so the close waits until it stops.
        """
        self._lingers = self._lingers or (lingers and self._has_input)
        self._has_input = False
        self._unread.clear()
        self._unread_bytes = 0

    def _parse_unread(self) -> None:
        while self._unread and not self._is_scheduled and self._wants_input():
            began_s, data = machine.monotonic_s(), self._unread.popleft()
            self._unread_bytes -= len(data) + _OBJECT_BYTES
            self._parse(data)
            if self.is_time_slice_over(machine.monotonic_s() - began_s):
                self.advance_later()

    def set_blocked(self, is_blocked: bool) -> None:
        """Set whether a blocking command is waiting, and resume reading the socket if so.

        During that wait, all input is read, up to the memory limit. Only the end of the input shows that the client has
        left.
        """
        self._is_blocked = is_blocked
        if is_blocked and not self._is_reading:
            self._control_input()

    def _control_input(self) -> None:
        """Pause reading while much input is unparsed and no blocking command waits, and resume it otherwise.

        Many clients read no reply until they have sent a whole pipeline. So while the replies of an admitted client are
        stuck, the much higher limit READ_AHEAD_BYTES_MAX applies. This also schedules `advance` if the protocol has
        room for the unparsed input.
        """
        if self._unread and self._wants_input():
            self.advance_later()
        reads_ahead = self._buffered_bytes and self.is_admitted
        unread_max = limits.READ_AHEAD_BYTES_MAX if reads_ahead else _UNREAD_BYTES
        must_read = self._is_blocked or self._unread_bytes <= unread_max
        if must_read == self._is_reading or self._transport.is_closing():
            return
        self._is_reading = must_read
        if must_read:
            self._transport.resume_reading()
        else:
            self._transport.pause_reading()

    # Output ---------------------------------------------------------------------------------------------------------

    def is_open(self) -> bool:
        """Whether the client can still get replies."""
        return not self._is_closed and not self._transport.is_closing()

    def write(self, data: bytes) -> None:
        """Send bytes to the client, or queue them if it reads too slowly. A closed connection drops them.

        Queued bytes count against the memory limits.
        """
        self.meter.written_bytes += len(data)
        if self._is_closed or self._transport.is_closing():
            return
        if self.can_write and len(data) <= PART_BYTES:
            self._transport.write(data)
            return
        self._unsent.add(data)
        if self.can_write:
            self._flush()
        self._count_memory()

    @property
    def written_bytes(self) -> int:
        """The sum of all writes."""
        return self.meter.written_bytes

    @property
    def unsent_bytes(self) -> int:
        """The reply bytes that wait in this process because the client reads too slowly."""
        return self._unsent.size + self._buffered_bytes

    def received_bytes(self) -> int:
        """Return how many of the `written_bytes` have left the buffers and the socket's send queue.

        The result is 0 for a closed connection.
        """
        if not self.is_open():
            return 0
        buffered = self._unsent.size + self._transport.get_write_buffer_size()
        return self.written_bytes - buffered - (queued_bytes(self._transport) or 0)

    async def writable(self) -> None:
        """Wait until the backlog of replies has drained so that `can_write` is true, or the client is gone."""
        while not self.can_write:
            self._writable = self._writable or asyncio.Event()
            await self._writable.wait()

    def _flush(self) -> None:
        """Pass queued replies to the transport until its buffer is full, and set `can_write`.

        A long reply is passed in parts, because a TLS transport would hide how much of it is still buffered. After
        _PARTS_PER_FLUSH parts, the rest follows in the next pass of the event loop.
        """
        for _ in range(_PARTS_PER_FLUSH):
            if self._unsent.size and not self._buffered_bytes and not self._transport.is_closing():
                self.active_s = machine.monotonic_s()
                self._transport.write(self._unsent.take())
        self.can_write = not self._unsent.size and not self._buffered_bytes
        if self._unsent.size and not self._buffered_bytes and not self._transport.is_closing():
            self._loop.call_soon(self._continue_flush)

    def _continue_flush(self) -> None:
        had_unsent = bool(self._unsent.size)
        self._flush()
        if self._is_closed and had_unsent and not self._unsent.size:
            self._close_transport()
        self._wake_writers()
        self.advance()

    def _wake_writers(self) -> None:
        if self.can_write and self._writable is not None:
            self._writable.set()
            self._writable = None

    def _drop_replies(self) -> None:
        self._unsent, self._buffered_bytes, self.can_write = Unsent(), 0, True
        self._wake_writers()

    def unexpected(self, error: BaseException) -> UnexpectedError:
        """Log an exception that is a bug. Returns the error that the client gets in place of its reply."""
        return UnexpectedError(client_log.unexpected(self._connections.protocol, error), effect="unknown")

    # Memory ---------------------------------------------------------------------------------------------------------

    def hold(self, size: int) -> bool:
        """Count `size` bytes of state, such as subscriptions, for this connection. A negative size releases bytes.

        Returns False, and counts nothing, if the bytes exceed this connection's own limit. If they exceed the budget
        that all connections share, this connection or others are closed.
        """
        if size > 0 and self.held_bytes + size > self._bytes_max():
            return False
        self._state_bytes = max(self._state_bytes + size, 0)
        self._count_memory()
        return True

    def _count_memory(self) -> None:
        """Update `held_bytes` and the process's total. If they grow above a limit, close this or other connections."""
        held = self._unread_bytes + self._unsent.size + self._buffered_bytes + self._state_bytes + self._command_bytes()
        if held <= UNCOUNTED_BYTES and not self.held_bytes:
            return
        growth = (held if self._is_member else 0) - self.held_bytes
        self.held_bytes += growth
        self._connections.process.add(growth)
        if growth <= 0:
            return
        if self.held_bytes > SMALL_BYTES and self.held_bytes > self._bytes_max():
            self.evict(f"a connection can hold {self._bytes_max()} bytes")
        else:
            self._connections.process.make_room(self)

    # The end --------------------------------------------------------------------------------------------------------

    def close(self) -> None:
        """Ignore further input and writes, and close the connection once the written replies are sent."""
        self.stop_input(lingers=False)
        if not self._is_closed:
            self._is_closed = True
            self.active_s = machine.monotonic_s()
            if not self._unsent.size:
                self._close_transport()

    def abort(self) -> None:
        """Close the connection at once. Its unsent replies and the commands that have not begun are dropped."""
        self.stop_input()
        self._is_closed, self._state_bytes = True, 0
        self._drop_replies()
        self._drop_commands()
        if not self._is_lost:
            self._transport.abort()
        self.advance_later()

    def _close_transport(self) -> None:
        """Close the transport, or first wait until the client has stopped sending.

        A close with unread input resets the TCP connection, which can destroy the last reply.
        """
        if self._transport.is_closing():
            return
        self._control_input()
        if not self._lingers or not (self._has_tls or self._transport.can_write_eof()):
            self._transport.close()
            return
        if not self._has_tls:
            with suppress(OSError):  # it was just reset
                self._transport.write_eof()
        self._loop.call_later(_LINGER_S, self._linger)

    def _linger(self) -> None:
        """Close the transport, or check again after _LINGER_S if the client has sent more since the last check.

        If the client never stops sending, `check_times` aborts the connection.
        """
        if self._still_sends and self._is_member:
            self._still_sends = False
            self._loop.call_later(_LINGER_S, self._linger)
        elif not self._transport.is_closing():
            self._transport.close()

    def _close_idle(self) -> None:
        if not self._is_lost:
            self.close()
        elif self._is_member:
            self._is_member = False
            self._end()
            self.meter.settle()
            self._count_memory()
            self._connections.remove(self)
