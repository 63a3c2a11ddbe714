"""The counts of INFO, and the slow log, of one gateway."""

from collections import Counter, defaultdict, deque
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, NamedTuple

from zkv.gateway.redis.commands.flags import SECRET
from zkv.gateway.redis.commands.registry import COMMANDS
from zkv.net import machine

_ERROR: Final = ord("-")
_REJECTIONS: Final = (b"-NOAUTH ", b"-NOPERM ", b"-MOVED ", b"-ERR wrong number of arguments")
_CODES_MAX: Final = 128  # scripts can invent error codes
_CODE_BYTES_MAX: Final = 32
_WORDS_MAX: Final = 32  # of a command in the slow log, as in Redis
_WORD_BYTES_MAX: Final = 128

# The outcome of several commands of one name: (name, reply, count). The name is empty for unknown commands.
# Only an error matters in the reply, so it can be empty after a success.
Tally = tuple[str, bytes, int]


@dataclass(slots=True)
class CommandCounts:
    """The statistics of one command name. `calls` includes the `failed` calls, but not the `rejected` ones."""

    calls: int = 0
    seconds: float = 0.0
    rejected: int = 0
    failed: int = 0


class SlowCommand(NamedTuple):
    """An entry of the slow log, in the order of its reply."""

    number: int
    time_s: int
    duration_us: int
    words: list[bytes]
    address: bytes
    client_name: bytes


class Statistics:
    """The counts of a gateway since its start or the last reset.

    `slow` is the slow log, which gets each command that takes `slow_s` or longer.
    """

    def __init__(self) -> None:
        self.slow: deque[SlowCommand] = deque(maxlen=128)
        self.slower_than_us = 10_000
        self.slow_s = self.slower_than_us / 1e6
        self._slow_count = 0
        self.reset()

    def reset(self) -> None:
        """Begin all counts again. The slow log stays."""
        self.commands: defaultdict[str, CommandCounts] = defaultdict(CommandCounts)
        self.errors = Counter[str]()
        self.error_replies = self.hits = self.misses = self.connections = 0

    def set_threshold(self, microseconds: int) -> None:
        """Set the duration from which a command enters the slow log. A negative duration turns the log off."""
        self.slower_than_us, self.slow_s = microseconds, microseconds / 1e6 if microseconds >= 0 else float("inf")

    def add(self, name: str, reply: bytes, count: int, seconds: float) -> str:
        """Count `count` calls of a command that got `reply` and took `seconds` together. Returns "ok" or "error"."""
        counts = self.commands[name]
        counts.calls += count
        counts.seconds += seconds
        if reply and reply[0] == _ERROR:
            self._add_error(counts, reply, count)
            return "error"
        return "ok"

    def add_lookups(self, hits: int, misses: int) -> None:
        """Count keys that commands have found (`hits`) and not found (`misses`)."""
        self.hits += hits
        self.misses += misses

    def _add_error(self, counts: CommandCounts, reply: bytes, count: int) -> None:
        if reply.startswith(_REJECTIONS):
            counts.calls -= count
            counts.rejected += count
        else:
            counts.failed += count
        self.error_replies += count
        word = reply[1 : _CODE_BYTES_MAX + 1].partition(b" ")[0].partition(b"\r")[0]
        code = word.decode() if word.replace(b"_", b"").isalnum() else "ERR"
        if code in self.errors or len(self.errors) < _CODES_MAX:
            self.errors[code] += count

    def add_slow(self, name: str, words: Sequence[bytes], seconds: float, address: str, client_name: bytes) -> None:
        """Add a command to the front of the slow log. Long arguments are shortened, and possible passwords hidden."""
        kept = words if len(words) <= _WORDS_MAX else words[: _WORDS_MAX - 1]
        shown = [_shortened(word) for word in kept]
        if COMMANDS[name].flags & SECRET:
            named = 1 + name.count("|")
            shown[named:] = [b"(redacted)"] * (len(shown) - named)
        if len(kept) < len(words):
            shown.append(b"... (%d more arguments)" % (len(words) - len(kept)))
        times = int(machine.wall_s()), int(seconds * 1e6)
        self.slow.appendleft(SlowCommand(self._slow_count, *times, shown, address.encode(), client_name))
        self._slow_count += 1


def _shortened(word: bytes) -> bytes:
    more = len(word) - _WORD_BYTES_MAX
    return bytes(word[:_WORD_BYTES_MAX]) + (b"... (%d more bytes)" % more if more > 0 else b"")
