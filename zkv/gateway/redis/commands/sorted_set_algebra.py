"""Unions, intersections and differences of sorted sets. Sets take part with the score 1."""

from collections.abc import Mapping, Sequence
from math import isnan
from typing import cast

from zkv.documents.meter import each, ordered
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.registry import Context, command, counted_keys
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.commands.sets import common_members, scores_of
from zkv.gateway.redis.commands.sorted_set_ranges import store
from zkv.gateway.redis.commands.work_limits import check_repeated_keys
from zkv.gateway.redis.model.collections import SetValue, SortedSet, new
from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import SYNTAX_ERROR, WRONG_TYPE, Pairs, RedisError, Reply


def _value(c: Context, key: bytes) -> SetValue | SortedSet:
    value = c.find(key)
    if value is None:
        return cast(SetValue, new(SetValue))
    if not isinstance(value, SetValue | SortedSet):
        raise RedisError(WRONG_TYPE)
    return value


def _scores(value: SetValue | SortedSet) -> dict[bytes, float]:
    if isinstance(value, SortedSet):
        return {member: score for score, member in value.by_score}
    return dict.fromkeys(value, 1.0)


def _needed_scores(values: Mapping[bytes, SetValue | SortedSet], how: str) -> dict[bytes, dict[bytes, float]]:
    """Return, by key, the scores of the members that the operation `how` needs, and perhaps of others.

    A union needs all members, an intersection those of the smallest value, and a difference those of the first.
    """
    if how == "union":
        return dict(zip(values, together(_scores, values.values()), strict=True))
    leading = next(iter(values.values())) if how == "diff" else min(values.values(), key=len)
    scores = _scores(leading)
    found = together(lambda one: scores if one is leading else scores_of(one, scores), values.values())
    return dict(zip(values, found, strict=True))


def _keys(name: str, words: Sequence[bytes]) -> tuple[Sequence[bytes], Options]:
    count = n.integer(words[0])
    if count < 1:
        raise RedisError(f"ERR at least 1 input key is needed for '{name}' command")
    if count > len(words) - 1:
        raise RedisError(SYNTAX_ERROR)
    return words[1 : count + 1], Options(words[count + 1 :])


def _combine(c: Context, name: str, words: Sequence[bytes]) -> tuple[list[tuple[bytes, float]], bool]:
    """Compute the command `name`. Returns (member, score) in the order of scores, and whether WITHSCORES is set."""
    keys, options = _keys(name, words)
    how, is_stored = name[1:].removesuffix("store"), name.endswith("store")
    values = {key: _value(c, key) for key in dict.fromkeys(keys)}
    check_repeated_keys(keys, lambda key: len(values[key]))
    by_key = _needed_scores(values, how)
    sets = [by_key[key] for key in keys]
    weights, aggregate, with_scores = [1.0] * len(keys), "SUM", False
    while options:
        word = options.word()
        if word == "WEIGHTS" and how != "diff":
            weights = [n.number(options.value(), "ERR weight value is not a float") for _ in keys]
        elif word == "AGGREGATE" and how != "diff":
            aggregate = options.word()
            if aggregate not in ("SUM", "MIN", "MAX"):
                raise RedisError(SYNTAX_ERROR)
        elif word == "WITHSCORES" and not is_stored:
            with_scores = True
        else:
            raise RedisError(SYNTAX_ERROR)
    if how == "diff":
        removed = set[bytes]().union(*sets[1:])
        result = {member: score for member, score in sets[0].items() if member not in removed}
    else:
        order = sorted(range(len(keys)), key=lambda place: len(values[keys[place]]))
        result = _aggregated([(sets[one], weights[one]) for one in order], aggregate, is_union=how == "union")
    return ordered(result.items(), key=lambda item: (item[1], item[0])), with_scores


def _aggregated(sets: Sequence[tuple[dict[bytes, float], float]], how: str, *, is_union: bool) -> dict[bytes, float]:
    """Compute the union or intersection of (scores, weight) pairs. `how` is SUM, MIN or MAX.

    The caller must pass the smallest set first, as Redis does, because the order affects rounding.
    """
    (first, first_weight), *others = sets
    result = {member: _or_zero(score * first_weight) for member, score in each(first.items())}
    for other, weight in others:
        if is_union:
            for member, score in each(other.items()):
                weighted = _or_zero(score * weight)
                result[member] = _aggregate(how, result[member], weighted) if member in result else weighted
        else:
            common = [one for one in each(result) if one in other]
            result = {one: _aggregate(how, result[one], other[one] * weight) for one in each(common)}
    return result


def _aggregate(how: str, one: float, other: float) -> float:
    if how == "SUM":
        return _or_zero(one + other)
    return min(one, other) if how == "MIN" else max(one, other)


def _or_zero(score: float) -> float:
    return 0.0 if isnan(score) else score  # the sum of both infinities, or an infinity with the weight 0


def _reply(c: Context, name: str, words: Sequence[bytes]) -> Reply:
    pairs, with_scores = _combine(c, name, words)
    if not with_scores:
        return [member for member, _ in pairs]
    return Pairs(pairs) if c.version == 2 else [list(pair) for pair in pairs]


@command("zunion", -3, counted_keys(0), "List the union of sorted sets", right=READ)
def zunion(c: Context, *words: bytes) -> Reply:
    """ZUNION numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]"""
    return _reply(c, "zunion", words)


@command("zinter", -3, counted_keys(0), "List the intersection of sorted sets", right=READ)
def zinter(c: Context, *words: bytes) -> Reply:
    """ZINTER numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX] [WITHSCORES]"""
    return _reply(c, "zinter", words)


@command("zdiff", -3, counted_keys(0), "List the members that only the first sorted set has", right=READ)
def zdiff(c: Context, *words: bytes) -> Reply:
    """ZDIFF numkeys key [key ...] [WITHSCORES]"""
    return _reply(c, "zdiff", words)


@command("zunionstore", -4, counted_keys(1, 0), "Store the union of sorted sets", right=WRITE)
def zunionstore(c: Context, target: bytes, *words: bytes) -> Reply:
    """ZUNIONSTORE target numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX]"""
    return store(c, target, _combine(c, "zunionstore", words)[0])


@command("zinterstore", -4, counted_keys(1, 0), "Store the intersection of sorted sets", right=WRITE)
def zinterstore(c: Context, target: bytes, *words: bytes) -> Reply:
    """ZINTERSTORE target numkeys key [key ...] [WEIGHTS weight ...] [AGGREGATE SUM | MIN | MAX]"""
    return store(c, target, _combine(c, "zinterstore", words)[0])


@command("zdiffstore", -4, counted_keys(1, 0), "Store the result of ZDIFF", right=WRITE)
def zdiffstore(c: Context, target: bytes, *words: bytes) -> Reply:
    """ZDIFFSTORE target numkeys key [key ...]"""
    return store(c, target, _combine(c, "zdiffstore", words)[0])


@command("zintercard", -3, counted_keys(0), "Count the intersection of sorted sets", right=READ)
def zintercard(c: Context, *words: bytes) -> Reply:
    """ZINTERCARD numkeys key [key ...] [LIMIT limit]"""
    keys, options = _keys("zintercard", words)
    limit = 0
    while options:
        if options.word() != "LIMIT":
            raise RedisError(SYNTAX_ERROR)
        limit = n.count(options.value(), "ERR LIMIT can't be negative")
    found = len(common_members([_value(c, key) for key in dict.fromkeys(keys)], limit))
    return min(found, limit) if limit else found
