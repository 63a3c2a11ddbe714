"""Extends the commands on connections, scripts and statistics to all workers of a gateway.

Such a command runs at its own worker first. Each other worker then runs it in a session without a connection, with the
same login, and the replies are joined.
"""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial, wraps
from typing import Any, Final

from zkv.gateway.access.access import Access
from zkv.gateway.access.logins import Login
from zkv.gateway.redis.commands.registry import COMMANDS
from zkv.gateway.redis.protocol.replies import RedisError, Reply, Verbatim
from zkv.gateway.redis.server.sessions.invalidations import receive_invalidations
from zkv.gateway.redis.server.sessions.registry import Handler, Words, outside_transactions
from zkv.gateway.redis.server.sessions.session import Session, Sessions, Wire

_NOT_HERE: Final = ("NOTBUSY", "ERR No such client")  # after these errors, another worker can still succeed
_LOCAL: Final[dict[str, Handler]] = {}


def keep_first(reply: Any, other: Any) -> Reply:
    """Join two replies that say the same."""
    return reply


def at_all_workers(join: Callable[[Any, Any], Reply] = keep_first) -> Callable[[Handler], Handler]:
    """Make a handler run at each worker. `join` combines two of their replies."""

    def extend(local: Handler) -> Handler:
        name = f"{local.__module__}.{local.__name__}"
        _LOCAL[name] = local

        @wraps(local)
        async def run(session: Session, words: Words) -> Reply:
            if not session.rights.access.workers.others:
                return await local(session, words)
            return await _run_at_all(name, join, session, words)

        return run

    return extend


async def _run_at_all(name: str, join: Callable[[Any, Any], Reply], session: Session, words: Words) -> Reply:
    reply, access = await _reply(name, session, words), session.rights.access
    if isinstance(reply, RedisError) and not str(reply).startswith(_NOT_HERE):
        raise reply
    sender = (access.rules.version, session.rights.login, session.wire.address)
    for other in await access.workers.ask_others("redis command", name, [*map(bytes, words)], *sender):
        reply = other if isinstance(reply, RedisError) else join(reply, other)
    return reply


async def _reply(name: str, session: Session, words: Words) -> Reply:
    try:
        return await _LOCAL[name](session, words)
    except RedisError as error:
        return error


@outside_transactions("script|kill")
@at_all_workers()
async def _script_kill(session: Session, words: Words) -> Reply:
    return await session.run(COMMANDS["script|kill"], words)


@outside_transactions("function|kill")
@at_all_workers()
async def _function_kill(session: Session, words: Words) -> Reply:
    return await session.run(COMMANDS["function|kill"], words)


class PassedCommands:
    """Answers what other workers ask about the sessions of this one."""

    def __init__(self, access: Access, sessions: Sessions, new_session: Callable[[Wire], Session]) -> None:
        self._access = access
        self._sessions = sessions
        self._new_session = new_session
        access.workers.handlers |= {
            "redis command": self._run,
            "redis monitor": self._add_monitor,
            "redis monitored": self._show,
            "redis owner": self._owner,
            "redis invalidate": partial(receive_invalidations, sessions.by_number),
        }

    def _unlisted_session(self, write: Callable[[bytes], None], address: str) -> Session:
        session = self._new_session(Wire(write, lambda: True, lambda: None, address))
        self._sessions.remove(session.number)
        return session

    async def _run(self, name: str, words: Words, version: int, login: Sequence[Any] | None, address: str) -> Reply:
        await self._access.await_version(version)
        session = self._unlisted_session(lambda data: None, address)
        session.rights.login = Login(*login) if login else None
        try:
            reply = await _reply(name, session, words)
        finally:
            session.end()
        if isinstance(reply, RedisError):
            return None
        return str(reply) if isinstance(reply, Verbatim) else reply

    async def _owner(self, number: int) -> str | None:
        session = self._sessions.by_number.get(number)
        return None if session is None else session.rights.owner

    async def _add_monitor(self, number: int) -> None:
        """Send the lines of MONITOR to a session of another worker, until it no longer takes them."""
        workers = self._access.workers

        def end_if_refused(shown: asyncio.Task[Any]) -> None:
            if shown.cancelled() or not shown.result():
                self._sessions.remove(number)

        def write(line: bytes) -> None:
            workers.tell(workers.worker_of(number), "redis monitored", number, line).add_done_callback(end_if_refused)

        self._sessions.monitors[number] = self._unlisted_session(write, "")

    async def _show(self, number: int, line: bytes) -> bool:
        monitor = self._sessions.monitors.get(number)
        if monitor is not None:
            monitor.wire.write(line)
        session = self._sessions.by_number.get(number)  # it becomes a monitor only when all workers have answered
        return monitor is not None or (session is not None and session.command == "monitor")
