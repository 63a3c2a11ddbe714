"""One client: parses its commands, executes them in order and writes the replies."""

import asyncio
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from itertools import islice
from typing import Any, Final

from zkv.errors import InvalidRequest
from zkv.gateway import client_log
from zkv.gateway import limits as gateway_limits
from zkv.gateway.client_log import UnexpectedError
from zkv.gateway.connections.connection import UNCOUNTED_BYTES, Connection
from zkv.gateway.connections.registry import ConnectionSet
from zkv.gateway.redis.commands.registry import find_command
from zkv.gateway.redis.engine.execution import error_reply
from zkv.gateway.redis.engine.redelivery import Deliveries
from zkv.gateway.redis.engine.shortcut.reads import is_get
from zkv.gateway.redis.engine.shortcut.shortcut import Shortcut
from zkv.gateway.redis.engine.statistics import Statistics, Tally
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.parser import CommandParser, LongWord, SpeaksHttp, Words
from zkv.gateway.redis.protocol.replies import RedisError, encode
from zkv.gateway.redis.server.sessions import transfers
from zkv.gateway.redis.server.sessions.session import Session, Wire
from zkv.net import machine
from zkv.server.slow_log import SLOW_LOG

_PENDING_COMMANDS: Final = 1_000  # with more, or with more bytes, further input is not parsed yet
_PENDING_BYTES: Final = 4 * 1024 * 1024
_UNLIMITED: Final = 2**30  # commands
_LONE_BYTES: Final = UNCOUNTED_BYTES // 2
_NO_LOGIN: Final = "the command is too large for a client without a login"


class RedisConnection(Connection):
    """The connection of one Redis client.

    Parsed commands wait in `_pending`. Those at its front either take the shortcut, or are executed by `_task` through
    the session. Both ways end in `_answer`, which alone replies to them and counts them.

    Invariants:

    - a command stays in `_pending` until it has its reply, and replies have the order of their commands
    - the shortcut and an execution never work on commands at the same time
    - commands that the shortcut has given back are executed before it is asked again

    `new_session` makes the state of the connection. `shortcut` None: each command is executed. `deliveries` None: the
    gateway has no job lists.
    """

    _session: Session
    _statistics: Statistics

    def __init__(
        self,
        connections: ConnectionSet,
        new_session: Callable[[Wire], Session],
        shortcut: Shortcut | None,
        deliveries: Deliveries | None,
    ) -> None:
        super().__init__(connections)
        self._new_session = new_session
        self._shortcut = shortcut
        self._deliveries = deliveries
        self._began_s = 0.0  # of the commands in progress
        self._pending: deque[Words | RedisError] = deque()
        self._parser = CommandParser(self._pending, transfers.takes_value)
        self._pending_bytes = 0
        self._sizes: deque[tuple[int, int]] = deque()  # for each slice: `_done` after its commands, and their memory
        self._done = 0  # commands that were answered
        self._task: asyncio.Task[None] | None = None
        self._in_shortcut = 0  # the commands at the front that wait for the shortcut
        self._to_execute = 0  # the commands at the front that the shortcut has given back
        self._together_max = _UNLIMITED  # commands that are started together; few after large replies
        self._was_admitted = False

    @property
    def is_admitted(self) -> bool:
        """Whether the client has logged in, or does not need to."""
        rights = self._session.rights
        return not rights.is_limited or rights.is_admitted

    @property
    def is_busy(self) -> bool:
        """Whether a command is in progress."""
        return self._in_shortcut > 0 or self._task is not None

    def _begin(self) -> None:
        wire = Wire(
            self._push,
            self.is_open,
            self.disconnect,
            f"{self.host}:{self.port}",
            self.hold,
            self.set_blocked,
            self.writable,
        )
        self._session = self._new_session(wire)
        self._session.deliveries = self._deliveries
        self._statistics = self._session.info.statistics
        self._statistics.connections += 1

    def _push(self, message: bytes) -> None:
        """Send a message that the client has not asked for, and so cannot hold back."""
        if not self.can_write and self.unsent_bytes > limits.UNREAD_MESSAGES_BYTES_MAX:
            self.evict(f"it has not read {limits.UNREAD_MESSAGES_BYTES_MAX} bytes of messages")
        self.write(message)

    def _turn_away(self) -> None:
        self.write(b"-ERR max number of clients reached\r\n")
        self.close()

    def _break_off(self, error: UnexpectedError) -> None:
        self.write(encode(error_reply(error), 2))
        self.stop_input()
        self.disconnect()

    def _check_times(self, now_s: float) -> None:
        self._was_admitted = self._was_admitted or self.is_admitted
        if not self._was_admitted and now_s > self.opened_s + gateway_limits.LOGIN_S_MAX:
            self.disconnect()
        value = self._parser.value
        if value is not None and value.incoming.wants_input and now_s > self.active_s + gateway_limits.STALLED_S_MAX:
            self.disconnect()
        if self._deliveries is not None and self._deliveries.sent:
            self._deliveries.stayed_open(self.received_bytes())

    def _input_ended(self) -> None:
        self._session.input_ended.set()

    def _finish(self) -> None:
        self._session.is_closing = True
        self._session.input_ended.set()
        if len(self._pending) > 1 or self._parser.unfinished_bytes:
            self.stop_input()

    def _end(self) -> None:
        self._session.end()

    def disconnect(self) -> None:
        """Close the connection, and execute no further commands. A client that does not read loses its replies."""
        if self.can_write:
            self._drop_commands()
            self.close()
        else:
            self.abort()

    def _drop_commands(self) -> None:
        if not self._is_member:
            return
        self._session.is_closing = True
        self._pending.clear()
        self._sizes.clear()
        self._parser, self._pending_bytes = CommandParser(self._pending), 0
        if self._task is not None:
            self._task.cancel()

    def _command_bytes(self) -> int:
        parser = self._parser
        passing = parser.value.incoming.unread_bytes if parser.value is not None else 0
        return self._pending_bytes + parser.unfinished_bytes + passing

    # Input ----------------------------------------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        """A small command of an idle connection begins at once, and needs no share of the budget."""
        is_idle = self._has_input and self.can_write and not (self._pending or self._unread or self._task)
        if self._deliveries is not None and self._deliveries.sent and is_idle and not self._parser.unfinished_bytes:
            self._deliveries.acknowledge(self.received_bytes())
        words = self._parser.only_command(data) if is_idle and len(data) < _LONE_BYTES else None
        if words is None:
            super().data_received(data)
            return
        self.active_s = machine.monotonic_s()
        self._pending.append(words)
        try:
            if not self._take_shortcut():
                self._begin_task(self._run())
        except Exception as error:
            self._break_off(self.unexpected(error))

    def _wants_input(self) -> bool:
        if self._parser.value is not None:
            return self._parser.value.incoming.wants_input
        if not self._pending:
            return True
        has_room = len(self._pending) < _PENDING_COMMANDS and self._pending_bytes < _PENDING_BYTES
        return has_room and self.can_write and self.is_admitted

    def _parse(self, data: bytes) -> None:
        try:
            size = self._parser.feed(data)
            is_large = self._parser.unfinished_bytes > gateway_limits.COMMAND_BEFORE_LOGIN_BYTES_MAX
            if is_large and not self._pending and not self.is_admitted:  # a pending command can be the login
                raise RedisError(_NO_LOGIN)
        except RedisError as error:  # the next command cannot be found
            self._pending.append(RedisError(f"ERR Protocol error: {error}"))
            self.stop_input()
        except SpeaksHttp:
            what = f"redis: closed the connection of {self.host}:{self.port}: it sent HTTP, as a web page can do"
            client_log.warn("redis http", what)
            self.abort()
        else:
            if self._pending and size:
                self._sizes.append((self._done + len(self._pending), size))
                self._pending_bytes += size

    def _remove(self, count: int) -> None:
        """The commands at the front have their replies."""
        pending, sizes = self._pending, self._sizes
        if count >= len(pending):
            pending.clear()
            sizes.clear()
            self._pending_bytes = 0
            return
        for _ in range(count):
            pending.popleft()
        self._done += count
        while sizes and sizes[0][0] <= self._done:
            self._pending_bytes -= sizes.popleft()[1]

    # Execution ------------------------------------------------------------------------------------------------------

    def _proceed(self) -> None:
        while True:  # a hit of the read cache is answered at once
            if self._parser.value is not None:
                self._proceed_with(self._parser.value)
            if not self._pending or self._in_shortcut or self._task is not None or self._session.is_closing:
                return
            if self._is_lost and self._session.may_take_shortcut and is_get(self._pending[0]):
                self._remove(1)  # its reply has no reader
            elif not self._take_shortcut():
                self._begin_task(self._run())

    def _begin_task(self, work: Coroutine[Any, Any, None]) -> None:
        self._task = self._loop.create_task(work)
        self._task.add_done_callback(self._ended)

    def _proceed_with(self, value: LongWord) -> None:
        """Upload a value after all earlier commands: they can log in, or select another database."""
        if not self._has_input and not self._unread:
            value.incoming.end(is_complete=False)
        if self._pending or self.is_busy or self._session.is_closing:
            return
        if not self.is_admitted:
            self._parser.value = None
            self._pending.append(RedisError(f"ERR Protocol error: {_NO_LOGIN}"))
            self.stop_input()
            return
        value.incoming.on_read = self._read_on
        self._begin_task(self._receive(value))

    def _read_on(self) -> None:
        self.active_s = machine.monotonic_s()  # the client has waited for the cluster
        self.advance()

    async def _receive(self, value: LongWord) -> None:
        try:
            word = await transfers.receive(self._session, value.before, value.length, value.incoming)
        except InvalidRequest:  # as with any incomplete command, there is no reply
            return
        after, self._task = self._parser.end_value(word), None
        self.advance(after)

    def _take_shortcut(self) -> bool:
        """Offer the pending commands to the shortcut. False: the first one needs an execution."""
        if self._shortcut is None or self._to_execute or not self.can_write:
            return False
        self._began_s = machine.monotonic_s()
        count = self._shortcut.start(self._session, self._pending, self._together_max, self._shortcut_ended)
        if count > 0:
            self._in_shortcut = count
        return count != 0

    def _shortcut_ended(self, replies: list[bytes] | None, tallies: Sequence[Tally]) -> None:
        """Answer the commands and continue. Without replies, execute them."""
        count, self._in_shortcut = self._in_shortcut, 0
        if replies is None:
            self._to_execute = count
        else:
            self._answer(replies, tallies, 0.0)
        if self._pending or self._parser.value is not None:
            self.advance()
        else:
            self.answered_all()

    async def _run(self) -> None:
        """Execute commands until none is pending, or until some take the shortcut."""
        session = self._session
        was_offered = True  # the shortcut has declined the first command
        while self._pending and not session.is_closing:
            if not self.can_write:
                await self.writable()
                was_offered = False
                continue
            if not was_offered and self._take_shortcut():
                break
            was_offered = False
            self._began_s = machine.monotonic_s()
            replies = await self._execute_next()
            tallies = self._tallies(replies)
            if session.tracking is not None:
                replies = session.tracking.after(replies)
            self._answer(replies, tallies, session.blocked_s)
            session.blocked_s = 0.0
            if self._deliveries is not None and self._deliveries.taken:
                self._deliveries.written(self.written_bytes)
            self._to_execute = max(self._to_execute - len(replies), 0)
            if self._pending:
                self.advance()
            if self._pending and self.is_turn_over(machine.monotonic_s() - self._began_s):
                await asyncio.sleep(0)
        self._task = None
        if session.is_closing:
            self.stop_input(lingers=bool(self._pending))
        self.advance()

    async def _execute_next(self) -> list[bytes]:
        """Execute the next command, or several that can be committed together. Returns the reply of each."""
        words, session, count = self._pending[0], self._session, 1
        if isinstance(words, RedisError):
            return [encode(words, session.version)]
        try:
            calls = session.calls_together(islice(self._pending, self._together_max)) if len(self._pending) > 1 else []
            count = max(len(calls), 1)
            return await session.handle_together(calls) if count > 1 else [await session.handle(words)]
        except Exception as error:
            if self._deliveries is not None:
                self._deliveries.taken.clear()
            return [encode(error_reply(self.unexpected(error)), 2)] * count

    def _ended(self, task: "asyncio.Task[None]") -> None:
        """Close the connection if its task was cancelled, or has failed outside a command."""
        if task is not self._task:
            return
        self._task = None
        if not task.cancelled() and (error := task.exception()) is not None:
            self._break_off(self.unexpected(error))
        else:
            self.disconnect()
        self.advance()

    # Replies --------------------------------------------------------------------------------------------------------

    def _tallies(self, replies: Sequence[bytes]) -> list[Tally]:
        """A tally for each executed command."""
        tallies: list[Tally] = []
        for words, reply in zip(self._pending, replies, strict=False):
            if not isinstance(words, RedisError):
                command = find_command(words)[0]
                tallies.append(("" if command is None else command.name, reply, 1))
        return tallies

    def _answer(self, replies: Sequence[bytes], tallies: Sequence[Tally], blocked_s: float) -> None:
        """Send the replies of the commands at the front, and count the commands.

        In the statistics, the commands share their time, without the `blocked_s` that they have waited for a key. The
        work here follows the tallies, not the commands: at a timeout, the requests of all connections end together.
        """
        statistics, answered = self._statistics, len(replies)
        seconds = machine.monotonic_s() - self._began_s
        busy_s = seconds - blocked_s
        share_s = busy_s / (answered or 1)
        if share_s >= statistics.slow_s:
            self._add_slow(min(answered, max(len(tallies), limits.PLAIN_SLOW_ENTRIES_MAX)), share_s)
        data = b"".join(replies)
        self._remove(answered)
        self.write(data)
        if self._together_max != _UNLIMITED or not answered or len(data) > limits.PLAIN_REPLY_BYTES:
            self._limit_together(answered, len(data))
        for name, reply, count in tallies:
            if count:
                outcome = statistics.add(name, reply, count, share_s * count)
                self._metrics.add(name.partition("|")[0] or "unknown", outcome, seconds, count)
                if busy_s >= SLOW_LOG.after_s:
                    session = self._session
                    self.log_slow(
                        busy_s, name or "unknown", outcome, database=session.database, user=session.rights.user
                    )

    def _limit_together(self, answered: int, size: int) -> None:
        """After large replies, fewer commands are started together. After small ones, twice as many."""
        if not answered or size > limits.PLAIN_REPLY_BYTES:
            self._together_max = max(answered * limits.PLAIN_REPLY_BYTES // (size + 1), 1)
        elif 2 * size <= limits.PLAIN_REPLY_BYTES:
            self._together_max = 2 * self._together_max if self._together_max < _PENDING_COMMANDS else _UNLIMITED

    def _add_slow(self, count: int, seconds: float) -> None:
        """Add the known ones of the first commands to SLOWLOG."""
        session = self._session
        for words in islice(self._pending, count if session.rights.is_admitted else 0):
            if not isinstance(words, RedisError) and (command := find_command(words)[0]) is not None:
                self._statistics.add_slow(command.name, words, seconds, session.wire.address, session.name)
