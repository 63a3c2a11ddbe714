"""Gives each annotation a type of SQL, and converts the stored values to the JSON from which DuckDB reads that type.

DuckDB's casts round and guess. So each conversion accepts only the classes that its type holds exactly.
"""

from collections.abc import Callable, Iterable, Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from math import isfinite, isnan
from typing import Any, Final, Literal, NamedTuple, TypeAlias
from uuid import UUID

from bson import Binary, Decimal128, Int64, ObjectId
from bson.binary import UUID_SUBTYPE

from zkv.client.models.computed_shapes import as_object
from zkv.client.models.shapes import Refused, Shape, has_fields, is_array
from zkv.client.models.text_forms import is_stored_as_text
from zkv.client.models.values import Values
from zkv.client.reports.decimals import Digits
from zkv.client.reports.expressions import Path
from zkv.client.reports.json_values import as_json
from zkv.client.reports.limits import DECIMAL_DIGITS_MAX, STRUCT_LEVELS_MAX
from zkv.client.reports.secrets import is_secret
from zkv.documents.scalars.types import type_name
from zkv.documents.values.decimals import as_decimal

Convert: TypeAlias = Callable[[Any, Digits], Any]
_DECIMAL: Final = "\0"  # stands for the type of decimals, which depends on the values; no name has this character
_MIDNIGHT: Final = time()


class Misfit(Exception):
    """A stored value does not fit its column. The text describes the value, and never quotes it."""


class ColumnType(NamedTuple):
    """`convert` takes a stored value other than None, and widens the column's digits to it. It raises Misfit.

    `numbers` and `times` have the path and the kind of each decimal, float, JSON and datetime within the type.
    """

    template: str
    convert: Convert
    numbers: tuple[tuple[Path, Literal["decimal", "float", "json"]], ...] = ()
    times: tuple[tuple[Path, Literal["utc", "naive"]], ...] = ()

    def sql(self, digits: Digits) -> str:
        """Return the type, whose decimals have these digits."""
        text = self.template
        for path, kind in self.numbers:
            text = text.replace(_DECIMAL, digits.at(path).sql, 1) if kind == "decimal" else text
        return text


class Column(NamedTuple):
    """A column of a table or a field of a struct. `stored` is its name in a document, or None for the whole one."""

    name: str
    stored: str | None
    type: ColumnType


def quoted(name: str) -> str:
    """Return a name as an identifier of SQL."""
    return '"' + name.replace('"', '""') + '"'


def collision(names: Iterable[str]) -> str:
    """Describe two names that differ at most in the case of their letters, or return ""."""
    seen: dict[str, str] = {}
    for name in names:
        if (other := seen.get(name.lower())) is not None:
            return f"`{name}` twice" if other == name else f"both `{other}` and `{name}`"
        seen[name.lower()] = name
    return ""


def columns_of(fields: Mapping[str, tuple[str, Shape]], values: Values, outer: tuple[Shape, ...] = ()) -> list[Column]:
    """Return a column for each field that is no secret. Raises Refused if two names collide."""
    types = {name: _type_of(shape, values, outer) for name, (_, shape) in fields.items() if not is_secret(shape)}
    columns = [Column(name, fields[name][0], found) for name, found in types.items()]
    if names := collision(one.name for one in columns):
        raise Refused(f"a model has {names}, and SQL ignores the case", "rename one, and keep its name as an alias")
    return columns


def json_type(shape: Shape, values: Values) -> ColumnType:
    """Return the type that holds any value."""

    def convert(stored: Any, digits: Digits) -> Any:
        digits.forms.uncounted.append(value := as_json(stored, shape, values))
        return value

    return ColumnType("JSON", convert, numbers=(((), "json"),))


def _type_of(shape: Shape, values: Values, outer: tuple[Shape, ...]) -> ColumnType:
    """`outer` has the shapes of the structs, lists and maps around the value."""
    kinds = {kind for kind, _ in shape.options if kind is not Literal and not issubclass(kind, Enum)}
    kinds |= {type(one.value if isinstance(one, Enum) else one) for one in shape.choices if one is not None}
    if found := _JOINED.get(frozenset(map(_scalar_of, kinds))):
        is_naive = found.times and shape.is_naive(values.times == "naive")
        return found._replace(times=(((), "naive"),)) if is_naive else found
    is_recursive = any(one.options == shape.options for one in outer)
    if kinds and not is_recursive and sum(bool(one.models) for one in outer) < STRUCT_LEVELS_MAX:
        if all(map(has_fields, kinds)):
            return _struct(shape, values, (*outer, shape))
        if not shape.models and all(map(is_array, kinds)):
            return _list(_type_of(shape.items, values, (*outer, shape)))
        if not shape.models and all(issubclass(kind, Mapping) for kind in kinds):
            entries = _type_of(shape.entries, values, (*outer, shape))
            return json_type(shape, values) if entries.template == "JSON" else _map(entries)
    return json_type(shape, values)


def _struct(shape: Shape, values: Values, outer: tuple[Shape, ...]) -> ColumnType:
    """The struct of a union has the fields of all its models."""
    try:
        declared = as_object(shape).fields
    except Refused:  # the models of a union store a field under different names
        return json_type(shape, values)
    if not (fields := columns_of(declared, values, outer)):
        return json_type(shape, values)
    steps = [(one.name, one.stored, one.type.convert, one.name.lower()) for one in fields]

    def convert(stored: Any, digits: Digits) -> Any:
        if type(stored) is not dict:
            raise _other_type(stored)
        return {
            name: None if (one := stored.get(key)) is None else inner(one, digits.fields[step])
            for name, key, inner, step in steps
        }

    template = ", ".join(f"{quoted(one.name)} {one.type.template}" for one in fields)
    numbers = tuple(((one.name.lower(), *path), kind) for one in fields for path, kind in one.type.numbers)
    times = tuple(((one.name.lower(), *path), kind) for one in fields for path, kind in one.type.times)
    return ColumnType(f"STRUCT({template})", convert, numbers, times)


def _list(items: ColumnType) -> ColumnType:
    has_floats = items.convert is _double

    def convert(stored: Any, digits: Digits) -> Any:
        if type(stored) is not list:
            raise _other_type(stored)
        if has_floats and {float}.issuperset(map(type, stored)) and isfinite(sum(stored)):
            return stored  # a vector needs no call for each of its numbers
        return [None if one is None else items.convert(one, digits) for one in stored]

    return ColumnType(f"{items.template}[]", convert, items.numbers, items.times)


def _map(entries: ColumnType) -> ColumnType:
    def convert(stored: Any, digits: Digits) -> Any:
        if type(stored) is not dict:
            raise _other_type(stored)
        return {key: None if one is None else entries.convert(one, digits) for key, one in stored.items()}

    return ColumnType(f"MAP(VARCHAR, {entries.template})", convert, entries.numbers, entries.times)


def _other_type(stored: Any) -> Misfit:
    return Misfit(f"a value of the type {type_name(stored)}")


def _only(kind: type) -> Convert:
    def convert(stored: Any, _: Digits) -> Any:
        if type(stored) is not kind:
            raise _other_type(stored)
        return stored

    return convert


def _integer(stored: Any, _: Digits) -> int:
    if type(stored) is not int and type(stored) is not Int64:
        raise _other_type(stored)
    return int(stored)


def _double(stored: Any, digits: Digits) -> float | str:
    if type(stored) is float:
        if isfinite(stored):
            return stored
        digits.has_nan |= isnan(stored)
        return str(stored)
    if float(_integer(stored, digits)) != stored:
        raise Misfit("an integer that a float would round")
    return float(stored)


def _decimal(stored: Any, digits: Digits) -> str:
    value = as_decimal(stored) if type(stored) is Decimal128 else Decimal(_integer(stored, digits))
    if (text := digits.add(value)) is not None:
        return text
    if not value.is_finite():
        raise Misfit("a decimal that is not finite")
    raise Misfit(f"a decimal that needs more than {DECIMAL_DIGITS_MAX} digits beside the other values")


def _timestamp(stored: Any, _: Digits) -> datetime:
    if type(stored) is not datetime:
        raise _other_type(stored)
    return stored


def _date(stored: Any, digits: Digits) -> date:
    if _timestamp(stored, digits).time() != _MIDNIGHT:
        raise Misfit("a date with a time of day")
    return _timestamp(stored, digits).date()


def _time(stored: Any, _: Digits) -> time:
    try:
        value = time.fromisoformat(stored)
    except TypeError, ValueError:
        raise _other_type(stored) from None
    if value.tzinfo is not None:
        raise Misfit("a time of day with a zone")
    return value


def _interval(stored: Any, digits: Digits) -> str:
    try:
        value = timedelta(0, float(_double(stored, digits)))
    except OverflowError, ValueError:
        raise Misfit("a number that is no duration") from None
    sign, size = "-" if value.days < 0 else "", abs(value)
    return f"{sign}{size.days} days {sign}{size.seconds} seconds {sign}{size.microseconds} microseconds"


def _uuid(stored: Any, _: Digits) -> str:
    if type(stored) is not Binary or stored.subtype != UUID_SUBTYPE or len(stored) != 16:
        raise _other_type(stored)
    return stored.hex()


def _blob(stored: Any, _: Digits) -> str:
    if not isinstance(stored, bytes):
        raise _other_type(stored)
    return "\\x" + stored.hex("x").replace("x", "\\x") if len(stored) else ""


def _object_id(stored: Any, _: Digits) -> str:
    if type(stored) is not ObjectId:
        raise _other_type(stored)
    return str(stored)


# A subclass stands before its base.
_SCALARS: Final[dict[type, ColumnType]] = {
    bool: ColumnType("BOOLEAN", _only(bool)),
    int: ColumnType("BIGINT", _integer),
    float: ColumnType("DOUBLE", _double, numbers=(((), "float"),)),
    str: ColumnType("VARCHAR", _only(str)),
    Decimal: ColumnType(_DECIMAL, _decimal, numbers=(((), "decimal"),)),
    datetime: ColumnType("TIMESTAMP", _timestamp, times=(((), "utc"),)),  # with a zone, DuckDB groups far slower
    date: ColumnType("DATE", _date),
    time: ColumnType("TIME", _time),
    timedelta: ColumnType("INTERVAL", _interval),
    UUID: ColumnType("UUID", _uuid),
    ObjectId: ColumnType("VARCHAR", _object_id),
    bytes: ColumnType("BLOB", _blob),
}
_ALIKE: Final[dict[type, type]] = {Decimal128: Decimal, bytearray: bytes}
_JOINED: Final[dict[frozenset[type | None], ColumnType]] = {
    **{frozenset([kind]): found for kind, found in _SCALARS.items()},
    frozenset([int, float]): _SCALARS[float],
    frozenset([int, Decimal]): _SCALARS[Decimal],
    frozenset([date, datetime]): _SCALARS[datetime],
}


def _scalar_of(kind: type) -> type | None:
    """Return the class among `_SCALARS` whose stored values this one has."""
    found = _ALIKE.get(kind) or next((one for one in _SCALARS if issubclass(kind, one)), None)
    return found or (str if is_stored_as_text(kind) else None)
