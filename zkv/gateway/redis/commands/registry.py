"""The table of all commands. Each is declared once: handler, arity, keys, help, right and flags."""

from collections.abc import Awaitable, Callable, Hashable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final, NamedTuple, Protocol

from zkv.core.access.rules import Right
from zkv.gateway.redis.commands.flags import PUBLISHES, RUNS_SCRIPT
from zkv.gateway.redis.commands.keyspace_event_names import add_events
from zkv.gateway.redis.commands.required_rights import Need
from zkv.gateway.redis.model.database_rights import DatabaseRights
from zkv.gateway.redis.model.key_entry import Entry, KeyRead, KeyState
from zkv.gateway.redis.model.keys import Keys
from zkv.gateway.redis.model.keyspace_event_setting import has_command_events
from zkv.gateway.redis.model.large_elements import shown_elements
from zkv.gateway.redis.model.large_strings import LargeElement, LargeString, Received, String, string_of
from zkv.gateway.redis.model.row_store import RowAddress
from zkv.gateway.redis.model.tables import SYSTEM_DATABASE
from zkv.gateway.redis.model.working_set import WorkingSet
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import RedisError, Reply, above_limit

KeyFinder = Callable[[Sequence[bytes]], Sequence[bytes]]  # arguments without the name of the command -> keys


class Message(NamedTuple):
    """A message for the subscribers of a channel. `is_sharded` is True for SPUBLISH."""

    channel: bytes
    text: bytes
    is_sharded: bool = False


class Rights(DatabaseRights, Protocol):
    """What a client may do. The methods raise RedisError if it may not."""

    @property
    def is_limited(self) -> bool:
        """Whether there are users, so that commands must be checked."""

    @property
    def owner(self) -> str:
        """The user that owns the client's scripts and other state in the gateway; empty without a login."""

    def may_manage(self) -> bool:
        """Whether the client is an administrator."""

    def require(self, command: "Command", database: int) -> None:
        """Check that the client has the right that a command declares."""

    def require_channels(self, right: Right) -> None:
        """Check that the client may listen (READ) or publish (WRITE)."""


class Context(Keys):
    """What a handler can use besides its arguments: the keys of its database, the time, and the client's settings.

    The engine can run a handler several times, so all effects must go through the context. Changes of keys stay in the
    working set, and `messages` are published only after the commit.

    `random` returns a number in [0, 1), and `subscribers` the number of clients that will get a message.
    """

    _events: list[str] | None = None
    # If set, it collects the keys that reading commands use, for tracking.
    reads: dict[RowAddress, KeyRead] | None = None

    def __init__(
        self,
        working_set: WorkingSet,
        database: int,
        random: Callable[[], float],
        subscribers: Callable[[Message], int],
        *,
        version: int = 2,
        rights: Rights | None = None,
    ) -> None:
        super().__init__(working_set, database, rights if rights is not None and rights.is_limited else None)
        self.random = random
        self._subscribers = subscribers
        self.version = version  # of the protocol, for the few replies that differ in more than their types
        self.rights = rights  # None: all
        self.is_last_attempt = False  # a blocking command must reply now, and may not wait
        self.is_cluster = False  # the connection is in cluster mode
        self.may_stream = False  # replies can have a LargeString
        self.may_write = False  # a command of the execution can delete the rows of a reply
        self.memory: dict[object, Any] = {}  # what a blocking command keeps for its next attempt
        self.messages: list[Message] = []  # to publish after the commit

    @property
    def now_ms(self) -> int:
        """The time in ms since the epoch. It does not change during the execution."""
        return self._working_set.now_ms

    @property
    def fields_ms(self) -> int:
        """The time that counts as now for the TTLs of fields. It can be that of an earlier attempt."""
        return self._working_set.fields_ms

    def call(self, command: "Command", arguments: Sequence[bytes]) -> Reply:
        """Run a command's handler on the working set, and return its reply. Raises RedisError.

        For a write it records the keyspace events. For a read it counts hits and misses, and notes the keys for client
        tracking. The caller checks the arity and the command's right.
        """
        working_set = self._working_set
        if command.flags & RUNS_SCRIPT:  # the commands of the script are counted when they come here
            return command.run(self, *arguments)
        if not command.writes:
            reply = command.run(self, *arguments) if self.reads is None else self._read(command, arguments, self.reads)
            working_set.count_lookups(self.database, command.keys(arguments))
        elif working_set.events is None or not has_command_events(working_set.events.flags):
            reply = command.run(self, *arguments)
        else:
            used = working_set.watched_entries = dict[Entry, KeyState]()
            self._events = []
            try:
                reply = command.run(self, *arguments)
            finally:
                working_set.watched_entries = None
            add_events(working_set.events, command.name, arguments, used, self.database, self._events)
        if not working_set.has_large_elements or isinstance(reply, Blocked):
            return reply
        return shown_elements(reply, partial(working_set.shown, may_stream=self.may_stream, is_copied=self.may_write))

    def _read(self, command: "Command", arguments: Sequence[bytes], reads: dict[RowAddress, KeyRead]) -> Reply:
        used = self._working_set.watched_entries = dict[Entry, KeyState]()
        try:
            return command.run(self, *arguments)
        finally:
            self._working_set.watched_entries = None
            reads |= {
                one.address: self._working_set.read_of(one) for one in used if one.address.database != SYSTEM_DATABASE
            }

    @contextmanager
    def without_events(self) -> Iterator[None]:
        """Suppress the keyspace events of all changes within the `with` block."""
        watched, self._working_set.watched_entries = self._working_set.watched_entries, None
        try:
            yield
        finally:
            self._working_set.watched_entries = watched

    def add_event(self, name: str) -> None:
        """Add a keyspace event for the command's hash, where the event does not follow from the command's name."""
        if self._events is not None:
            self._events.append(name)

    def elements(self, words: Sequence[bytes]) -> Sequence[Any]:
        """Convert arguments to elements. An argument that was uploaded becomes a LargeElement."""
        if Received not in map(type, words):
            return words
        self._working_set.has_large_elements = True
        return [LargeElement(one.parts) if isinstance(one, LargeString) else one for one in map(string_of, words)]

    def are_equal(self, one: String, other: String) -> bool:
        """Whether two elements have the same content. It compares hashes, so a large one can raise MissingDigest."""
        return len(one) == len(other) and self._working_set.digest(one) == self._working_set.digest(other)

    def shown(self, string: String | None) -> Reply:
        """Return a string, or None, as a reply. A large string is usually loaded now.

        With `may_stream` and without `may_write`, it stays unloaded once the replies are large, and is streamed later.
        """
        if not isinstance(string, LargeString):
            return string
        return self._working_set.shown(string, may_stream=self.may_stream and not self.may_write)

    def other_database(self, database: int) -> Keys:
        """Return the keys of another database in the same working set.

        Except for the database of scripts, it raises RedisError if the client may not write that database, or if
        cluster mode forbids it.
        """
        if database != SYSTEM_DATABASE:
            reachable("Another database", database, is_cluster=self.is_cluster)
            if self.rights is not None:
                self.rights.require_write(database)
        return Keys(self._working_set, database, self.rights)

    def publish(self, message: Message) -> int:
        """Queue a message, which is sent after the commit, and return the number of its subscribers.

        Raises RedisError if the client may not publish, or if the name of the channel is too long.
        """
        if self.rights is not None:
            self.rights.require_channels(Right.WRITE)
        check_channel(message.channel)
        self.messages.append(message)
        return self._subscribers(message)


Run = Callable[..., Reply]  # of a Context and the arguments


@dataclass(slots=True)
class Command:
    """The declaration of one command.

    `arity` is the number of words including the name; a negative one means at least so many. `keys` finds the keys
    among the arguments, and `flags` has those of `flags.py`.

    `run` executes the command on a working set, also in a transaction or a script. `run_in_session` gets the session
    and the arguments. A command that has both uses `run_in_session` outside transactions and scripts.
    """

    name: str
    arity: int
    keys: KeyFinder
    help: str
    right: Need
    flags: int
    run: Run
    run_in_session: Callable[[Any, Sequence[bytes]], Awaitable[Reply]] | None = None
    values: range = range(0)  # the indexes of the arguments that are strings and can be uploaded
    elements: range = range(0)  # the indexes of elements that can be uploaded; see `Context.elements`
    writes: bool = field(init=False)  # it can change keys

    def __post_init__(self) -> None:
        self.writes = self.right.right == Right.WRITE and not self.flags & PUBLISHES

    @property
    def needs_session(self) -> bool:
        """Whether the command has only a handler for a session, and so cannot run on a working set."""
        return self.run is without_session

    def accepts(self, arguments: Sequence[bytes]) -> bool:
        """Whether the number of arguments is right."""
        words = len(arguments) + 1 + self.name.count("|")
        return words == self.arity if self.arity > 0 else words >= -self.arity

    def check_arity(self, arguments: Sequence[bytes]) -> None:
        """Raise RedisError for a wrong number of arguments."""
        if not self.accepts(arguments):
            raise RedisError(wrong_arity(self.name))


class Blocked(NamedTuple):
    """The command has nothing to return yet. It waits up to `timeout_s` for a change of one of these keys.

    `timeout_s` 0: without a limit. `wants` says what the command waits for at each key. Commands may have equal wants
    only if each state of the key has something for all of them or for none. After `due_s`, unless that is 0, the
    command can find something without a change.
    """

    keys: Sequence[bytes]
    timeout_s: float
    wants: Sequence[Hashable]
    due_s: float = 0.0


COMMANDS: Final[dict[str, Command]] = {}
SUBCOMMANDS: Final[dict[str, list[Command]]] = {}  # by the first word
_NAME_BYTES: Final = 64  # more than any name has


def command[F: Run](
    name: str,
    arity: int,
    keys: KeyFinder,
    help: str,
    *,
    right: Need,
    flags: int = 0,
    values: range = range(0),
    elements: range = range(0),
) -> Callable[[F], F]:
    """Return a decorator that adds its function to COMMANDS as the handler of a command.

    `Command` explains the arguments. A subcommand has a name like `xgroup|create`.
    """

    def add(run: F) -> F:
        declare(Command(name, arity, keys, help, right, flags, run, values=values, elements=elements))
        return run

    return add


def declare(new: Command) -> None:
    """Add a command to COMMANDS, and a subcommand also to SUBCOMMANDS. Its name must be new."""
    assert new.name not in COMMANDS, f"{new.name} is declared twice"
    COMMANDS[new.name] = new
    container, _, subcommand = new.name.partition("|")
    if subcommand:
        SUBCOMMANDS.setdefault(container, []).append(new)


def find_command(words: Sequence[bytes]) -> tuple[Command | None, Sequence[bytes]]:
    """Return the command or subcommand that the words name, and its arguments. An unknown command is None."""
    name = words[0][:_NAME_BYTES].decode("latin-1").lower()
    if name in SUBCOMMANDS and len(words) > 1:
        return COMMANDS.get(f"{name}|{words[1][:_NAME_BYTES].decode('latin-1').lower()}"), words[2:]
    return None if "|" in name else COMMANDS.get(name), words[1:]


def without_session(c: Context, *arguments: bytes) -> Reply:
    """Refuse the call. This is the `Command.run` of a command that needs the state of a connection."""
    raise RedisError("ERR This command is not allowed in a transaction or a script")


def reachable(what: str, database: int, *, is_cluster: bool) -> int:
    """Return `database` unchanged. In cluster mode, any but 0 raises a RedisError that says `what` is not allowed."""
    if database and is_cluster:
        raise RedisError(f"ERR {what} is not allowed in cluster mode")
    return database


def check_channel(name: bytes) -> None:
    """Raise RedisError if the name of a channel is too long."""
    if len(name) > limits.CHANNEL_BYTES_MAX:
        raise above_limit("the name of the channel", limits.CHANNEL_BYTES_MAX)


def wrong_arity(name: str) -> str:
    """Return the text of the error for a wrong number of arguments of the command `name`."""
    return f"ERR wrong number of arguments for '{name}' command"


def from_place(first: int, step: int = 1) -> range:
    """Return the indexes of the arguments from `first` on, for the `values` or `elements` of a command."""
    return range(first, limits.COMMAND_WORDS_MAX, step)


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
    """Return a key finder for a command whose argument at `position` is the number of keys that follow it.

    The arguments at the indexes `before` are keys too.
    """

    def find(arguments: Sequence[bytes]) -> Sequence[bytes]:
        text = arguments[position] if len(arguments) > position else b""
        count = int(text) if text.isdigit() and len(text) < 20 else 0
        return [*[arguments[one] for one in before], *arguments[position + 1 : position + 1 + count]]

    return find
