"""The commands of one connection, from their parsing to their replies."""

from collections import deque
from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Final, Protocol

from zkv.errors import ZkvError
from zkv.gateway.redis.commands.registry import find_command
from zkv.gateway.redis.engine.executor import error_reply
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

_COMMANDS_MAX: Final = 1_000  # with more, or with more bytes, further input is not parsed yet
_BYTES_MAX: Final = 4 * 1024 * 1024
_UNLIMITED: Final = 2**30  # commands


class Client(Protocol):
    """The connection of a queue. `can_write`: the client reads its replies."""

    can_write: bool

    def write(self, data: bytes) -> None:
        """Send bytes."""

    def go_on(self) -> None:
        """The shortcut has answered its commands, or has given them back."""

    def log_slow(self, seconds: float, command: str, outcome: str, **about: str | int) -> None:
        """Log a command that has taken long."""

    def unexpected(self, error: BaseException) -> ZkvError:
        """Log an exception that is a bug. Returns the error that the client gets in place of its reply."""


class CommandQueue:
    """The parsed commands of one client that have no reply yet.

    Those at the front either take the shortcut, or are executed through the session. Both ways end in `_answer`, which
    alone replies to them and counts them. The connection starts neither while one is at work.

    Invariants:

    - a command stays in `pending` until it has its reply, and replies have the order of their commands
    - commands that the shortcut has given back are executed before it is asked again

    `pending`: the parser appends to it; an error stands for input that is no command, or is a KnownReply. `size`: the
    memory of `pending`. `in_shortcut`: the number of commands that wait for the shortcut. `shortcut` None: each command
    is executed.
    """

    _session: Session
    _statistics: Statistics

    def __init__(self, client: Client, metrics: RequestMetrics, shortcut: Shortcut | None) -> None:
        self.pending: deque[Words | RedisError] = deque()
        self.size = 0
        self.in_shortcut = 0
        self._client = client
        self._metrics = metrics
        self._shortcut = shortcut
        self._began_s = 0.0  # of the commands in progress
        self._sizes: deque[tuple[int, int]] = deque()  # for each slice: `_done` after its commands, and their memory
        self._done = 0  # commands that were answered
        self._to_execute = 0  # the commands at the front that the shortcut has given back
        self._together_max = _UNLIMITED  # commands that are started together; few after large replies

    def begin(self, session: Session) -> None:
        """The connection is open, and has this session."""
        self._session = session
        self._statistics = session.info.statistics

    @property
    def has_room(self) -> bool:
        """Whether further input may be parsed."""
        return len(self.pending) < _COMMANDS_MAX and self.size < _BYTES_MAX

    def parsed(self, size: int) -> None:
        """The parser has appended commands of so many bytes."""
        if self.pending and size:
            self._sizes.append((self._done + len(self.pending), size))
            self.size += size

    def remove(self, count: int) -> None:
        """The commands at the front have their replies, or need none."""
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

    def take_shortcut(self) -> bool:
        """Offer the pending commands to the shortcut. False: the first one needs an execution."""
        if self._shortcut is None or self._to_execute or not self._client.can_write:
            return False
        self._began_s = machine.monotonic_s()
        count = self._shortcut.start(self._session, self.pending, self._together_max, self._shortcut_ended)
        if count > 0:
            self.in_shortcut = count
        return count != 0

    def _shortcut_ended(
        self, replies: list[bytes] | None, tallies: Sequence[Tally], known: Mapping[int, bytes] | None = None
    ) -> None:
        """Answer the commands and continue. Without replies, execute those that are not `known`. See `Done`."""
        count, self.in_shortcut = self.in_shortcut, 0
        if replies is None:
            self._to_execute = count
            if known and not self._session.is_closing:  # a disconnection has dropped the commands
                self._keep_replies(known)
        else:
            self._answer(replies, tallies, 0.0)
        self._client.go_on()

    def _keep_replies(self, known: Mapping[int, bytes]) -> None:
        """Replace the commands at these places by their replies, so that no execution repeats them."""
        for place, reply in known.items():
            words = self.pending[place]
            assert isinstance(words, list), "the shortcut starts only commands"
            self.pending[place] = KnownReply(words[0].decode().lower(), reply)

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
        """A bug in a command becomes the reply of all that were executed with it."""
        words, session, count = self.pending[0], self._session, 1
        if isinstance(words, RedisError):
            return [words.reply if isinstance(words, KnownReply) else encode(words, session.version)]
        try:
            calls = session.calls_together(islice(self.pending, self._together_max)) if len(self.pending) > 1 else []
            count = max(len(calls), 1)
            return await session.handle_together(calls) if count > 1 else [await session.handle(words)]
        except Exception as error:
            if session.deliveries is not None:
                session.deliveries.taken.clear()
            return [encode(error_reply(self._client.unexpected(error)), 2)] * count

    # Replies --------------------------------------------------------------------------------------------------------

    def _tallies(self, replies: list[bytes]) -> list[Tally]:
        """A tally for each executed command."""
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
        work here follows the tallies, not the commands: at a timeout, the requests of all connections end together.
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
                if busy_s >= SLOW_LOG.after_s:
                    session = self._session
                    self._client.log_slow(
                        busy_s, name or "unknown", outcome, database=session.database, user=session.rights.user
                    )

    def _limit_together(self, answered: int, size: int) -> None:
        """After large replies, fewer commands are started together. After small ones, twice as many."""
        if not answered or size > limits.SHORTCUT_REPLY_BYTES:
            self._together_max = max(answered * limits.SHORTCUT_REPLY_BYTES // (size + 1), 1)
        elif 2 * size <= limits.SHORTCUT_REPLY_BYTES:
            self._together_max = 2 * self._together_max if self._together_max < _COMMANDS_MAX else _UNLIMITED

    def _add_slow(self, count: int, seconds: float) -> None:
        """Add the known ones of the first commands to SLOWLOG."""
        session = self._session
        for words in islice(self.pending, count if session.rights.is_admitted else 0):
            if not isinstance(words, RedisError) and (command := find_command(words)[0]) is not None:
                self._statistics.add_slow(command.name, words, seconds, session.wire.address, session.name)
