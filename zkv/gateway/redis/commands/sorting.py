"""SORT and SORT_RO."""

from collections.abc import Callable, Sequence
from typing import Any

from zkv.documents.meter import each, ordered
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.registry import Context, command, first_key
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.commands.work_limits import check_passes
from zkv.gateway.redis.model.collections import Collection, HashValue, ListValue, SetValue, SortedSet, new
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import SYNTAX_ERROR, WRONG_TYPE, RedisError, Reply

_NOT_SCORE = "ERR One or more scores can't be converted into double"


def _sort_keys(words: Sequence[bytes]) -> Sequence[bytes]:
    stores = [words[place + 1] for place, word in enumerate(words[:-1]) if place and word.upper() == b"STORE"]
    return [*words[:1], *stores[-1:]]


@command("sort", -2, _sort_keys, "Sort a collection, and return or store the result", right=WRITE)
def sort(c: Context, key: bytes, *words: bytes) -> Reply:
    """SORT key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA] [STORE target]"""
    return _sort(c, key, words, may_store=True)


@command("sort_ro", -2, first_key, "Sort a collection and return the result", right=READ)
def sort_ro(c: Context, key: bytes, *words: bytes) -> Reply:
    """SORT_RO key [BY pattern] [LIMIT offset count] [GET pattern ...] [ASC | DESC] [ALPHA]"""
    return _sort(c, key, words, may_store=False)


def _sort(c: Context, key: bytes, words: Sequence[bytes], *, may_store: bool) -> Reply:
    options, by, target = Options(words), None, None
    offset, count = 0, -1
    gets: list[bytes] = []
    flags: set[str] = set()
    while options:
        word = options.word()
        if word == "BY":
            by = options.value()
        elif word == "LIMIT":
            offset, count = max(options.integer(), 0), options.integer()
        elif word == "GET":
            gets.append(options.value())
        elif word == "STORE" and may_store:
            target = options.value()
        elif word in ("ASC", "DESC", "ALPHA"):
            flags = flags - {"DESC"} if word == "ASC" else flags | {word}
        else:
            raise RedisError(SYNTAX_ERROR)
    elements = _elements(c, key)
    check_passes(min(len(elements), count if count >= 0 else len(elements)) * len(gets), len(elements))
    if by is None or b"*" in by:
        elements = _sorted(c, elements, by, is_alpha="ALPHA" in flags, is_descending="DESC" in flags)
    elif "DESC" in flags:
        elements.reverse()
    elements = elements[offset : offset + count if count >= 0 else None]
    look_ups = [_look_up(c, pattern) for pattern in gets or (b"#",)]
    found = [look_up(element) for element in each(elements) for look_up in each(look_ups)]
    if target is None:
        return list(found)
    if found:
        c.set(target, new(ListValue, [one or b"" for one in found]))
    else:
        c.delete(target)
    return len(found)


def _elements(c: Context, key: bytes) -> list[bytes]:
    value = c.find(key)
    if value is None:
        return []
    if isinstance(value, ListValue):
        return [one if type(one) is bytes else c.content(one) for one in value.elements]
    if isinstance(value, SetValue):
        return list(value)
    if isinstance(value, SortedSet):
        return [member for _, member in value.by_score]
    raise RedisError(WRONG_TYPE)


def _sorted(
    c: Context, elements: Sequence[bytes], by: bytes | None, *, is_alpha: bool, is_descending: bool
) -> list[bytes]:
    weights = list(map(_look_up(c, by or b"#"), each(elements)))
    order: list[tuple[Any, bytes]] = []
    scores = {} if is_alpha else {one: n.number(one or b"0", _NOT_SCORE) for one in each(dict.fromkeys(weights))}
    for weight, element in zip(weights, each(elements), strict=True):
        order.append(((weight is not None, weight or b"") if is_alpha else scores[weight], element))
    return [element for _, element in ordered(order, reverse=is_descending)]


def _look_up(c: Context, pattern: bytes) -> Callable[[bytes], bytes | None]:
    """Return a function that reads the value that a BY or GET pattern names for an element, or None.

    `#` is the element, `user:*` a string, `user:*->name` a field of a hash. The element replaces the star.
    """
    before, star, after = pattern.partition(b"*")
    end, _, field = after.partition(b"->")

    def look_up(element: bytes) -> bytes | None:
        if not star:
            return element if pattern == b"#" else None
        value = c.find(before + element + (end if field else after))
        if field:
            value = value.get(field) if isinstance(value, HashValue) else None
        return None if value is None or isinstance(value, Collection) else c.content(value)

    return look_up
