"""Replies of commands, and their encoding in versions 2 and 3 of the protocol.

A command returns ordinary Python values. int, bytes, None, list, dict and float have their obvious types. A str is a
simple string such as OK. The classes below are the other types.
"""

from collections.abc import Iterable, Sequence
from itertools import chain
from typing import Final

from zkv.documents.meter import each, tick
from zkv.gateway.redis.protocol import limits

Reply = object


class RedisError(Exception):
    """An error reply. Its text begins with a code, such as ERR, that clients match on."""


class Abandoned(Exception):
    """A command cannot go on, so the execution writes nothing. The text is the error reply."""


class Members(list[Reply]):
    """A set in version 3, an array in version 2."""


class Pairs(list[tuple[Reply, Reply]]):
    """Members with scores: pairs in version 3, a flat array in version 2."""


class Push(list[Reply]):
    """A message of a subscription: a push in version 3, an array in version 2."""

    _encoded: tuple[int, bytes] = (0, b"")

    def encoded(self, version: int) -> bytes:
        """Return the bytes of the message. They are cached, because many subscribers get the same ones."""
        if self._encoded[0] != version:
            self._encoded = version, encode(self, version)
        return self._encoded[1]


class EventPush(Push):
    """The message of a keyspace event. `database` and `key` decide which subscribers may get it."""

    database: int
    key: bytes


class NullArray:
    """The null reply of a command that otherwise returns an array. Only version 2 tells it from a null string."""


class Verbatim(str):
    """Text for people, such as that of INFO."""


NULL_ARRAY: Final = NullArray()
OK: Final = "OK"
WRONG_TYPE: Final = "WRONGTYPE Operation against a key holding the wrong kind of value"
SYNTAX_ERROR: Final = "ERR syntax error"
ELEMENT_BYTES: Final = 16  # of an element of a reply, besides its text
_KNOWN_BYTES: Final = 1_024
_FEW_ELEMENTS: Final = 1_000


def above_limit(what: str, limit: int, unit: str = "bytes") -> RedisError:
    """Return, without raising it, the error that says that `what` is larger than zkv's maximum `limit`."""
    return RedisError(f"ERR {what} is larger than {limit} {unit}, the maximum of zkv")


def reply_bytes(reply: Reply, room: int, known: dict[int, int] | None = None) -> int:
    """Estimate the size of the encoded reply. It stops counting above `room`.

    A reply can repeat one value many times. So `known` keeps the sizes of large parts by their identity.
    """
    if isinstance(reply, bytes):
        return len(reply) + ELEMENT_BYTES
    if not isinstance(reply, (list, tuple, dict)):
        return ELEMENT_BYTES + (len(str(reply)) if isinstance(reply, (str, RedisError)) else 0)
    known = {} if known is None else known
    if id(reply) in known:
        return known[id(reply)]
    size = ELEMENT_BYTES
    for one in chain(reply, reply.values()) if isinstance(reply, dict) else _each(reply):
        size += len(one) + ELEMENT_BYTES if type(one) is bytes else reply_bytes(one, room - size, known)
        if size > room:
            break
    if size > _KNOWN_BYTES:
        known[id(reply)] = size
    return size


def _each(replies: Sequence[Reply]) -> Iterable[Reply]:
    return each(replies) if len(replies) > _FEW_ELEMENTS else replies


def limited(reply: Reply) -> Reply:
    """Return the reply unchanged. Raises RedisError if its estimated size exceeds REPLY_BYTES_MAX."""
    if reply_bytes(reply, limits.REPLY_BYTES_MAX) > limits.REPLY_BYTES_MAX:
        raise above_limit("the reply", limits.REPLY_BYTES_MAX)
    return reply


def encode(reply: Reply, version: int) -> bytes:
    """Return the bytes of a reply in `version` 2 or 3 of the Redis protocol."""
    parts: list[bytes] = []
    _add(reply, version, parts)
    return b"".join(parts)


def bulk(value: bytes) -> bytes:
    """Return the bytes of a bulk string."""
    return b"$%d\r\n%b\r\n" % (len(value), value)


def format_float(number: float) -> bytes:
    """Return the shortest text of a number, as Redis writes scores: 3, 0.1, 1e+21, inf."""
    if number == int(number) if abs(number) < 1e21 else False:
        return b"%d" % int(number) if number or str(number)[0] != "-" else b"-0"
    return repr(number).encode()


def _add(reply: Reply, version: int, parts: list[bytes]) -> None:
    match reply:
        case None:
            parts.append(b"_\r\n" if version == 3 else b"$-1\r\n")
        case bytes():
            parts.append(b"$%d\r\n%b\r\n" % (len(reply), reply))
        case bool():
            parts.append((b"#t\r\n" if reply else b"#f\r\n") if version == 3 else b":%d\r\n" % reply)
        case int():
            parts.append(b":%d\r\n" % reply)
        case Verbatim():
            text = reply.encode()
            parts.append(b"=%d\r\ntxt:%b\r\n" % (len(text) + 4, text) if version == 3 else bulk(text))
        case str():
            parts.append(b"+%b\r\n" % _line(reply))
        case float():
            text = format_float(reply)
            parts.append(b",%b\r\n" % text if version == 3 else bulk(text))
        case RedisError():
            parts.append(b"-%b\r\n" % _line(str(reply)))
        case NullArray():
            parts.append(b"_\r\n" if version == 3 else b"*-1\r\n")
        case dict():
            _add_all(b"%", len(reply), _flat(reply.items()), version, parts)
        case Pairs() if version == 2:
            _add_all(b"*", 2 * len(reply), _flat(reply), version, parts)
        case Members():
            _add_all(b"~", len(reply), reply, version, parts)
        case Push():
            _add_all(b">", len(reply), reply, version, parts)
        case list() | tuple():
            _add_all(b"*", len(reply), reply, version, parts)
        case _:
            raise TypeError(f"no reply of type {type(reply).__name__}")


def _line(text: str) -> bytes:
    """Encode a status or an error. Line ends become spaces, because they would begin another reply."""
    return text.replace("\r", " ").replace("\n", " ").encode(errors="replace")


def _flat(pairs: Iterable[tuple[Reply, Reply]]) -> list[Reply]:
    return [one for pair in pairs for one in pair]


def _add_all(kind: bytes, count: int, replies: Sequence[Reply], version: int, parts: list[bytes]) -> None:
    if version == 2:
        kind, count = b"*", 2 * count if kind == b"%" else count
    parts.append(b"%b%d\r\n" % (kind, count))
    if len(replies) <= _FEW_ELEMENTS:
        _add_each(replies, version, parts)
        return
    for start in range(0, len(replies), _FEW_ELEMENTS):
        tick()
        some: list[bytes] = []
        _add_each(replies[start : start + _FEW_ELEMENTS], version, some)
        parts.append(b"".join(some))


def _add_each(replies: Sequence[Reply], version: int, parts: list[bytes]) -> None:
    for reply in replies:
        if type(reply) is bytes:  # the usual element, without a call
            parts.append(b"$%d\r\n%b\r\n" % (len(reply), reply))
        else:
            _add(reply, version, parts)
