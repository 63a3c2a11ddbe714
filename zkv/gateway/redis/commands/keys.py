"""Commands on keys of any type."""

from collections.abc import Sequence

from zkv.gateway.redis.commands.flags import ONLY_KEYS
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.registry import Context, all_keys, command, first_key, two_keys
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.model.collections import Collection
from zkv.gateway.redis.model.dump import dump_value, load_value
from zkv.gateway.redis.model.keys import Keys
from zkv.gateway.redis.model.large_strings import LargeString
from zkv.gateway.redis.model.tables import DATABASES
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import OK, SYNTAX_ERROR, RedisError, Reply


@command("del", -2, all_keys, "Delete keys", right=WRITE, flags=ONLY_KEYS)
@command("unlink", -2, all_keys, "Delete keys, as DEL does", right=WRITE, flags=ONLY_KEYS)
def delete(c: Context, *keys: bytes) -> Reply:
    """DEL key [key ...]"""
    return sum([c.delete(key) for key in keys])


@command("exists", -2, all_keys, "Count the given keys that exist", right=READ, flags=ONLY_KEYS)
@command("touch", -2, all_keys, "Count the given keys that exist", right=READ, flags=ONLY_KEYS)
def exists(c: Context, *keys: bytes) -> Reply:
    """EXISTS key [key ...]"""
    return sum([c.find(key) is not None for key in keys])


@command("type", 2, first_key, "Name the type of a key", right=READ, flags=ONLY_KEYS)
def type_(c: Context, key: bytes) -> Reply:
    """TYPE key"""
    value = c.find(key)
    if value is None:
        return "none"
    return "string" if isinstance(value, bytes) else value.name


@command("ttl", 2, first_key, "Read the TTL in seconds", right=READ, flags=ONLY_KEYS)
def ttl(c: Context, key: bytes) -> Reply:
    """TTL key"""
    left_ms = _left(c, key)
    return left_ms if left_ms < 0 else (left_ms + 500) // 1_000


@command("pttl", 2, first_key, "Read the TTL in milliseconds", right=READ, flags=ONLY_KEYS)
def pttl(c: Context, key: bytes) -> Reply:
    """PTTL key"""
    return _left(c, key)


def _left(c: Context, key: bytes) -> int:
    expires_ms = _expires(c, key)
    return expires_ms if expires_ms < 0 else max(expires_ms - c.now_ms, 0)


@command("expiretime", 2, first_key, "Read when a key expires, in Unix seconds", right=READ, flags=ONLY_KEYS)
def expiretime(c: Context, key: bytes) -> Reply:
    """EXPIRETIME key"""
    expires_ms = _expires(c, key)
    return expires_ms if expires_ms < 0 else (expires_ms + 500) // 1_000


@command("pexpiretime", 2, first_key, "Read when a key expires, in Unix milliseconds", right=READ, flags=ONLY_KEYS)
def pexpiretime(c: Context, key: bytes) -> Reply:
    """PEXPIRETIME key"""
    return _expires(c, key)


def _expires(c: Context, key: bytes) -> int:
    """Return a key's expiry time in ms since the epoch, -1 if it has no TTL, or -2 if it does not exist."""
    if c.find(key) is None:
        return -2
    return c.expires_ms(key) or -1


@command("persist", 2, first_key, "Remove the TTL of a key", right=WRITE)
def persist(c: Context, key: bytes) -> Reply:
    """PERSIST key"""
    if _expires(c, key) < 0:
        return 0
    _set_expiry(c, key, 0)
    return 1


def _set_expiry(c: Context, key: bytes, expires_ms: int) -> None:
    value = c.find(key)
    assert value is not None
    c.set(key, value, expires_ms)


@command("expire", -3, first_key, "Set the TTL in seconds", right=WRITE)
def expire(c: Context, key: bytes, seconds: bytes, *words: bytes) -> Reply:
    """EXPIRE key seconds [NX | XX | GT | LT]"""
    return _expire(c, "expire", key, n.integer(seconds), 1_000, c.now_ms, words)


@command("pexpire", -3, first_key, "Set the TTL in milliseconds", right=WRITE)
def pexpire(c: Context, key: bytes, milliseconds: bytes, *words: bytes) -> Reply:
    """PEXPIRE key milliseconds [NX | XX | GT | LT]"""
    return _expire(c, "pexpire", key, n.integer(milliseconds), 1, c.now_ms, words)


@command("expireat", -3, first_key, "Set when a key expires, in Unix seconds", right=WRITE)
def expireat(c: Context, key: bytes, seconds: bytes, *words: bytes) -> Reply:
    """EXPIREAT key seconds [NX | XX | GT | LT]"""
    return _expire(c, "expireat", key, n.integer(seconds), 1_000, 0, words)


@command("pexpireat", -3, first_key, "Set when a key expires, in Unix milliseconds", right=WRITE)
def pexpireat(c: Context, key: bytes, milliseconds: bytes, *words: bytes) -> Reply:
    """PEXPIREAT key milliseconds [NX | XX | GT | LT]"""
    return _expire(c, "pexpireat", key, n.integer(milliseconds), 1, 0, words)


def _expire(c: Context, name: str, key: bytes, time: int, unit: int, base_ms: int, words: Sequence[bytes]) -> int:
    flags = {word.upper() for word in words}
    for word in words:
        if word.upper() not in (b"NX", b"XX", b"GT", b"LT"):
            raise RedisError(f"ERR Unsupported option {word.decode(errors='replace')}")
    if b"NX" in flags and len(flags) > 1:
        raise RedisError("ERR NX and XX, GT or LT options at the same time are not compatible")
    if {b"GT", b"LT"} <= flags:
        raise RedisError("ERR GT and LT options at the same time are not compatible")
    expires_ms = time * unit + base_ms
    if time * unit < n.INT_MIN or expires_ms > n.INT_MAX:
        raise RedisError(f"ERR invalid expire time in '{name}' command")
    old_ms = _expires(c, key)
    if old_ms == -2 or (b"NX" in flags and old_ms > 0) or (b"XX" in flags and old_ms < 0):
        return 0
    if (b"GT" in flags and (old_ms < 0 or expires_ms <= old_ms)) or (b"LT" in flags and 0 < old_ms <= expires_ms):
        return 0
    _set_expiry(c, key, max(expires_ms, 1))
    return 1


@command("rename", 3, two_keys, "Give a key another name", right=WRITE)
def rename(c: Context, key: bytes, target: bytes) -> Reply:
    """RENAME key name"""
    if c.find(key) is None:
        raise RedisError("ERR no such key")
    if key != target:
        c.rename(key, target)
    return OK


@command("renamenx", 3, two_keys, "Rename a key unless the new name exists", right=WRITE)
def renamenx(c: Context, key: bytes, target: bytes) -> Reply:
    """RENAMENX key name"""
    if c.find(key) is None:
        raise RedisError("ERR no such key")
    if c.find(target) is not None:
        return 0
    rename(c, key, target)
    return 1


def _copy(c: Context, key: bytes, target: Keys, name: bytes) -> None:
    value = c.find(key)
    assert value is not None
    target.set(name, value.copy() if isinstance(value, Collection) else value, c.expires_ms(key))


@command("copy", -3, two_keys, "Copy a key, also to another database", right=WRITE)
def copy(c: Context, key: bytes, target: bytes, *words: bytes) -> Reply:
    """COPY source target [DB database] [REPLACE]"""
    options, database, replaces = Options(words), c.database, False
    while options:
        word = options.word()
        if word == "DB":
            database = database_number(options.value())
        elif word == "REPLACE":
            replaces = True
        else:
            raise RedisError(SYNTAX_ERROR)
    if database == c.database and key == target:
        raise RedisError("ERR source and destination objects are the same")
    other = c.other_database(database)
    if c.find(key) is None or (not replaces and other.find(target) is not None):
        return 0
    _copy(c, key, other, target)
    return 1


@command("move", 3, first_key, "Move a key to another database", right=WRITE)
def move(c: Context, key: bytes, database: bytes) -> Reply:
    """MOVE key database"""
    other = c.other_database(database_number(database))
    if other.database == c.database:
        raise RedisError("ERR source and destination objects are the same")
    if c.find(key) is None or other.find(key) is not None:
        return 0
    _copy(c, key, other, key)
    c.delete(key)
    return 1


def database_number(text: bytes) -> int:
    """Parse an argument as the number of a database. Raises RedisError unless it is 0 to 15."""
    number = n.integer(text)
    if not 0 <= number < DATABASES:
        raise RedisError("ERR DB index is out of range")
    return number


@command("object|encoding", 3, first_key, "Name the encoding that Redis would use", right=READ)
def object_encoding(c: Context, key: bytes) -> Reply:
    """OBJECT ENCODING key"""
    value = c.find(key)
    if value is None:
        return None
    if isinstance(value, LargeString):
        return b"raw"
    if isinstance(value, bytes):
        is_integer = value.removeprefix(b"-").isdigit() and len(value) < 19 and value == b"%d" % int(value)
        return b"int" if is_integer else b"embstr" if len(value) <= 44 else b"raw"
    is_small = len(value) <= 128
    names = {
        "list": (b"listpack", b"quicklist"),
        "hash": (b"listpack", b"hashtable"),
        "set": (b"listpack", b"hashtable"),
    }
    small, large = names.get(value.name, (b"listpack", b"skiplist") if value.name == "zset" else (b"stream", b"stream"))
    return small if is_small else large


@command("object|refcount", 3, first_key, "Return 1 for a key that exists", right=READ)
def object_refcount(c: Context, key: bytes) -> Reply:
    """OBJECT REFCOUNT key"""
    return None if c.find(key) is None else 1


@command("object|idletime", 3, first_key, "Return 0 for a key that exists", right=READ)
@command("object|freq", 3, first_key, "Return 0 for a key that exists", right=READ)
def object_idletime(c: Context, key: bytes) -> Reply:
    """OBJECT IDLETIME key"""
    return None if c.find(key) is None else 0


@command("memory|usage", -3, first_key, "Estimate the bytes of a key", right=READ)
def memory_usage(c: Context, key: bytes, *words: bytes) -> Reply:
    """MEMORY USAGE key [SAMPLES count]"""
    options = Options(words)
    while options:
        if options.word() != "SAMPLES" or options.integer() < 0:
            raise RedisError(SYNTAX_ERROR)
    value = c.find(key)
    if value is None:
        return None
    return len(key) + (value.size if isinstance(value, Collection) else len(value))


@command("dump", 2, first_key, "Serialize a value for RESTORE", right=READ)
def dump(c: Context, key: bytes) -> Reply:
    """DUMP key"""
    value = c.find(key)
    return None if value is None else dump_value(value if isinstance(value, Collection) else c.content(value))


@command("restore", -4, first_key, "Create a key from the result of DUMP", right=WRITE)
def restore(c: Context, key: bytes, ttl_ms: bytes, payload: bytes, *words: bytes) -> Reply:
    """RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]"""
    options, replaces, is_absolute = Options(words), False, False
    while options:
        word = options.word()
        if word == "REPLACE":
            replaces = True
        elif word == "ABSTTL":
            is_absolute = True
        elif word in ("IDLETIME", "FREQ"):
            n.count(options.value(), f"ERR Invalid {word} value, must be >= 0")
        else:
            raise RedisError(SYNTAX_ERROR)
    left_ms = n.count(ttl_ms, "ERR Invalid TTL value, must be >= 0")
    if not replaces and c.find(key) is not None:
        raise RedisError("BUSYKEY Target key name already exists.")
    value = load_value(payload, c.now_ms)
    if value is None:
        c.delete(key)
    else:
        c.set(key, value, (left_ms if is_absolute else c.now_ms + left_ms) if left_ms else 0)
    return OK
