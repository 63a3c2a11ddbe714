"""Executes commands: loads the keys that they use, runs them in memory, and commits what they have changed.

Commands on one key that arrive during a commit wait, and then run together and are committed together. So a queue that
many clients use costs one commit for a round trip, not one for each client.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Final, NamedTuple, Protocol

from zkv.core.shard.atomic_batch import AtomicOperation, PutWithTtl
from zkv.core.shard.commands import Delete, Put
from zkv.errors import Overloaded, StorageError, TooLarge, ZkvError
from zkv.gateway.redis import limits
from zkv.gateway.redis.commands.registry import Command, Context, Message, Rights
from zkv.gateway.redis.data.recent_rows import NewKeys, RecentRows
from zkv.gateway.redis.data.rows import head_key
from zkv.gateway.redis.data.used_rows import UsedRows
from zkv.gateway.redis.data.view import Changed, Missing, MissingNames, RowAddress, StoredRow, View
from zkv.gateway.redis.replies import NULL_ARRAY, RedisError, Reply
from zkv.net import machine

_LIMIT_S: Final = 4.0  # clients give up after 5 s and send the command again
_PAUSE_S: Final = 0.002  # after a conflict

Placed = tuple[int, AtomicOperation]  # number of the database, operation
Waiter = asyncio.Future[list[Reply]]


class Rows(Protocol):
    """The tables with the rows of all databases."""

    async def load(self, addresses: Sequence[RowAddress]) -> Mapping[RowAddress, StoredRow | None]:
        """Read rows."""

    async def commit(self, checks: Sequence[Placed], writes: Sequence[Placed]) -> Sequence[int] | None:
        """Write all rows if all checks hold, and return their versions; 0: unknown. Returns None if a check fails."""

    async def wait(self, address: RowAddress, version: int, timeout_s: float) -> bool:
        """Return True when the row has another version, or False after the timeout."""

    async def names(self, database: int, start: int, limit: int) -> tuple[list[tuple[bytes, str]], int]:
        """The (key, type) pairs of some hash slots from `start` on, and the next slot; 0: these were the last ones.

        `limit`: the least number of keys after which the reply ends with a slot; 0: return all.
        """

    async def clear(self, database: int) -> None:
        """Delete all rows of a database."""


class Call(NamedTuple):
    """One command with its arguments, in a database."""

    command: Command
    arguments: Sequence[bytes]
    database: int

    @property
    def keys(self) -> Iterable[RowAddress]:
        """The head rows of the keys that the command names."""
        return [RowAddress(self.database, head_key(key)) for key in self.command.keys(self.arguments)]


class Group:
    """Commands that take effect together. `watched`: versions that head rows must have, or the reply is a null array.

    `rights`: what their client may do; None: everything. `is_last_attempt`: a blocking command does not wait.
    """

    def __init__(
        self,
        calls: Sequence[Call],
        *,
        version: int,
        rights: Rights | None = None,
        watched: Mapping[RowAddress, int] | None = None,
        is_transaction: bool = False,
    ) -> None:
        self.calls = calls
        self.version = version
        self.rights = rights
        self.watched = watched or {}
        self.is_transaction = is_transaction
        self.is_last_attempt = is_transaction
        self.is_refused = (
            False  # the only reply is that of the whole transaction: a watched key has changed, or an error
        )
        self.memory: dict[object, object] = {}
        self.messages: list[Message] = []  # to publish after the commit
        self.versions: dict[RowAddress, int] = {}  # of the head rows, as the last execution has read them

    def split(self) -> "list[Group]":
        """A group for each command."""
        return [Group([call], version=self.version, rights=self.rights) for call in self.calls]


class Executor:
    """Executes the commands of all connections of a gateway. `publish` sends the messages of commands that have ended.

    `subscribers` returns the number of clients that get a message of a channel.
    """

    def __init__(
        self,
        rows: Rows,
        random: Callable[[], float],
        publish: Callable[[Sequence[Message]], Awaitable[None]],
        subscribers: Callable[[bytes], int],
    ) -> None:
        self.rows = rows
        self._publish = publish
        self._subscribers = subscribers
        self._random = random
        self._recent = RecentRows()
        self._new_keys = NewKeys()
        self._waiting: dict[RowAddress, deque[tuple[Group | None, Waiter]]] = {}

    async def load(self, addresses: Sequence[RowAddress]) -> Mapping[RowAddress, StoredRow | None]:
        """Read rows. Raises RedisError."""
        try:
            return await self.rows.load(addresses)
        except ZkvError as error:
            raise error_reply(error) from error

    async def names(self, database: int, start: int, limit: int) -> tuple[list[tuple[bytes, str]], int]:
        """See Rows.names. Raises RedisError."""
        try:
            return await self.rows.names(database, start, limit)
        except ZkvError as error:
            raise error_reply(error) from error

    async def clear(self, databases: Iterable[int]) -> None:
        """Delete all keys of some databases. Raises RedisError."""
        self._recent.clear()
        try:
            await asyncio.gather(*map(self.rows.clear, databases))
        except ZkvError as error:
            raise error_reply(error) from error

    async def execute(self, group: Group) -> list[Reply]:
        """Return the replies. An error of the store is a reply, too."""
        keys = sorted({key for call in group.calls for key in call.keys})
        if not any(call.command.writes for call in group.calls):
            return (await self._run([group]))[0]
        if len(keys) == 1 and not group.is_transaction:
            return await self._in_turn(keys[0], group)
        locked: list[RowAddress] = []
        try:
            for key in keys:
                await self._lock(key)
                locked.append(key)
            return (await self._run([group]))[0]
        finally:
            for key in locked:
                self._next(key)

    async def _lock(self, key: RowAddress) -> None:
        """Wait until no other command of this gateway changes the key."""
        if key not in self._waiting:
            self._waiting[key] = deque()
            return
        turn: Waiter = asyncio.get_running_loop().create_future()
        self._waiting[key].append((None, turn))
        try:
            await turn
        except asyncio.CancelledError:
            if turn.done() and not turn.cancelled():
                self._next(key)
            raise

    async def _in_turn(self, key: RowAddress, group: Group) -> list[Reply]:
        """Execute a command on one key, together with others that wait for the same key."""
        if key in self._waiting:
            result: Waiter = asyncio.get_running_loop().create_future()
            self._waiting[key].append((group, result))
            return await result
        self._waiting[key] = deque()
        try:
            return (await self._run([group]))[0]
        finally:
            self._next(key)

    def _next(self, key: RowAddress) -> None:
        """The key is free: let the next ones have it."""
        waiting = self._waiting[key]
        together: list[tuple[Group, Waiter]] = []
        while waiting and len(together) < limits.COMMANDS_OF_KEY_MAX:
            group, result = waiting[0]
            if group is None and together:
                break
            waiting.popleft()
            if result.cancelled():
                continue
            if group is None:
                result.set_result([])
                return
            together.append((group, result))
        if not together:
            del self._waiting[key]
            return
        task = asyncio.get_running_loop().create_task(self._run_together(key, together))
        _tasks.add(task)
        task.add_done_callback(_tasks.discard)

    async def _run_together(self, key: RowAddress, waiting: Sequence[tuple[Group, Waiter]]) -> None:
        try:
            replies = await self._run([group for group, _ in waiting])
            for (_, result), reply in zip(waiting, replies, strict=True):
                if not result.done():
                    result.set_result(reply)
        finally:
            for _, result in waiting:
                result.cancel()
            self._next(key)

    async def _run(self, groups: Sequence[Group]) -> list[list[Reply]]:
        try:
            replies = await asyncio.wait_for(self._attempts(groups), _LIMIT_S)
            if messages := [message for group in groups for message in group.messages]:
                await self._publish(messages)
            return replies
        except (TooLarge, RedisError) as error:
            if len(groups) > 1:
                return [(await self._run([group]))[0] for group in groups]
            if len(groups[0].calls) > 1 and not groups[0].is_transaction:
                return [[(await self._run([group]))[0][0] for group in groups[0].split()]]
            reply = error if isinstance(error, RedisError) else RedisError(f"ERR zkv: {error.what}")
        except TimeoutError:
            if any(call.command.writes for group in groups for call in group.calls):
                reply = RedisError("UNKNOWN zkv: no reply in time; the write may have been done")
            else:
                reply = RedisError("LOADING zkv: no reply in time")
        except ZkvError as error:
            reply = error_reply(error)
        for group in groups:
            group.is_refused = True
        return [[reply] * len(group.calls) if not group.is_transaction else [reply] for group in groups]

    async def _attempts(self, groups: Sequence[Group]) -> list[list[Reply]]:
        """Repeat the execution until all rows are there and nothing has changed meanwhile."""
        used = self._used_rows(groups)
        while True:
            if used.wanted:
                used.add(await self.rows.load(used.wanted))
            now_ms = int(machine.wall_s() * 1_000)
            view = View(used.loaded, now_ms, machine.token_bytes(8), used.names, used.recent, used.assumed)
            try:
                replies = [self._replies(view, group) for group in groups]
                checks, writes = view.changes()
            except Missing as missing:
                used.wanted = [*missing.addresses, *view.guessed]
                continue
            except MissingNames as missing_names:
                found, _ = await self.rows.names(missing_names.database, 0, 0)
                used.wanted, used.names[missing_names.database] = [*view.guessed], dict(found)
                continue
            except Changed:
                used.restart()
                continue
            if not used.accept(view.guessed, has_writes=bool(writes)):
                continue
            if not writes and used.assumed:  # the replies depend on rows that can have changed
                used.restart()
                continue
            is_one_moment = used.rounds < 2 and not any(group.is_transaction for group in groups)
            if (not writes and (is_one_moment or not checks)) or await self._commit(checks, writes):
                return replies
            if used.assumed:
                used.conflict()
            else:
                await asyncio.sleep(self._random() * _PAUSE_S)
            used.restart()

    def _used_rows(self, groups: Sequence[Group]) -> UsedRows:
        calls = [call for group in groups for call in group.calls]
        if not any(call.command.writes for call in calls):
            used = UsedRows(None, self._new_keys, 0)
        else:
            script = calls[0].arguments[0] if calls[0].command.name.startswith("eval") else b""
            used = UsedRows(self._recent, self._new_keys, hash((calls[0].command.name, script)))
        if not _is_blind(groups):
            used.want({key for call in calls for key in call.keys} | _watched(groups))
        return used

    async def _commit(self, checks: Sequence[Placed], writes: Sequence[Placed]) -> bool:
        versions = await self.rows.commit(checks, writes)
        if versions is None:
            return False
        self._recent.written(
            {
                RowAddress(database, write.key): None if isinstance(write, Delete) else StoredRow(write.value, version)
                for (database, write), version in zip(writes, versions, strict=True)
                if isinstance(write, Delete | Put | PutWithTtl)
            }
        )
        return True

    def _replies(self, view: View, group: Group) -> list[Reply]:
        group.versions, group.messages = view.versions(), []
        group.is_refused = any(view.version(address) != version for address, version in group.watched.items())
        if group.is_refused:
            return [NULL_ARRAY]
        replies: list[Reply] = []
        for call in group.calls:
            context = Context(
                view, call.database, self._random, self._subscribers, version=group.version, rights=group.rights
            )
            context.is_last_attempt, context.memory = group.is_last_attempt, group.memory
            try:
                replies.append(call.command.run(context, *call.arguments))
            except RedisError as error:
                replies.append(error)
            group.messages += context.messages
        return replies


_tasks: set[asyncio.Task[None]] = set()


def _watched(groups: Sequence[Group]) -> set[RowAddress]:
    return {address for group in groups for address in group.watched}


def _is_blind(groups: Sequence[Group]) -> bool:
    """Whether the first command replaces its keys, so that nothing has to be read before."""
    calls = [call for group in groups for call in group.calls]
    return len(calls) == 1 and not groups[0].watched and calls[0].command.name in ("set", "setex", "psetex", "mset")


def error_reply(error: ZkvError) -> RedisError:
    """The reply for an error of the store. Clients repeat a command after LOADING, but not after UNKNOWN."""
    if error.effect != "none":
        return RedisError(f"UNKNOWN zkv: {error.what}; the write may have been done")
    if isinstance(error, StorageError) or (isinstance(error, Overloaded) and "disk" in error.what):
        return RedisError(f"OOM command not allowed: {error.what}")
    return RedisError(f"LOADING zkv: {error.what}")
