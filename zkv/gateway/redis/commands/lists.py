"""Commands on lists. The blocking ones return `Blocked` while there is no element."""

from collections.abc import Iterator, Sequence
from itertools import compress, islice, repeat
from operator import eq

from zkv.gateway.redis.commands.flags import BLOCKS
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.registry import (
    Blocked,
    Context,
    all_but_last,
    command,
    counted_keys,
    first_key,
    from_place,
    two_keys,
)
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.model.collections import Collection, ListValue
from zkv.gateway.redis.model.large_elements import loaded_bytes_max
from zkv.gateway.redis.model.large_strings import String
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import NULL_ARRAY, OK, SYNTAX_ERROR, WRONG_TYPE, RedisError, Reply, above_limit


@command("lpush", -3, first_key, "Add elements at the head of a list", right=WRITE, elements=from_place(1))
def lpush(c: Context, key: bytes, *elements: bytes) -> Reply:
    """LPUSH key element [element ...]"""
    value = c.open(key, ListValue)
    for element in c.elements(elements):
        value.elements.insert(0, element)
    return len(value)


@command("rpush", -3, first_key, "Add elements at the tail of a list", right=WRITE, elements=from_place(1))
def rpush(c: Context, key: bytes, *elements: bytes) -> Reply:
    """RPUSH key element [element ...]"""
    value = c.open(key, ListValue)
    value.elements.extend(c.elements(elements))
    return len(value)


@command("lpushx", -3, first_key, "Add at the head of a list that exists", right=WRITE, elements=from_place(1))
def lpushx(c: Context, key: bytes, *elements: bytes) -> Reply:
    """LPUSHX key element [element ...]"""
    return lpush(c, key, *elements) if c.read(key, ListValue) is not None else 0


@command("rpushx", -3, first_key, "Add at the tail of a list that exists", right=WRITE, elements=from_place(1))
def rpushx(c: Context, key: bytes, *elements: bytes) -> Reply:
    """RPUSHX key element [element ...]"""
    return rpush(c, key, *elements) if c.read(key, ListValue) is not None else 0


@command("lpop", -2, first_key, "Take elements from the head of a list", right=WRITE)
def lpop(c: Context, key: bytes, *count: bytes) -> Reply:
    """LPOP key [count]"""
    return _pop_command(c, "lpop", key, count)


@command("rpop", -2, first_key, "Take elements from the tail of a list", right=WRITE)
def rpop(c: Context, key: bytes, *count: bytes) -> Reply:
    """RPOP key [count]"""
    return _pop_command(c, "rpop", key, count)


def _pop_command(c: Context, name: str, key: bytes, count: Sequence[bytes]) -> Reply:
    if len(count) > 1:
        raise RedisError(f"ERR wrong number of arguments for '{name}' command")
    wanted = n.count(count[0]) if count else 1
    value = c.read(key, ListValue)
    if value is None:
        return NULL_ARRAY if count else None
    popped = _pop(value, wanted, is_left=name == "lpop")
    return popped if count else popped[0]


def _pop(value: ListValue, count: int, *, is_left: bool) -> list[String]:
    if count == 1:
        return [value.elements.pop(0 if is_left else len(value) - 1)]
    start, stop = (0, count) if is_left else (len(value) - count, len(value))
    popped = value.elements.slice(start, stop)
    value.elements.delete(start, stop)
    return popped if is_left else popped[::-1]


@command("llen", 2, first_key, "Count the elements of a list", right=READ)
def llen(c: Context, key: bytes) -> Reply:
    """LLEN key"""
    return len(c.read(key, ListValue) or ())


@command("lindex", 3, first_key, "Read the element at an index", right=READ)
def lindex(c: Context, key: bytes, index: bytes) -> Reply:
    """LINDEX key index"""
    value = c.read(key, ListValue)
    if value is None:
        return None
    place = n.integer(index)
    return value.elements[place % len(value)] if -len(value) <= place < len(value) else None


@command("lrange", 4, first_key, "Read a range of a list", right=READ)
def lrange(c: Context, key: bytes, start: bytes, stop: bytes) -> Reply:
    """LRANGE key start stop"""
    first, last = n.integer(start), n.integer(stop)
    value = c.read(key, ListValue)
    return [] if value is None else value.elements.slice(*bounds(first, last, len(value)))


def bounds(first: int, last: int, length: int) -> tuple[int, int]:
    """Convert the inclusive indexes of Redis to [start, stop). Negative indexes count from the end.

    For an empty range, `start` can exceed `stop` and `length`.
    """
    first = max(first + length, 0) if first < 0 else first
    last = last + length if last < 0 else last
    return first, max(min(last + 1, length), 0)


@command("lset", 4, first_key, "Replace the element at an index", right=WRITE, elements=range(2, 3))
def lset(c: Context, key: bytes, index: bytes, element: bytes) -> Reply:
    """LSET key index element"""
    value = c.read(key, ListValue)
    if value is None:
        raise RedisError("ERR no such key")
    place = n.integer(index)
    place += len(value) if place < 0 else 0
    if not 0 <= place < len(value):
        raise RedisError("ERR index out of range")
    value.elements[place] = c.elements([element])[0]
    return OK


@command("linsert", 5, first_key, "Insert an element next to another", right=WRITE, elements=range(2, 4))
def linsert(c: Context, key: bytes, where: bytes, pivot: bytes, element: bytes) -> Reply:
    """LINSERT key BEFORE | AFTER pivot element"""
    if where.upper() not in (b"BEFORE", b"AFTER"):
        raise RedisError(SYNTAX_ERROR)
    value = c.read(key, ListValue)
    if value is None:
        return 0
    place = next(_places(c, value, pivot, is_reversed=False), None)
    if place is None:
        return -1
    value.elements.insert(place + (where.upper() == b"AFTER"), c.elements([element])[0])
    return len(value)


def _places(c: Context, value: ListValue, word: bytes, *, is_reversed: bool, longest: int = 0) -> Iterator[int]:
    """Iterate over the indexes of the elements that equal `word`, from the head or with `is_reversed` from the tail.

    Only the first `longest` elements from that end are compared, or all with 0.
    """
    length, (element,) = len(value), c.elements([word])
    are_equal = c.are_equal if len(element) > loaded_bytes_max() else eq
    count = min(longest or length, length)
    start, stop = (length - count, length) if is_reversed else (0, count)
    matches = map(are_equal, value.elements.walk(start, stop, is_reversed=is_reversed), repeat(element))
    return compress(range(start, stop)[:: -1 if is_reversed else 1], matches)


@command("lrem", 4, first_key, "Remove the elements that equal a value", right=WRITE, elements=range(2, 3))
def lrem(c: Context, key: bytes, count: bytes, element: bytes) -> Reply:
    """LREM key count element"""
    wanted, value = n.integer(count), c.read(key, ListValue)
    if value is None:
        return 0
    chosen = [*islice(_places(c, value, element, is_reversed=wanted < 0), min(abs(wanted), len(value)) or None)]
    for place in sorted(chosen, reverse=True):
        value.elements.pop(place)
    return len(chosen)


@command("ltrim", 4, first_key, "Keep only a range of a list", right=WRITE)
def ltrim(c: Context, key: bytes, start: bytes, stop: bytes) -> Reply:
    """LTRIM key start stop"""
    first, last = n.integer(start), n.integer(stop)
    value = c.read(key, ListValue)
    if value is not None:
        first, last = bounds(first, last, len(value))
        if first >= last:
            c.delete(key)
            return OK
        value.elements.delete(last, len(value))
        value.elements.delete(0, first)
    return OK


@command("lpos", -3, first_key, "Find the indexes of an element", right=READ, elements=range(1, 2))
def lpos(c: Context, key: bytes, element: bytes, *words: bytes) -> Reply:
    """LPOS key element [RANK rank] [COUNT matches] [MAXLEN length]"""
    options, rank, count, longest = Options(words), 1, None, 0
    while options:
        word = options.word()
        if word == "RANK":
            rank = options.integer()
            if rank == n.INT_MIN:
                raise RedisError(f"ERR value is out of range, value must between {-n.INT_MAX} and {n.INT_MAX}")
            if not rank:
                raise RedisError(
                    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... "
                    "or use negative to start from the end of the list"
                )
        elif word == "COUNT":
            count = n.count(options.value(), "ERR COUNT can't be negative")
        elif word == "MAXLEN":
            longest = n.count(options.value(), "ERR MAXLEN can't be negative")
        else:
            raise RedisError(SYNTAX_ERROR)
    value = c.read(key, ListValue)
    if value is None:
        return None if count is None else []
    places = islice(_places(c, value, element, is_reversed=rank < 0, longest=longest), abs(rank) - 1, None)
    return next(places, None) if count is None else [*islice(places, count or None)]


@command("lmove", 5, two_keys, "Move an element between lists", right=WRITE)
def lmove(c: Context, source: bytes, target: bytes, origin: bytes, end: bytes) -> Reply:
    """LMOVE source target LEFT | RIGHT LEFT | RIGHT"""
    return _move(c, source, target, _is_left(origin), _is_left(end))


@command("rpoplpush", 3, two_keys, "Move the tail of a list to the head of another", right=WRITE)
def rpoplpush(c: Context, source: bytes, target: bytes) -> Reply:
    """RPOPLPUSH source target"""
    return _move(c, source, target, False, True)


def _is_left(word: bytes) -> bool:
    if word.upper() not in (b"LEFT", b"RIGHT"):
        raise RedisError(SYNTAX_ERROR)
    return word.upper() == b"LEFT"


def _move(c: Context, source: bytes, target: bytes, from_left: bool, to_left: bool) -> Reply:
    value = read_awaited(c, source, ListValue)
    if value is None:
        return None
    goal = c.open(target, ListValue).elements  # before the pop: a list that is rotated keeps its TTL
    (element,) = _pop(value, 1, is_left=from_left)
    goal.insert(0 if to_left else len(goal), element)
    return element


def _lmpop(c: Context, words: Sequence[bytes]) -> tuple[Sequence[bytes], Reply]:
    """Pop from the first list that has elements, for LMPOP and BLMPOP.

    Returns all keys that the command names, and the reply, which is None if all lists are empty.
    """
    keys, options = numbered_keys(words)
    is_left, count = _is_left(options.value()), popped_count(options)
    for key in keys:
        value = read_awaited(c, key, ListValue)
        if value is not None:
            return keys, [key, _pop(value, count, is_left=is_left)]
    return keys, None


def popped_count(options: Options) -> int:
    """Parse an optional `COUNT number` at the end of a command. The default is 1."""
    if not options:
        return 1
    if options.word() != "COUNT":
        raise RedisError(SYNTAX_ERROR)
    count = n.integer(options.value(), "ERR count should be greater than 0")
    if count <= 0:
        raise RedisError("ERR count should be greater than 0")
    if options:
        raise RedisError(SYNTAX_ERROR)
    return count


def numbered_keys(words: Sequence[bytes], too_few: str = SYNTAX_ERROR) -> tuple[Sequence[bytes], Options]:
    """Parse `numkeys key [key ...]`, and return the keys and the remaining words."""
    count = n.integer(words[0], "ERR numkeys should be greater than 0")
    if count <= 0:
        raise RedisError("ERR numkeys should be greater than 0")
    if count > len(words) - 1:
        raise RedisError(too_few)
    return words[1 : count + 1], Options(words[count + 1 :])


@command("lmpop", -4, counted_keys(0), "Take elements from the first list that has any", right=WRITE)
def lmpop(c: Context, *words: bytes) -> Reply:
    """LMPOP numkeys key [key ...] LEFT | RIGHT [COUNT count]"""
    return _lmpop(c, words)[1] or NULL_ARRAY


@command("blmpop", -5, counted_keys(1), "LMPOP that waits for an element", right=WRITE, flags=BLOCKS)
def blmpop(c: Context, timeout: bytes, *words: bytes) -> Reply:
    """BLMPOP timeout numkeys key [key ...] LEFT | RIGHT [COUNT count]"""
    limit_s = n.timeout_s(timeout)
    keys, reply = _lmpop(c, words)
    return reply or wait_to_pop(c, keys, limit_s, ListValue)


@command("blpop", -3, all_but_last, "LPOP of several lists that waits for an element", right=WRITE, flags=BLOCKS)
def blpop(c: Context, *words: bytes) -> Reply:
    """BLPOP key [key ...] timeout"""
    return _blocking_pop(c, words, is_left=True)


@command("brpop", -3, all_but_last, "RPOP of several lists that waits for an element", right=WRITE, flags=BLOCKS)
def brpop(c: Context, *words: bytes) -> Reply:
    """BRPOP key [key ...] timeout"""
    return _blocking_pop(c, words, is_left=False)


def _blocking_pop(c: Context, words: Sequence[bytes], *, is_left: bool) -> Reply:
    keys, limit_s = words[:-1], n.timeout_s(words[-1])
    for key in keys:
        value = read_awaited(c, key, ListValue)
        if value is not None:
            return [key, *_pop(value, 1, is_left=is_left)]
    return wait_to_pop(c, keys, limit_s, ListValue)


@command("blmove", 6, two_keys, "LMOVE that waits for an element", right=WRITE, flags=BLOCKS)
def blmove(c: Context, source: bytes, target: bytes, origin: bytes, end: bytes, timeout: bytes) -> Reply:
    """BLMOVE source target LEFT | RIGHT LEFT | RIGHT timeout"""
    return _blocking_move(c, source, target, _is_left(origin), _is_left(end), n.timeout_s(timeout))


@command("brpoplpush", 4, two_keys, "RPOPLPUSH that waits for an element", right=WRITE, flags=BLOCKS)
def brpoplpush(c: Context, source: bytes, target: bytes, timeout: bytes) -> Reply:
    """BRPOPLPUSH source target timeout"""
    return _blocking_move(c, source, target, False, True, n.timeout_s(timeout))


def _blocking_move(c: Context, source: bytes, target: bytes, from_left: bool, to_left: bool, limit_s: float) -> Reply:
    element = _move(c, source, target, from_left, to_left)
    return wait(c, Blocked([source], limit_s, [ListValue]), None) if element is None else element


def wait_to_pop(c: Context, keys: Sequence[bytes], limit_s: float, kind: type) -> Reply:
    """Wait until one of the keys is a collection of this kind; see `wait`."""
    return wait(c, Blocked(keys, limit_s, [kind] * len(keys)))


def wait(c: Context, blocked: Blocked, nothing: Reply = NULL_ARRAY) -> Reply:
    """Return `blocked`, which makes the engine repeat the command when a key changes.

    In a transaction or script, it returns `nothing` instead. Raises RedisError for too many keys.
    """
    if c.is_last_attempt:
        return nothing
    if len(blocked.keys) > limits.AWAITED_KEYS_MAX:
        raise above_limit("the command that would wait", limits.AWAITED_KEYS_MAX, "keys")
    c.memory[Blocked] = True
    return blocked


def has_waited(c: Context) -> bool:
    """Whether an earlier execution of this command has found nothing to return."""
    return Blocked in c.memory


def read_awaited[C: Collection](c: Context, key: bytes, kind: type[C]) -> C | None:
    """Read a key as `c.read` does. Once the command has waited, a key of another type counts as absent."""
    if has_waited(c) and type(c.find(key)) not in (kind, type(None)):
        c.memory[WRONG_TYPE] = True  # for BlockedCommand.found_nothing
        return None
    return c.read(key, kind)
