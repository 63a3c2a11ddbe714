"""Reads the optional words of a command, such as `EX 10 NX`."""

from collections.abc import Sequence

from zkv.gateway.redis.protocol.numbers import INT_MAX, integer
from zkv.gateway.redis.protocol.replies import SYNTAX_ERROR, RedisError


class Options:
    """A cursor over the words that follow a command's positional arguments. Reading past them is a syntax error."""

    def __init__(self, words: Sequence[bytes]) -> None:
        self._words = words
        self._at = 0

    def __bool__(self) -> bool:
        return self._at < len(self._words)

    def word(self) -> str:
        """Consume the next word, and return it in upper case. Raises RedisError if none is left."""
        return self.value().decode("latin-1").upper()

    def value(self) -> bytes:
        """Consume the next word, and return it unchanged. Raises RedisError if none is left."""
        if self._at >= len(self._words):
            raise RedisError(SYNTAX_ERROR)
        self._at += 1
        return self._words[self._at - 1]

    def values(self, count: int) -> Sequence[bytes]:
        """Consume and return the next `count` words, or fewer if there are no more."""
        self._at += count
        return self._words[self._at - count : self._at]

    def peek(self) -> str:
        """Return the next word in upper case, without consuming it. The caller must check that one is left."""
        return self._words[self._at].decode("latin-1").upper()

    def integer(self) -> int:
        """Consume the next word, and parse it as an integer. Raises RedisError if it is missing or no integer."""
        return integer(self.value())

    def rest(self) -> Sequence[bytes]:
        """Consume and return all remaining words."""
        rest, self._at = self._words[self._at :], len(self._words)
        return rest


def expiry_ms(name: str, unit: str, value: bytes, now_ms: int) -> int:
    """Convert the `value` of the option `unit` (EX, PX, EXAT or PXAT) to a time in ms since the epoch.

    Raises RedisError, which names the command `name`, if the value is not positive or the time overflows.
    """
    number = integer(value)
    expires_ms = number * (1 if unit.startswith("P") else 1_000) + (0 if unit.endswith("AT") else now_ms)
    if number <= 0 or expires_ms > INT_MAX:
        raise RedisError(f"ERR invalid expire time in '{name}' command")
    return expires_ms
