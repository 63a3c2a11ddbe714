"""Writes and reads Parquet files. A column of an export has a note of its type, for the types that Parquet lacks."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from datetime import date, datetime, time, timedelta
from decimal import Context, Decimal, DecimalException
from itertools import batched, count
from typing import IO, Any, Final
from uuid import UUID

from bson import Binary, Decimal128, Int64, ObjectId
from bson.errors import BSONError

from zkv.errors import InvalidRequest
from zkv.files.column_types import EXACT_FLOATS
from zkv.files.documents import DocumentLine, Table, whole_documents
from zkv.files.exported_columns import NUMBERS
from zkv.files.extended_json import extended_json, parse_json
from zkv.files.formats import within_limits
from zkv.files.row import Line

try:
    import pyarrow as pa
    import pyarrow.parquet as pq
except ImportError as error:
    raise InvalidRequest("Parquet needs pyarrow", advice='install it with `pip install "zkv[parquet]"`') from error

_NOTE: Final = b"zkv type"
_BATCH_ROWS: Final = 1_000
_GROUP_BYTES: Final = 64 * 1024 * 1024
_DIGITS_MAX: Final = 38  # many programs read a longer decimal as a float
_COLUMNS: Final[dict[str, tuple[Any, Callable[[str], object]]]] = {  # with what makes a value of a cell's text
    "int": (pa.int64(), int),
    "long": (pa.int64(), int),
    "float": (pa.float64(), float),
    "bool": (pa.bool_(), "true".__eq__),
    "date": (pa.timestamp("ms", "UTC"), datetime.fromisoformat),
    "uuid": (pa.uuid(), lambda text: UUID(text).bytes),
    "json": (pa.json_(), str),
}
_NOTED: Final[dict[bytes, Callable[[Any], object]]] = {b"long": Int64, b"objectid": ObjectId, b"decimal": Decimal}


def write_parquet(target: IO[bytes], table: Table) -> None:
    """Write the rows. They are read twice if a column has decimals or JSON, because all its cells decide its type."""
    numbers = {at: _Numbers() for at, kind in enumerate(table.types.values()) if kind in ("decimal", "json")}
    for row in table.rows() if numbers else ():
        for at, seen in numbers.items():
            seen.add(*row[at])
    types = table.types or {"_id": "objectid"}  # a file needs a column
    columns = [_column(kind, numbers.get(at)) for at, kind in enumerate(types.values())]
    named = zip(types.items(), columns, strict=True)
    schema = pa.schema([pa.field(name, type, metadata={_NOTE: kind}) for (name, kind), (type, _) in named])
    with pq.ParquetWriter(target, schema) as writer:
        group, size = [], 0
        for rows in batched(table.rows(), _BATCH_ROWS, strict=False):
            arrays = [
                pa.array([convert(text) if kind else None for text, kind in cells], type)
                for (type, convert), cells in zip(columns, zip(*rows, strict=True), strict=True)
            ]
            group.append(pa.record_batch(arrays, schema=schema))
            if (size := size + group[-1].nbytes) > _GROUP_BYTES:
                writer.write_table(pa.Table.from_batches(group))
                group, size = [], 0
        writer.write_table(pa.Table.from_batches(group, schema))


class _Numbers:
    """Finds the types that can hold all cells of a column. A cell that is no number leaves none."""

    def __init__(self) -> None:
        self.are_floats = self.are_decimals = True
        self.whole = self.places = 0  # the most digits before and after the point

    def add(self, text: str, kind: str) -> None:
        if kind not in NUMBERS:
            self.are_floats, self.are_decimals = self.are_floats and not kind, self.are_decimals and not kind
            return
        number = Decimal(text)
        self.are_floats &= kind == "float" or (kind != "decimal" and int(text) in EXACT_FLOATS)
        if isinstance(exponent := number.as_tuple().exponent, int):
            self.whole, self.places = max(self.whole, number.adjusted() + 1), max(self.places, -exponent)
        self.are_decimals &= number.is_finite() and self.whole + self.places <= _DIGITS_MAX


def _column(kind: str, numbers: _Numbers | None) -> tuple[Any, Callable[[str], object]]:
    """A column that no type can hold exactly has texts."""
    if numbers is not None and kind == "json" and numbers.are_floats:
        return _COLUMNS["float"]
    if numbers is not None and numbers.are_decimals:
        return pa.decimal128(_DIGITS_MAX, numbers.places), Decimal
    return _COLUMNS.get(kind, (pa.string(), str))


def parquet_documents(source: IO[bytes], key: str | None) -> Iterator[DocumentLine]:
    """Return a document for each row, with the column `key` as its `_id`. Raises InvalidRequest."""
    return whole_documents(_rows(_opened(source, key)), key, {})


def parquet_lines(source: IO[bytes], key: str | None) -> Iterator[Line]:
    """Yield a Line for each row, as `read_csv` does. Raises InvalidRequest."""
    file = _opened(source, key)
    names = file.schema_arrow.names
    if key is None and len(names) != 2:
        advice = "use --key COLUMN; the other columns become a JSON object"
        raise InvalidRequest(f"the file has the columns {', '.join(names)}", advice=advice)
    for number, row, fault, _ in _rows(file):
        if fault:
            yield Line(number, b"", b"", fault)
        else:
            own = _bytes(row.pop(key or names[0]))
            yield within_limits(Line(number, own, _bytes(row[names[1]] if key is None else row)))


def _opened(source: IO[bytes], key: str | None) -> Any:
    with _parsing():
        file = pq.ParquetFile(source if source.seekable() else pa.BufferReader(source.read()))
    names = file.schema_arrow.names
    if len(set(names)) < len(names):
        raise InvalidRequest(f"the file has a column twice: {', '.join(names)}", advice="give each its own name")
    if key is not None and key not in names:
        raise InvalidRequest(f"the file has no column {key!r}: {', '.join(names)}", advice="use --key with one of them")
    return file


def _rows(file: Any) -> Iterator[DocumentLine]:
    readers, numbers = {field.name: _reader(field) for field in file.schema_arrow}, count(1)
    with _parsing():
        for batch in file.iter_batches(_BATCH_ROWS):
            columns = [_in_microseconds(one).to_pylist(maps_as_pydicts="strict") for one in batch.columns]
            yield from (_row(next(numbers), cells, readers) for cells in zip(*columns, strict=True))


def _row(number: int, cells: tuple[Any, ...], readers: Mapping[str, Callable[[Any], object]]) -> DocumentLine:
    document = {}
    for (name, read), cell in zip(readers.items(), cells, strict=True):
        try:
            document[name] = None if cell is None else read(cell)
        except (ValueError, TypeError, DecimalException, BSONError) as error:
            return DocumentLine(number, {}, f"column {name!r}: {error}")
    return DocumentLine(number, document)


def _reader(field: Any) -> Callable[[Any], object]:
    if isinstance(field.type, pa.JsonType):
        return lambda text: parse_json(text, keeps_digits=True)
    restore = _NOTED.get((field.metadata or {}).get(_NOTE, b""))
    return _stored if restore is None else lambda cell: _stored(restore(cell))


def _in_microseconds(column: Any) -> Any:
    """Python's classes have no nanoseconds."""
    if getattr(column.type, "unit", "") != "ns":
        return column
    if pa.types.is_timestamp(column.type):
        return column.cast(pa.timestamp("us", column.type.tz), safe=False)
    return column.cast(pa.time64("us") if pa.types.is_time(column.type) else pa.duration("us"), safe=False)


def _stored(value: Any) -> Any:
    """Return a value as models store it. Raises ValueError."""
    match value:
        case dict():
            return {str(name): _stored(one) for name, one in value.items()}
        case list():
            return list(map(_stored, value))
        case Decimal():
            return _decimal(value)
        case int() if value >= 2**63:
            return _decimal(Decimal(value))
        case UUID():
            return Binary.from_uuid(value)
        case date() if not isinstance(value, datetime):
            return datetime.combine(value, time())
        case time():
            return str(value)
        case timedelta():
            return value.total_seconds()
    return value


def _decimal(value: Decimal) -> Decimal128:
    kept = Context(prec=34).create_decimal(value)  # a column with many places adds zeros
    if value.is_finite() and kept != value:
        raise ValueError(f"{value} has more than the 34 digits of a decimal")
    return Decimal128(kept)


def _bytes(value: object) -> bytes:
    if isinstance(value, Binary) and value.subtype:
        return str(value.as_uuid()).encode()
    if value is None or isinstance(value, bytes):
        return value or b""
    return (str(value) if type(value) in (str, Int64, Decimal128, ObjectId) else extended_json(value)).encode()


@contextmanager
def _parsing() -> Iterator[None]:
    try:
        yield
    except (pa.ArrowException, OSError, ValueError, OverflowError, KeyError) as error:
        advice = "correct the file, or name its format with --format"
        raise InvalidRequest(f"the file cannot be read as Parquet: {error}", advice=advice) from error
