"""Commands on hashes."""

from collections.abc import Sequence

from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.random_members_and_scans import sample, sample_live, scan_page
from zkv.gateway.redis.commands.registry import Context, command, first_key, from_place, wrong_arity
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.model.collections import HashValue
from zkv.gateway.redis.model.large_strings import String
from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import OK, SYNTAX_ERROR, RedisError, Reply


@command("hset", -4, first_key, "Set fields of a hash", right=WRITE, elements=from_place(2, 2))
def hset(c: Context, key: bytes, *pairs: bytes) -> Reply:
    """HSET key field value [field value ...]"""
    if len(pairs) % 2:
        raise RedisError(wrong_arity("hset"))
    value = c.open(key, HashValue)
    return sum(together(lambda pair: value.put(*pair), zip(pairs[::2], c.elements(pairs[1::2]), strict=True)))


@command("hmset", -4, first_key, "Set fields of a hash, as HSET does", right=WRITE, elements=from_place(2, 2))
def hmset(c: Context, key: bytes, *pairs: bytes) -> Reply:
    """HMSET key field value [field value ...]"""
    if len(pairs) % 2:
        raise RedisError(wrong_arity("hmset"))
    hset(c, key, *pairs)
    return OK


@command("hsetnx", 4, first_key, "Set a field unless it exists", right=WRITE, elements=range(2, 3))
def hsetnx(c: Context, key: bytes, field: bytes, text: bytes) -> Reply:
    """HSETNX key field value"""
    value = c.read(key, HashValue)
    if value is not None and value.get(field) is not None:
        return 0
    return hset(c, key, field, text)


@command("hget", 3, first_key, "Read one field of a hash", right=READ)
def hget(c: Context, key: bytes, field: bytes) -> Reply:
    """HGET key field"""
    value = c.read(key, HashValue)
    return None if value is None else value.get(field)


@command("hmget", -3, first_key, "Read several fields of a hash", right=READ)
def hmget(c: Context, key: bytes, *fields: bytes) -> Reply:
    """HMGET key field [field ...]"""
    value = c.read(key, HashValue)
    return [None] * len(fields) if value is None else together(value.get, fields)


@command("hgetall", 2, first_key, "Read all fields with their values", right=READ)
def hgetall(c: Context, key: bytes) -> Reply:
    """HGETALL key"""
    value = c.read(key, HashValue)
    return {} if value is None else dict(value.items())


@command("hkeys", 2, first_key, "List the fields of a hash", right=READ)
def hkeys(c: Context, key: bytes) -> Reply:
    """HKEYS key"""
    return [field for field, _ in _items(c, key)]


@command("hvals", 2, first_key, "List the values of a hash", right=READ)
def hvals(c: Context, key: bytes) -> Reply:
    """HVALS key"""
    return [text for _, text in _items(c, key)]


def _items(c: Context, key: bytes) -> Sequence[tuple[bytes, String]]:
    value = c.read(key, HashValue)
    return [] if value is None else list(value.items())


@command("hdel", -3, first_key, "Delete fields of a hash", right=WRITE)
def hdel(c: Context, key: bytes, *fields: bytes) -> Reply:
    """HDEL key field [field ...]"""
    value = c.read(key, HashValue)
    return 0 if value is None else sum(together(value.remove, fields))


@command("hexists", 3, first_key, "Tell whether a field exists", right=READ)
def hexists(c: Context, key: bytes, field: bytes) -> Reply:
    """HEXISTS key field"""
    return int(hget(c, key, field) is not None)


@command("hlen", 2, first_key, "Count the fields of a hash", right=READ)
def hlen(c: Context, key: bytes) -> Reply:
    """HLEN key"""
    return len(c.read(key, HashValue) or ())


@command("hstrlen", 3, first_key, "Measure the value of a field", right=READ)
def hstrlen(c: Context, key: bytes, field: bytes) -> Reply:
    """HSTRLEN key field"""
    value = c.read(key, HashValue)
    return 0 if value is None else len(value.get(field) or b"")


@command("hincrby", 4, first_key, "Add an integer to a field", right=WRITE)
def hincrby(c: Context, key: bytes, field: bytes, by: bytes) -> Reply:
    """HINCRBY key field by"""
    number = n.integer(by)
    total = n.integer(_counter(c, key, field), "ERR hash value is not an integer") + number
    if not n.INT_MIN <= total <= n.INT_MAX:
        raise RedisError("ERR increment or decrement would overflow")
    c.open(key, HashValue).update(field, b"%d" % total)
    return total


@command("hincrbyfloat", 4, first_key, "Add a decimal number to a field", right=WRITE)
def hincrbyfloat(c: Context, key: bytes, field: bytes, by: bytes) -> Reply:
    """HINCRBYFLOAT key field by"""
    number = n.counter(by)
    if not number.is_finite():
        raise RedisError("ERR value is NaN or Infinity")
    text = n.counter_sum(n.counter(_counter(c, key, field), "ERR hash value is not a float"), number)
    c.open(key, HashValue).update(field, text)
    return text


def _counter(c: Context, key: bytes, field: bytes) -> bytes:
    value = c.read(key, HashValue)
    text = None if value is None else value.get(field)
    return b"0" if text is None else text if isinstance(text, bytes) else b""  # a large element is no number


@command("hrandfield", -2, first_key, "Pick random fields of a hash", right=READ)
def hrandfield(c: Context, key: bytes, *words: bytes) -> Reply:
    """HRANDFIELD key [count [WITHVALUES]]"""
    if len(words) > 2 or (len(words) == 2 and words[1].upper() != b"WITHVALUES"):
        raise RedisError(SYNTAX_ERROR)
    count = n.integer(words[0]) if words else None
    value = c.read(key, HashValue)
    if count is None:
        return None if value is None else sample_live(value, 1, c.random)[0][0]
    items = sample(None, count, c.random) if value is None else sample_live(value, count, c.random)
    chosen = [item[:2] for item in items]
    if len(words) == 1:
        return [field for field, _ in chosen]
    return [list(pair) for pair in chosen] if c.version == 3 else [one for pair in chosen for one in pair]


@command("hscan", -3, first_key, "Iterate over the fields of a hash", right=READ)
def hscan(c: Context, key: bytes, cursor: bytes, *words: bytes) -> Reply:
    """HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]"""
    options, others, width = Options(words), list[bytes](), 2
    while options:
        word = options.value()
        if word.upper() == b"NOVALUES":
            width = 1
        else:
            others += [word, *options.values(1)]
    return scan_page(c.read(key, HashValue), cursor, others, lambda item: item[:width])
