"""The table of commands: how many arguments each has, and which of them are keys."""

from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from zkv.gateway.redis.data.known_scripts import Scripts
from zkv.gateway.redis.data.view import Keys, View
from zkv.gateway.redis.replies import RedisError, Reply

KeyFinder = Callable[[Sequence[bytes]], Sequence[bytes]]  # arguments without the name of the command -> keys


class Message(NamedTuple):
    """A message for the subscribers of a channel."""

    channel: bytes
    text: bytes


class Rights(Protocol):
    """What a client may do. The methods raise RedisError if it may not."""

    def require(self, name: str, database: int, *, writes: bool = False) -> None:
        """Check that the client may run a command."""

    def require_database(self, database: int) -> None:
        """Check that the client may write to a database that an argument names."""


class Context(Keys):
    """What a command can use besides its arguments.

    `random` returns a number in [0, 1), `subscribers` the number of clients that will get a message of a channel.
    """

    def __init__(
        self,
        view: View,
        database: int,
        random: Callable[[], float],
        subscribers: Callable[[bytes], int],
        *,
        version: int = 2,
        rights: Rights | None = None,
    ) -> None:
        super().__init__(view, database)
        self.random = random
        self.subscribers = subscribers
        self.version = version  # of the protocol, for the few replies that differ in more than their types
        self.rights = rights  # for what the name of the command does not tell; None: all
        self.is_last_attempt = False  # of a blocking command: its time has passed
        self.memory: dict[object, Any] = {}  # what a blocking command keeps for its next attempt
        self.messages: list[Message] = []  # to publish after the commit
        self.scripts: Scripts = {}  # see KnownScripts.current

    @property
    def now_ms(self) -> int:
        """The time in ms since the epoch. It does not change during the execution."""
        return self.view.now_ms

    def other_database(self, database: int) -> Keys:
        """The keys of another database. Raises RedisError if the client may not write there."""
        if self.rights is not None:
            self.rights.require_database(database)
        return Keys(self.view, database)


Run = Callable[..., Reply]  # of a Context and the arguments
F = TypeVar("F", bound=Run)


class Command(NamedTuple):
    """`arity`: the number of words with the name; negative: at least so many."""

    name: str
    run: Run
    arity: int
    keys: KeyFinder
    writes: bool

    def check_arity(self, arguments: Sequence[bytes]) -> None:
        """Raise RedisError for a wrong number of arguments."""
        words = len(arguments) + 1 + self.name.count("|")
        if words != self.arity if self.arity > 0 else words < -self.arity:
            raise RedisError(wrong_arity(self.name))


class Blocked(NamedTuple):
    """The command has nothing to return yet. It is repeated when one of these keys changes, or after `timeout_s`.

    `timeout_s` 0: without a limit.
    """

    keys: Sequence[bytes]
    timeout_s: float


COMMANDS: Final[dict[str, Command]] = {}


def command(name: str, arity: int, keys: KeyFinder, *, writes: bool = False) -> Callable[[F], F]:
    """Add a command to the table. The name of a subcommand is `xgroup|create`."""

    def add(run: F) -> F:
        COMMANDS[name] = Command(name, run, arity, keys, writes)
        return run

    return add


def wrong_arity(name: str) -> str:
    """The error for a wrong number of arguments."""
    return f"ERR wrong number of arguments for '{name}' command"


def no_keys(arguments: Sequence[bytes]) -> Sequence[bytes]:
    """The command has no keys."""
    return ()


def first_key(arguments: Sequence[bytes]) -> Sequence[bytes]:
    """The first argument is the only key."""
    return arguments[:1]


def two_keys(arguments: Sequence[bytes]) -> Sequence[bytes]:
    """The first two arguments are keys."""
    return arguments[:2]


def all_keys(arguments: Sequence[bytes]) -> Sequence[bytes]:
    """All arguments are keys."""
    return arguments


def all_but_last(arguments: Sequence[bytes]) -> Sequence[bytes]:
    """All arguments but the last are keys."""
    return arguments[:-1]


def every_second(arguments: Sequence[bytes]) -> Sequence[bytes]:
    """Keys and values alternate."""
    return arguments[::2]


def counted_keys(position: int, *before: int) -> KeyFinder:
    """The argument at `position` is the number of keys that follow it. The arguments at `before` are keys, too."""

    def find(arguments: Sequence[bytes]) -> Sequence[bytes]:
        text = arguments[position] if len(arguments) > position else b""
        count = int(text) if text.isdigit() else 0
        return [*(arguments[one] for one in before), *arguments[position + 1 : position + 1 + count]]

    return find
