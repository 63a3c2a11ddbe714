"""The state of one connection. It finds and executes the commands."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from itertools import islice, takewhile
from math import inf
from typing import Final, NamedTuple

from zkv.budget import Charge
from zkv.errors import ZkvError
from zkv.gateway.large_replies import LARGE_BYTES
from zkv.gateway.redis.cluster.pubsub import Channels, Relay
from zkv.gateway.redis.commands.flags import ALONE, BLOCKS, NOT_QUEUED, PUBLISHES, RUNS_SCRIPT, SECRET, WHILE_SUBSCRIBED
from zkv.gateway.redis.commands.keys import database_number
from zkv.gateway.redis.commands.redelivery_copies import Held
from zkv.gateway.redis.commands.registry import SUBCOMMANDS, Blocked, Command, find_command, reachable, wrong_arity
from zkv.gateway.redis.engine.blocked_clients import BlockedCommand
from zkv.gateway.redis.engine.command_batch import Call, CommandBatch
from zkv.gateway.redis.engine.error_replies import error_reply
from zkv.gateway.redis.engine.executor import Executor
from zkv.gateway.redis.engine.redelivery_acknowledgements import Deliveries
from zkv.gateway.redis.engine.rights import Rights
from zkv.gateway.redis.model.large_strings import Received
from zkv.gateway.redis.model.rows import metadata_key
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import (
    NULL_ARRAY,
    EventPush,
    Push,
    RedisError,
    Reply,
    above_limit,
    encode,
    limited,
)
from zkv.gateway.redis.protocol.time_slices import computed, in_slices
from zkv.gateway.redis.server.server_info import ServerInfo
from zkv.gateway.redis.server.sessions import deferred_commands, string_transfers
from zkv.gateway.redis.server.sessions.database_access import Databases
from zkv.gateway.redis.server.sessions.invalidations import Tracking
from zkv.gateway.redis.server.sessions.registry import NO_REPLY, Words
from zkv.gateway.redis.server.sessions.state.subscriptions import Subscriptions
from zkv.gateway.redis.server.sessions.state.transaction import Transaction
from zkv.gateway.redis.server.topology.modes import STANDALONE
from zkv.gateway.workers.links import Workers
from zkv.net import machine

_SHARING_SCRIPTS: Final = ("eval", "evalsha", "fcall")
_ESCAPES: Final = [chr(byte) if 32 <= byte < 127 and byte not in b'"\\' else f"\\x{byte:02x}" for byte in range(256)]


class Wire(NamedTuple):
    """What a session can do with its connection. `address` is that of the client.

    `write` sends bytes, and closes a connection that exceeds its memory budget. `hold` adds bytes to that budget, or
    releases them if the number is negative. It returns False, and adds nothing, if they do not fit. The end of the
    connection releases all bytes.
    """

    write: Callable[[bytes], None]
    is_open: Callable[[], bool]
    close: Callable[[], None]
    address: str
    hold: Callable[[int], bool] = lambda size: True
    set_blocked: Callable[[bool], None] = lambda is_blocked: None
    writable: Callable[[], Awaitable[None]] = lambda: asyncio.sleep(0)


class Sessions:
    """All sessions of a server by number, and those that see every command (MONITOR)."""

    def __init__(self, workers: Workers | None = None) -> None:
        self._workers = workers or Workers()
        self.by_number: dict[int, Session] = {}
        self.monitors: dict[int, Session] = {}
        # Other workers can still know the numbers from before a restart of this one.
        self._last = int(machine.monotonic_s() * 10_000) if self._workers.others else 0

    def add(self, session: "Session") -> int:
        """Register a new session under the next number, and return that number."""
        self._last += 1
        number = self._workers.own_id(self._last)
        self.by_number[number] = session
        return number

    def remove(self, number: int) -> None:
        """Forget the session of a closed connection."""
        self.by_number.pop(number, None)
        self.monitors.pop(number, None)

    def show(self, session: "Session", command: Command, words: Words) -> None:
        """Send a line with a session's command to all clients of MONITOR. Possible passwords are hidden."""
        if command.flags & SECRET:
            named = 1 + command.name.count("|")
            words = [*words[:named], *[b"(redacted)"] * (len(words) - named)]
        shown = " ".join([f'"{escape(word)}"' for word in words])
        line = f"{machine.wall_s():.6f} [{session.database} {session.wire.address}] {shown}"
        data = encode(line, 2)
        for monitor in [*self.monitors.values()]:
            monitor.wire.write(data)


class Session:
    """The state of one connection. It admits each command, and runs, queues or executes it.

    The connection calls `handle` for one command, or `calls_together` and `handle_together` for several. A command on
    keys goes to the `executor`. A command that is declared by `session_command` gets the session itself.

    Invariants:
    - the session works on one command or batch at a time
    - no message comes amid a reply, and the messages that a command has published follow its reply
    - each command is admitted with the rights of that moment, also after it has waited

    Fields:
    - all sessions share `executor`, `relay`, `info` and `sessions`
    - `wire` is the connection, `rights` has its user, and `mode` says whether the client can be redirected
    - `transaction`, `subscriptions`, `tracking` and `deliveries` have the state of those features
    - the client sets `version` (of the protocol), `database`, `name` and `library`
    """

    def __init__(
        self,
        executor: Executor,
        channels: Channels,
        relay: Relay,
        info: ServerInfo,
        sessions: Sessions,
        wire: Wire,
        rights: Rights,
    ) -> None:
        self.executor = executor
        self._overdue = executor.running_scripts.overdue
        self._later: list[bytes] | None = None  # messages that follow the reply of the present command
        self._replies = Charge()  # the memory of large replies until they are encoded
        self.relay = relay
        self.mode = STANDALONE
        self.deliveries: Deliveries | None = None  # only a connection can acknowledge elements
        self.tracking: Tracking | None = None
        self.info = info
        self.sessions = sessions
        self.wire = wire
        self.rights = rights
        self.databases = Databases(executor, relay, rights)
        self.transaction = Transaction(wire.hold)
        self.subscriptions = Subscriptions(channels, self.receive, wire.hold)
        self._began_limited = rights.is_limited
        self.number = sessions.add(self)
        self.opened_s = machine.wall_s()
        self.version = 2
        self.database = 0
        self.name = b""
        self.command = "NULL"  # the last one that was executed, as CLIENT LIST shows it
        self.library: dict[str, bytes] = {}
        self.is_closing = False
        self.silenced = 0.0  # the number of commands that get no reply, with the present one (CLIENT REPLY)
        self.blocked_s = 0.0  # how long the last command has waited for a key
        self.has_uploaded = False  # an argument was once uploaded, so executed commands are searched for a `Received`
        # An upload has once failed, so commands are searched for a `Received` without a string.
        self.has_refused_value = False
        self._is_streamed = False  # the replies of the last execution have a LargeString
        self._has_input_ended = False

    @property
    def may_take_shortcut(self) -> bool:
        """Whether commands can skip an execution: nothing has to queue, track, delay or refuse them.

        The shortcut checks the rights itself.
        """
        if self.transaction.is_open or (self.subscriptions.total and self.version == 2) or 0 < self.silenced < inf:
            return False
        return not self._overdue and self.tracking is None

    @property
    def _is_listening(self) -> bool:
        return self.subscriptions.total > 0 or self.number in self.sessions.monitors

    @property
    def next_database(self) -> int:
        """The database of the next command: that of the last SELECT queued after MULTI, or else the selected one."""
        queued = self.transaction.database
        return self.database if queued is None else queued

    def selectable(self, word: bytes) -> int:
        """Parse the argument of SELECT, without selecting that database. Raises RedisError if there is no such one."""
        return reachable("SELECT", database_number(word), is_cluster=self.mode.name == "cluster")

    def reset(self) -> None:
        """Do what RESET does: end subscriptions, MONITOR, tracking, MULTI and the login, and restore the defaults."""
        self._stop_listening()
        self.stop_tracking()
        self.transaction.end()
        self.database, self.version, self.name = 0, 2, b""
        self.rights.login, self.silenced = None, 0.0

    def stop_tracking(self) -> None:
        """Send no further invalidations."""
        tracking, self.tracking = self.tracking, None
        if tracking is not None:
            tracking.end()

    def user_changed(self) -> None:
        """Drop what the earlier user has begun, after a login as another user.

        An open transaction or a WATCH lets EXEC fail. If the new user may not have the subscriptions or MONITOR, the
        connection is closed after the reply.
        """
        self.transaction.user_changed()
        if self._listens_without_right():
            self._stop_listening()
            self.is_closing = True

    def _stop_listening(self) -> None:
        self.subscriptions.clear()
        self.sessions.monitors.pop(self.number, None)

    def _listens_without_right(self) -> bool:
        is_listening = self.subscriptions.total > 0 and not self.rights.may_listen()
        return is_listening or (self.number in self.sessions.monitors and not self.rights.may_monitor())

    def end_input(self) -> None:
        """Note that the client has closed its side of the connection. A blocked command then ends without a reply."""
        self._has_input_ended = True
        self.executor.blocked.wake(self.number)

    def end(self) -> None:
        """Release the state of the session, after its connection has closed."""
        self.subscriptions.clear()
        self.stop_tracking()
        self._replies.set(0)
        self.sessions.remove(self.number)
        self.transaction.fail()
        self.transaction.unwatch()

    def review_rights(self) -> None:
        """Close the connection if a change of users or roles has ended its login or its right to listen.

        A connection that was opened before the cluster had users is closed too, so that its client connects again and
        logs in.
        """
        rights = self.rights
        if self.tracking is not None:
            self.tracking.listen(self.database)
        if not rights.is_limited:
            return
        is_ended = not rights.is_admitted and (rights.login is not None or not self._began_limited)
        if is_ended or self._listens_without_right():
            self.wire.close()

    def receive(self, message: Push) -> None:
        """Send a message of a subscription, or keep it until after the reply of the command that publishes it.

        A keyspace event is dropped if the client may not read its database, or if another cluster node owns its key.
        """
        if type(message) is EventPush and not (self.rights.may_read(message.database) and self.mode.owns(message.key)):
            return
        data = message.encoded(self.version)
        if self._later is not None and self.wire.hold(len(data)):
            self._later.append(data)
        elif self.wire.is_open():
            self.wire.write(self._take_later() + data if self._later else data)

    def _take_later(self) -> bytes:
        data, self._later = b"".join(self._later or ()), None
        self.wire.hold(-len(data))
        return data

    async def handle(self, words: Words) -> bytes:
        """Run a command, or queue it after MULTI, and return the bytes of its reply or error.

        The messages that it has published follow them. The result lacks the reply if CLIENT REPLY suppresses it, or if
        it was written to the connection already, as for SUBSCRIBE and streamed strings.
        """
        try:
            reply = await self._dispatch(words)
        except RedisError as error:
            reply = error
        except BaseException:
            self.wire.write(self._take_later())
            raise
        if self.silenced:
            self.silenced, reply = self.silenced - 1, NO_REPLY
        if self._is_streamed:
            return (await self._streamed([reply]))[0]
        if isinstance(reply, (list, dict)):
            (data,) = await (in_slices if self._replies.size else computed)(self._encoded, [reply])
        else:
            data = b"" if reply is NO_REPLY else encode(reply, self.version)
        if self._replies.size:
            self._replies.set(0)
        return data if self._later is None else data + self._take_later()

    def calls_together(self, pipeline: Iterable[Words | RedisError]) -> list[Call]:
        """Return the commands at the front of a pipeline that can share a commit.

        None of them blocks or needs the session, and either all or none of them are scripts. The result is empty if the
        first command must run by itself, as after MULTI or CLIENT REPLY SKIP.
        """
        calls: list[Call] = []
        if self.transaction.is_open or 0 < self.silenced < inf or (self.tracking and self.tracking.caching):
            return calls
        left = limits.PIPELINE_BYTES_MAX
        for words in islice(pipeline, limits.PIPELINE_COMMANDS_MAX):
            left -= 0 if isinstance(words, RedisError) else sum(map(len, words))
            if isinstance(words, RedisError) or left < 0:
                break
            try:
                command, arguments = self._admit(words)
                if not self._may_follow(calls, command):
                    break
                for key in command.keys(arguments):
                    metadata_key(key)  # refuses one that is too long
                calls.append(Call(command, arguments, self.database))
            except RedisError:  # its reply follows when the command is executed by itself
                break
        return calls

    def _may_follow(self, calls: Sequence[Call], command: Command) -> bool:
        """Whether a command can share the commit of those before it in the pipeline."""
        if command.run_in_session is not None or command.flags & (ALONE | BLOCKS):
            return False
        before = calls[-1].command.flags if calls else command.flags
        if (before | command.flags) & RUNS_SCRIPT:
            if command.name == "eval" and any(call.command.name == "evalsha" for call in calls):
                return False  # or a second run of that EVALSHA could find this script
            may_join = not (self._is_listening or self._overdue) and len(calls) < limits.PIPELINE_SCRIPTS_MAX
            return may_join and command.name in _SHARING_SCRIPTS and bool(before & RUNS_SCRIPT)
        return bool(command.flags & PUBLISHES or not before & PUBLISHES)  # messages are sent after the commit

    async def handle_together(self, calls: Sequence[Call]) -> list[bytes]:
        """Execute commands with one commit, and return the bytes of their replies.

        It can end early, as after large replies. The commands without a reply have then had no effect.
        """
        self.command = calls[-1].command.name
        replies = await self.execute(CommandBatch(calls, version=self.version, rights=self.rights))
        if self.silenced:
            self._replies.set(0)
            return [b""] * len(replies)
        return await (self._streamed(replies) if self._is_streamed else computed(self._encoded, replies))

    async def execute(self, batch: CommandBatch) -> list[Reply]:
        """Execute a batch with this connection's settings, and return its replies; see Executor.execute.

        Large replies count in the memory budget of the process until they are encoded.
        """
        is_listening = self._is_listening
        batch.may_stream = not (is_listening or self.silenced)  # no message may come amid a string
        batch.is_cluster = self.mode.name == "cluster"
        if batch.flags & PUBLISHES:
            try:
                await self.relay.catch_up()  # so that the reply counts all subscribers
            except ZkvError as error:  # publishing would wait as long again, and clients give up before that
                return batch.refuse(error_reply(error.with_effect("none")))
        if is_listening and (batch.flags & RUNS_SCRIPT or (batch.is_transaction and batch.flags & PUBLISHES)):
            self._later = []
        if self.tracking is not None:
            await self.tracking.before(batch)
        replies = await self.executor.execute(batch)
        self._is_streamed = batch.is_streamed
        if self.deliveries is not None and not self.silenced and isinstance(held := batch.memory.get(Held), Held):
            self.deliveries.taken.append(held)
        if self.has_uploaded and batch.outage is None:
            await string_transfers.end_uploads(self, batch.calls)
        if batch.reply_bytes > LARGE_BYTES:
            self._replies.set(2 * batch.reply_bytes)  # it has taken effect, so it cannot be refused
            await self.executor.large_replies.wait_to_encode(batch.reply_bytes)
        return replies

    async def _streamed(self, replies: Sequence[Reply]) -> list[bytes]:
        """Write replies with large strings to the connection. Returns what is left to write of each."""
        self._is_streamed = False
        return await string_transfers.stream(self, replies, self._replies)

    def _encoded(self, replies: Sequence[Reply]) -> list[bytes]:
        encoded = [encode(reply, self.version) for reply in replies]
        if self._replies.size:
            self._replies.set(0)
        return encoded

    async def _dispatch(self, words: Words) -> Reply:
        try:
            command, arguments = self._admit(words)
            self.command = command.name
            if self.sessions.monitors:
                self.sessions.show(self, command, words)
            if self.transaction.is_open and not command.flags & NOT_QUEUED:
                return self._enqueue(Call(command, arguments, self.next_database))
        except RedisError:
            self.transaction.fail()
            raise
        if command.run_in_session is not None:
            return limited(await command.run_in_session(self, arguments))
        if self.deliveries is not None:
            command = self.deliveries.pops.get(command.name, command)
        return await self._execute_until_ready(Call(command, arguments, self.database))

    async def run(self, command: Command, arguments: Words) -> Reply:
        """Execute one command through the executor, without admitting it, and return its reply or error."""
        return await self._execute_until_ready(Call(command, arguments, self.database))

    def _admit(self, words: Words) -> tuple[Command, Words]:
        """Look up a command, and check that the client may send it now. Returns it with its arguments, or raises."""
        command, arguments = find_command(words)
        if command is None:
            raise RedisError(_unknown(words))
        command.check_arity(arguments)
        self.rights.require(command, self.next_database)
        if self._overdue:
            self._require_no_busy_script(command)
        if self.mode.redirects:
            self.mode.admit(command, arguments)
        if self.has_refused_value and (refusal := _refusal_of(arguments)):
            raise RedisError(refusal)
        if len(arguments) > limits.KEYS_MAX and len(command.keys(arguments)) > limits.KEYS_MAX:
            raise above_limit("the command", limits.KEYS_MAX, "keys")
        if self.version == 2 and self.subscriptions.total and not command.flags & WHILE_SUBSCRIBED:
            raise RedisError(
                f"ERR Can't execute '{command.name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET "
                "are allowed in this context"
            )
        return command, arguments

    def _require_no_busy_script(self, command: Command) -> None:
        try:
            if self.mode.name != "sentinel":
                self.executor.running_scripts.admit(command.name, self.rights.owner)
        except RedisError as error:
            if command.name != "exec" or not self.transaction.is_open:
                raise
            self.transaction.end()
            raise RedisError(f"EXECABORT Transaction discarded because of: {error}") from None

    def _enqueue(self, call: Call) -> Reply:
        if call.command.needs_session and not deferred_commands.is_deferred(call.command):
            raise RedisError("ERR Command not allowed inside a transaction")
        self.transaction.add(call)
        if call.command.name == "select":
            with suppress(RedisError):  # it is in the reply of EXEC
                self.transaction.database = self.selectable(call.arguments[0])
        return "QUEUED"

    async def _execute_until_ready(self, call: Call) -> Reply:
        """Execute one command. A blocking one is repeated when one of its keys has changed."""
        batch = CommandBatch([call], version=self.version, rights=self.rights)
        if not call.command.flags & BLOCKS:
            return (await self.execute(batch))[0]
        blocked = self.executor.blocked
        reply: Reply = blocked.like_waiting_pop(batch)
        has_read = reply is None
        if has_read:
            with blocked.first_attempt(self.number):
                (reply,) = await self.execute(batch)
        if not isinstance(reply, Blocked):
            return reply
        with blocked.waiting(self.number, batch, reply, has_read=has_read) as command:
            return await self._repeat(call, command)

    async def _repeat(self, call: Call, command: BlockedCommand) -> Reply:
        """Execute a blocked command whenever it is called, until it has a reply."""
        began_s = machine.monotonic_s()
        while True:
            if not self._has_input_ended:
                await self._wait(command)
            self.blocked_s = machine.monotonic_s() - began_s
            if self._has_input_ended:  # as in Redis: the client may be gone, and would lose the element
                self.is_closing = True
                return NO_REPLY
            if command.interruption is not None:
                command.is_interrupted = True
                return command.interruption
            self.rights.require(call.command, call.database)  # it can have waited long
            is_last = command.is_late
            if command.begin_attempt():
                (reply,) = await self.execute(command.batch)
                if not isinstance(reply, Blocked):
                    return reply
                command.found_nothing(reply)
            if is_last:
                return NULL_ARRAY

    async def _wait(self, command: BlockedCommand) -> None:
        """Send the due invalidations, and wait until a blocked command is woken."""
        if self.tracking is not None and (invalidations := self.tracking.take()):
            self.wire.write(invalidations)
        self.wire.set_blocked(True)
        try:
            await command.woken.wait()
        finally:
            self.wire.set_blocked(False)


def escape(word: bytes) -> str:
    """The text of a word, with escapes for bytes that cannot be printed."""
    return word.decode("latin-1").translate(_ESCAPES)


def _refusal_of(arguments: Words) -> str:
    return next((one.refusal for one in arguments if isinstance(one, Received) and one.refusal), "")


def _unknown(words: Words) -> str:
    name = words[0][:128].decode(errors="replace")
    if name.lower() in SUBCOMMANDS and len(words) > 1:
        return f"ERR unknown subcommand '{words[1][:128].decode(errors='replace')}'. Try {name.upper()} HELP."
    if name.lower() in SUBCOMMANDS:
        return wrong_arity(name.lower())
    harmless = takewhile(lambda word: not word.upper().startswith(b"AUTH"), [word[:128] for word in words[:20]])
    shown = "".join([f"'{word.decode(errors='replace')}' " for word in islice(harmless, 1, None)])  # no password
    return f"ERR unknown command '{name}', with args beginning with: {shown}"
