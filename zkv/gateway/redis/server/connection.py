"""One client: parses its commands, executes them in order and writes the replies."""

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, Final

from zkv.errors import InvalidRequest
from zkv.gateway import client_log
from zkv.gateway import limits as gateway_limits
from zkv.gateway.client_log import UnexpectedError
from zkv.gateway.connections.connection import UNCOUNTED_BYTES, Connection
from zkv.gateway.connections.connection_limits import ConnectionSet
from zkv.gateway.redis.engine.error_replies import error_reply
from zkv.gateway.redis.engine.redelivery_acknowledgements import Deliveries
from zkv.gateway.redis.engine.shortcut.reads import is_get
from zkv.gateway.redis.engine.shortcut.shortcut import Shortcut
from zkv.gateway.redis.model.tables import TABLES
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.parser import CommandParser, LongWord, SpeaksHttp
from zkv.gateway.redis.protocol.replies import RedisError, encode
from zkv.gateway.redis.server.command_queue import CommandQueue
from zkv.gateway.redis.server.sessions import string_transfers
from zkv.gateway.redis.server.sessions.session import Session, Wire
from zkv.net import machine

_SINGLE_BYTES: Final = UNCOUNTED_BYTES // 2
_NO_LOGIN: Final = "the command is too large for a client without a login"


class RedisConnection(Connection):
    """The connection of one Redis client.

    It parses the input into its `CommandQueue`, and decides when the next commands begin: by the shortcut, or else in
    `_task`, which executes them. At most one of the two is at work. This class inherits from a class of asyncio and
    cannot be compiled, so the work for each command belongs in the queue.

    `new_session` makes the state of the connection. Without a `shortcut`, each command is executed. `deliveries` is
    None if the gateway has no job lists.
    """

    _session: Session

    def __init__(
        self,
        connections: ConnectionSet,
        new_session: Callable[[Wire], Session],
        shortcut: Shortcut | None,
        deliveries: Deliveries | None,
    ) -> None:
        super().__init__(connections)
        self._new_session = new_session
        self._deliveries = deliveries
        self._queue = CommandQueue(self, self._metrics, shortcut)
        self._pending = self._queue.pending
        self._parser = CommandParser(self._pending, string_transfers.takes_value)
        self._task: asyncio.Task[None] | None = None
        self._was_admitted = False

    @property
    def is_admitted(self) -> bool:
        """Whether the client has logged in, or does not need to."""
        rights = self._session.rights
        return not rights.is_limited or rights.is_admitted

    @property
    def is_busy(self) -> bool:
        """Whether a command is in progress."""
        return self._queue.in_shortcut > 0 or self._task is not None

    def _user_and_program(self) -> tuple[str, str]:
        session = self._session
        return session.rights.owner, (session.name or session.library.get("LIB-NAME", b"")).decode("latin-1")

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
        self._session.info.statistics.connections += 1
        self._queue.begin(self._session)
        self._follow_session()

    def _follow_session(self) -> None:
        """Count for the session's user, name and database. Only an executed command can change them."""
        user, program = self._user_and_program()
        self.meter.use(user, program, TABLES[self._session.database])

    def _push(self, message: bytes) -> None:
        """Send a message that the client has not asked for. A client with too many unread messages is evicted."""
        if not self.can_write and self.unsent_bytes > limits.UNREAD_MESSAGES_BYTES_MAX:
            self.evict(f"it has not read {limits.UNREAD_MESSAGES_BYTES_MAX} bytes of messages")
        self.write(message)

    def _refuse_connection(self) -> None:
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
        self._session.end_input()

    def _finish(self) -> None:
        self._session.is_closing = True
        self._session.end_input()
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
        self._queue.drop_all()
        self._parser = CommandParser(self._pending)
        if self._task is not None:
            self._task.cancel()

    def _command_bytes(self) -> int:
        parser = self._parser
        passing = parser.value.incoming.unread_bytes if parser.value is not None else 0
        return self._queue.size + parser.unfinished_bytes + passing

    # Input ----------------------------------------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        """Parse received bytes, and start their commands.

        A single small command of an idle connection begins at once, without the memory budget. New input of an idle
        connection also acknowledges the elements that it has popped from job lists.
        """
        self.meter.read_bytes += len(data)
        is_idle = self._has_input and self.can_write and not (self._pending or self._unread or self._task)
        if self._deliveries is not None and self._deliveries.sent and is_idle and not self._parser.unfinished_bytes:
            self._deliveries.acknowledge(self.received_bytes())
        words = self._parser.only_command(data) if is_idle and len(data) < _SINGLE_BYTES else None
        if words is None:
            super().data_received(data)
            return
        self.active_s = machine.monotonic_s()
        self._pending.append(words)
        try:
            if not self._queue.take_shortcut():
                self._begin_task(self._run())
        except Exception as error:
            self._break_off(self.unexpected(error))

    def _wants_input(self) -> bool:
        if self._parser.value is not None:
            return self._parser.value.incoming.wants_input
        if not self._pending:
            return True
        return self._queue.has_room and self.can_write and self.is_admitted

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
            self._queue.parsed(size)

    # Execution ------------------------------------------------------------------------------------------------------

    def _proceed(self) -> None:
        while True:  # a hit of the read cache is answered at once
            if self._parser.value is not None:
                self._proceed_with(self._parser.value)
            if not self._pending or self._queue.in_shortcut or self._task is not None or self._session.is_closing:
                return
            if self._is_lost and self._session.may_take_shortcut and is_get(self._pending[0]):
                self._queue.remove(1)  # its reply has no reader
            elif not self._queue.take_shortcut():
                self._begin_task(self._run())

    def _begin_task(self, work: Coroutine[Any, Any, None]) -> None:
        self._task = self._loop.create_task(work)
        self._task.add_done_callback(self._ended)

    def _proceed_with(self, value: LongWord) -> None:
        """Start the upload of a large argument, but only after all earlier commands: they can log in or SELECT."""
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
        await self._queue.wait_for_rate()
        try:
            word = await string_transfers.receive(self._session, value.before, value.length, value.incoming)
        except InvalidRequest:  # as with any incomplete command, there is no reply
            return
        after, self._task = self._parser.end_value(word), None
        self.advance(after)

    def go_on(self) -> None:
        """Continue with the next commands: the shortcut has answered its commands, or has given them back."""
        if self._pending or self._parser.value is not None:
            self.advance()
        else:
            self.answered_all()

    async def _run(self) -> None:
        """Execute commands until none is pending, some take the shortcut, or the connection must close."""
        session = self._session
        was_offered = True  # the shortcut has declined the first command
        while self._pending and not session.is_closing:
            if not self.can_write or self._queue.must_wait:
                await self.writable()
                await self._queue.wait_for_rate()
                was_offered = False
                continue
            if not was_offered and self._queue.take_shortcut():
                break
            was_offered = False
            began_s = machine.monotonic_s()
            await self._queue.execute_next()
            self._follow_session()
            if self._deliveries is not None and self._deliveries.taken:
                self._deliveries.written(self.written_bytes)
            if self._pending:
                self.advance()
            if self._pending and self.is_time_slice_over(machine.monotonic_s() - began_s):
                await asyncio.sleep(0)
        self._task = None
        if session.is_closing:
            self.stop_input(lingers=bool(self._pending))
        self.advance()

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
