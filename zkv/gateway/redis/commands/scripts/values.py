"""Converts the replies of commands to values of Lua, and the results of scripts to replies."""

from collections.abc import Iterator
from typing import Any

from zkv.gateway.redis.commands.scripts.messages import DEPTH_MAX, ITEM_BYTES, Returned
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.replies import Members, NullArray, Pairs, RedisError, Reply, format_float


class TooLargeForLua(Exception):
    """A reply is above SCRIPT_MESSAGE_BYTES_MAX."""


class LuaValues:
    """Converts one reply to a value of Lua, by the `version` of the protocol that the script has chosen."""

    def __init__(self, version: int) -> None:
        self._is_new = version == 3
        self._left = limits.SCRIPT_MESSAGE_BYTES_MAX

    def value(self, reply: Any) -> Any:
        """Convert a reply to the Python form of its Lua value. Raises TooLargeForLua above the limit of a message."""
        self._left -= ITEM_BYTES + (len(reply) if type(reply) is bytes else 0)
        if self._left < 0:
            raise TooLargeForLua
        if isinstance(reply, (bytes, int)):
            return reply
        match reply:
            case None | NullArray():
                return None if self._is_new else False
            case float():
                return {b"double": reply} if self._is_new else format_float(reply)
            case str():
                return {b"ok": reply.encode()}
            case RedisError():
                return {b"err": str(reply).encode(errors="replace")}
            case Members() if self._is_new:
                return {b"set": dict.fromkeys(map(self.value, reply), True)}
            case dict() if self._is_new:
                return {b"map": {self.value(key): self.value(one) for key, one in reply.items()}}
            case dict():
                return [self.value(one) for pair in reply.items() for one in pair]
            case Pairs():
                return [self.value(one) for pair in reply for one in pair]
        return [self.value(one) for one in reply]


def reply_of(result: Returned) -> tuple[Reply, int]:
    """Convert the result of a script to a reply and its size. Raises ValueError if it is malformed or too long."""
    size = ITEM_BYTES * len(result.values)
    if size > limits.SCRIPT_MESSAGE_BYTES_MAX:
        raise ValueError("too many items")
    try:
        reply = _reply(zip(result.kinds.decode(), result.values, strict=True), 0)
    except (StopIteration, TypeError) as error:
        raise ValueError("damaged items") from error
    return reply, size + sum([len(one) for one in result.values if type(one) is bytes])


def _reply(items: Iterator[tuple[str, bytes | int | float]], depth: int) -> Reply:
    match next(items):
        case "$", bytes(text):
            return text
        case ":", int(number) | float(number):
            return int(number) if -(2**63) <= number < 2**63 else -(2**63)  # as Redis on x86, also for nan
        case "#", int(number):
            return bool(number)
        case "_", _:
            return None
        case ",", int(number) | float(number):
            return float(number)
        case "+", bytes(text):
            return one_line(text)
        case "-", bytes(text):
            return RedisError(one_line(text))
        case "*" | "~" | "%" as kind, int(count) if depth <= DEPTH_MAX:
            parts = [_reply(items, depth + 1) for _ in range(count)]
            if kind == "%":
                return dict(zip(parts[::2], parts[1::2], strict=True))
            return Members(parts) if kind == "~" else parts
    raise ValueError("a damaged item")


def one_line(text: bytes) -> str:
    """Decode the text of a status or an error. Line ends become spaces, because they would begin another reply."""
    return text.replace(b"\r", b" ").replace(b"\n", b" ").decode(errors="replace")
