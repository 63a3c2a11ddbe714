"""Glob patterns as Redis has them: `*`, `?`, `[a-c]`, `[^a]` and a backslash before a literal character.

The stars divide a pattern into parts of fixed lengths. Each part between two stars takes the first place at which it
fits, which leaves the most room for the others. So a match never goes back.
"""

import re
from collections.abc import Iterable, Sequence
from functools import lru_cache
from itertools import groupby
from typing import Final, cast

from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import above_limit

_LITERALS: Final = re.compile(rb"\\.|[^*?\[\\]+|\\", re.DOTALL)
_CACHED: Final = 128

Piece = bytes | str  # literal bytes, or a regular expression for one byte


class _Part:
    """The piece of a pattern between two stars.

    It matches `length` bytes: by `regex`, or without one exactly `text`.
    """

    def __init__(self, pieces: Sequence[Piece]) -> None:
        literals = [piece for piece in pieces if isinstance(piece, bytes)]
        self.text = b"".join(literals)
        self.prefix = b"".join(literals[: next((at for at, one in enumerate(pieces) if isinstance(one, str)), None)])
        runs = [b"".join(cast(Iterable[bytes], run)) for kind, run in groupby(pieces, type) if kind is bytes]
        self.longest_literal = max(runs, key=len, default=b"")
        self.length = len(self.text) + len(pieces) - len(literals)
        self.regex: re.Pattern[bytes] | None = None
        if self.length > len(self.text):
            source = [re.escape(piece) if isinstance(piece, bytes) else piece.encode() for piece in pieces]
            self.regex = re.compile(b"".join(source), re.DOTALL)

    def is_at(self, name: bytes, at: int) -> bool:
        return name.startswith(self.text, at) if self.regex is None else self.regex.match(name, at) is not None

    def find(self, name: bytes, start: int, end: int) -> int:
        if self.regex is None:
            return name.find(self.text, start, end)
        found = self.regex.search(name, start, end)
        return -1 if found is None else found.start()


class Glob:
    """A compiled pattern.

    All names that it matches begin with `prefix`, and with `is_literal` it matches only the prefix itself. They also
    contain `longest_literal`. `cost` estimates the worst time of a match, in multiples of a simple test of a prefix.
    """

    def __init__(self, parts: Sequence[_Part]) -> None:
        self._first, self._middle = parts[0], parts[1:-1]
        self._last = parts[-1] if len(parts) > 1 else None
        self.prefix, self.is_literal = parts[0].prefix, len(parts) == 1 and parts[0].regex is None
        self.longest_literal = max([part.longest_literal for part in parts], key=len)
        self._length = sum([part.length for part in parts])
        self._is_prefix = len(parts) == 2 and self._length == len(self.prefix)
        widest = max([part.length for part in self._middle if part.regex is not None], default=0)
        if widest > limits.PATTERN_PART_BYTES_MAX:
            raise above_limit("a part with wildcards between two stars of the pattern", limits.PATTERN_PART_BYTES_MAX)
        ends = sum([1 + part.length // 64 for part in (parts[0], parts[-1]) if part.regex is not None])
        self.cost = 1 + ends + (6 + len(self._middle) + 4 * widest if self._middle else 0)

    def fullmatch(self, name: bytes) -> bool:
        """Whether the pattern fits the whole name."""
        if self._is_prefix:  # the usual case, for speed
            return name.startswith(self.prefix)
        if len(name) < self._length or not self._first.is_at(name, 0):
            return False
        if self._last is None:
            return len(name) == self._length
        at, end = self._first.length, len(name) - self._last.length
        for part in self._middle:
            at = part.find(name, at, end)
            if at < 0:
                return False
            at += part.length
        return self._last.is_at(name, end)


@lru_cache(maxsize=_CACHED)
def compile_glob(pattern: bytes) -> Glob:
    """Compile a pattern. Raises RedisError if it exceeds a limit."""
    if len(pattern) > limits.PATTERN_BYTES_MAX:
        raise above_limit("the pattern", limits.PATTERN_BYTES_MAX)
    parts: list[list[Piece]] = [[]]
    at = wildcards = 0
    while at < len(pattern):
        if literal := _LITERALS.match(pattern, at):
            parts[-1].append(literal[0].removeprefix(b"\\") or b"\\")
            at = literal.end()
            continue
        one, at, wildcards = pattern[at : at + 1], at + 1, wildcards + 1
        if wildcards > limits.PATTERN_WILDCARDS_MAX:
            raise above_limit("the pattern", limits.PATTERN_WILDCARDS_MAX, "wildcards")
        if one != b"*":
            text, at = _character_class(pattern, at) if one == b"[" else (".", at)
            parts[-1].append(text)
        elif parts[-1] or len(parts) == 1:
            parts.append([])
    return Glob([_Part(pieces) for pieces in parts])


def _character_class(pattern: bytes, at: int) -> tuple[str, int]:
    """Convert the class whose `[` is just before `at` to a regular expression. Also return the position after it.

    Without a `]`, the class ends with the pattern.
    """
    negation = pattern[at : at + 1] == b"^"
    at += negation
    members = bytearray(256)  # 1 for each byte of the class
    while at < len(pattern) and pattern[at : at + 1] != b"]":
        at += pattern[at : at + 1] == b"\\" and at + 1 < len(pattern)
        first = last = pattern[at]
        at += 1
        if pattern[at : at + 1] == b"-" and at + 1 < len(pattern) and pattern[at + 1 : at + 2] != b"]":
            first, last = sorted((first, pattern[at + 1]))
            at += 2
        members[first : last + 1] = b"\1" * (last + 1 - first)
    ranges = "".join([f"\\x{run.start():02x}-\\x{run.end() - 1:02x}" for run in re.finditer(b"\1+", members)])
    if not ranges:
        return ("." if negation else "(?!)"), at + 1
    return f"[{'^' if negation else ''}{ranges}]", at + 1
