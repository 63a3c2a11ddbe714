"""Decides which keys a text in the console's search field finds: a prefix, or a glob pattern as in Redis."""

import re
from os.path import commonprefix
from typing import Final

from zkv.errors import InvalidRequest
from zkv.gateway.dashboard.texts import ESCAPES, bytes_of
from zkv.gateway.redis.protocol.patterns import Glob, compile_glob
from zkv.gateway.redis.protocol.replies import RedisError
from zkv.limits import SCAN_PAGE_ROWS_MAX

_WILDCARD: Final = re.compile(r"[*?\[]")
_SPECIAL: Final = re.compile(rb"[*?\[\]\\]")
_CLASS_OR_ESCAPED: Final = re.compile(rb"\\.|(\[\^?)((?:\\.|[^\]])*)", re.DOTALL)
_CLASS_MEMBER: Final = re.compile(rb"(\\x[0-9a-fA-F]{2}|\\?.)(?:-(\\x[0-9a-fA-F]{2}|.))?", re.DOTALL)
_ALL_ESCAPED: Final = b"".join([b"\\%c" % byte for byte in range(256)])
_COST_PER_READ: Final = 16_000  # in units of `Glob.cost`; other clients wait while the rows of one read are matched


class KeySearch:
    r"""A search for keys, or for the fields or members of one Redis key.

    Each text finds the keys that begin with it, so a key is always found by its own name, whatever characters it has.
    A text with `*`, `?` or `[` also finds the keys that it matches as a glob pattern. In a pattern, `\xNN` and `\*` are
    ordinary bytes. If all of its wildcards are escaped, the pattern counts as a prefix too.

    `literal`: the bytes of the text, without a meaning for wildcards.
    `prefix`: the bytes with which all keys that the search finds begin. A scan needs to read only these keys.
    `rows_per_read`: how many keys the caller should read and match at a time.

    The constructor raises InvalidRequest if the pattern exceeds the limits of the Redis gateway.
    """

    def __init__(self, text: str) -> None:
        self.literal = bytes_of(text)
        self.prefix = self.literal
        self.rows_per_read = SCAN_PAGE_ROWS_MAX
        self._glob = _glob_of(text) if _WILDCARD.search(text) else None
        if self._glob is not None:
            self.prefix = commonprefix([self.literal, self._glob.prefix]) or b""  # noqa: RUF071  keys, not paths
            self.rows_per_read = min(self.rows_per_read, _COST_PER_READ // self._glob.cost)

    @property
    def is_pattern(self) -> bool:
        """Whether a key that begins with `prefix` can still fail to match."""
        return self._glob is not None

    def matches(self, key: bytes) -> bool:
        """Whether the key begins with the text of the search, or matches that text as a glob pattern."""
        glob = self._glob
        if key.startswith(self.literal):
            return True
        if glob is None:
            return False
        return key.startswith(glob.prefix) if glob.is_literal else glob.fullmatch(key)


def without_wildcards(data: bytes) -> bytes:
    """Return the glob pattern that matches exactly these bytes."""
    return _SPECIAL.sub(rb"\\\g<0>", data)


def _glob_of(text: str) -> Glob:
    pattern = _CLASS_OR_ESCAPED.sub(_spelled_class, text.encode())
    pattern = ESCAPES.sub(lambda found: without_wildcards(bytes_of(found[0].decode())), pattern)
    try:
        return compile_glob(pattern)
    except RedisError as error:
        raise InvalidRequest(str(error).removeprefix("ERR "), advice="use a shorter pattern") from error


def _spelled_class(found: re.Match[bytes]) -> bytes:
    r"""Replace each `\xNN` in a class such as `[a-c]`, where `-` and `^` have a meaning too."""
    return found[0] if found[1] is None else found[1] + _CLASS_MEMBER.sub(_spelled_member, found[2])


def _spelled_member(found: re.Match[bytes]) -> bytes:
    r"""List the bytes of a member or range of a class that has `\xNN`. Redis has no escape for the end of a range."""
    if not ESCAPES.search(found[0]):
        return found[0]
    ends = [int(end[2:], 16) if ESCAPES.match(end) else end[-1] for end in found.groups() if end]
    return _ALL_ESCAPED[2 * min(ends) : 2 * max(ends) + 2]
