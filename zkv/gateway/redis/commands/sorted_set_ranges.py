"""Ranges of sorted sets: by rank, by score and by member, and their stored and deleting variants."""

from collections.abc import Sequence
from functools import partial
from itertools import dropwhile
from math import inf, nextafter
from typing import NamedTuple

from zkv.gateway.redis.commands.lists import bounds
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.registry import Context, command, first_key, two_keys
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.model.collections import SortedSet, new
from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import SYNTAX_ERROR, Pairs, RedisError, Reply

Item = tuple[float, bytes]

_NOT_SCORE = "ERR min or max is not a float"
_NOT_MEMBER = "ERR min or max not valid string range item"


class Range(NamedTuple):
    """A range of a sorted set. `how` is RANK, BYSCORE or BYLEX. `first` and `last` are in the order of the reply."""

    how: str
    first: bytes
    last: bytes
    is_reversed: bool = False
    offset: int = 0
    limit: int = -1


def _ranks_in(value: SortedSet | None, wanted: Range) -> tuple[int, int]:
    """Return the ranks [start, stop) of a range, after its LIMIT. For an empty range, `start` can exceed `stop`.

    Raises RedisError for invalid ends, also if `value` is None.
    """
    if wanted.how == "RANK":
        first, last = n.integer(wanted.first), n.integer(wanted.last)
        length = len(value or ())
        start, stop = bounds(first, last, length)
        return (length - stop, length - start) if wanted.is_reversed else (start, stop)
    low, high = (wanted.last, wanted.first) if wanted.is_reversed else (wanted.first, wanted.last)
    limits = _score_limits(low, high) if wanted.how == "BYSCORE" else _member_limits(low, high, value)
    if value is None or wanted.offset < 0:
        return 0, 0
    start, stop = together(partial(_rank, value), limits)
    if not wanted.is_reversed:
        return start + wanted.offset, stop if wanted.limit < 0 else min(stop, start + wanted.offset + wanted.limit)
    return start if wanted.limit < 0 else max(start, stop - wanted.offset - wanted.limit), stop - wanted.offset


def _rank(value: SortedSet, limit: Item | None) -> int:
    if limit is None:
        return len(value)
    return 0 if limit == (-inf, b"") else value.by_score.find(limit)[0]


def _ranks(c: Context, key: bytes, wanted: Range) -> tuple[SortedSet | None, int, int]:
    """Read the sorted set, and return it with the ranks [start, stop) of a range; (None, 0, 0) if that is empty."""
    _ranks_in(None, wanted)  # a wrong limit is the first error
    value = c.read(key, SortedSet)
    start, stop = _ranks_in(value, wanted)
    return (value, start, stop) if start < stop else (None, 0, 0)


def _find(c: Context, key: bytes, wanted: Range) -> list[Item]:
    """The (score, member) pairs of a range, in the order of the reply."""
    value, start, stop = _ranks(c, key, wanted)
    items = [] if value is None else value.by_score.slice(start, stop)
    return items[::-1] if wanted.is_reversed else items


def _count(c: Context, key: bytes, wanted: Range) -> int:
    _, start, stop = _ranks(c, key, wanted)
    return stop - start


def _score_limits(low: bytes, high: bytes) -> tuple[Item | None, Item | None]:
    """Parse a range of scores into two search keys: its start, and the first key after it. None means the end."""
    least, most = n.limit(low.removeprefix(b"("), _NOT_SCORE), n.limit(high.removeprefix(b"("), _NOT_SCORE)
    return _after(least) if low[:1] == b"(" else (least, b""), (most, b"") if high[:1] == b"(" else _after(most)


def _after(score: float) -> Item | None:
    """Return the lowest possible (score, member) above all items of this score, or None for infinity."""
    return None if score == inf else (nextafter(score, inf), b"")


def _member_limits(low: bytes, high: bytes, value: SortedSet | None) -> tuple[Item | None, Item | None]:
    """Parse a range by name into two search keys: its start, and the first key after it. None means the end."""
    for text in (low, high):
        if text not in (b"-", b"+") and text[:1] not in (b"[", b"("):
            raise RedisError(_NOT_MEMBER)
    score = value.by_score[0][0] if value else 0.0
    if value and value.by_score[len(value) - 1][0] != score:
        return _mixed_limits(low, high, value)
    start = None if low == b"+" else (score, b"" if low == b"-" else low[1:] + b"\0" * (low[:1] == b"("))
    stop = None if high == b"+" else (score, b"" if high == b"-" else high[1:] + b"\0" * (high[:1] == b"["))
    return start, stop


def _mixed_limits(low: bytes, high: bytes, value: SortedSet) -> tuple[Item | None, Item | None]:
    """Return the limits of a range by name in a set whose members have different scores.

    Redis leaves the result undefined. Like Redis, this begins at the first member that is not below the range.
    """

    def is_below(member: bytes) -> bool:
        return low == b"+" or (low != b"-" and (member < low[1:] or (low[:1] == b"(" and member == low[1:])))

    def is_above(member: bytes) -> bool:
        return high == b"-" or (high != b"+" and (member > high[1:] or (high[:1] == b"(" and member == high[1:])))

    items = list(dropwhile(lambda item: is_below(item[1]), value.by_score))
    return next(iter(items), None), next((item for item in items if is_above(item[1])), None)


def _shown(c: Context, items: Sequence[Item], *, with_scores: bool) -> Reply:
    if not with_scores:
        return [member for _, member in items]
    pairs = [(member, score) for score, member in items]
    return Pairs(pairs) if c.version == 2 else [list(pair) for pair in pairs]


def _parse(first: bytes, last: bytes, words: Sequence[bytes], how: str, *, is_reversed: bool) -> tuple[Range, bool]:
    """Parse the options of a range. Returns the range, and whether WITHSCORES is set.

    If `how` is empty, the options choose the kind of range and its direction, as in ZRANGE.
    """
    options, limit, with_scores = Options(words), None, False
    is_free, how = not how, how or "RANK"
    while options:
        word = options.word()
        if word == "WITHSCORES":
            with_scores = True
        elif word == "LIMIT":
            limit = options.integer(), options.integer()
        elif is_free and word in ("BYSCORE", "BYLEX") and how in ("RANK", word):
            how = word
        elif is_free and word == "REV":
            is_reversed = True
        else:
            raise RedisError(SYNTAX_ERROR)
    if limit is not None and how == "RANK":
        raise RedisError("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
    if with_scores and how == "BYLEX":
        raise RedisError("ERR syntax error, WITHSCORES not supported in combination with BYLEX")
    offset, count = limit or (0, -1)
    return Range(how, first, last, is_reversed, offset, count), with_scores


def _range(c: Context, key: bytes, words: Sequence[bytes], how: str, *, is_reversed: bool = False) -> Reply:
    wanted, with_scores = _parse(words[0], words[1], words[2:], how, is_reversed=is_reversed)
    return _shown(c, _find(c, key, wanted), with_scores=with_scores)


@command("zrange", -4, first_key, "Read a range by rank, score or name", right=READ)
def zrange(c: Context, key: bytes, *words: bytes) -> Reply:
    """ZRANGE key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]"""
    return _range(c, key, words, "")


@command("zrevrange", -4, first_key, "Read a range by rank, descending", right=READ)
def zrevrange(c: Context, key: bytes, *words: bytes) -> Reply:
    """ZREVRANGE key start stop [WITHSCORES]"""
    return _range(c, key, words, "RANK", is_reversed=True)


@command("zrangebyscore", -4, first_key, "Read a range by score", right=READ)
def zrangebyscore(c: Context, key: bytes, *words: bytes) -> Reply:
    """ZRANGEBYSCORE key min max [WITHSCORES] [LIMIT offset count]"""
    return _range(c, key, words, "BYSCORE")


@command("zrevrangebyscore", -4, first_key, "Read a range by score, descending", right=READ)
def zrevrangebyscore(c: Context, key: bytes, *words: bytes) -> Reply:
    """ZREVRANGEBYSCORE key max min [WITHSCORES] [LIMIT offset count]"""
    return _range(c, key, words, "BYSCORE", is_reversed=True)


@command("zrangebylex", -4, first_key, "Read a range by name", right=READ)
def zrangebylex(c: Context, key: bytes, *words: bytes) -> Reply:
    """ZRANGEBYLEX key min max [LIMIT offset count]"""
    return _range(c, key, words, "BYLEX")


@command("zrevrangebylex", -4, first_key, "Read a range by name, descending", right=READ)
def zrevrangebylex(c: Context, key: bytes, *words: bytes) -> Reply:
    """ZREVRANGEBYLEX key max min [LIMIT offset count]"""
    return _range(c, key, words, "BYLEX", is_reversed=True)


@command("zrangestore", -5, two_keys, "Store a range of a sorted set", right=WRITE)
def zrangestore(c: Context, target: bytes, source: bytes, first: bytes, last: bytes, *words: bytes) -> Reply:
    """ZRANGESTORE target source start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count]"""
    wanted, with_scores = _parse(first, last, words, "", is_reversed=False)
    if with_scores:
        raise RedisError(SYNTAX_ERROR)
    return store(c, target, [(member, score) for score, member in _find(c, source, wanted)])


def store(c: Context, target: bytes, pairs: Sequence[tuple[bytes, float]]) -> int:
    """Replace a key with a sorted set of (member, score), or delete it without pairs. Returns their number."""
    if pairs:
        c.set(target, new(SortedSet, [(member, stored_score(score)) for member, score in pairs]))
    else:
        c.delete(target)
    return len(pairs)


def stored_score(score: float) -> float:
    """The score as a sorted set keeps it: zero has no sign."""
    return score + 0.0


@command("zcount", 4, first_key, "Count the members in a range of scores", right=READ)
def zcount(c: Context, key: bytes, low: bytes, high: bytes) -> Reply:
    """ZCOUNT key min max"""
    return _count(c, key, Range("BYSCORE", low, high))


@command("zlexcount", 4, first_key, "Count the members in a range of names", right=READ)
def zlexcount(c: Context, key: bytes, low: bytes, high: bytes) -> Reply:
    """ZLEXCOUNT key min max"""
    return _count(c, key, Range("BYLEX", low, high))


def _remove(c: Context, key: bytes, wanted: Range) -> Reply:
    value, start, stop = _ranks(c, key, wanted)
    if value is None:
        return 0
    if stop - start == len(value):
        c.delete(key)
    elif 2 * (stop - start) > len(value):  # it is less work to copy the others
        kept = [*value.by_score.slice(0, start), *value.by_score.slice(stop, len(value))]
        c.set(key, new(SortedSet, [(member, score) for score, member in kept]), c.expires_ms(key))
    else:
        value.remove_range(start, stop)
    return stop - start


@command("zremrangebyrank", 4, first_key, "Remove a range by rank", right=WRITE)
def zremrangebyrank(c: Context, key: bytes, first: bytes, last: bytes) -> Reply:
    """ZREMRANGEBYRANK key start stop"""
    return _remove(c, key, Range("RANK", first, last))


@command("zremrangebyscore", 4, first_key, "Remove a range by score", right=WRITE)
def zremrangebyscore(c: Context, key: bytes, first: bytes, last: bytes) -> Reply:
    """ZREMRANGEBYSCORE key min max"""
    return _remove(c, key, Range("BYSCORE", first, last))


@command("zremrangebylex", 4, first_key, "Remove a range by name", right=WRITE)
def zremrangebylex(c: Context, key: bytes, first: bytes, last: bytes) -> Reply:
    """ZREMRANGEBYLEX key min max"""
    return _remove(c, key, Range("BYLEX", first, last))
