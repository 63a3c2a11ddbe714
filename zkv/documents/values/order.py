"""MongoDB's comparison order over all BSON types."""

import datetime
import re
import uuid
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from decimal import Decimal
from enum import Enum
from typing import Any, Final, TypeGuard

from bson import Binary, Code, DatetimeMS, DBRef, Decimal128, Int64, MaxKey, MinKey, ObjectId, Regex, Timestamp
from bson.son import SON

from zkv.documents.errors import Code as ErrorCode
from zkv.documents.errors import DocumentError
from zkv.documents.meter import CURRENT, Meter, each, ordered
from zkv.documents.values.decimals import as_decimal


class Missing(Enum):
    """The type of `MISSING`."""

    MISSING = "missing"


MISSING: Final = Missing.MISSING  # a field that the document lacks; less than null

SortKey = tuple[int, Any]  # the rank of the type, then a value that compares within the type

# Ranks of types. They are also the first byte of an encoded key, so stored keys depend on them. 0 ends a sequence.
MIN_KEY = 0x08
ABSENT = 0x0C  # MISSING
NULL = 0x10
NUMBER = 0x18
STRING = 0x20
OBJECT = 0x28
ARRAY = 0x30
BINARY = 0x38
OBJECT_ID = 0x40
BOOLEAN = 0x48
DATE = 0x50
TIMESTAMP = 0x58
REGEX = 0x60
POINTER = 0x64  # in no stored key
CODE = 0x68
CODE_WITH_SCOPE = 0x70
MAX_KEY = 0x78

UNDEFINED_TYPE: Final = 6  # of BSON
POINTER_TYPE: Final = 12
SYMBOL_TYPE: Final = 14

_KEY_BYTES: Final = 64  # in memory
_EPOCH = datetime.datetime(1970, 1, 1)
_REGEX_FLAGS = ((re.I, "i"), (re.L, "l"), (re.M, "m"), (re.S, "s"), (re.U, "u"), (re.X, "x"))


@dataclass(frozen=True, slots=True)
class Verbatim:
    """A stored value that `bson` cannot decode without loss, such as a symbol or undefined.

    `decoded` is the nearest Python value. `kind` and `content` are the BSON type and the original bytes, so the value
    can be written back unchanged.
    """

    decoded: object
    kind: int
    content: bytes

    def __eq__(self, other: object) -> bool:
        """Compare two Verbatim values by type and bytes. A symbol also equals the `str` with its text, for filters."""
        if isinstance(other, Verbatim):
            return (self.kind, self.content) == (other.kind, other.content)
        return self.kind == SYMBOL_TYPE and type(other) is str and self.decoded == other


class _NotANumber:
    """NaN as a part of a sort key: less than every number and equal to itself."""

    def __lt__(self, other: object) -> bool:
        return other is not self

    def __le__(self, other: object) -> bool:
        return True

    def __gt__(self, other: object) -> bool:
        return False

    def __ge__(self, other: object) -> bool:
        return other is self

    def __reduce__(self) -> str:
        return "NAN"  # a key from a temporary file has the same object


NAN: Final = _NotANumber()


def sort_key(value: object) -> SortKey:
    """Return a key that compares and hashes as MongoDB compares `value`. Numbers compare by value, whatever their type.

    An array compares as a whole, element by element.
    """
    kind = type(value)
    if kind is str:
        return (STRING, value)
    if kind is int:
        return (NUMBER, value)
    make = _KEYS.get(kind)
    return make(value) if make is not None else _key_of_subclass(value)


def is_string(value: object) -> TypeGuard[str]:
    """Return whether the value is a BSON string. JavaScript code is not, though its class derives from `str`."""
    return isinstance(value, str) and not isinstance(value, Code)


def is_undefined(value: object) -> bool:
    """Return whether the value has BSON's type undefined."""
    return type(value) is Verbatim and value.kind == UNDEFINED_TYPE


def unwrapped(value: Any) -> Any:
    """Return the decoded form of a Verbatim symbol or regular expression. Other values are returned unchanged."""
    return value.decoded if type(value) is Verbatim and type(value.decoded) in (str, Regex) else value


def decimal_of(value: Decimal128) -> Decimal:
    """Convert a Decimal128 to a Decimal. A signaling NaN, on which most operations fail, becomes a quiet NaN."""
    number = as_decimal(value)
    return Decimal("NaN") if number.is_snan() else number


def milliseconds(value: datetime.datetime | DatetimeMS) -> int:
    """Return a date as milliseconds since 1970. A date without a time zone is in UTC."""
    if isinstance(value, DatetimeMS):
        return int(value)
    if value.tzinfo is not None:
        value = value.astimezone(datetime.UTC).replace(tzinfo=None)
    since = value - _EPOCH
    return (since.days * 86_400 + since.seconds) * 1000 + since.microseconds // 1000


def regex_flags(flags: int) -> str:
    """Convert flags of `re` to the option letters that BSON stores for a regular expression, such as "im"."""
    return "".join(letter for flag, letter in _REGEX_FLAGS if flags & flag)


def _key_of_subclass(value: object) -> SortKey:
    for kind in type(value).__mro__:
        make = _KEYS.get(kind)
        if make is not None:
            return make(value)
    if isinstance(value, Mapping):
        return _of_container(value)
    raise DocumentError(f"cannot encode a value of type {type(value).__name__} as BSON", ErrorCode.TypeMismatch)


def number_key(value: float) -> SortKey:
    """Return the sort key of a double."""
    return (NUMBER, value if value == value else NAN)


def decimal_key(value: Decimal) -> SortKey:
    """Return the sort key of a Python decimal."""
    return (NUMBER, NAN if value.is_nan() else _OrderedDecimal(value))


def _decimal(value: Decimal128) -> SortKey:
    return decimal_key(as_decimal(value))


def _with_doubles(compare: Callable[[Decimal, Any], bool]) -> Callable[[Decimal, Any], bool]:
    return lambda self, other: compare(self, Decimal.from_float(other) if isinstance(other, float) else other)


class _OrderedDecimal(Decimal):
    """A decimal that can be ordered among doubles, also if the caller's decimal context traps FloatOperation."""

    __slots__ = ()
    __lt__ = _with_doubles(Decimal.__lt__)
    __le__ = _with_doubles(Decimal.__le__)
    __gt__ = _with_doubles(Decimal.__gt__)
    __ge__ = _with_doubles(Decimal.__ge__)

    def __neg__(self) -> Decimal:
        """Negate it for a descending sort. The minus of Decimal would round to the precision of the context."""
        return _OrderedDecimal(self.copy_negate())


def _of_container(value: Any) -> SortKey:
    """Return the sort key of an object or array.

    Its memory is metered while it is built, because parts that the value shares are repeated in the key.
    """
    meter = CURRENT.get()
    used = meter.used
    try:
        return _counted(value, meter)
    finally:
        meter.shrink_to(used)


def sort_keys(values: Collection[Any]) -> tuple[SortKey, ...]:
    """Return the `sort_key` of each value, and charge the memory of the keys to the running evaluation."""
    return _keys(values, CURRENT.get())


def in_order[T](values: Collection[T], by: Collection[Any], *, reverse: bool = False) -> list[T]:
    """Return `values` sorted by the corresponding items of `by`. The sort is stable."""
    meter = CURRENT.get()
    used = meter.used
    try:
        keys, items = _keys(by, meter), list(values)
        meter.grow(_KEY_BYTES * len(items))
        return [items[place] for place in each(ordered(range(len(items)), keys.__getitem__, reverse=reverse))]
    finally:
        meter.shrink_to(used)


def _keys(values: Collection[Any], meter: Meter) -> tuple[SortKey, ...]:
    meter.grow(_KEY_BYTES * (len(values) + 1))
    keys = []
    for value in each(values):
        kind = type(value)
        if kind is int:
            keys.append((NUMBER, value))
        elif isinstance(value, str | bytes):
            meter.grow(len(value))  # not copied, but each comparison can read it
            keys.append(sort_key(value))
        else:
            keys.append(_counted(value, meter) if kind is dict or kind is list else sort_key(value))
    return tuple(keys)


def _counted(value: Any, meter: Meter) -> SortKey:
    if isinstance(value, list | tuple):
        return (ARRAY, _keys(value, meter))
    fields = zip(each(value), _keys(value.values(), meter), strict=True)
    return (OBJECT, tuple([(rank, name, key) for name, (rank, key) in fields]))


def _code(value: Code) -> SortKey:
    if value.scope is None:
        return (CODE, str(value))
    return (CODE_WITH_SCOPE, (str(value), _of_container(value.scope)[1]))


def _verbatim(value: Verbatim) -> SortKey:
    if value.kind == UNDEFINED_TYPE:
        return (ABSENT, 0)
    return (POINTER, (len(value.content), value.content)) if value.kind == POINTER_TYPE else sort_key(value.decoded)


def _pattern(value: re.Pattern[str]) -> SortKey:
    return _regex(Regex.from_native(value))


def _regex(value: Regex[str]) -> SortKey:
    return (REGEX, (value.pattern, regex_flags(value.flags)))


_KEYS: dict[type, Callable[[Any], SortKey]] = {
    MinKey: lambda _: (MIN_KEY, 0),
    Missing: lambda _: (ABSENT, 0),
    type(None): lambda _: (NULL, 0),
    int: lambda value: (NUMBER, value),
    Int64: lambda value: (NUMBER, value),
    float: number_key,
    Decimal128: _decimal,
    str: lambda value: (STRING, value),
    dict: _of_container,
    SON: _of_container,
    DBRef: lambda value: _of_container(value.as_doc()),
    list: _of_container,
    tuple: _of_container,
    bytes: lambda value: (BINARY, (len(value), 0, value)),
    Binary: lambda value: (BINARY, (len(value), value.subtype, bytes(value))),
    uuid.UUID: lambda value: (BINARY, (16, 4, value.bytes)),
    ObjectId: lambda value: (OBJECT_ID, value.binary),
    bool: lambda value: (BOOLEAN, value),
    datetime.datetime: lambda value: (DATE, milliseconds(value)),
    DatetimeMS: lambda value: (DATE, int(value)),
    Timestamp: lambda value: (TIMESTAMP, (value.time, value.inc)),
    Regex: _regex,
    re.Pattern: _pattern,
    Code: _code,
    Verbatim: _verbatim,
    MaxKey: lambda _: (MAX_KEY, 0),
}
