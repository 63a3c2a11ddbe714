"""Commands on the TTLs of the fields of a hash."""

from collections.abc import Collection, Mapping, Sequence
from functools import partial
from typing import Final, NamedTuple

from zkv.gateway.redis.commands.hashes import hmget
from zkv.gateway.redis.commands.options import Options
from zkv.gateway.redis.commands.registry import Context, command, first_key, from_place
from zkv.gateway.redis.commands.required_rights import READ, WRITE
from zkv.gateway.redis.model.collections import HashValue
from zkv.gateway.redis.model.large_strings import Received, String
from zkv.gateway.redis.model.missing_rows import together
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol import numbers as n
from zkv.gateway.redis.protocol.replies import RedisError, Reply, above_limit

_EXPIRY_MS_MAX: Final = 2**46 - 1  # as in Redis
_NO_FIELD, _NO_TTL, _SKIPPED, _CHANGED, _DELETED = -2, -1, 0, 1, 2
_UNITS: Final = ("EX", "PX", "EXAT", "PXAT")
_CONDITIONS: Final = ("NX", "XX", "GT", "LT")
_NO_FIELDS: Final = "ERR Mandatory argument FIELDS is missing or not at the right position"


class _Arguments(NamedTuple):
    """The parsed words of a command. `options` has the value of each option, which is empty except for times."""

    fields: Sequence[bytes]
    options: Mapping[str, bytes]


def _parse(words: Sequence[bytes], *choices: Collection[str], width: int = 1) -> _Arguments:
    """Parse `FIELDS count ...`, with `width` words for each field, and at most one option of each of `choices`."""
    rest, options = Options(words), dict[str, bytes]()
    fields: Sequence[bytes] = ()
    while rest:
        given = rest.value().decode("latin-1")
        word = given.upper()
        choice = next((one for one in choices if word in one), None)
        if word == "FIELDS" and not fields:
            fields = _fields(rest, width)
        elif choice is None:
            raise RedisError(f"ERR unknown argument: {given[:128]}" if fields or choices else _NO_FIELDS)
        elif options.keys() & choice:
            raise RedisError(f"ERR Only one of {', '.join(choice)} can be specified")
        else:
            options[word] = rest.value() if word in _UNITS else b""
    if not fields:
        raise RedisError(_NO_FIELDS)
    return _Arguments(fields, options)


def _fields(rest: Options, width: int) -> Sequence[bytes]:
    error = "ERR Number of fields must be a positive integer"
    count = n.count(rest.value(), error) * width
    if not count:
        raise RedisError(error)
    fields = rest.values(count)
    if len(fields) < count:
        raise RedisError("ERR The `numfields` parameter must match the number of arguments")
    return fields


def _expiry_ms(c: Context, name: str, options: Mapping[str, bytes]) -> int:
    """Convert the option EX, PX, EXAT or PXAT to ms since the epoch, or return 0 without such an option.

    Raises RedisError for an invalid time, or if the cluster does not yet allow TTLs of fields.
    """
    unit = next((one for one in _UNITS if one in options), None)
    if unit is None:
        return 0
    if (number := n.integer(options[unit])) < 0:
        raise RedisError("ERR invalid expire time, must be >= 0")
    expires_ms = number * (1 if unit.startswith("P") else 1_000) + (0 if unit.endswith("AT") else c.fields_ms)
    if expires_ms > _EXPIRY_MS_MAX:
        raise RedisError(f"ERR invalid expire time in '{name}' command")
    return max(expires_ms, 1)


@command("hexpire", -6, first_key, "Set the TTL of fields in seconds", right=WRITE)
def hexpire(c: Context, key: bytes, *words: bytes) -> Reply:
    """HEXPIRE key seconds [NX | XX | GT | LT] FIELDS count field [field ...]"""
    return _expire(c, "hexpire", "EX", key, words)


@command("hpexpire", -6, first_key, "Set the TTL of fields in milliseconds", right=WRITE)
def hpexpire(c: Context, key: bytes, *words: bytes) -> Reply:
    """HPEXPIRE key milliseconds [NX | XX | GT | LT] FIELDS count field [field ...]"""
    return _expire(c, "hpexpire", "PX", key, words)


@command("hexpireat", -6, first_key, "Set when fields expire, in Unix seconds", right=WRITE)
def hexpireat(c: Context, key: bytes, *words: bytes) -> Reply:
    """HEXPIREAT key seconds [NX | XX | GT | LT] FIELDS count field [field ...]"""
    return _expire(c, "hexpireat", "EXAT", key, words)


@command("hpexpireat", -6, first_key, "Set when fields expire, in Unix milliseconds", right=WRITE)
def hpexpireat(c: Context, key: bytes, *words: bytes) -> Reply:
    """HPEXPIREAT key milliseconds [NX | XX | GT | LT] FIELDS count field [field ...]"""
    return _expire(c, "hpexpireat", "PXAT", key, words)


def _expire(c: Context, name: str, unit: str, key: bytes, words: Sequence[bytes]) -> Reply:
    c.read(key, HashValue)  # a wrong type is the first error
    fields, conditions = _parse(words[1:], _CONDITIONS)
    return _set_expiries(c, key, fields, _expiry_ms(c, name, {unit: words[0]}), conditions)


@command("hpersist", -5, first_key, "Remove the TTL of fields", right=WRITE)
def hpersist(c: Context, key: bytes, *words: bytes) -> Reply:
    """HPERSIST key FIELDS count field [field ...]"""
    c.read(key, HashValue)
    return _set_expiries(c, key, _parse(words).fields, 0)


def _set_expiries(
    c: Context, key: bytes, fields: Sequence[bytes], expires_ms: int, conditions: Collection[str] = ()
) -> list[int]:
    """Set the expiry time of the fields that meet the `conditions` (NX, XX, GT, LT), and add the keyspace event.

    `expires_ms` 0 removes their TTLs, and a time in the past deletes the fields. Returns HEXPIRE's code for each field.
    """
    value = c.read(key, HashValue)
    if value is None:
        return [_NO_FIELD] * len(fields)
    is_past = _is_past(c, value, expires_ms)
    results = together(partial(_set_expiry, value, expires_ms, conditions, is_past), fields)
    if max(results) > _SKIPPED:
        c.add_event("hdel" if is_past else "hexpire" if expires_ms else "hpersist")
    return results


def _is_past(c: Context, value: HashValue, expires_ms: int) -> bool:
    """Whether an expiry time has passed, by this gateway's clock or by what the hash records from another's."""
    return 0 < expires_ms <= max(c.fields_ms, value.times.expired_ms)


def _set_expiry(value: HashValue, expires_ms: int, conditions: Collection[str], is_past: bool, field: bytes) -> int:
    text, old_ms = value.get(field), value.expires_ms(field)
    if text is None:
        return _NO_FIELD
    if not (old_ms or expires_ms):
        return _NO_TTL
    is_met = {"NX": not old_ms, "XX": old_ms > 0, "GT": 0 < old_ms < expires_ms, "LT": not 0 < old_ms <= expires_ms}
    if not all(is_met[one] for one in conditions):
        return _SKIPPED
    if is_past:
        value.remove(field)
        return _DELETED
    value.put(field, text, expires_ms)
    return _CHANGED


@command("httl", -5, first_key, "Read the TTL of fields in seconds", right=READ)
def httl(c: Context, key: bytes, *words: bytes) -> Reply:
    """HTTL key FIELDS count field [field ...]"""
    return _times(c, key, words, 1_000, c.fields_ms)


@command("hpttl", -5, first_key, "Read the TTL of fields in milliseconds", right=READ)
def hpttl(c: Context, key: bytes, *words: bytes) -> Reply:
    """HPTTL key FIELDS count field [field ...]"""
    return _times(c, key, words, 1, c.fields_ms)


@command("hexpiretime", -5, first_key, "Read when fields expire, in Unix seconds", right=READ)
def hexpiretime(c: Context, key: bytes, *words: bytes) -> Reply:
    """HEXPIRETIME key FIELDS count field [field ...]"""
    return _times(c, key, words, 1_000, 0)


@command("hpexpiretime", -5, first_key, "Read when fields expire, in Unix milliseconds", right=READ)
def hpexpiretime(c: Context, key: bytes, *words: bytes) -> Reply:
    """HPEXPIRETIME key FIELDS count field [field ...]"""
    return _times(c, key, words, 1, 0)


def _times(c: Context, key: bytes, words: Sequence[bytes], unit_ms: int, base_ms: int) -> Reply:
    """Return each named field's expiry time minus `base_ms`, in units of `unit_ms` and rounded up.

    A field without a TTL gets -1, and a missing field -2.
    """
    value = c.read(key, HashValue)

    def time(field: bytes) -> int:
        if value is None or value.get(field) is None:
            return _NO_FIELD
        expires_ms = value.expires_ms(field)
        return max((expires_ms - base_ms + unit_ms - 1) // unit_ms, 1) if expires_ms else _NO_TTL

    return together(time, _parse(words).fields)


@command("hgetdel", -5, first_key, "Read fields of a hash and delete them", right=WRITE)
def hgetdel(c: Context, key: bytes, *words: bytes) -> Reply:
    """HGETDEL key FIELDS count field [field ...]"""
    value = c.read(key, HashValue)
    fields = _parse(words).fields
    return [None] * len(fields) if value is None else _take(c, value, fields)


def _take(c: Context, value: HashValue, fields: Sequence[bytes]) -> Reply:
    def take(field: bytes) -> String | None:
        text = value.get(field)
        value.remove(field)
        return text

    texts = together(take, fields)
    if any(one is not None for one in texts):
        c.add_event("hdel")
    return texts


@command("hgetex", -5, first_key, "Read fields of a hash and change their TTL", right=WRITE)
def hgetex(c: Context, key: bytes, *words: bytes) -> Reply:
    """HGETEX key [EX | PX | EXAT | PXAT time | PERSIST] FIELDS count field [field ...]"""
    value = c.read(key, HashValue)
    fields, options = _parse(words, (*_UNITS, "PERSIST"))
    expires_ms = _expiry_ms(c, "hgetex", options)
    if value is not None and _is_past(c, value, expires_ms):
        return _take(c, value, fields)
    texts = hmget(c, key, *fields)
    if options:
        _set_expiries(c, key, fields, expires_ms)
    return texts


@command("hsetex", -6, first_key, "Set fields of a hash and their TTL", right=WRITE, elements=from_place(4))
def hsetex(c: Context, key: bytes, *words: bytes) -> Reply:
    """HSETEX key [FNX | FXX] [EX | PX | EXAT | PXAT time | KEEPTTL] FIELDS count field value [field value ...]"""
    pairs, options = _parse(words, ("FNX", "FXX"), (*_UNITS, "KEEPTTL"), width=2)
    fields, expires_ms = pairs[::2], _expiry_ms(c, "hsetex", options)
    if Received in map(type, fields):
        raise above_limit("the field", limits.MEMBER_BYTES_MAX)
    old = c.read(key, HashValue)
    if "FNX" in options or "FXX" in options:
        found = [None] if old is None else together(old.get, fields)
        if any((one is None) == ("FXX" in options) for one in found):
            return 0
    value = c.open(key, HashValue)
    put = value.update if expires_ms or "KEEPTTL" in options else value.put
    together(lambda pair: put(*pair), zip(fields, c.elements(pairs[1::2]), strict=True))
    c.add_event("hset")
    if expires_ms:
        _set_expiries(c, key, fields, expires_ms)
    return 1
