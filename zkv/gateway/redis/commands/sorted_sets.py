"""Commands that change sorted sets or look at single members."""

from collections.abc import Sequence
from functools import partial
from math import isnan

from zkv.gateway.redis.commands.flags import BLOCKS
from zkv.gateway.redis.commands.lists import numbered_keys, popped_count, read_awaited, wait_to_pop
from zkv.gateway.redis.commands.random_members_and_scans import sample, scan_page
from zkv.gateway.redis.commands.registry import Context, all_but_last, command, counted_keys, first_key, wrong_arity
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.commands.sorted_set_ranges import stored_score
from zkv.gateway.redis.model.collections import SortedSet
from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import NULL_ARRAY, SYNTAX_ERROR, Pairs, RedisError, Reply, format_float

_NOT_A_NUMBER = "ERR resulting score is not a number (NaN)"


@command("zadd", -4, first_key, "Add members or change their scores", right=WRITE)
def zadd(c: Context, key: bytes, *words: bytes) -> Reply:
    """ZADD key [NX | XX] [GT | LT] [CH] [INCR] score member [score member ...]"""
    flags: set[str] = set()
    at = 0
    while at < len(words) and words[at].upper() in (b"NX", b"XX", b"GT", b"LT", b"CH", b"INCR"):
        flags.add(words[at].decode().upper())
        at += 1
    rest = words[at:]
    if not rest or len(rest) % 2:
        raise RedisError(SYNTAX_ERROR)
    if {"NX", "XX"} <= flags:
        raise RedisError("ERR XX and NX options at the same time are not compatible")
    if len(flags & {"NX", "GT", "LT"}) > 1:
        raise RedisError("ERR GT, LT, and/or NX options at the same time are not compatible")
    if "INCR" in flags and len(rest) > 2:
        raise RedisError("ERR INCR option supports a single increment-element pair")
    pairs = [(n.number(score), member) for score, member in zip(rest[::2], rest[1::2], strict=True)]
    value = c.read(key, SortedSet)
    if value is None:
        if "XX" in flags:
            return None if "INCR" in flags else 0
        value = c.open(key, SortedSet)
    results = [one for one in together(partial(_add, value, flags), pairs) if one is not None]
    if "INCR" in flags:
        return results[0][1] if results else None
    return sum([old != score if "CH" in flags else old is None for old, score in results])


def _add(value: SortedSet, flags: set[str], pair: tuple[float, bytes]) -> tuple[float | None, float] | None:
    """Set a member's score for ZADD, or add to it with INCR. Returns the old score (None if new) and the new one.

    Returns None, and changes nothing, if NX, XX, GT or LT excludes the member.
    """
    score, member = pair
    old = value.score(member)
    if "INCR" in flags and "NX" not in flags and old is not None:
        score += old
        if isnan(score):
            raise RedisError(_NOT_A_NUMBER)
    if _is_skipped(flags, old, score):
        return None
    value.put(member, stored_score(score))
    return old, score


def _is_skipped(flags: set[str], old: float | None, score: float) -> bool:
    if old is None:
        return "XX" in flags
    return "NX" in flags or ("GT" in flags and score <= old) or ("LT" in flags and score >= old)


@command("zincrby", 4, first_key, "Add a number to a score", right=WRITE)
def zincrby(c: Context, key: bytes, by: bytes, member: bytes) -> Reply:
    """ZINCRBY key by member"""
    score = n.number(by)
    value = c.read(key, SortedSet)
    old = value.score(member) if value is not None else None
    score = score if old is None else score + old
    if isnan(score):
        raise RedisError(_NOT_A_NUMBER)
    c.open(key, SortedSet).put(member, stored_score(score))
    return score


@command("zrem", -3, first_key, "Remove members of a sorted set", right=WRITE)
def zrem(c: Context, key: bytes, *members: bytes) -> Reply:
    """ZREM key member [member ...]"""
    value = c.read(key, SortedSet)
    return 0 if value is None else sum(together(value.remove, members))


@command("zcard", 2, first_key, "Count the members of a sorted set", right=READ)
def zcard(c: Context, key: bytes) -> Reply:
    """ZCARD key"""
    return len(c.read(key, SortedSet) or ())


@command("zscore", 3, first_key, "Read the score of a member", right=READ)
def zscore(c: Context, key: bytes, member: bytes) -> Reply:
    """ZSCORE key member"""
    value = c.read(key, SortedSet)
    return None if value is None else value.score(member)


@command("zmscore", -3, first_key, "Read the scores of several members", right=READ)
def zmscore(c: Context, key: bytes, *members: bytes) -> Reply:
    """ZMSCORE key member [member ...]"""
    value = c.read(key, SortedSet)
    return [None] * len(members) if value is None else together(value.score, members)


@command("zrank", -3, first_key, "Read the rank of a member", right=READ)
def zrank(c: Context, key: bytes, member: bytes, *words: bytes) -> Reply:
    """ZRANK key member [WITHSCORE]"""
    return _rank(c, key, member, words, is_reversed=False)


@command("zrevrank", -3, first_key, "Read the rank of a member, descending", right=READ)
def zrevrank(c: Context, key: bytes, member: bytes, *words: bytes) -> Reply:
    """ZREVRANK key member [WITHSCORE]"""
    return _rank(c, key, member, words, is_reversed=True)


def _rank(c: Context, key: bytes, member: bytes, words: Sequence[bytes], *, is_reversed: bool) -> Reply:
    if len(words) > 1:
        raise RedisError(wrong_arity("zrevrank" if is_reversed else "zrank"))
    if words and words[0].upper() != b"WITHSCORE":
        raise RedisError(SYNTAX_ERROR)
    value = c.read(key, SortedSet)
    found = value.rank(member) if value is not None else None
    if value is None or found is None:
        return NULL_ARRAY if words else None
    rank = len(value) - 1 - found[0] if is_reversed else found[0]
    return [rank, found[1]] if words else rank


def popped(value: SortedSet, count: int, *, is_max: bool) -> list[tuple[bytes, float]]:
    """Remove and return the members with the lowest or highest scores."""
    items = value.remove_range(len(value) - count, len(value))[::-1] if is_max else value.remove_range(0, count)
    return [(member, score) for score, member in items]


@command("zpopmin", -2, first_key, "Take the members with the lowest scores", right=WRITE)
def zpopmin(c: Context, key: bytes, *count: bytes) -> Reply:
    """ZPOPMIN key [count]"""
    return _pop(c, key, count, is_max=False)


@command("zpopmax", -2, first_key, "Take the members with the highest scores", right=WRITE)
def zpopmax(c: Context, key: bytes, *count: bytes) -> Reply:
    """ZPOPMAX key [count]"""
    return _pop(c, key, count, is_max=True)


def _pop(c: Context, key: bytes, count: Sequence[bytes], *, is_max: bool) -> Reply:
    if len(count) > 1:
        raise RedisError(SYNTAX_ERROR)
    wanted = n.count(count[0]) if count else 1
    value = c.read(key, SortedSet)
    pairs = [] if value is None else popped(value, wanted, is_max=is_max)
    if not count:
        return [one for pair in pairs for one in pair]
    return Pairs(pairs) if c.version == 2 else [list(pair) for pair in pairs]


@command("bzpopmin", -3, all_but_last, "ZPOPMIN that waits for a member", right=WRITE, flags=BLOCKS)
def bzpopmin(c: Context, *words: bytes) -> Reply:
    """BZPOPMIN key [key ...] timeout"""
    return _blocking_pop(c, words, is_max=False)


@command("bzpopmax", -3, all_but_last, "ZPOPMAX that waits for a member", right=WRITE, flags=BLOCKS)
def bzpopmax(c: Context, *words: bytes) -> Reply:
    """BZPOPMAX key [key ...] timeout"""
    return _blocking_pop(c, words, is_max=True)


def _blocking_pop(c: Context, words: Sequence[bytes], *, is_max: bool) -> Reply:
    keys, limit_s = words[:-1], n.timeout_s(words[-1])
    for key in keys:
        value = read_awaited(c, key, SortedSet)
        if value is not None:
            ((member, score),) = popped(value, 1, is_max=is_max)
            return [key, member, score]
    return wait_to_pop(c, keys, limit_s, SortedSet)


@command("zmpop", -4, counted_keys(0), "Take members from the first sorted set that has any", right=WRITE)
def zmpop(c: Context, *words: bytes) -> Reply:
    """ZMPOP numkeys key [key ...] MIN | MAX [COUNT count]"""
    return _mpop(c, words)[1] or NULL_ARRAY


@command("bzmpop", -5, counted_keys(1), "ZMPOP that waits for a member", right=WRITE, flags=BLOCKS)
def bzmpop(c: Context, timeout: bytes, *words: bytes) -> Reply:
    """BZMPOP timeout numkeys key [key ...] MIN | MAX [COUNT count]"""
    limit_s = n.timeout_s(timeout)
    keys, reply = _mpop(c, words)
    return reply or wait_to_pop(c, keys, limit_s, SortedSet)


def _mpop(c: Context, words: Sequence[bytes]) -> tuple[Sequence[bytes], Reply]:
    keys, options = numbered_keys(words)
    where = options.word()
    if where not in ("MIN", "MAX"):
        raise RedisError(SYNTAX_ERROR)
    count = popped_count(options)
    for key in keys:
        value = read_awaited(c, key, SortedSet)
        if value is not None:
            return keys, [key, [list(pair) for pair in popped(value, count, is_max=where == "MAX")]]
    return keys, None


@command("zrandmember", -2, first_key, "Pick random members of a sorted set", right=READ)
def zrandmember(c: Context, key: bytes, *words: bytes) -> Reply:
    """ZRANDMEMBER key [count [WITHSCORES]]"""
    if len(words) > 2 or (len(words) == 2 and words[1].upper() != b"WITHSCORES"):
        raise RedisError(SYNTAX_ERROR)
    count = n.integer(words[0]) if words else None
    value = c.read(key, SortedSet)
    items = None if value is None else value.lists[1]
    if count is None:
        return sample(items, 1, c.random)[0][0] if items else None
    chosen = sample(items, count, c.random)
    if len(words) == 1:
        return [member for member, _ in chosen]
    return Pairs(chosen) if c.version == 2 else [list(pair) for pair in chosen]


@command("zscan", -3, first_key, "Iterate over the members of a sorted set", right=READ)
def zscan(c: Context, key: bytes, cursor: bytes, *words: bytes) -> Reply:
    """ZSCAN key cursor [MATCH pattern] [COUNT count]"""
    return scan_page(c.read(key, SortedSet), cursor, words, lambda item: [item[0], format_float(item[1])])
