"""Commands on strings."""

from typing import Final

from zkv.documents.meter import each
from zkv.gateway.redis.commands.flags import BLIND, ONE_STRING
from zkv.gateway.redis.commands.options import Options, expiry_ms
from zkv.gateway.redis.commands.registry import (
    Context,
    all_keys,
    command,
    every_second,
    first_key,
    two_keys,
    wrong_arity,
)
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.model.collections import Collection
from zkv.gateway.redis.model.large_strings import Zeros, joined, string_of
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import OK, SYNTAX_ERROR, RedisError, Reply, above_limit

_REDIS_STRING_BYTES: Final = 512 * 1024 * 1024  # above it, Redis refuses too
_EXPIRY: Final = ("EX", "PX", "EXAT", "PXAT")
_SETS: Final = BLIND | ONE_STRING
_SECOND: Final = range(1, 2)  # argument
_THIRD: Final = range(2, 3)
_OF_PAIRS: Final = range(1, limits.COMMAND_WORDS_MAX, 2)


@command("get", 2, first_key, "Read a string", right=READ)
def get(c: Context, key: bytes) -> Reply:
    """GET key"""
    return c.shown(c.any_string(key))


@command("set", -3, first_key, "Write a string", right=WRITE, flags=_SETS, values=_SECOND)
def set_(c: Context, key: bytes, value: bytes, *words: bytes) -> Reply:
    """SET key value [NX | XX] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]"""
    if not words:
        c.set(key, string_of(value))
        return OK
    condition, unit, time, keeps_ttl, gets = "", "", b"", False, False
    rest = iter(words)  # faster than `Options`, and caches send a TTL with each SET
    for given in rest:
        word = given.decode("latin-1").upper()
        if word in _EXPIRY and unit in ("", word) and not keeps_ttl and (following := next(rest, None)) is not None:
            unit, time = word, following
        elif word in ("NX", "XX") and condition in ("", word):
            condition = word
        elif word == "GET":
            gets = True
        elif word == "KEEPTTL" and not unit:
            keeps_ttl = True
        else:
            raise RedisError(SYNTAX_ERROR)
    expires_ms = expiry_ms("set", unit, time, c.now_ms) if unit else 0
    if not (condition or gets or keeps_ttl):
        c.set(key, string_of(value), expires_ms)
        return OK
    old, exists = c.shown(c.any_string(key)) if gets else None, c.find(key) is not None
    if condition == ("NX" if exists else "XX"):
        return old
    if keeps_ttl:
        expires_ms = c.expires_ms(key)
    c.set(key, string_of(value), expires_ms)
    return old if gets else OK


@command("setnx", 3, first_key, "Write a string unless the key exists", right=WRITE, flags=ONE_STRING, values=_SECOND)
def setnx(c: Context, key: bytes, value: bytes) -> Reply:
    """SETNX key value"""
    if c.find(key) is not None:
        return 0
    c.set(key, string_of(value))
    return 1


@command("setex", 4, first_key, "Write a string with a TTL in seconds", right=WRITE, flags=_SETS, values=_THIRD)
def setex(c: Context, key: bytes, seconds: bytes, value: bytes) -> Reply:
    """SETEX key seconds value"""
    c.set(key, string_of(value), expiry_ms("setex", "EX", seconds, c.now_ms))
    return OK


@command("psetex", 4, first_key, "Write a string with a TTL in milliseconds", right=WRITE, flags=_SETS, values=_THIRD)
def psetex(c: Context, key: bytes, milliseconds: bytes, value: bytes) -> Reply:
    """PSETEX key milliseconds value"""
    c.set(key, string_of(value), expiry_ms("psetex", "PX", milliseconds, c.now_ms))
    return OK


@command("getset", 3, first_key, "Write a string and return the old one", right=WRITE, flags=ONE_STRING, values=_SECOND)
def getset(c: Context, key: bytes, value: bytes) -> Reply:
    """GETSET key value"""
    old = get(c, key)
    c.set(key, string_of(value))
    return old


@command("getdel", 2, first_key, "Read a string and delete it", right=WRITE)
def getdel(c: Context, key: bytes) -> Reply:
    """GETDEL key"""
    old = get(c, key)
    c.delete(key)
    return old


@command("getex", -2, first_key, "Read a string and change its TTL", right=WRITE)
def getex(c: Context, key: bytes, *words: bytes) -> Reply:
    """GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]"""
    options = Options(words)
    unit = options.word() if options else ""
    time = options.value() if unit in _EXPIRY else b""
    if options or (words and unit != "PERSIST" and unit not in _EXPIRY):
        raise RedisError(SYNTAX_ERROR)
    value = c.any_string(key)
    if value is not None and unit:
        c.set(key, value, 0 if unit == "PERSIST" else expiry_ms("getex", unit, time, c.now_ms))
    return c.shown(value)


@command("mget", -2, all_keys, "Read several strings", right=READ)
def mget(c: Context, *keys: bytes) -> Reply:
    """MGET key [key ...]"""
    values = [c.find(key) for key in keys]
    return [None if isinstance(value, Collection) else c.shown(value) for value in values]


@command("mset", -3, every_second, "Write several strings", right=WRITE, flags=BLIND, values=_OF_PAIRS)
def mset(c: Context, *pairs: bytes) -> Reply:
    """MSET key value [key value ...]"""
    _check_pairs("mset", pairs)
    for key, value in zip(pairs[::2], pairs[1::2], strict=True):
        c.set(key, string_of(value))
    return OK


@command("msetnx", -3, every_second, "Write several strings unless one key exists", right=WRITE, values=_OF_PAIRS)
def msetnx(c: Context, *pairs: bytes) -> Reply:
    """MSETNX key value [key value ...]"""
    _check_pairs("msetnx", pairs)
    if any(c.find(key) is not None for key in pairs[::2]):
        return 0
    mset(c, *pairs)
    return 1


def _check_pairs(name: str, pairs: tuple[bytes, ...]) -> None:
    if len(pairs) % 2:
        raise RedisError(wrong_arity(name))


@command("incr", 2, first_key, "Add 1 to an integer", right=WRITE, flags=ONE_STRING)
def incr(c: Context, key: bytes) -> Reply:
    """INCR key"""
    return _increment(c, key, 1)


@command("decr", 2, first_key, "Subtract 1 from an integer", right=WRITE, flags=ONE_STRING)
def decr(c: Context, key: bytes) -> Reply:
    """DECR key"""
    return _increment(c, key, -1)


@command("incrby", 3, first_key, "Add to an integer", right=WRITE, flags=ONE_STRING)
def incrby(c: Context, key: bytes, by: bytes) -> Reply:
    """INCRBY key by"""
    return _increment(c, key, n.integer(by))


@command("decrby", 3, first_key, "Subtract from an integer", right=WRITE, flags=ONE_STRING)
def decrby(c: Context, key: bytes, by: bytes) -> Reply:
    """DECRBY key by"""
    number = n.integer(by)
    if number == n.INT_MIN:
        raise RedisError("ERR decrement would overflow")
    return _increment(c, key, -number)


def _check_length(length: int) -> None:
    if length > _REDIS_STRING_BYTES:
        raise RedisError("ERR string exceeds maximum allowed size (proto-max-bulk-len)")
    if length > limits.STRING_BYTES_MAX:
        raise above_limit("the value", limits.STRING_BYTES_MAX)


def _increment(c: Context, key: bytes, by: int) -> int:
    value = c.string(key)
    number = (0 if value is None else n.integer(value)) + by
    if not n.INT_MIN <= number <= n.INT_MAX:
        raise RedisError("ERR increment or decrement would overflow")
    c.update(key, b"%d" % number)
    return number


@command("incrbyfloat", 3, first_key, "Add to a decimal number", right=WRITE, flags=ONE_STRING)
def incrbyfloat(c: Context, key: bytes, by: bytes) -> Reply:
    """INCRBYFLOAT key by"""
    value = c.string(key)
    text = n.counter_sum(n.counter(b"0" if value is None else value), n.counter(by))
    c.update(key, text)
    return text


@command("append", 3, first_key, "Append to a string", right=WRITE, values=_SECOND)
def append(c: Context, key: bytes, value: bytes) -> Reply:
    """APPEND key value"""
    stored, added = c.any_string(key) or b"", string_of(value)
    _check_length(len(stored) + len(added))
    whole = joined(stored, added)
    c.update(key, whole)
    return len(whole)


@command("strlen", 2, first_key, "Measure a string", right=READ)
def strlen(c: Context, key: bytes) -> Reply:
    """STRLEN key"""
    return len(c.any_string(key) or b"")


@command("getrange", 4, first_key, "Read a part of a string", right=READ)
@command("substr", 4, first_key, "Read a part of a string, as GETRANGE does", right=READ)
def getrange(c: Context, key: bytes, start: bytes, end: bytes) -> Reply:
    """GETRANGE key start end"""
    first, last = n.integer(start), n.integer(end)
    value = c.any_string(key) or b""
    if first < 0 and last < 0 and first > last:
        return b""
    first = max(first + len(value), 0) if first < 0 else first
    last = max(last + len(value), 0) if last < 0 else last
    return c.shown(value[first : last + 1])


@command("setrange", 4, first_key, "Overwrite a part of a string", right=WRITE, values=_THIRD)
def setrange(c: Context, key: bytes, offset: bytes, part: bytes) -> Reply:
    """SETRANGE key offset value"""
    start = n.integer(offset)
    if start < 0:
        raise RedisError("ERR offset is out of range")
    value, new = c.any_string(key) or b"", string_of(part)
    if not new:
        return len(value)
    _check_length(start + len(new))
    value = joined(value[:start], Zeros(max(start - len(value), 0)), new, value[start + len(new) :])
    c.update(key, value)
    return len(value)


@command("lcs", -3, two_keys, "Find the longest common subsequence of two strings", right=READ)
def lcs(c: Context, first: bytes, second: bytes, *words: bytes) -> Reply:
    """LCS key key [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]"""
    options = Options(words)
    flags: set[str] = set()
    shortest = 0
    while options:
        word = options.word()
        if word == "MINMATCHLEN":
            shortest = max(options.integer(), 0)
        elif word in ("LEN", "IDX", "WITHMATCHLEN"):
            flags.add(word)
        else:
            raise RedisError(SYNTAX_ERROR)
    if {"LEN", "IDX"} <= flags:
        raise RedisError("ERR If you want both the length and indexes, please just use IDX.")
    one, other = c.find(first) or b"", c.find(second) or b""
    if isinstance(one, Collection) or isinstance(other, Collection):
        raise RedisError("ERR The specified keys must contain string values")
    if len(one) * len(other) > limits.LCS_CELLS_MAX:
        raise above_limit("the product of the lengths", limits.LCS_CELLS_MAX, "cells")
    common, matches = _longest_common(c.content(one), c.content(other))
    if "LEN" in flags:
        return len(common)
    if "IDX" not in flags:
        return common
    shown: list[Reply] = []
    for start, begin, length in matches:
        if length >= shortest:
            ranges: list[Reply] = [[start, start + length - 1], [begin, begin + length - 1]]
            shown.append([*ranges, length] if "WITHMATCHLEN" in flags else ranges)
    return {b"matches": shown, b"len": len(common)}


def _longest_common(one: bytes, other: bytes) -> tuple[bytes, list[tuple[int, int, int]]]:
    """Return the longest common subsequence, and its runs, last first, as (start in one, start in other, length)."""
    rows = _common_lengths(one, other) if other else []
    i, j = len(one), len(other)
    common = bytearray()
    matches: list[tuple[int, int, int]] = []
    for _ in each(range(i + j)):
        if not (i and j):
            break
        if one[i - 1] == other[j - 1]:
            i, j = i - 1, j - 1
            common.append(one[i])
            if matches and matches[-1][:2] == (i + 1, j + 1):
                matches[-1] = (i, j, matches[-1][2] + 1)
            else:
                matches.append((i, j, 1))
        elif not rows[i - 1][(j - 1) // 8] >> (j - 1) % 8 & 1:
            i -= 1
        else:
            j -= 1
    return bytes(reversed(common)), matches


def _common_lengths(one: bytes, other: bytes) -> list[bytes]:
    """Return the table of lengths of common subsequences, as one row of bits for each byte of `one`.

    Bit j is clear if the length grows at byte j of `other`. A whole row is computed as one integer, as in Crochemore et
    al., "A fast and practical bit-vector algorithm for the longest common subsequence problem" (2001).
    """
    backwards, full = other[::-1], (1 << len(other)) - 1
    places = {byte: int(backwards.translate(b"0" * byte + b"1" + b"0" * (255 - byte)), 2) for byte in each({*one})}
    row, rows = full, []
    for byte in each(one):
        matching = row & places[byte]
        row = ((row + matching) | (row - matching)) & full
        rows.append(row.to_bytes(len(other) // 8 + 1, "little"))
    return rows
