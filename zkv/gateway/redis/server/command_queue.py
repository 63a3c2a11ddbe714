"""The commands of one connection, from their parsing to their replies."""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from typing import Final, Protocol

from zkv.errors import ZkvError
from zkv.gateway.connections.load import Meter
from zkv.gateway.redis.commands.registry import find_command
from zkv.gateway.redis.engine.error_replies import error_reply
from zkv.gateway.redis.engine.shortcut.caller import KnownReply
from zkv.gateway.redis.engine.shortcut.shortcut import Shortcut
from zkv.gateway.redis.engine.statistics import Statistics, Tally
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.parser import Words
from zkv.gateway.redis.protocol.replies import RedisError, encode
from zkv.gateway.redis.server.sessions.session import Session
from zkv.gateway.request_metrics import RequestMetrics
from zkv.net import machine
from zkv.server.slow_log import SLOW_LOG

_COMMANDS_MAX: Final = 1_000  # with more pending commands or bytes, further input is not parsed yet
_BYTES_MAX: Final = 4 * 1024 * 1024
_UNLIMITED: Final = 2**30  # commands


class Client(Protocol):
    """What a queue needs from its connection. `can_write` is false while the client does not read its replies."""

    can_write: bool
    meter: Meter

    def write(self, data: bytes) -> None:
        """Send bytes."""

    def go_on(self) -> None:
        """Continue with the next commands: the shortcut has answered its commands, or has given them back."""

    def log_slow(self, seconds: float, delayed_s: float, command: str, outcome: str, **about: str | int) -> None:
        """Log a command that has taken long."""

    def unexpected(self, error: BaseException) -> ZkvError:
        """Log an exception that is a bug. Returns the error that the client gets in place of its reply."""


class CommandQueue:
    """The parsed commands of one client that have no reply yet.

    The commands at the front either take the shortcut, or are executed through the session. Both ways end in `_answer`,
    which alone replies to them and counts them. The connection starts no commands while earlier ones are in progress.

    Invariants:
    - a command stays in `pending` until it has its reply, and replies have the order of their commands
    - commands that the shortcut has given back are executed before it is asked again

    Fields:
    - `pending` is filled by the parser; an error in it stands for input that is no command, or is a KnownReply
    - `size` is the memory of `pending`
    - `in_shortcut` is the number of commands that wait for the shortcut

    Without a `shortcut`, each command is executed.
    """

    _session: Session
    _statistics: Statistics
    _monitors: dict[int, Session]

    def __init__(self, client: Client, metrics: RequestMetrics, shortcut: Shortcut | None) -> None:
        self.pending: deque[Words | RedisError] = deque()
        self.size = 0
        self.in_shortcut = 0
        self._client = client
        self._metrics = metrics
        self._meter = client.meter
        self._paid = 0  # the commands that the user's rate limit has let begin
        self._delayed_s = 0.0  # their wait for it
        self._shortcut = shortcut
        self._began_s = 0.0  # of the commands in progress
        # For each parsed input: `_done` after its commands, and their memory.
        self._sizes: deque[tuple[int, int]] = deque()
        self._done = 0  # commands that were answered
        self._to_execute = 0  # the commands at the front that the shortcut has given back
        self._executing = 0  # the commands at the front that are being executed together
        self._together_max = _UNLIMITED  # the most commands that are started together; few after large replies

    def begin(self, session: Session) -> None:
        """Attach the session of the connection, which has just opened."""
        self._session = session
        self._statistics = session.info.statistics
        self._monitors = session.sessions.monitors

    @property
    def has_room(self) -> bool:
        """Whether further input may be parsed."""
        return len(self.pending) < _COMMANDS_MAX and self.size < _BYTES_MAX

    def parsed(self, size: int) -> None:
        """Count the memory of the commands that the parser has just appended."""
        if self.pending and size:
            self._sizes.append((self._done + len(self.pending), size))
            self.size += size

    def remove(self, count: int) -> None:
        """Remove commands from the front, which have their replies or need none."""
        pending, sizes = self.pending, self._sizes
        if count >= len(pending):
            pending.clear()
            sizes.clear()
            self.size = 0
            return
        for _ in range(count):
            pending.popleft()
        self._done += count
        while sizes and sizes[0][0] <= self._done:
            self.size -= sizes.popleft()[1]

    def drop_all(self) -> None:
        """Remove all commands without replies. Those that have begun can take effect, so MONITOR shows them."""
        begun = [*islice(self.pending, self.in_shortcut + self._executing)] if self._monitors else []
        self.remove(len(self.pending))
        self._show(begun)

    @property
    def must_wait(self) -> bool:
        """Whether the user has a rate limit, and the next command needs `wait_for_rate`."""
        return self._meter.line is not None and not self._paid

    async def wait_for_rate(self) -> None:
        """Wait until the user's rate limit lets the next commands begin."""
        line = self._meter.line
        if line is not None and not self._paid:
            count = max(min(len(self.pending), line.together_max), 1)
            self._delayed_s = await self._meter.wait(count)
            self._paid = count
            self._together_max = min(self._together_max, count)

    def take_shortcut(self) -> bool:
        """Offer the pending commands to the shortcut, and return whether it has started or answered any.

        It offers none while the client does not read its replies, or while commands that were given back wait.
        """
        if self._shortcut is None or self._to_execute or not self._client.can_write:
            return False
        if self._meter.line is not None and not self._paid:
            return False
        self._began_s = machine.monotonic_s()
        count = self._shortcut.start(self._session, self.pending, self._together_max, self._shortcut_ended)
        if count > 0:
            self.in_shortcut = count
        return count != 0

    def _shortcut_ended(
        self, replies: list[bytes] | None, tallies: Sequence[Tally], known: Mapping[int, bytes] | None = None
    ) -> None:
        """Answer the commands that took the shortcut, and let the connection continue.

        If `replies` is None, the commands stay pending for an execution. Those at the places in `known` already have
        their reply there, and do not run again.
        """
        count, self.in_shortcut = self.in_shortcut, 0
        if replies is None:
            self._to_execute = count
            if known and not self._session.is_closing:  # a disconnection has dropped the commands
                self._keep_replies(known)
        else:
            if self._monitors:
                self._show(islice(self.pending, len(replies)))
            self._answer([b""] * len(replies) if self._session.silenced else replies, tallies, 0.0)
        self._client.go_on()

    def _keep_replies(self, known: Mapping[int, bytes]) -> None:
        """Replace the commands at these places by their replies, so that no execution repeats them."""
        for place, reply in known.items():
            words = self.pending[place]
            assert isinstance(words, list), "the shortcut starts only commands"
            if self._monitors:
                self._show([words])
            self.pending[place] = KnownReply(words[0].decode().lower(), b"" if self._session.silenced else reply)

    def _show(self, commands: Iterable[Words | RedisError]) -> None:
        """Send commands that have ended to the clients of MONITOR. At their start, it is open how many will run."""
        for words in [*commands]:  # a monitor that does not read is closed, which drops its commands
            if not isinstance(words, RedisError) and (command := find_command(words)[0]) is not None:
                self._session.sessions.show(self._session, command, words)

    async def execute_next(self) -> None:
        """Execute and answer the next command, or several that can be committed together."""
        session = self._session
        self._began_s = machine.monotonic_s()
        replies = await self._replies_of_next()
        tallies = self._tallies(replies)
        if session.tracking is not None:
            replies = session.tracking.after(replies)
        self._answer(replies, tallies, session.blocked_s)
        session.blocked_s = 0.0
        self._to_execute = max(self._to_execute - len(replies), 0)

    async def _replies_of_next(self) -> list[bytes]:
        """Execute the next commands. An unexpected exception becomes the error reply of all of them."""
        words, session, count = self.pending[0], self._session, 1
        if isinstance(words, RedisError):
            return [words.reply if isinstance(words, KnownReply) else encode(words, session.version)]
        try:
            calls = session.calls_together(islice(self.pending, self._together_max)) if len(self.pending) > 1 else []
            count = max(len(calls), 1)
            if count == 1:
                return [await session.handle(words)]
            self._executing = count
            replies = await session.handle_together(calls)
        except Exception as error:
            if session.deliveries is not None:
                session.deliveries.taken.clear()
            return [encode(error_reply(self._client.unexpected(error)), 2)] * count
        finally:
            self._executing = 0
        if self._monitors:
            self._show(islice(self.pending, len(replies)))
        return replies

    # Replies --------------------------------------------------------------------------------------------------------

    def _tallies(self, replies: list[bytes]) -> list[Tally]:
        """Return (name, reply, 1) for each pending command that these replies answer, except parser errors."""
        tallies: list[Tally] = []
        for words, reply in zip(self.pending, replies, strict=False):
            if not isinstance(words, RedisError):
                command = find_command(words)[0]
                tallies.append(("" if command is None else command.name, reply, 1))
            elif isinstance(words, KnownReply):
                tallies.append((words.name, reply, 1))
        return tallies

    def _answer(self, replies: list[bytes], tallies: Sequence[Tally], blocked_s: float) -> None:
        """Send the replies of the commands at the front, and count the commands.

        In the statistics, the commands share their time, without the `blocked_s` that they have waited for a key. The
        counting is done for each tally, not for each command. That keeps it cheap at a time-out, when the requests of
        all connections end together.
        """
        statistics, answered = self._statistics, len(replies)
        seconds = machine.monotonic_s() - self._began_s
        busy_s = seconds - blocked_s
        share_s = busy_s / (answered or 1)
        if share_s >= statistics.slow_s:
            self._add_slow(min(answered, max(len(tallies), limits.SHORTCUT_SLOW_ENTRIES_MAX)), share_s)
        data = b"".join(replies)
        self.remove(answered)
        self._client.write(data)
        if self._together_max != _UNLIMITED or not answered or len(data) > limits.SHORTCUT_REPLY_BYTES:
            self._limit_together(answered, len(data))
        for name, reply, count in tallies:
            if count:
                outcome = statistics.add(name, reply, count, share_s * count)
                self._metrics.add(name.partition("|")[0] or "unknown", outcome, seconds, count)
                if busy_s + self._delayed_s >= SLOW_LOG.after_s:
                    session = self._session
                    self._client.log_slow(
                        busy_s + self._delayed_s,
                        self._delayed_s,
                        name or "unknown",
                        outcome,
                        database=session.database,
                        user=session.rights.user,
                    )
        meter = self._meter
        meter.requests += answered
        meter.busy_s += busy_s
        if self._paid:
            self._paid, self._delayed_s = max(self._paid - answered, 0), 0.0
            self._together_max = min(self._together_max, self._paid or _UNLIMITED)
            meter.settle()

    def _limit_together(self, answered: int, size: int) -> None:
        """Adapt how many commands start together: fewer after large replies, twice as many after small ones."""
        if not answered or size > limits.SHORTCUT_REPLY_BYTES:
            self._together_max = max(answered * limits.SHORTCUT_REPLY_BYTES // (size + 1), 1)
        elif 2 * size <= limits.SHORTCUT_REPLY_BYTES:
            self._together_max = 2 * self._together_max if self._together_max < _COMMANDS_MAX else _UNLIMITED

    def _add_slow(self, count: int, seconds: float) -> None:
        """Add the first `count` pending commands to SLOWLOG, except unknown ones and those before a required login."""
        session = self._session
        for words in islice(self.pending, count if session.rights.is_admitted else 0):
            if not isinstance(words, RedisError) and (command := find_command(words)[0]) is not None:
                self._statistics.add_slow(command.name, words, seconds, session.wire.address, session.name)
