"""Converts the result of a query to dicts, models, a table of Arrow or a frame of pandas, and rounds no number.

DuckDB's own frames have floats for decimals and for sums of integers, so this module builds them from the rows.
"""

import json
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime
from decimal import Decimal
from functools import lru_cache, partial
from importlib import import_module
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from bson import ObjectId

from zkv.client.models.computed_shapes import as_object
from zkv.client.models.loading import Convert
from zkv.client.models.mapping import ModelMapping
from zkv.client.models.shapes import Refused, Shape
from zkv.client.reports.columns import collision
from zkv.client.reports.zones import Place
from zkv.errors import InvalidRequest

if TYPE_CHECKING:
    from duckdb import DuckDBPyConnection

_TIMESTAMPS: Final = frozenset(("timestamp", "timestamp_s", "timestamp_ms", "timestamp_ns"))
_INTEGERS: Final = frozenset(sign + size for sign in ("", "u") for size in ("tinyint", "smallint", "integer", "bigint"))
NESTED: Final = frozenset(("list", "array", "map", "struct", "tuple"))
_INT64: Final = range(-(2**63), 2**63)
_mapping_of: Final[Callable[..., ModelMapping[Any]]] = lru_cache(256)(ModelMapping)
_object_of: Final = lru_cache(1_024)(as_object)


class Query(NamedTuple):
    """A checked query, and the connection that has its tables, in a read-only transaction.

    `naive_places` says where its result has local or naive times.
    """

    connection: "DuckDBPyConnection"
    statement: Any
    values: list[Any] | dict[str, Any]
    naive_places: frozenset[Place]

    def in_utc(self, place: Place) -> bool:
        """Whether a TIMESTAMP at this place of the result is in UTC."""
        return not any(place[: len(one)] == one for one in self.naive_places)


class Rows:
    """The whole result. Its values are converted at their use, when other reports can use the copy again."""

    def __init__(self, query: Query) -> None:
        described = query.connection.execute(query.statement, query.values).description
        self._columns, self._query = [(one[0], one[1]) for one in described], query
        require_own_names([name for name, _ in self._columns])
        self._converters = [_converter(kind, query, (at,)) for at, (_, kind) in enumerate(self._columns)]
        self._rows = query.connection.fetchall()

    def each(self, into: type[Any] | None) -> Iterator[Any]:
        """Yield a dict or a model for each row. Raises CodecError."""
        names = [name for name, _ in self._columns]
        steps = [(name, convert) for name, convert in zip(names, self._converters, strict=True) if convert]
        mapping = None if into is None else mapping_for(into, is_naive=bool(self._query.naive_places))
        for row in self._rows:
            found = dict(zip(names, row, strict=True))
            for name, convert in steps:
                found[name] = _unless_none(convert, found[name])
            if mapping is None:
                yield found
            else:
                yield mapping.attempt(f"a row is not a valid {mapping.model.__name__}", _model, mapping, found)

    def frame(self) -> Any:
        """Return a DataFrame. A column without an exact type of pandas has the objects of Python."""
        pandas, series = library("pandas"), {}
        for at, ((name, kind), convert) in enumerate(zip(self._columns, self._converters, strict=True)):
            values = [row[at] if convert is None else _unless_none(convert, row[at]) for row in self._rows]
            series[name] = pandas.Series(values, dtype=self._dtype(at, kind, values))
        return pandas.DataFrame(series)

    def _dtype(self, at: int, kind: Any, values: Sequence[Any]) -> str | None:
        if kind.id in _INTEGERS or kind.id in ("hugeint", "uhugeint"):
            if all(one is None or one in _INT64 for one in values):
                return "Int64" if None in values else "int64"
        elif kind.id == "boolean":
            return "boolean" if None in values else "bool"
        elif kind.id in ("float", "double"):
            return "float64"
        elif kind.id.startswith("timestamp"):
            is_naive = kind.id in _TIMESTAMPS and not self._query.in_utc((at,))
            return "datetime64[us]" if is_naive else "datetime64[us, UTC]"
        elif str(kind) == "VARCHAR" and values:
            return None
        return "object"


def arrow_table(query: Query) -> Any:
    """Return the result as a table of Arrow."""
    arrow = library("pyarrow")
    relation = query.connection.sql(query.statement, params=query.values)
    require_own_names(relation.columns)
    table = relation.to_arrow_table()
    schema = arrow.schema([_zoned(arrow, query, one, (at,)) for at, one in enumerate(table.schema)])
    return table if schema == table.schema else table.cast(schema)


def require_own_names(columns: Sequence[str]) -> None:
    """Raise InvalidRequest if the names of two columns of a result collide."""
    if names := collision(columns):
        raise InvalidRequest(f"the result has the column {names}", advice="give each a name of its own with AS")


def library(name: str) -> Any:
    """Import a library that only one form of results needs. Raises InvalidRequest."""
    try:
        return import_module(name)
    except ImportError as error:
        raise InvalidRequest(f"this result needs {name}", advice=f"install it with `pip install {name}`") from error


def mapping_for(into: type[Any], *, is_naive: bool = False) -> ModelMapping[Any]:
    """Return what builds the model of a row. Raises InvalidRequest if the class is no model."""
    return _mapping_of(into, "naive" if is_naive else "utc", "the report")


def _zoned(arrow: Any, query: Query, field: Any, place: Place) -> Any:
    """Give each timestamp within a field of Arrow its zone."""
    kind, inner = field.type, partial(_zoned, arrow, query)
    if arrow.types.is_timestamp(kind) and kind.tz is None and query.in_utc(place):
        return field.with_type(arrow.timestamp(kind.unit, "UTC"))
    if arrow.types.is_map(kind):
        return field.with_type(arrow.map_(inner(kind.key_field, place), inner(kind.item_field, place)))
    if arrow.types.is_list(kind) or arrow.types.is_fixed_size_list(kind):
        return field.with_type(arrow.list_(inner(kind.value_field, place), getattr(kind, "list_size", -1)))
    if arrow.types.is_struct(kind):
        return field.with_type(arrow.struct([inner(one, (*place, one.name.lower())) for one in kind]))
    return field


def inner_types(kind: Any, place: Place) -> list[tuple[str, Any, Place]]:
    """List the name, type and place of each part of a list, map or struct of DuckDB."""
    parts = kind.children[: 1 if kind.id == "array" else None]
    return [(name, one, (*place, name.lower()) if kind.id == "struct" else place) for name, one in parts]


def _converter(kind: Any, query: Query, place: Place) -> Convert:
    """Decide what the values of a type of DuckDB need."""
    if kind.id in _TIMESTAMPS:
        return _in_utc if query.in_utc(place) else None
    if kind.id == "varchar":
        return partial(json.loads, parse_float=_exact_number) if str(kind) == "JSON" else None
    if kind.id not in NESTED:
        return None
    inner = [_converter(one, query, its) for _, one, its in inner_types(kind, place)]
    if not any(inner):
        return None
    if kind.id == "map":
        return partial(_columns_of_map if kind.children[0][1].id in NESTED else _map, inner[0], inner[1])
    if kind.id == "struct":
        return lambda value: dict(zip(value, map(_unless_none, inner, value.values()), strict=True))
    if kind.id == "tuple":
        return lambda value: tuple(map(_unless_none, inner, value))
    return lambda value: type(value)(_unless_none(inner[0], one) for one in value)


def _map(of_key: Convert, of_value: Convert, entries: dict[Any, Any]) -> dict[Any, Any]:
    return {_unless_none(of_key, key): _unless_none(of_value, one) for key, one in entries.items()}


def _columns_of_map(of_key: Convert, of_value: Convert, lists: dict[str, list[Any]]) -> dict[str, list[Any]]:
    """DuckDB returns a map whose keys Python cannot hash as a list of keys and a list of values."""
    converters = {"key": of_key, "value": of_value}
    return {name: [_unless_none(convert, one) for one in lists[name]] for name, convert in converters.items()}


def _unless_none(convert: Convert, value: Any) -> Any:
    return value if convert is None or value is None else convert(value)


def _in_utc(value: datetime | str) -> datetime | str:
    """DuckDB returns a text for a year that Python lacks."""
    return value if isinstance(value, str) else datetime.combine(value, value.time(), UTC)


def _exact_number(text: str) -> float | Decimal:
    return float(text) if Decimal(repr(float(text))) == Decimal(text) else Decimal(text)


def _model(mapping: ModelMapping[Any], row: dict[str, Any]) -> Any:
    return mapping.load(_as_stored(row, mapping.shape))


def _as_stored(value: Any, shape: Shape) -> Any:
    """Give a value the names and ids with which a model of this shape reads it from a document."""
    if isinstance(value, list | tuple):
        return [_as_stored(one, shape.item(at)) for at, one in enumerate(value)]
    if isinstance(value, dict):
        known = _object_of(shape)
        fields = [(known.field(name) or (name, shape.entries), one) for name, one in value.items()]
        return {name: _as_stored(one, inner) for (name, inner), one in fields}
    if isinstance(value, datetime) and value.tzinfo is None and not shape.is_naive(True):
        raise Refused("a local or naive time would count as UTC", "give its field the type `datetime`")
    return ObjectId(value) if shape.only is ObjectId and isinstance(value, str) else value
