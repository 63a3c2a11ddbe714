"""Sends commands of the console through a session of the Redis gateway, as a client would."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

import hiredis

from zkv.errors import AccessDeniedError, InvalidRequest, OutOfDiskSpace, QuotaExceeded, TooLarge, Unavailable, ZkvError
from zkv.gateway.access.logins import Login
from zkv.gateway.dashboard.sources import changed
from zkv.gateway.http import limits
from zkv.gateway.redis.server.sessions.session import Session, Wire

Word = bytes | str | int
Command = Sequence[Word]
NewSession = Callable[[Wire], Session]
_ERRORS: Final[dict[str, Callable[[str], ZkvError]]] = {
    "NOPERM": AccessDeniedError,
    "NOAUTH": AccessDeniedError,
    "LOADING": Unavailable,
    "OOM": lambda what: QuotaExceeded(what) if "'maxmemory'" in what else OutOfDiskSpace(what),
    "UNKNOWN": lambda what: Unavailable(what, effect="unknown", advice="read the key to see"),
    "WRONGTYPE": lambda what: changed("got another type"),
}


class RedisCommands:
    """One Redis session of the console. An error reply raises ZkvError. After TooLarge, the session is unusable."""

    def __init__(self, new_session: NewSession, host: str) -> None:
        self._reader = hiredis.Reader()
        self._reply_bytes = 0
        self.session = new_session(Wire(self._receive, self._has_room, lambda: None, f"{host}:0"))

    async def __call__(self, *words: Word) -> Any:
        """Execute a command, and return its reply. An error reply is raised, and too large a reply raises TooLarge."""
        encoded = [word if isinstance(word, bytes) else str(word).encode() for word in words]
        self._reply_bytes = 0
        self._receive(await self.session.handle(encoded))
        if not self._has_room():
            raise TooLarge(f"these elements have more than {limits.REPLY_BYTES_MAX} bytes", advice="use a client")
        reply = self._reader.gets()
        if reply is False:  # a large string has broken off
            raise changed()
        return _checked(reply)

    async def watch(self, key: bytes) -> str:
        """Watch only this key. Returns its version, which each later write changes."""
        await self("UNWATCH")
        await self("WATCH", key)
        (version,) = self.session.transaction.watched.values()
        return str(version)

    async def transact(self, commands: Sequence[Command]) -> bool:
        """Execute the commands as one transaction. If the watched key has changed, execute none and return False."""
        await self("MULTI")
        for command in commands:
            await self(*command)
        replies = await self("EXEC")
        for reply in replies or ():
            _checked(reply)
        return replies is not None

    def _receive(self, data: bytes) -> None:
        self._reply_bytes += len(data)
        if self._has_room():
            self._reader.feed(data)

    def _has_room(self) -> bool:
        """Whether the reply is within its limit. If not, the session stops sending, as for a disconnected client."""
        return self._reply_bytes <= limits.REPLY_BYTES_MAX


@contextmanager
def redis_commands(new_session: NewSession, database: int, login: Login | None, host: str) -> Iterator[RedisCommands]:
    """Open a session in a database, with the login of a user."""
    commands = RedisCommands(new_session, host)
    commands.session.rights.login, commands.session.database, commands.session.name = login, database, b"console"
    try:
        yield commands
    finally:
        commands.session.end()


def _checked(reply: Any) -> Any:
    if isinstance(reply, hiredis.ReplyError):
        raise _ERRORS.get(str(reply).partition(" ")[0], InvalidRequest)(str(reply))
    return reply
