"""Executes commands: loads the keys that they use, runs them in memory, and commits what they have changed.

Commands on one key that arrive during a commit wait, and then run together and are committed together. So a queue that
many clients use costs one commit for a round trip, not one for each client.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from typing import Final, NamedTuple
from zlib import crc32

from zkv.errors import Overloaded, StorageError, Timeout, Unavailable, ZkvError
from zkv.gateway.redis import limits
from zkv.gateway.redis.attempts import Attempts
from zkv.gateway.redis.commands.flags import BLIND
from zkv.gateway.redis.commands.registry import Blocked, Command, Context, Message, Rights
from zkv.gateway.redis.commands.scripting import named_scripts
from zkv.gateway.redis.data.known_scripts import KnownScripts, Scripts
from zkv.gateway.redis.data.recent_rows import NewKeys, RecentRows
from zkv.gateway.redis.data.rows import head_key
from zkv.gateway.redis.data.store import RowAddress, Rows, Versions
from zkv.gateway.redis.data.used_rows import UsedRows
from zkv.gateway.redis.data.view import View
from zkv.gateway.redis.pubsub import Relay
from zkv.gateway.redis.replies import NULL_ARRAY, RedisError, Reply
from zkv.gateway.redis.tables import SYSTEM_DATABASE
from zkv.net import machine

QUEUED_S: Final = 0.5  # a command that has waited longer for one that got no reply of the cluster fails too


class Call(NamedTuple):
    """One command with its arguments, in a database."""

    command: Command
    arguments: Sequence[bytes]
    database: int

    @property
    def keys(self) -> Iterable[RowAddress]:
        """The head rows of the keys that the command names. Raises RedisError if a key is too long."""
        return [RowAddress(self.database, head_key(key)) for key in self.command.keys(self.arguments)]


class Group:
    """Commands of one client. `watched`: versions that head rows must have, or the reply is a null array.

    `rights`: what their client may do; None: everything. `is_last_attempt`: a blocking command does not wait.
    `is_transaction`: they take effect together. Otherwise they take effect in order, and usually together.
    """

    def __init__(
        self,
        calls: Sequence[Call],
        *,
        version: int,
        rights: Rights | None = None,
        watched: Versions | None = None,
        is_transaction: bool = False,
    ) -> None:
        self.calls = calls
        self.version = version
        self.rights = rights
        self.watched = watched or {}
        self.is_transaction = is_transaction
        self.is_last_attempt = is_transaction
        self.is_refused = False  # the only reply is that of the whole transaction: a changed key, or an error
        self.outage: ZkvError | None = None  # the cluster did not reply
        self.memory: dict[object, object] = {}  # see Context.memory
        self.scripts: Scripts = {}  # see Context.scripts
        self.awaited: Versions = {}  # a blocked command waits until one of these rows has another version

    @property
    def is_divisible(self) -> bool:
        """Whether `halves` can be executed instead."""
        return len(self.calls) > 1 and not self.is_transaction

    def halves(self) -> "list[Group]":
        """Two groups with the same commands."""
        middle = len(self.calls) // 2
        parts = (self.calls[:middle], self.calls[middle:])
        halves = [Group(calls, version=self.version, rights=self.rights) for calls in parts]
        for half in halves:
            half.scripts = self.scripts
        return halves

    def refuse(self, error: RedisError) -> list[Reply]:
        """Return the replies for an error of all commands."""
        self.is_refused = True
        return [error] if self.is_transaction else [error] * len(self.calls)


class _Outcome(NamedTuple):
    """Of one execution of a group. `messages`: to publish after the commit, by the place of their command."""

    replies: list[Reply]
    messages: dict[int, list[Message]]
    memory: dict[object, object]
    is_refused: bool = False


class _Waiter(NamedTuple):
    """A client that waits for a key. `group`: it is executed with others; None: the client executes its commands."""

    group: Group | None
    result: asyncio.Future[list[Reply]]
    since_s: float


class Executor:
    """Executes the commands of all connections of a gateway. `relay` sends the messages of commands that have ended.

    `subscribers` returns the number of clients that get a message of a channel.
    """

    def __init__(self, rows: Rows, relay: Relay, subscribers: Callable[[bytes], int]) -> None:
        self.rows = rows
        self.recent = RecentRows()
        self._relay = relay
        self._subscribers = subscribers
        self._new_keys = NewKeys()
        self._scripts = KnownScripts(rows, SYSTEM_DATABASE)
        self._waiting: dict[RowAddress, deque[_Waiter]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    async def names(self, database: int, start: int, limit: int) -> tuple[list[tuple[bytes, str]], int]:
        """See Rows.names. Raises RedisError."""
        try:
            return await self.rows.names(database, start, limit)
        except ZkvError as error:
            raise error_reply(error) from error

    async def flush(self, databases: Sequence[int]) -> None:
        """Delete all keys of some databases. Raises RedisError."""
        self.recent.clear()
        try:
            await self.rows.flush(databases)
        except ZkvError as error:
            raise error_reply(error) from error

    async def execute(self, group: Group) -> list[Reply]:
        """Return the replies. An error of the store is a reply, too. Raises RedisError if a key is too long."""
        named = [one for call in group.calls if (one := named_scripts(call.command.name, call.arguments)) is not None]
        if not named:
            return await self._wait_for_keys(group)
        try:
            group.scripts = await self._scripts.current(chain.from_iterable(named))
        except ZkvError as error:
            return group.refuse(error_reply(error))
        replies = await self._wait_for_keys(group)
        if any(call.command.name == "script|flush" for call in group.calls):
            await self._scripts.flushed()
        return replies

    async def _wait_for_keys(self, group: Group) -> list[Reply]:
        """Commit the group when no other command of this gateway changes its keys."""
        keys = sorted({key for call in group.calls for key in call.keys})
        if not any(call.command.writes for call in group.calls):
            return (await self._commit([group]))[0]
        locked: list[RowAddress] = []
        try:
            if len(keys) == 1 and not group.is_transaction and keys[0] in self._waiting:
                return await self._wait_for(keys[0], group)
            for key in keys:
                await self._lock(key)
                locked.append(key)
            return (await self._commit([group]))[0]
        except Unavailable as error:  # of the commands that had the key before
            group.outage = error
            return group.refuse(error_reply(error))
        finally:
            for key in locked:
                self._next(key, group.outage)

    def _wait_for(self, key: RowAddress, group: Group | None) -> asyncio.Future[list[Reply]]:
        result: asyncio.Future[list[Reply]] = asyncio.get_running_loop().create_future()
        self._waiting[key].append(_Waiter(group, result, machine.monotonic_s()))
        return result

    async def _lock(self, key: RowAddress) -> None:
        """Wait until no other command of this gateway changes the key."""
        if key not in self._waiting:
            self._waiting[key] = deque()
            return
        turn = self._wait_for(key, None)
        try:
            await turn
        except asyncio.CancelledError:
            if turn.done() and not turn.cancelled() and turn.exception() is None:
                self._next(key, None)
            raise

    def _next(self, key: RowAddress, outage: ZkvError | None) -> None:
        """The key is free: let the next ones have it. `outage`: the last commands got no reply of the cluster."""
        waiting = self._waiting[key]
        while outage is not None and waiting and machine.monotonic_s() - waiting[0].since_s > QUEUED_S:
            result = waiting.popleft().result
            if not result.cancelled():
                result.set_exception(Unavailable(outage.what))
        together: list[_Waiter] = []
        while waiting and len(together) < limits.COMMANDS_OF_KEY_MAX and not (together and waiting[0].group is None):
            waiter = waiting.popleft()
            if waiter.result.cancelled():
                continue
            if waiter.group is None:
                waiter.result.set_result([])
                return
            together.append(waiter)
        if not together:
            del self._waiting[key]
            return
        task = asyncio.get_running_loop().create_task(self._commit_together(key, together))
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _commit_together(self, key: RowAddress, waiting: Sequence[_Waiter]) -> None:
        groups = [waiter.group for waiter in waiting if waiter.group is not None]
        try:
            for waiter, replies in zip(waiting, await self._commit(groups), strict=True):
                if not waiter.result.done():
                    waiter.result.set_result(replies)
        finally:
            for waiter in waiting:
                waiter.result.cancel()
            self._next(key, groups[-1].outage)

    async def _commit(self, groups: Sequence[Group]) -> list[list[Reply]]:
        """Execute groups with one commit. If that is refused, execute parts of them, one after the other."""
        attempts = Attempts(
            self.rows,
            self.recent,
            self._used_rows(groups),
            lambda view: [self._outcome(view, group) for group in groups],
            is_divisible=len(groups) == 1 and groups[0].is_divisible,
        )
        try:
            outcomes = await attempts.result()
        except RedisError as error:
            if len(groups) > 1:
                middle = len(groups) // 2
                return [*await self._commit(groups[:middle]), *await self._commit(groups[middle:])]
            if not groups[0].is_divisible:
                return [groups[0].refuse(error)]
            return [[reply for half in groups[0].halves() for reply in (await self._commit([half]))[0]]]
        except ZkvError as error:
            for group in groups:
                group.outage = error if isinstance(error, Unavailable | Timeout) else None
            return [group.refuse(error_reply(error)) for group in groups]
        is_last = True  # otherwise the commit can have an element that the blocked command has not seen
        for group, outcome in zip(reversed(groups), reversed(outcomes), strict=True):
            group.memory, group.is_refused = outcome.memory, outcome.is_refused
            if outcome.replies and isinstance(blocked := outcome.replies[0], Blocked):
                addresses = [RowAddress(group.calls[0].database, head_key(key)) for key in blocked.keys]
                group.awaited = {address: attempts.version(address, after_commit=is_last) for address in addresses}
            else:
                is_last = False
        if any(outcome.messages for outcome in outcomes):
            await self._publish(groups, outcomes)
        return [outcome.replies for outcome in outcomes]

    async def _publish(self, groups: Sequence[Group], outcomes: Sequence[_Outcome]) -> None:
        """Send the messages. If that fails, an error replaces the reply of each command that has published."""
        try:
            await self._relay.publish(
                [one for outcome in outcomes for sent in outcome.messages.values() for one in sent]
            )
        except ZkvError as error:
            for group, outcome in zip(groups, outcomes, strict=True):
                reply = error_reply(error)
                if any(call.command.writes for call in group.calls):
                    reply = RedisError(
                        f"UNKNOWN zkv: {error.what}; the writes were done, but perhaps no message was sent"
                    )
                for place in outcome.messages:
                    outcome.replies[place] = reply

    def _used_rows(self, groups: Sequence[Group]) -> UsedRows:
        calls = [call for group in groups for call in group.calls]
        if not any(call.command.writes for call in calls):
            used = UsedRows(None, self._new_keys, ("", 0))
        else:
            name = calls[0].command.name
            script = calls[0].arguments[0] if name.startswith("eval") else b""
            used = UsedRows(self.recent, self._new_keys, (name, crc32(script)))
        if not _is_blind(calls) or groups[0].watched:
            named = [key for call in calls for key in call.keys]
            used.want(dict.fromkeys((*named, *(address for group in groups for address in group.watched))))
        return used

    def _outcome(self, view: View, group: Group) -> _Outcome:
        if any(view.version(address) != version for address, version in group.watched.items()):
            return _Outcome([NULL_ARRAY], {}, {}, is_refused=True)
        outcome = _Outcome([], {}, {**group.memory})  # a copy, because the view can be outdated
        scripts = group.scripts
        for place, call in enumerate(group.calls):
            context = Context(
                view, call.database, machine.random, self._subscribers, version=group.version, rights=group.rights
            )
            context.is_last_attempt, context.memory, context.scripts = group.is_last_attempt, outcome.memory, scripts
            try:
                outcome.replies.append(call.command.run(context, *call.arguments))
            except RedisError as error:
                outcome.replies.append(error)
            scripts = context.scripts
            if context.messages:
                outcome.messages[place] = context.messages
        return outcome


def _is_blind(calls: Sequence[Call]) -> bool:
    """Whether the only command replaces its keys, so that nothing has to be read before."""
    return len(calls) == 1 and bool(calls[0].command.flags & BLIND)


def error_reply(error: ZkvError) -> RedisError:
    """The reply for an error of the store. Clients repeat a command after LOADING, but not after UNKNOWN."""
    if error.effect != "none":
        return RedisError(f"UNKNOWN zkv: {error.what}; the write may have been done")
    if isinstance(error, StorageError) or (isinstance(error, Overloaded) and "disk" in error.what):
        return RedisError(f"OOM command not allowed: {error.what}")
    return RedisError(f"LOADING zkv: {error.what}")
