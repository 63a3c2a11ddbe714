"""Commands on sets."""

from collections.abc import Collection, Sequence

from zkv.gateway.redis.commands.lists import numbered_keys
from zkv.gateway.redis.commands.random_members_and_scans import sample, scan_page
from zkv.gateway.redis.commands.registry import Context, all_keys, command, counted_keys, first_key, two_keys
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.model.collections import SetValue, SortedSet, new
from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import SYNTAX_ERROR, Members, RedisError, Reply


@command("sadd", -3, first_key, "Add members to a set", right=WRITE)
def sadd(c: Context, key: bytes, *members: bytes) -> Reply:
    """SADD key member [member ...]"""
    value = c.open(key, SetValue)
    return sum(together(value.add, members))


@command("srem", -3, first_key, "Remove members of a set", right=WRITE)
def srem(c: Context, key: bytes, *members: bytes) -> Reply:
    """SREM key member [member ...]"""
    value = c.read(key, SetValue)
    return 0 if value is None else sum(together(value.remove, members))


@command("smembers", 2, first_key, "List the members of a set", right=READ)
def smembers(c: Context, key: bytes) -> Reply:
    """SMEMBERS key"""
    return Members(_members(c, key))


def _members(c: Context, key: bytes) -> list[bytes]:
    return list(c.read(key, SetValue) or ())


@command("sismember", 3, first_key, "Tell whether a value is a member", right=READ)
def sismember(c: Context, key: bytes, member: bytes) -> Reply:
    """SISMEMBER key member"""
    return int(member in (c.read(key, SetValue) or ()))


@command("smismember", -3, first_key, "Tell which values are members", right=READ)
def smismember(c: Context, key: bytes, *members: bytes) -> Reply:
    """SMISMEMBER key member [member ...]"""
    value = c.read(key, SetValue) or ()
    return together(lambda member: int(member in value), members)


@command("scard", 2, first_key, "Count the members of a set", right=READ)
def scard(c: Context, key: bytes) -> Reply:
    """SCARD key"""
    return len(c.read(key, SetValue) or ())


@command("smove", 4, two_keys, "Move a member between sets", right=WRITE)
def smove(c: Context, source: bytes, target: bytes, member: bytes) -> Reply:
    """SMOVE source target member"""
    value = c.read(source, SetValue)
    if value is None:
        return 0
    c.read(target, SetValue)
    if member not in value:
        return 0
    if source != target:
        value.remove(member)
        c.open(target, SetValue).add(member)
    return 1


@command("spop", -2, first_key, "Take random members from a set", right=WRITE)
def spop(c: Context, key: bytes, *count: bytes) -> Reply:
    """SPOP key [count]"""
    if len(count) > 1:
        raise RedisError(SYNTAX_ERROR)
    wanted = n.count(count[0]) if count else 1
    value = c.read(key, SetValue)
    chosen = _sample(c, value, wanted)
    if value is not None:
        together(value.remove, chosen)
    return Members(chosen) if count else next(iter(chosen), None)


def _sample(c: Context, value: SetValue | None, count: int) -> list[bytes]:
    return [] if value is None else sample(value.lists[0], count, c.random)


@command("srandmember", -2, first_key, "Pick random members of a set", right=READ)
def srandmember(c: Context, key: bytes, *count: bytes) -> Reply:
    """SRANDMEMBER key [count]"""
    if len(count) > 1:
        raise RedisError(SYNTAX_ERROR)
    wanted = n.integer(count[0]) if count else 1
    chosen = _sample(c, c.read(key, SetValue), wanted)
    return list(chosen) if count else next(iter(chosen), None)


@command("sscan", -3, first_key, "Iterate over the members of a set", right=READ)
def sscan(c: Context, key: bytes, cursor: bytes, *words: bytes) -> Reply:
    """SSCAN key cursor [MATCH pattern] [COUNT count]"""
    return scan_page(c.read(key, SetValue), cursor, words, lambda member: [member])


def _combined(c: Context, how: str, keys: Sequence[bytes], limit: int = 0) -> list[bytes]:
    first, *others = [c.read(key, SetValue) or new(SetValue) for key in dict.fromkeys(keys)]
    if how == "union":
        return sorted(set[bytes]().union(*together(list, [first, *others])))
    if how == "inter":
        return common_members([first, *others], limit)
    members = [] if keys[0] in keys[1:] else [*first]
    for other in others:
        found = scores_of(other, members)
        members = [one for one in members if one not in found] if found else members
    return members


def scores_of(value: SetValue | SortedSet, members: Collection[bytes]) -> dict[bytes, float]:
    """Return the scores of those `members` that the value has, and perhaps of others. Members of a set have 1."""
    if len(value) <= len(members):
        return dict.fromkeys(value, 1.0) if isinstance(value, SetValue) else dict(value.lists[1])
    found = together(value.lists[-1].get, members)
    return {
        one: 1.0 if isinstance(value, SetValue) else item[1]
        for one, item in zip(members, found, strict=True)
        if item is not None
    }


def common_members(values: Sequence[SetValue | SortedSet], limit: int = 0) -> list[bytes]:
    """Return the intersection in byte order, by going through the smallest value.

    With a `limit`, it stops once it has at least so many members, so the result can be longer than `limit`.
    """
    first, *others = sorted(values, key=len)
    common: list[bytes] = []
    start, count = 0, limit or len(first)
    while start < len(first) and not 0 < limit <= len(common):
        members = [one if isinstance(one, bytes) else one[0] for one in first.lists[-1].slice(start, start + count)]
        for other in others:
            found = scores_of(other, members)
            members = [one for one in members if one in found]
        common += members
        start, count = start + count, 2 * count
    return common


@command("sunion", -2, all_keys, "List the union of sets", right=READ)
def sunion(c: Context, *keys: bytes) -> Reply:
    """SUNION key [key ...]"""
    return Members(_combined(c, "union", keys))


@command("sinter", -2, all_keys, "List the intersection of sets", right=READ)
def sinter(c: Context, *keys: bytes) -> Reply:
    """SINTER key [key ...]"""
    return Members(_combined(c, "inter", keys))


@command("sdiff", -2, all_keys, "List the members that only the first set has", right=READ)
def sdiff(c: Context, *keys: bytes) -> Reply:
    """SDIFF key [key ...]"""
    return Members(_combined(c, "diff", keys))


@command("sunionstore", -3, all_keys, "Store the union of sets", right=WRITE)
def sunionstore(c: Context, target: bytes, *keys: bytes) -> Reply:
    """SUNIONSTORE target key [key ...]"""
    return _store(c, target, _combined(c, "union", keys))


@command("sinterstore", -3, all_keys, "Store the intersection of sets", right=WRITE)
def sinterstore(c: Context, target: bytes, *keys: bytes) -> Reply:
    """SINTERSTORE target key [key ...]"""
    return _store(c, target, _combined(c, "inter", keys))


@command("sdiffstore", -3, all_keys, "Store the members that only the first set has", right=WRITE)
def sdiffstore(c: Context, target: bytes, *keys: bytes) -> Reply:
    """SDIFFSTORE target key [key ...]"""
    return _store(c, target, _combined(c, "diff", keys))


def _store(c: Context, target: bytes, members: Sequence[bytes]) -> int:
    if members:
        c.set(target, new(SetValue, members))
    else:
        c.delete(target)
    return len(members)


@command("sintercard", -3, counted_keys(0), "Count the intersection of sets", right=READ)
def sintercard(c: Context, *words: bytes) -> Reply:
    """SINTERCARD numkeys key [key ...] [LIMIT limit]"""
    keys, options = numbered_keys(words, "ERR Number of keys can't be greater than number of args")
    limit = 0
    while options:
        if options.word() != "LIMIT":
            raise RedisError(SYNTAX_ERROR)
        limit = n.count(options.value(), "ERR LIMIT can't be negative")
    found = len(_combined(c, "inter", keys, limit))
    return min(found, limit) if limit else found
