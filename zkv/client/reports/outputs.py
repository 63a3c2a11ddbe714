"""Gives the result of a query the forms of `zkv sql`: Parquet, CSV, lines of JSON, and texts for a table.

DuckDB's writers change some values silently, such as a sum of integers to a double. So each column is first cast to a
type that the format holds exactly. The checked query is a parameter of the statement that does this.
"""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any, BinaryIO, Final, NamedTuple

from zkv.client.reports.columns import quoted
from zkv.client.reports.results import NESTED, Query, inner_types, require_own_names
from zkv.client.reports.zones import Place

_INTEGERS: Final = [sign + size for sign in ("", "u") for size in ("tinyint", "smallint", "integer", "bigint")]
_HUGE: Final = ("hugeint", "uhugeint")
_NUMBERS: Final = frozenset((*_INTEGERS, *_HUGE, "float", "double", "decimal"))
_ZONED: Final = {"timestamp_ns": "TIMESTAMPTZ_NS"} | dict.fromkeys(
    ("timestamp", "timestamp_s", "timestamp_ms"), "TIMESTAMPTZ"
)
_ZONED_IDS: Final = ("timestamp with time zone", "timestamptz_ns")

# The types that a format has. None keeps a type, and one that is absent becomes a text.
Types = Mapping[str, str | None]
_EVERYWHERE: Final = dict.fromkeys((*_INTEGERS, "boolean", "float", "double", "varchar", "date", "time", *_ZONED_IDS))
_PARQUET: Final[Types] = (
    _EVERYWHERE | dict.fromkeys(("decimal", "blob", *_ZONED)) | dict.fromkeys(_HUGE, "DECIMAL(38, 0)")
)
_JSON: Final[Types] = _EVERYWHERE | dict.fromkeys(_HUGE)
_CELL_TYPES: Final = (  # as an export of documents names them; all others are "text"
    dict.fromkeys((*_INTEGERS, *_HUGE), "long")
    | dict.fromkeys(("float", "double"), "double")
    | dict.fromkeys(("date", "time", *_ZONED, *_ZONED_IDS), "date")
    | {"decimal": "decimal", "boolean": "bool"}
)
_ROW_GROUP_SHARE: Final = 16  # of the memory of a query; DuckDB needs several copies of a group of rows to write it
_FETCHED: Final = 2_048
_TEXT_OR_NOT_FINITE: Final = re.compile(r'"(?:[^"\\]|\\.)*+"|(NaN|-?Infinity)')


class Texts(NamedTuple):
    """A whole result, in which each value is a text or None."""

    columns: list[str]
    are_numbers: list[bool]
    rows: list[tuple[str | None, ...]]


class _Column(NamedTuple):
    """A column of the result. `kind` is its type in the query, and `value` an expression with the new type."""

    name: str
    kind: Any
    value: str

    @property
    def text(self) -> str:
        return self.json if self.kind.id in NESTED else f"{self.value}::VARCHAR"

    @property
    def json(self) -> str:
        if str(self.kind) == "JSON":  # `to_json` would round its numbers
            return f"translate({self.value}::VARCHAR, chr(10) || chr(13), '  ')"
        return f"to_json({self.value})::VARCHAR"


def write_parquet(file: BinaryIO, query: Query) -> None:
    """Write the result. The instance must be allowed to write `file.name`."""
    from zkv.client.reports.pool import pool_of_process  # it imports DuckDB

    group_bytes = pool_of_process().work_bytes // _ROW_GROUP_SHARE
    values = [f"{one.value} AS {quoted(one.name)}" for one in _columns(query, _PARQUET)]
    _copy(query, values, file, f"FORMAT parquet, ROW_GROUP_SIZE_BYTES {group_bytes}")


def write_csv(file: BinaryIO, query: Query) -> None:
    """Write the result with a header. NULL is an empty field, and an empty text is `""`. See `write_parquet`."""
    _copy(query, [f"{one.text} AS {quoted(one.name)}" for one in _columns(query, _JSON)], file, "FORMAT csv, HEADER")


def write_jsonl(file: BinaryIO, query: Query) -> None:
    """Write a line for each row."""
    file.writelines(f"{line}\n".encode() for line in json_lines(query))


def json_lines(query: Query) -> Iterator[str]:
    """Yield an object for each row. A decimal is a text, because most readers round a number with a point."""
    columns = _columns(query, _JSON)
    names = [f"{json.dumps(one.name, ensure_ascii=False)}:" for one in columns]
    result = query.connection.execute(_select([one.json for one in columns]), [query.statement.query])
    while some := result.fetchmany(_FETCHED):
        for row in some:
            line = "{" + ",".join([name + (value or "null") for name, value in zip(names, row, strict=True)]) + "}"
            yield _TEXT_OR_NOT_FINITE.sub(_in_quotes, line) if "NaN" in line or "Infinity" in line else line


def texts(query: Query) -> Texts:
    """Return the values as a CSV file has them."""
    columns = _columns(query, _JSON)
    rows = query.connection.execute(_select([one.text for one in columns]), [query.statement.query]).fetchall()
    return Texts([one.name for one in columns], [one.kind.id in _NUMBERS for one in columns], rows)


def cells(query: Query) -> tuple[dict[str, str], Iterator[list[str]]]:
    """Return the type of each column by its name, and the rows as texts, which are fetched in parts. NULL is empty."""
    columns = _columns(query, _JSON)
    result = query.connection.execute(_select([one.text for one in columns]), [query.statement.query])
    rows = ([cell or "" for cell in row] for some in iter(lambda: result.fetchmany(_FETCHED), []) for row in some)
    return {one.name: _CELL_TYPES.get(one.kind.id, "text") for one in columns}, rows


def _in_quotes(found: re.Match[str]) -> str:
    return f'"{found[1]}"' if found[1] else found[0]


def _select(values: list[str]) -> str:
    return f"SELECT {', '.join(values)} FROM query($1)"


def _copy(query: Query, values: list[str], file: BinaryIO, options: str) -> None:
    statement = f"COPY ({_select(values)}) TO $2 ({options}, USE_TMP_FILE false)"
    query.connection.execute(statement, [query.statement.query, file.name]).fetchall()


def _columns(query: Query, types: Types) -> list[_Column]:
    """Give each time its zone, and then each value one of these types."""
    result = query.connection.sql(query.statement)
    require_own_names(result.columns)

    def zoned(kind: Any, place: Place) -> str:
        return _ZONED[kind.id] if kind.id in _ZONED and query.in_utc(place) else str(kind)

    def held(kind: Any, place: Place) -> str:
        return types.get(kind.id, "VARCHAR") or zoned(kind, place)

    return [
        _Column(name, kind, f"CAST(CAST(#{at + 1} AS {_type(kind, (at,), zoned)}) AS {_type(kind, (at,), held)})")
        for at, (name, kind) in enumerate(zip(result.columns, result.types, strict=True))
    ]


def _type(kind: Any, place: Place, of_scalar: Callable[[Any, Place], str]) -> str:
    """Return the type with each scalar in it replaced."""
    if kind.id not in NESTED:
        return of_scalar(kind, place)
    inner = [(name, _type(one, its, of_scalar)) for name, one, its in inner_types(kind, place)]
    if kind.id in ("list", "array"):
        return f"{inner[0][1]}[]"
    if kind.id == "map":
        return f"MAP({inner[0][1]}, {inner[1][1]})"
    return f"STRUCT({', '.join(f'{quoted(name or str(at))} {one}' for at, (name, one) in enumerate(inner, 1))})"
