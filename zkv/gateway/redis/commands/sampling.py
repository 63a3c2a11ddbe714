"""Random members of a collection, and the pages of HSCAN, SSCAN and ZSCAN."""

from collections.abc import Callable, Sequence
from typing import TypeVar

from zkv.documents.meter import each
from zkv.gateway.redis import limits
from zkv.gateway.redis import numbers as n
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.patterns import compile_glob
from zkv.gateway.redis.replies import SYNTAX_ERROR, RedisError, Reply, above_limit

T = TypeVar("T")


def sample(items: Sequence[T], count: int, random: Callable[[], float]) -> list[T]:
    """Return `count` different items, or as many as there are. If it is negative, items can repeat."""
    if not items:
        return []
    if count < 0:
        if count == n.INT_MIN:
            raise RedisError("ERR value is out of range")
        if -count > limits.RANDOM_MEMBERS_MAX:
            raise above_limit("the count", limits.RANDOM_MEMBERS_MAX, "repeating members")
        return [items[int(random() * len(items))] for _ in each(range(-count))]
    rest = list(items)
    for place in each(range(min(count, len(rest)))):
        other = place + int(random() * (len(rest) - place))
        rest[place], rest[other] = rest[other], rest[place]
    return rest[:count]


def scan_page(
    items: Sequence[T],
    cursor: bytes,
    words: Sequence[bytes],
    name: Callable[[T], bytes],
    shown: Callable[[T], Sequence[Reply]],
) -> Reply:
    """Return all matching items with the cursor 0: the reply of a SCAN command can have more than COUNT items."""
    n.unsigned(cursor, "ERR invalid cursor")
    options, pattern = Options(words), compile_glob(b"*")
    while options:
        word = options.word()
        if word == "MATCH":
            pattern = compile_glob(options.value())
        elif word != "COUNT" or n.integer(options.value()) < 1:
            raise RedisError(SYNTAX_ERROR)
    return [b"0", [one for item in each(items) if pattern.fullmatch(name(item)) for one in shown(item)]]
