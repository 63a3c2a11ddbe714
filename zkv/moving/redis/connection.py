"""A blocking connection to a Redis server. It sends many commands at once, and leaves the replies to hiredis."""

import socket
import ssl
from collections.abc import Callable, Sequence
from select import select
from typing import Any, Final, NamedTuple

import hiredis

from zkv.errors import AccessDeniedError, NotPossible, Unavailable, ZkvError

Words = tuple[str | bytes | int, ...]
Address = tuple[str, int]
_pack: Final[Callable[[Any], bytes]] = hiredis.pack_command
_RECEIVED_BYTES: Final = 256 * 1024
_ADVICE: Final = "check the source, and run the command again"


class Login(NamedTuple):
    """The credentials, TLS setting and socket timeout for connections to a source server.

    TLS trusts the authorities of the system, or those in SSL_CERT_FILE.
    """

    user: str | None
    password: str | None
    has_tls: bool
    timeout_s: float


class Connection:
    """A connection to one source server, which is opened at its first use. The methods raise ZkvError."""

    def __init__(self, address: Address, login: Login) -> None:
        self.address = address
        self._login = login
        self._socket: socket.socket | None = None
        self._reader = hiredis.Reader()
        self._database = 0

    def close(self) -> None:
        """Close the socket. The next use connects again."""
        if self._socket is not None:
            self._socket.close()
        self._socket, self._reader, self._database = None, hiredis.Reader(), 0

    def ask(self, *words: str | bytes | int, database: int | None = None) -> Any:
        """Send a command that only reads, and return its reply. An error reply is raised."""
        return self.checked(words, self.ask_all([words], database)[0])

    def ask_all(self, commands: Sequence[Words], database: int | None = None) -> list[Any]:
        """Send commands that only read, after selecting `database` if given, and return their replies.

        Error replies are returned, not raised. If an open socket turns out to be broken, the commands are sent once
        more on a new one.
        """
        if self._socket is not None:
            try:
                return self._ask_all(commands, database)
            except Unavailable:  # servers close idle connections
                pass
        return self._ask_all(commands, database)

    def _ask_all(self, commands: Sequence[Words], database: int | None) -> list[Any]:
        if database not in (None, self._database):
            self.send([("SELECT", database or 0)])
            self.checked(("SELECT",), self.receive())
            self._database = database or 0
        self.send(commands)
        return [self.receive() for _ in commands]

    def checked(self, words: Words, reply: Any) -> Any:
        """Return the reply to a command, or raise it as a ZkvError if it is an error."""
        if not isinstance(reply, hiredis.ReplyError):
            return reply
        what = f"the source {self} has refused {words[0]!s}: {reply}"
        if str(reply).startswith(("NOAUTH", "WRONGPASS", "NOPERM")):
            raise AccessDeniedError(what, advice="check the user, its password and its rights")
        raise NotPossible(what, advice=_ADVICE)

    def send(self, commands: Sequence[Words]) -> None:
        """Send commands without waiting for replies. If there is no open socket, connect and log in first."""
        try:
            (self._socket or self._connect()).sendall(b"".join(map(_pack, commands)))
        except OSError as error:
            raise self._lost(error) from None

    def receive(self, *, waits: bool = True) -> Any:
        """Return the next reply. Without `waits`, it returns False if none has arrived."""
        assert self._socket is not None
        try:
            while (reply := self._reader.gets()) is False:
                if not waits and not select([self._socket], [], [], 0)[0]:
                    break
                if not (data := self._socket.recv(_RECEIVED_BYTES)):
                    raise ConnectionError("it has closed the connection")
                self._reader.feed(data)
        except (OSError, hiredis.ProtocolError) as error:
            raise self._lost(error) from None
        return reply

    def _connect(self) -> socket.socket:
        user, password, has_tls, timeout_s = self._login
        self._socket = socket.create_connection(self.address, timeout_s)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if has_tls:
            self._socket = ssl.create_default_context().wrap_socket(self._socket, server_hostname=self.address[0])
        if user or password:
            self.send([("AUTH", user, password or "") if user else ("AUTH", password or "")])
            if isinstance(self.receive(), hiredis.ReplyError):  # its text can repeat the arguments
                self.close()
                raise AccessDeniedError(f"the source {self} has refused the login", advice="check user and password")
        return self._socket

    def _lost(self, error: Exception) -> ZkvError:
        self.close()
        return Unavailable(f"the source {self} does not reply: {error}", advice=_ADVICE)

    def __str__(self) -> str:
        return "{}:{}".format(*self.address)
