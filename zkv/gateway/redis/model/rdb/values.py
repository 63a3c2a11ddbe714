"""Reads and writes the values of keys in RDB.

It reads all encodings up to Redis 8.8 and Valkey 9. It writes the simple ones, without compression.
"""

import struct
from collections.abc import Callable, Iterator
from math import inf, isnan, nan
from operator import itemgetter
from typing import Any, Final

from zkv.documents.meter import each, ordered, tick
from zkv.gateway.redis.model.collections import Collection, HashValue, ListValue, SetValue, SortedSet, StreamValue
from zkv.gateway.redis.model.rdb import streams
from zkv.gateway.redis.model.rdb.contents import Content, Items, has_field_ttls
from zkv.gateway.redis.model.rdb.packs import read_intset, read_listpack, read_ziplist, read_zipmap
from zkv.gateway.redis.model.rdb.strings import Damaged, Reader, Unsupported, encode_length, encode_string

PLAIN_VERSION: Final = 6  # of the payloads that need no later one, so that each Redis takes them
VERSION: Final = 11  # of streams, and of the files that need no later one, so that Redis 7.2 and Valkey load them
FIELD_TTL_VERSION: Final = 12  # of Redis 7.4
BORDER_VERSION: Final = 14  # of Redis 8.8. Earlier servers refuse it, and so never meet a listpack that aborts them.
VALKEY_VERSION: Final = 80  # of Valkey 9, which gives some numbers of Redis another meaning
READ_VERSIONS: Final = (*range(1, 15), VALKEY_VERSION)
FUNCTION: Final = 245
_STRING, _TEXT_SCORES, _SORTED_SET, _MODULE, _ZIPLISTS, _LISTPACKS, _ARRAY = 0, 3, 5, 7, 14, 18, 28
_WRITTEN: Final = {ListValue: 1, SetValue: 2, HashValue: 4, SortedSet: _SORTED_SET, StreamValue: 21}
_PLAIN: Final[dict[int, type[Collection]]] = {1: ListValue, 2: SetValue, 4: HashValue}
_PACKED: Final[dict[int, tuple[type[Collection], Callable[[bytes], list[bytes]]]]] = {
    9: (HashValue, read_zipmap),
    10: (ListValue, read_ziplist),
    11: (SetValue, read_intset),
    12: (SortedSet, read_ziplist),
    13: (HashValue, read_ziplist),
    16: (HashValue, read_listpack),
    17: (SortedSet, read_listpack),
    20: (SetValue, read_listpack),
}
STREAMS: Final = {15: 1, 19: streams.COUNTERS, 21: streams.ACTIVITY, 26: streams.PRODUCERS, 27: streams.RELEASED}
_EXPIRING_HASHES: Final = range(22, 26)
_EXPIRING_HASH: Final = 24  # the one that zkv writes
_FIELD_MS_MAX: Final = 2**48 - 1  # Redis loads no later expiry time, but Valkey can have one
_MODULE_LETTERS: Final = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
_SCORE: Final = struct.Struct("<d")
_OLD_HYPERLOGLOG, _HYPERLOGLOG_BYTES = b"HYLL" + bytes(12), 12_304


def read_value(reader: Reader, code: int, version: int) -> Content | None:
    """Read a value whose type has this code. Raises Damaged, Unsupported and TooMuch.

    Returns None for a list, hash, set or sorted set without items.
    """
    if code == _STRING:
        return reader.string()
    if code in _PACKED:
        kind, unpack = _PACKED[code]
        return _items(kind, unpack(reader.string()))
    if code in _PLAIN:
        count = reader.count() * (2 if _PLAIN[code] is HashValue else 1)
        return _items(_PLAIN[code], [reader.string() for _ in each(range(count))])
    if code in (_TEXT_SCORES, _SORTED_SET):
        scored = [(reader.string(), _read_score(reader, code)) for _ in reader.repeats()]
        return _items(SortedSet, [one for pair in scored for one in pair])
    if code in (_ZIPLISTS, _LISTPACKS):
        return _items(ListValue, [one for _ in reader.repeats() for one in _read_node(reader, code)])
    if code in STREAMS:
        return streams.read_stream(reader, STREAMS[code])
    return _read_foreign(reader, code, version)


def _read_foreign(reader: Reader, code: int, version: int) -> Items | None:
    if code in _EXPIRING_HASHES:
        return _read_expiring_hash(reader, code, version)
    if code == _MODULE:
        raise Unsupported(f"a value of the module type {skip_module(reader)}")
    if code == _ARRAY:
        _skip_array(reader)
        raise Unsupported("an array")
    raise Damaged(f"the type {code} is unknown")


def _read_node(reader: Reader, code: int) -> list[bytes]:
    if code == _ZIPLISTS:
        return read_ziplist(reader.string())
    form = reader.length()
    if form not in (1, 2):
        raise Damaged("a part of a list has an unknown form")
    return [reader.string()] if form == 1 else read_listpack(reader.string())


def _read_score(reader: Reader, code: int) -> float | bytes:
    if code == _SORTED_SET:
        return float(_SCORE.unpack(reader.take(8))[0])
    size = reader.byte()
    return reader.take(size) if size < 253 else (nan, inf, -inf)[size - 253]


def _items(kind: type[Collection], elements: list[Any]) -> Items | None:
    """Build sorted `Items` from elements, or return None without any. Raises Damaged, as for a repeated member.

    In a hash or a sorted set, names alternate with values or scores.
    """
    if not elements or kind is ListValue:
        return Items(kind, [elements]) if elements else None
    names = elements if kind is SetValue else elements[::2]
    if len(set(each(names))) != len(names) or (kind is not SetValue and len(elements) % 2):
        raise Damaged("a member occurs twice, or has no value")
    if kind is SetValue:
        return Items(kind, [ordered(names)])
    if kind is HashValue:
        return Items(kind, [ordered([*zip(names, elements[1::2], strict=True)], key=itemgetter(0))])
    try:
        scores = [*map(float, each(elements[1::2]))]
    except ValueError:
        scores = [nan]
    if any(map(isnan, scores)):
        raise Damaged("a score is not a number")
    by_name = ordered([*zip(names, scores, strict=True)], key=itemgetter(0))
    return Items(kind, [ordered([(score, name) for name, score in each(by_name)], key=itemgetter(0)), by_name])


def _read_expiring_hash(reader: Reader, code: int, version: int) -> Items | None:
    base_ms = reader.signed() - 1 if code >= _EXPIRING_HASH else 0  # from the earliest expiry time
    if code % 2:
        elements = read_listpack(reader.string())
        if not all(one.isdigit() and len(one) < 20 for one in each(elements[2::3])) or len(elements) % 3:
            raise Damaged("a field has no expiry time")
        times = [*map(int, elements[2::3])]
        del elements[2::3]
    else:
        elements, times = [], []
        for _ in reader.repeats():
            time_ms = 0 if version == VALKEY_VERSION else reader.length()
            elements += [reader.string(), reader.string()]
            if version == VALKEY_VERSION:
                times.append(0 if (time_ms := reader.signed()) == -1 else time_ms or 1)
            else:
                times.append(time_ms and base_ms + time_ms)
    if not all(0 <= one < 2**63 for one in times):
        raise Damaged("the expiry time of a field is not valid")
    items, by_field = _items(HashValue, elements), dict(zip(elements[::2], times, strict=True))
    if items is None:
        return None
    return Items(HashValue, [[(*one, at) if (at := by_field[one[0]]) else one for one in each(items.lists[0])]])


def _encode_expiring_hash(items: list[Any]) -> Iterator[bytes]:
    times = [min(one[2], _FIELD_MS_MAX) if len(one) > 2 else 0 for one in each(items)]
    first_ms = min(filter(None, times))
    yield first_ms.to_bytes(8, "little") + encode_length(len(items))
    for one, time_ms in zip(each(items), times, strict=True):
        yield encode_length(time_ms and time_ms - first_ms + 1) + encode_string(one[0]) + encode_string(one[1])


def skip_module(reader: Reader) -> str:
    """Skip the id of a module's type and its data. Returns the name of the type."""
    number = reader.length()
    skip_module_data(reader)
    return "".join([_MODULE_LETTERS[number >> shift & 63] for shift in range(58, 9, -6)])


def skip_module_data(reader: Reader) -> None:
    """Skip numbers and strings up to their end mark."""
    for form in iter(reader.length, 0):
        tick()
        if form in (1, 2):
            reader.length()
        elif form in (3, 4):
            reader.take(4 if form == 3 else 8)
        elif form == 5:
            reader.string()
        else:
            raise Damaged("the data of a module is not valid")


def _skip_array(reader: Reader) -> None:
    count = reader.count()
    if reader.length():  # it has a position for insertions
        reader.length()
    for _ in each(range(count)):
        reader.length()
        if reader.length() in (1, 2):  # a number
            reader.take(8)
        else:
            reader.string()


def type_of(content: Content) -> bytes:
    """The byte that names the encoding of `encode_value`."""
    if has_field_ttls(content):
        return b"%c" % _EXPIRING_HASH
    return b"%c" % (_STRING if isinstance(content, bytes) else _WRITTEN[content.kind])


def first_version(content: Content) -> int:
    """The oldest RDB version whose servers all read the result of `encode_value`."""
    if isinstance(content, Items) and content.kind is StreamValue:
        return BORDER_VERSION if streams.has_border_length(content) else VERSION
    return FIELD_TTL_VERSION if has_field_ttls(content) else PLAIN_VERSION


def encode_value(content: Content) -> Iterator[bytes]:
    """Yield the bytes of a value, without its type."""
    if isinstance(content, bytes):
        yield encode_length(len(content))
        yield portable(content)
    elif content.kind is StreamValue:
        yield from streams.encode_stream(content)
    elif has_field_ttls(content):
        yield from _encode_expiring_hash(content.lists[0])
    else:
        items = content.lists[0]
        yield encode_length(len(items))
        if content.kind is HashValue:
            yield from (encode_string(field) + encode_string(value) for field, value in each(items))
        elif content.kind is SortedSet:
            yield from (encode_string(member) + _SCORE.pack(score) for score, member in each(items))
        else:
            yield from map(encode_string, each(items))


def portable(string: bytes) -> bytes:
    """Return the string as Redis must get it.

    Only a HyperLogLog that has items but states a count of 0 changes: that count is marked as outdated.
    """
    if len(string) == _HYPERLOGLOG_BYTES and string.startswith(_OLD_HYPERLOGLOG) and any(string[16:]):
        return string[:15] + b"\x80" + string[16:]
    return string
