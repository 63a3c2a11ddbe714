"""For each type of Redis collection, the commands that list, read, set and delete its elements.

The console treats each element as a name with a value. These are the field and value of a hash, the index and value of
a list, the member and score of a sorted set, and the id and fields of a stream entry. The member of a set is both.
"""

from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from zkv.errors import InvalidRequest
from zkv.gateway.dashboard.key_search import KeySearch, without_wildcards
from zkv.gateway.dashboard.redis_commands import Command, RedisCommands
from zkv.gateway.dashboard.sources import SearchTime
from zkv.gateway.http import arguments as a
from zkv.gateway.http import limits
from zkv.net import machine

Element = tuple[bytes, bytes]
Page = tuple[list[Element], str | None]
_SEARCHED_ELEMENTS: Final = 500  # by one command


class CollectionType(NamedTuple):
    """How the console handles one type of collection.

    `length` is the command that counts the elements. `page` gets the key, the search and the cursor. The other
    functions get the key, the name of an element and, if they write one, its value. `read` returns None for a missing
    element. `add` writes a missing element, and `replace` an existing one.
    """

    length: str
    page: Callable[[RedisCommands, bytes, KeySearch, str | None], Awaitable[Page]]
    read: Callable[[RedisCommands, bytes, bytes], Awaitable[bytes | None]]
    add: Callable[[bytes, bytes, bytes], list[Command]]
    replace: Callable[[bytes, bytes, bytes], list[Command]]
    delete: Callable[[bytes, bytes], list[Command]]


async def _scanned(redis: RedisCommands, command: str, key: bytes, search: KeySearch, cursor: str | None) -> Page:
    """Run `command`, such as HSCAN, from `cursor` on, and return the elements that the search finds.

    It stops when a page is full or the request's time is over. The returned cursor is None at the end of the key.
    """
    pattern, time = without_wildcards(search.prefix) + b"*", SearchTime()
    count = min(_SEARCHED_ELEMENTS, search.rows_per_read) if search.literal else limits.CONSOLE_PAGE_ITEMS
    found: list[Element] = []
    while True:
        following, words = await redis(command, key, cursor or 0, "MATCH", pattern, "COUNT", count)
        scanned = zip(words, words, strict=True) if command == "SSCAN" else _pairs(words)
        found += [(name, value) for name, value in scanned if search.matches(name)]
        cursor = None if following == b"0" else following.decode()
        if cursor is None or len(found) >= limits.CONSOLE_PAGE_ITEMS or time.is_over:
            return found, cursor


def _pairs(words: list[bytes]) -> list[Element]:
    return list(zip(words[::2], words[1::2], strict=True))


async def _list_page(redis: RedisCommands, key: bytes, search: KeySearch, cursor: str | None) -> Page:
    """Read a page of a list from the index in `cursor`, or else from the index in the search text, or from 0."""
    start = a.number(cursor or search.literal.decode("latin-1") or None, "the index") or 0
    values = await redis("LRANGE", key, start, start + limits.CONSOLE_PAGE_ITEMS)
    return _cut([(b"%d" % index, value) for index, value in enumerate(values, start)], str(start + len(values) - 1))


async def _sorted_page(redis: RedisCommands, key: bytes, search: KeySearch, cursor: str | None) -> Page:
    """Read a page of a sorted set. Without a search, the members are in the order of their scores."""
    if search.literal:
        return await _scanned(redis, "ZSCAN", key, search, cursor)
    start = a.number(cursor, "the cursor") or 0
    found = _pairs(await redis("ZRANGE", key, start, start + limits.CONSOLE_PAGE_ITEMS, "WITHSCORES"))
    return _cut(found, str(start + len(found) - 1))


async def _stream_page(redis: RedisCommands, key: bytes, search: KeySearch, cursor: str | None) -> Page:
    """Read a page of a stream from the id in `cursor`, or else from the id in the search text, or from its start."""
    entries = await redis("XRANGE", key, cursor or search.literal or "-", "+", "COUNT", limits.CONSOLE_PAGE_ITEMS + 1)
    return _cut([(name, _fields(words)) for name, words in entries], entries[-1][0].decode() if entries else "")


def _cut(found: list[Element], last: str) -> Page:
    """Return the elements of one page, and the cursor of the next page or None if there is no further element.

    Callers read one element more than fits. If it exists, it is left out, and its cursor `last` begins the next page.
    """
    return (found[:-1], last) if len(found) > limits.CONSOLE_PAGE_ITEMS else (found, None)


def _fields(words: list[bytes]) -> bytes:
    return b"\n".join([b"%b: %b" % pair for pair in _pairs(words)])


def _reader(command: str) -> Callable[[RedisCommands, bytes, bytes], Awaitable[Any]]:
    return lambda redis, key, name: redis(command, key, name)


async def _list_element(redis: RedisCommands, key: bytes, index: bytes) -> Any:
    return await redis("LINDEX", key, index) if index else None


async def _member(redis: RedisCommands, key: bytes, member: bytes) -> bytes | None:
    return member if await redis("SISMEMBER", key, member) else None


async def _entry(redis: RedisCommands, key: bytes, name: bytes) -> bytes | None:
    entries = await redis("XRANGE", key, name, name, "COUNT", 1) if name else []
    return _fields(entries[0][1]) if entries else None


def _set_field(key: bytes, field: bytes, value: bytes) -> list[Command]:
    return [("HSETEX", key, "KEEPTTL", "FIELDS", 1, field, value)]


def _set_score(key: bytes, member: bytes, score: bytes) -> list[Command]:
    return [("ZADD", key, score.strip(), member)]


def _replace_member(key: bytes, member: bytes, new: bytes) -> list[Command]:
    """Return the commands that replace a member of a set by `new`.

    They add the new member first, so that the set is never empty and keeps its TTL.
    """
    return [("SADD", key, new), *([("SREM", key, member)] if new != member else [])]


def _delete_index(key: bytes, index: bytes) -> list[Command]:
    """Return the commands that delete the element at an index of a list.

    Redis deletes from a list only by value. So they replace the element with a unique value, and delete that.
    """
    mark = b"deleted-" + machine.token_bytes(16).hex().encode()
    return [("LSET", key, index, mark), ("LREM", key, 1, mark)]


def _add_entry(key: bytes, name: bytes, fields: bytes) -> list[Command]:
    lines = [line.partition(b": ") for line in fields.split(b"\n") if line]
    if not lines or not all(colon for _, colon, _ in lines):
        raise InvalidRequest("an entry has a line `field: value` for each field")
    return [("XADD", key, name or "*", *[word for field, _, value in lines for word in (field, value)])]


def _replace_entry(key: bytes, name: bytes, fields: bytes) -> list[Command]:
    raise InvalidRequest("an entry of a stream cannot be changed", advice="add another one")


TYPES: Final = {
    "hash": CollectionType(
        "HLEN",
        lambda redis, key, search, cursor: _scanned(redis, "HSCAN", key, search, cursor),
        _reader("HGET"),
        _set_field,
        _set_field,
        lambda key, field: [("HDEL", key, field)],
    ),
    "list": CollectionType(
        "LLEN",
        _list_page,
        _list_element,
        lambda key, index, value: [("RPUSH", key, value)],
        lambda key, index, value: [("LSET", key, index, value)],
        _delete_index,
    ),
    "set": CollectionType(
        "SCARD",
        lambda redis, key, search, cursor: _scanned(redis, "SSCAN", key, search, cursor),
        _member,
        lambda key, member, value: [("SADD", key, value)],
        _replace_member,
        lambda key, member: [("SREM", key, member)],
    ),
    "zset": CollectionType(
        "ZCARD", _sorted_page, _reader("ZSCORE"), _set_score, _set_score, lambda key, member: [("ZREM", key, member)]
    ),
    "stream": CollectionType(
        "XLEN", _stream_page, _entry, _add_entry, _replace_entry, lambda key, name: [("XDEL", key, name)]
    ),
}
