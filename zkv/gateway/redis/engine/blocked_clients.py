"""The clients of one gateway whose blocking command, such as BLPOP, waits for a key.

`waiting_lines` decides which of them run again. Each client executes its own command, so no element is taken for a
client that has left. Later commands on the keys of a called pop wait for its attempt. So they cannot take its element,
which matches Redis.
"""

import asyncio
from collections.abc import Hashable, Iterator, Mapping
from contextlib import contextmanager

from zkv.gateway.redis.commands.registry import Blocked
from zkv.gateway.redis.engine.command_batch import CommandBatch
from zkv.gateway.redis.engine.waiting_lines import AwaitedKey, Line
from zkv.gateway.redis.model.collections import ListValue, SortedSet
from zkv.gateway.redis.model.row_store import RowAddress, Rows, StoredRow
from zkv.gateway.redis.model.rows import metadata_key
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import WRONG_TYPE, Reply
from zkv.net import machine

_WANTS_OF_POPS = (ListValue, SortedSet)


class _EqualCommands:
    """The blocked commands that have the same database and words.

    Their attempts are numbered as they begin. `empty_attempt` is the highest number of one that found no key.
    """

    def __init__(self, blocked: Blocked) -> None:
        self.blocked = blocked
        self.commands: dict[BlockedCommand, None] = {}
        self.attempts = 0
        self.empty_attempt = 0


class BlockedCommand:
    """A blocking command that waits in `lines`.

    `woken` is set when the command is called, when it `is_late` because its timeout has passed, and when its client
    leaves. CLIENT UNBLOCK also sets it, with an `interruption` as the reply; `is_interrupted` says that the command has
    ended with that reply.
    """

    def __init__(
        self,
        batch: CommandBatch,
        equal: _EqualCommands,
        ready: "dict[BlockedCommand, asyncio.Event]",
        *,
        has_read: bool,
    ) -> None:
        self.batch = batch
        self.name = batch.calls[0].command.name
        self.is_pop = equal.blocked.wants[0] in _WANTS_OF_POPS
        self.lines: dict[Line, None] = {}
        self.woken = asyncio.Event()
        self.ended = asyncio.Event()
        self.is_late = False
        self.interruption: Reply = None
        self.is_interrupted = False
        self._equal = equal
        self._ready = ready
        self._is_called = False
        self._attempt = 0
        self._needed_attempt = 0 if has_read else equal.attempts + 1

    @property
    def has_read(self) -> bool:
        """Whether an attempt that began after the arrival of the command has shown that it must wait."""
        return self._equal.empty_attempt >= self._needed_attempt

    def call(self) -> None:
        """Wake the command for an attempt. Later commands on the keys of a pop wait for that."""
        self._is_called = True
        self.woken.set()
        if self.is_pop:
            self._ready.setdefault(self, asyncio.Event())

    def time_out(self) -> None:
        """Wake the command for the last time."""
        self.is_late = True
        self.woken.set()

    def begin_attempt(self) -> bool:
        """Begin an attempt of the woken command and return True, unless it can time out without one.

        It can if it `has_read` and was not called. Without a read, the attempt counts as its first.
        """
        self.woken.clear()
        if self.has_read:
            if not self._is_called:
                return False
            self.batch.memory[Blocked] = True
        self._equal.attempts += 1
        self._is_called, self._attempt = False, self._equal.attempts
        return True

    def found_nothing(self, blocked: Blocked) -> None:
        """Report an attempt to the lines, unless the command was called again meanwhile.

        A key of another type is an error for the commands that have not read, so those are called.
        """
        if self.batch.memory.pop(WRONG_TYPE, False):
            for waiter in [one for line in self.lines for one in line.waiters if not one.has_read]:
                waiter.call()
        else:
            self._equal.empty_attempt = max(self._equal.empty_attempt, self._attempt)
        if not self._is_called:
            self.let_others_run()
            for line in self.lines:
                line.found_nothing(self, self.batch.awaited[line.key.address], blocked.due_s)

    def let_others_run(self) -> None:
        """End the wait of later commands for this one."""
        if self in self._ready:
            self._ready.pop(self).set()


class BlockedClients:
    """All blocked commands of a gateway.

    `by_key` has the lines of each key. `ready` has the called pops, each with an event that is set when its attempt has
    ended.
    """

    def __init__(self, rows: Rows) -> None:
        self.ready: dict[BlockedCommand, asyncio.Event] = {}
        self.by_key: dict[RowAddress, AwaitedKey] = {}
        self._rows = rows
        self._by_words: dict[Hashable, _EqualCommands] = {}
        self._by_session: dict[int, BlockedCommand] = {}
        self._first_attempts: dict[int, asyncio.Event] = {}  # by session; set when the attempt has ended

    def __len__(self) -> int:
        return len(self._by_session)

    def statistics(self) -> dict[str, int]:
        """Return the fields of INFO. Those "on nokey" count XREADGROUP, which also ends when its key is deleted."""
        streams = [one.batch.awaited for one in self._by_session.values() if one.name == "xreadgroup"]
        return {
            "blocked_clients": len(self),
            "total_blocking_keys": len(self.by_key),
            "total_blocking_keys_on_nokey": len({key for keys in streams for key in keys}),
        }

    @contextmanager
    def first_attempt(self, session: int) -> Iterator[None]:
        """Mark the first attempt of a session's command, which finds out whether it must wait. `unblock` awaits it."""
        self._first_attempts[session] = asyncio.Event()
        try:
            yield
        finally:
            self._first_attempts.pop(session).set()

    def like_waiting_pop(self, batch: CommandBatch) -> Blocked | None:
        """If an equal pop waits for absent keys, give the batch the result of that pop's attempt, and return it.

        So workers that repeat a pop with a short timeout cause no read each.
        """
        equal = self._by_words.get(_words(batch))
        if equal is None:
            return None
        other = next(reversed(equal.commands))
        if not other.is_pop or any(line.version != 0 for line in other.lines):
            return None
        batch.list_keys()
        batch.awaited = dict.fromkeys(other.batch.awaited, 0)
        return equal.blocked

    @contextmanager
    def waiting(
        self, session: int, batch: CommandBatch, blocked: Blocked, *, has_read: bool
    ) -> Iterator[BlockedCommand]:
        """Keep the command of a session in its lines while the `with` block runs.

        `has_read` says that `blocked` is from an attempt of this command, and not from `like_waiting_pop`.
        """
        words, timeout_s = _words(batch), blocked.timeout_s
        equal = self._by_words.setdefault(words, _EqualCommands(blocked))
        command = self._by_session[session] = BlockedCommand(batch, equal, self.ready, has_read=has_read)
        equal.commands[command] = None
        self._join(command, blocked)
        timer = asyncio.get_running_loop().call_later(timeout_s, command.time_out) if timeout_s else None
        try:
            yield command
        finally:
            if timer is not None:
                timer.cancel()
            del self._by_session[session], equal.commands[command]
            if not equal.commands:
                del self._by_words[words]
            for line in command.lines:
                line.leave(command)
                if not line.key.lines:
                    del self.by_key[line.key.address]
            command.let_others_run()
            command.ended.set()

    def _join(self, command: BlockedCommand, blocked: Blocked) -> None:
        for name, want in zip(blocked.keys, blocked.wants, strict=True):
            address = RowAddress(command.batch.calls[0].database, metadata_key(name))
            if address not in self.by_key:
                self.by_key[address] = AwaitedKey(self._rows, address)
            line = self.by_key[address].join(command, want, blocked.timeout_s or limits.KEY_WAIT_S)
            command.lines[line] = None
            if len(line.waiters) == 1:  # otherwise the line waits already, or has called a command
                line.found_nothing(command, command.batch.awaited[address], blocked.due_s)

    def wake(self, session: int) -> None:
        """Wake the blocked command of a session, if it has one."""
        if session in self._by_session:
            self._by_session[session].woken.set()

    def changed(self, written: Mapping[RowAddress, StoredRow | None]) -> None:
        """Call the lines of the keys that this gateway has written. A deleted key has nothing for a pop."""
        for address in [address for address in written if address in self.by_key]:
            for line in self.by_key[address].lines.values():
                if written[address] is None and line.want in _WANTS_OF_POPS:
                    line.wait_at(0)
                else:
                    line.changed()

    async def after_ready(self, batch: CommandBatch) -> None:
        """Wait for the ready pops that use a key of this batch, at most READY_POPS_S."""
        deadline_s = machine.monotonic_s() + limits.READY_POPS_S
        while attempt := next((end for one, end in self.ready.items() if _have_common_keys(one.batch, batch)), None):
            try:
                async with asyncio.timeout(deadline_s - machine.monotonic_s()):
                    await attempt.wait()
            except TimeoutError:
                return

    async def unblock(self, session: int, reply: Reply) -> bool:
        """End the blocked command of a session with this reply, for CLIENT UNBLOCK.

        Returns False if the session had no blocked command, or if the command got its own reply first.
        """
        if session in self._first_attempts:
            await self._first_attempts[session].wait()
        command = self._by_session.get(session)
        if command is not None and command in self.ready:
            await self.ready[command].wait()
        if command is None or command.interruption is not None:
            return False
        command.interruption = reply
        command.woken.set()
        await command.ended.wait()
        return command.is_interrupted


def _words(batch: CommandBatch) -> Hashable:
    command, arguments, database = batch.calls[0]
    return database, command.name, *arguments


def _have_common_keys(pop: CommandBatch, other: CommandBatch) -> bool:
    return not (pop.keys.keys().isdisjoint(other.keys.keys()) and pop.keys.keys().isdisjoint(other.watched.keys()))
