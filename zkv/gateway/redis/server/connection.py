"""One client: parses its commands, executes them in order and writes the replies."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import islice, takewhile
from typing import Any, Final

from zkv.errors import InvalidRequest
from zkv.gateway import client_log
from zkv.gateway import limits as gateway_limits
from zkv.gateway.client_log import UnexpectedError
from zkv.gateway.connections.connection import UNCOUNTED_BYTES, Connection
from zkv.gateway.connections.registry import ConnectionSet
from zkv.gateway.redis.commands.registry import find_command
from zkv.gateway.redis.engine.execution import error_reply
from zkv.gateway.redis.engine.plain_strings import PlainBatch, is_get
from zkv.gateway.redis.engine.redelivery import Deliveries
from zkv.gateway.redis.engine.short_commands import ShortCommands
from zkv.gateway.redis.engine.statistics import Statistics
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.parser import CommandParser, LongWord, SpeaksHttp, Words
from zkv.gateway.redis.protocol.replies import RedisError, encode
from zkv.gateway.redis.server.sessions import transfers
from zkv.gateway.redis.server.sessions.session import Session, Wire
from zkv.net import machine
from zkv.server.slow_log import SLOW_LOG

_PENDING_COMMANDS: Final = 1_000  # with more, or with more bytes, further input is not parsed yet
_PENDING_BYTES: Final = 4 * 1024 * 1024
_LONE_BYTES: Final = UNCOUNTED_BYTES // 2
_NO_LOGIN: Final = "the command is too large for a client without a login"

Start = Callable[[int, int, Iterable[Words | RedisError]], PlainBatch | None]  # see PlainStrings.start


class RedisConnection(Connection):
    """`new_session` makes the state of the connection.

    `start` starts the commands at the front of a pipeline that need no execution, and `short` a lone one.
    `deliveries` None: the gateway has no job lists.
    """

    _session: Session
    _statistics: Statistics

    def __init__(
        self,
        connections: ConnectionSet,
        new_session: Callable[[Wire], Session],
        start: Start,
        short: ShortCommands | None,
        deliveries: Deliveries | None,
    ) -> None:
        super().__init__(connections)
        self._new_session = new_session
        self._start = start
        self._short = short
        self._deliveries = deliveries
        self._began_s = 0.0  # of the short command in progress
        self._pending: deque[Words | RedisError] = deque()
        self._parser = CommandParser(self._pending, transfers.takes_value)
        self._pending_bytes = 0
        self._sizes: deque[tuple[int, int]] = deque()  # for each slice: `_done` after its commands, and their memory
        self._done = 0  # commands that were answered
        self._task: asyncio.Task[None] | None = None
        self._is_waiting = False  # for commands without a task
        self._to_execute = 0  # pending commands that were started without an execution, and need one
        self._together_max: int | None = None  # commands that are started together, since their replies were large
        self._was_admitted = False

    @property
    def is_admitted(self) -> bool:
        """Whether the client has logged in, or does not need to."""
        rights = self._session.rights
        return not rights.is_limited or rights.is_admitted

    @property
    def is_busy(self) -> bool:
        """Whether a command is in progress."""
        return self._is_waiting or self._task is not None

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
        """A small command of an idle connection needs no share of the budget. A hit of the cache is answered here."""
        is_idle = self._has_input and self.can_write and not (self._pending or self._unread or self._task)
        if self._deliveries is not None and self._deliveries.sent and is_idle and not self._parser.unfinished_bytes:
            self._deliveries.acknowledge(self.received_bytes())
        words = self._parser.only_command(data) if is_idle and len(data) < _LONE_BYTES else None
        if words is None:
            super().data_received(data)
            return
        self.active_s = began_s = machine.monotonic_s()
        try:
            if self._short is not None and self._serves(words) and (reply := self._short.hit(self._session, words)):
                self.write(reply)
                seconds, statistics = machine.monotonic_s() - began_s, self._statistics
                self._metrics.add("get", statistics.add_get(reply, seconds), seconds)
                if seconds >= statistics.slow_s:
                    self._add_slow("get", words, seconds)
            else:
                self._pending.append(words)
                self._begin_next()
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
        if self._parser.value is not None:
            self._proceed_with(self._parser.value)
        if not self._pending or self._is_waiting or self._task is not None or self._session.is_closing:
            return
        while self._is_lost and self._session.is_plain and is_get(self._pending[0]):  # its reply has no reader
            self._remove(1)
            if not self._pending:
                return
        self._begin_next()

    def _begin_next(self) -> None:
        if self._to_execute or not (self._start_short() or self._start_plain()):
            self._task = self._loop.create_task(self._run())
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
        self._task = self._loop.create_task(self._receive(value))
        self._task.add_done_callback(self._ended)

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

    def _front(self) -> Iterable[Words | RedisError]:
        """The commands that may be started together."""
        return self._pending if self._together_max is None else islice(self._pending, self._together_max)

    def _serves(self, words: Words | RedisError) -> bool:
        """Whether a short or plain command, whose key is its second word, needs no redirection."""
        mode = self._session.mode
        return not mode.redirects or (type(words) is list and len(words) > 1 and mode.serves(words[1]))

    def _start_short(self) -> bool:
        """Start the only pending command, if it is a short one."""
        short, session, words = self._short, self._session, self._pending[0]
        if len(self._pending) > 1 or short is None or type(words) is not list or not session.is_plain:
            return False
        self._began_s = machine.monotonic_s()
        self._is_waiting = self.can_write and self._serves(words) and short.start(session, words, self._short_ended)
        return self._is_waiting

    def _short_ended(self, reply: bytes | None) -> None:
        """Write the reply, and continue. Without a reply, execute the command."""
        self._is_waiting = False
        if reply is None:
            self._to_execute = 1
        else:
            name, statistics, seconds = self._session.command, self._statistics, machine.monotonic_s() - self._began_s
            if seconds >= statistics.slow_s and self._pending:
                self._add_slow(name, self._pending[0], seconds)
            self._answer([reply])
            outcome = statistics.add_get(reply, seconds) if name == "get" else statistics.add(name, reply, seconds)
            self._metrics.add(name, outcome, seconds)
            if seconds >= SLOW_LOG.after_s:
                self._log_slow_command(seconds, name, outcome)
        self._go_on()

    def _start_plain(self) -> bool:
        """Start the pending commands that need no execution. They need no task either, which saves a third."""
        if not self._session.is_plain or not self.can_write:
            return False
        front = takewhile(self._serves, self._front()) if self._session.mode.redirects else self._front()
        batch = self._start(self._session.database, self._session.version, front)
        if batch is None:
            return False
        self._is_waiting = True
        batch.when_done(partial(self._plain_ended, batch, machine.monotonic_s()))
        return True

    def _plain_ended(self, batch: PlainBatch, began_s: float, request: "asyncio.Future[Any]") -> None:
        """Write the replies, and continue. Without replies, execute the commands."""
        self._is_waiting = False
        if request.cancelled():
            self.abort()
            return
        try:
            replies = None if self._session.rights.is_limited and self._lost_right(batch) else batch.replies()
        except Exception as error:
            replies = [self._failed(error)] * len(batch)
        if replies is None:
            self._to_execute = len(batch)
        else:
            self._count_plain(batch, replies, machine.monotonic_s() - began_s)
            self._answer(replies)
        self._go_on()

    def _count_plain(self, batch: PlainBatch, replies: list[bytes], seconds: float) -> None:
        """Count the commands together: at a time-out, the requests of all connections end in one turn of the loop."""
        statistics, share_s = self._statistics, seconds / max(len(replies), 1)
        for (name, outcome), count in batch.counts(replies).items():
            self._metrics.add(name, outcome, seconds, count)
            if seconds >= SLOW_LOG.after_s:
                self._log_slow_command(seconds, name, outcome)
            add = statistics.add_plain if outcome == "ok" else statistics.add_plain_errors
            add(name, count, share_s * count, replies)
        if share_s >= statistics.slow_s:
            for words in islice(self._pending, min(len(replies), limits.PLAIN_SLOW_ENTRIES_MAX)):
                self._add_slow("get" if is_get(words) else "set", words, share_s)

    def _go_on(self) -> None:
        if self._pending or self._parser.value is not None:
            self.advance()
        else:
            self.answered_all()

    def _lost_right(self, batch: PlainBatch) -> bool:
        """Whether the right to read has ended during the request of GETs. An execution then refuses them."""
        return batch.only_reads and not self._session.rights.may_read(self._session.database)

    def _answer(self, replies: Sequence[bytes]) -> None:
        """Send the replies of the commands at the front. After large ones, fewer commands are started together."""
        data = b"".join(replies)
        self._remove(len(replies))
        self.write(data)
        if not replies or len(data) > limits.PLAIN_REPLY_BYTES:
            self._together_max = max(len(replies) * limits.PLAIN_REPLY_BYTES // (len(data) + 1), 1)
        elif self._together_max is not None and 2 * len(data) <= limits.PLAIN_REPLY_BYTES:
            self._together_max = 2 * self._together_max if self._together_max < _PENDING_COMMANDS else None

    async def _run(self) -> None:
        """Execute commands until none is pending, or until some can start that need no execution."""
        session, is_first = self._session, True  # `_proceed` has tried to start the first without an execution
        while self._pending and not session.is_closing:
            if not self.can_write:
                await self.writable()
                is_first = False
                continue
            if not is_first and not self._to_execute and self._start_plain():
                break
            began_s, is_first = machine.monotonic_s(), False
            replies = await self._execute_next()
            seconds = machine.monotonic_s() - began_s
            self._count(replies, seconds)
            self._answer(replies if session.tracking is None else session.tracking.after(replies))
            if self._deliveries is not None and self._deliveries.taken:
                self._deliveries.written(self.written_bytes)
            self._to_execute = max(self._to_execute - len(replies), 0)
            if self._pending:
                self.advance()
            if self._pending and self.is_turn_over(machine.monotonic_s() - began_s):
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
            calls = session.calls_together(self._front()) if len(self._pending) > 1 else []
            count = max(len(calls), 1)
            return await session.handle_together(calls) if count > 1 else [await session.handle(words)]
        except Exception as error:
            if self._deliveries is not None:
                self._deliveries.taken.clear()
            return [self._failed(error)] * count

    def _failed(self, error: Exception) -> bytes:
        return encode(error_reply(self.unexpected(error)), 2)

    def _count(self, replies: Sequence[bytes], seconds: float) -> None:
        """In the statistics, commands that were answered together share their time. A wait for a key does not count."""
        statistics, session = self._statistics, self._session
        busy_s, session.blocked_s = max(seconds - session.blocked_s, 0), 0.0
        share_s = busy_s / max(len(replies), 1)
        for words, reply in zip(self._pending, replies, strict=False):
            if isinstance(words, RedisError):
                continue
            command = find_command(words)[0]
            name = "" if command is None else command.name
            outcome = statistics.add(name, reply, share_s)
            self._metrics.add(name.partition("|")[0] or "unknown", outcome, seconds)
            if share_s >= statistics.slow_s and name and session.rights.is_admitted:
                self._add_slow(name, words, share_s)
            if busy_s >= SLOW_LOG.after_s:
                self._log_slow_command(busy_s, name or "unknown", outcome)

    def _log_slow_command(self, seconds: float, name: str, outcome: str) -> None:
        self.log_slow(seconds, name, outcome, database=self._session.database, user=self._session.rights.user)

    def _add_slow(self, name: str, words: Words | RedisError, seconds: float) -> None:
        if not isinstance(words, RedisError):
            self._statistics.add_slow(name, words, seconds, self._session.wire.address, self._session.name)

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
