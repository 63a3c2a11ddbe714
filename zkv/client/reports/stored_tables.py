"""Keeps the loaded columns of one table in DuckDB, and the view under which a report sees them.

A stored table has the columns `key`, `part`, `tenant`, `expires`, `misfits` and `size`, and then `c0` and so on. A
value that does not fit is NULL there, and `misfits` describes it by the name of its column. So it fails only the
reports that read this column, and only until its document changes.
"""

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from hashlib import blake2b
from itertools import compress, repeat
from typing import Any, Final

import msgspec

from zkv.client.reports.columns import Column, Misfit, quoted
from zkv.client.reports.decimals import ColumnDigits, Digits, FieldDigits
from zkv.client.reports.deleted_rows import SIZE, DeletedRows
from zkv.client.reports.instances import duckdb
from zkv.client.reports.json_forms import Form
from zkv.client.reports.row_scales import RowScales
from zkv.client.reports.tables import TENANT, Need
from zkv.documents.scalars.types import shown
from zkv.documents.store.following.batches import Part, Rows
from zkv.documents.store.following.expiry_times import UNKNOWN_MS
from zkv.documents.store.layout.bson_codec import Document, decode
from zkv.errors import CodecError

Expires = Callable[[Rows], Sequence[int | None] | None]
_Measure = tuple[str, tuple[str, ...], str]
_OWN: Final = {
    "key": "UUID",
    "part": "BIGINT",
    TENANT: "VARCHAR",
    "expires": "BIGINT",
    "misfits": "VARCHAR",
    SIZE: "INTEGER",
}
NOT_LOADED: Final = "zkv has not loaded this column"
_INSERT_BYTES: Final = 512 * 1024  # of JSON in one statement, whose parser needs many times that memory
_PLAIN_MIN: Final = 20_000  # fewer new rows are not worth their compression
_STATEMENT_BYTES: Final = 4 * 1024  # about what DuckDB keeps of a small change


class StoredTable:
    """`need.used` are the loaded columns. `written` estimates the bytes that were added since the owner reset it.

    Only a scale narrows again. `causes` describes, by column, path and measure, the document that has last widened one.
    """

    def __init__(self, connection: "duckdb.DuckDBPyConnection", number: int, need: Need, *, has_tenant: bool) -> None:
        self.need, self._connection, self._name, self._has_tenant = need, connection, f"stored.t{number}", has_tenant
        self.digits = {one.name: Digits() for one in need.used}
        self._scales = RowScales(need.used, self.digits)
        self.causes: dict[_Measure, str] = {}
        self.parts: dict[int, Part] = {}
        self.rows = self.written = 0
        self._deleted, self.has_deleted = DeletedRows(), False
        self._plain = 0  # the rows that were written since the last compression
        self._columns = {f"c{at}": one for at, one in enumerate(need.used)}
        self._types: dict[str, str] = {}  # of the table in DuckDB, which the first rows create
        self._row = msgspec.defstruct("Row", [*_OWN, *self._columns, *self._scales.types], gc=False)
        self._statements: dict[str, Any] = {}
        self._view: dict[str, str] | None = None  # the types of its columns
        self._shown = ColumnDigits()
        self._suspects: set[str] = set()  # the columns that can have misfits
        self._first_expiry: int | None = None
        self._may_have_unknown_expiry = False

    def digits_of(self, columns: Iterable[Column]) -> Iterator[FieldDigits]:
        """Yield the digits of the decimals in these columns, and of their floats that have a NaN."""
        for column in columns:
            for path, kind in column.type.numbers:
                own = self.digits[column.name].at(path)
                if kind == "decimal" or own.has_nan:
                    yield FieldDigits(self.need.table.name, column.name, path, own.whole, own.scale, own.has_nan)
                for inner in sorted(own.forms.nans):
                    yield FieldDigits(self.need.table.name, column.name, path + inner, own.whole, own.scale, True)

    def json_forms(self, name: str, path: tuple[str, ...]) -> Iterator[tuple[tuple[str, ...], set[Form]]]:
        """Yield the forms of the JSON at and below a path of a column, each with the rest of its path."""
        for start in [own for one in self.need.used if one.name == name for own, _ in one.type.numbers]:
            if start[: len(path)] == path[: len(start)]:
                within = self.digits[name].at(start).forms.within(path[len(start) :])
                yield from ((start[len(path) :] + rest, forms) for rest, forms in within.items())

    def forget(self, parts: Sequence[Part]) -> None:
        """Delete the rows of these parts."""
        if numbers := [one.number for one in parts if self.parts.pop(one.number, None)]:
            self._delete("part IN (SELECT unnest(from_json($1, '[\"BIGINT\"]')))", json.dumps(numbers))

    def apply(self, changes: Sequence[Rows], expires: Expires) -> None:
        """Apply the changes of several parts."""
        removed = [key for rows in changes for key in _hashed(rows.part, rows.removed)]
        if len(removed) == 1:
            self._delete("key = $1::UUID", removed[0])
        elif removed:
            self._delete("key IN (SELECT unnest(from_json($1, '[\"UUID\"]')))", json.dumps(removed))
        added = [row for rows in changes if rows.documents for row in self._rows(rows, expires(rows))]
        self._deleted.add(added)
        self._adapt()
        structure = json.dumps([self._types]).replace("'", "''")
        # The subquery keeps DuckDB from folding the rows into a constant, which takes three times as long.
        parsed = f"unnest(from_json_strict(text, '{structure}'), max_depth := 2) FROM (SELECT $1::VARCHAR AS text)"
        for text in _encoded(added):
            self._execute(f"INSERT INTO {self._name} SELECT {parsed}", text)
            self.written += len(text) + _STATEMENT_BYTES
        self.rows += len(added)
        self._plain += len(added)

    def expire(self, now_ms: int) -> None:
        """Delete the rows that have expired. A write that renews a document brings it again."""
        if self._first_expiry is not None and self._first_expiry <= now_ms:
            self._delete("expires <= $1", now_ms)
            self._first_expiry = self._execute(f"SELECT min(expires) FROM {self._name}")[0][0]

    def narrow(self) -> None:
        """Give the decimals the scales of the present rows."""
        self._scales.narrow(self._name, self._execute)

    def require_fit(self, columns: Iterable[Column]) -> None:
        """Raise CodecError if a document has a value that does not fit one of these columns, or may have expired."""
        for name in [one.name for one in columns if one.name in self._suspects]:
            place = next(place for place, one in self._columns.items() if one.name == name)
            for (what,) in self._execute(
                f"SELECT misfits ->> $1 FROM {self._name} WHERE (misfits ->> $1) IS NOT NULL LIMIT 1", place
            ):
                advice = "correct it through the collection's `raw` or a migration, or leave the column out"
                raise CodecError(what, table=self.need.table.name, advice=advice)
            self._suspects.remove(name)
        if self._may_have_unknown_expiry:
            if self._execute(f"SELECT 1 FROM {self._name} WHERE expires = $1 LIMIT 1", UNKNOWN_MS):
                what = "a document may have expired, because a TTL index has a value that the model cannot compare"
                advice = "correct it through the collection's `raw` or a migration; `zkv migrate --check` lists its id"
                raise CodecError(what, table=self.need.table.name, advice=advice)
            self._may_have_unknown_expiry = False

    def show(self, digits: ColumnDigits) -> None:
        """Let the view have all columns in their order, and these digits."""
        self._adapt()
        self._compress()
        if self._view is not None and digits == self._shown:
            return
        name, view, values = self.need.table.name, dict(self._view or self._types), {}
        for place, column in self._columns.items():
            if digits.within(name, column.name):
                view[place] = column.type.sql(digits.of(name, column.name))
            values[column.name] = place if self._types[place] == view[place] else f"CAST({place} AS {view[place]})"
        if view == self._view:
            self._shown = digits
            return
        parts = [f"{values.get(one.name) or _absent(one)} AS {quoted(one.name)}" for one in self.need.columns]
        selected = ", ".join([TENANT, *parts] if self._has_tenant else parts)
        self._connection.execute(f"CREATE OR REPLACE VIEW {self._visible} AS SELECT {selected} FROM {self._name}")
        self._view, self._shown = view, digits

    def drop(self) -> None:
        """Delete the table and its view."""
        self._connection.execute(f"DROP VIEW IF EXISTS {self._visible}; DROP TABLE IF EXISTS {self._name}")

    @property
    def _visible(self) -> str:
        return f"main.{quoted(self.need.table.name)}"

    def _rows(self, rows: Rows, expires: Sequence[int | None] | None) -> Iterable[Any]:
        part = self.parts[rows.part.number] = rows.part
        documents = self.need.table.shown(part.collection, rows.documents, self.need.used)
        misfits: dict[int, dict[str, str]] = {}
        before = [_measures(one, self.digits[one.name]) for one in self.need.used]
        values = [self._values(place, rows, documents, misfits) for place in self._columns]
        for column, measures in zip(self.need.used, before, strict=True):
            self._find_causes(column, measures, rows, documents)
            for path in [path for path, kind in column.type.numbers if kind == "json"]:
                self.digits[column.name].at(path).forms.count()
        texts = [json.dumps(misfits[at]) if at in misfits else None for at in range(len(documents))]
        if dates := [one for one in (*(expires or ()), self._first_expiry) if one is not None]:
            self._first_expiry = min(dates)
            self._may_have_unknown_expiry |= UNKNOWN_MS in dates
        own = repeat(part.number), repeat(part.tenant if self._has_tenant else None), expires or repeat(None), texts
        made = map(self._row, _hashed(part, rows.keys), *own, repeat(0), *values, *self._scales.add(values))
        return compress(made, [one is not None for one in documents]) if None in documents else made

    def _values(
        self, place: str, rows: Rows, documents: Sequence[Any], misfits: dict[int, dict[str, str]]
    ) -> list[Any]:
        column = self._columns[place]
        name, convert, digits = column.stored, column.type.convert, self.digits[column.name]
        if name is not None and set(map(type, documents)) == {dict}:
            try:
                return [one if one is None else convert(one, digits) for one in map(dict.get, documents, repeat(name))]
            except Misfit:
                pass
        values = [_value(column, one, digits) for one in documents]
        for at in [at for at, one in enumerate(values) if isinstance(one, Misfit)]:
            what = f"{_described(rows, at)} does not fit the column `{column.name}`, because it has {values[at]}"
            misfits.setdefault(at, {})[place], values[at] = what, None
            self._suspects.add(column.name)
        return values

    def _find_causes(self, column: Column, before: dict[_Measure, int], rows: Rows, documents: Sequence[Any]) -> None:
        """Convert the documents again, up to the first that has each measure which has grown."""
        grown = {key: size for key, size in _measures(column, self.digits[column.name]).items() if size > before[key]}
        digits = Digits()
        for at, document in enumerate(documents):
            if not grown:
                return
            _value(column, document, digits)
            reached = _measures(column, digits)
            for key in [key for key, size in grown.items() if reached[key] >= size]:
                self.causes[key] = _described(rows, at)
                del grown[key]

    def _adapt(self) -> None:
        """Create the table, or give its decimals the digits of the converted values."""
        types = _OWN | {place: one.type.sql(self.digits[one.name]) for place, one in self._columns.items()}
        types |= self._scales.types
        if types == self._types:
            return
        if not self._types:
            self._connection.execute(f"CREATE TABLE {self._name} ({', '.join(map(' '.join, types.items()))})")
        for place in [place for place, old in self._types.items() if types[place] != old]:
            self._connection.execute(f"ALTER TABLE {self._name} ALTER {place} TYPE {types[place]}")
        self._types, self._view, self._statements = types, None, {}

    def _compress(self) -> None:
        """Compress the rows if many are new. That halves their memory, and the time of a grouping by texts."""
        if self._plain >= max(self.rows // 4, _PLAIN_MIN):
            self._connection.execute("CHECKPOINT stored")
            self.written, self._plain = self.written + self._plain * _STATEMENT_BYTES, 0

    def _delete(self, condition: str, value: object) -> None:
        if not self.rows:
            return
        [(deleted,)] = self._execute(f"DELETE FROM {self._name} WHERE {condition}", value)
        self.rows -= deleted
        self._scales.delete(deleted)
        self.has_deleted |= deleted > 0
        self.written += _STATEMENT_BYTES
        if freed := self._deleted.delete(deleted, self._name, self._execute):
            self.written, self._plain = self.written + freed, self.rows

    def _execute(self, text: str, *values: object) -> list[Any]:
        if text not in self._statements:
            [self._statements[text]] = self._connection.extract_statements(text)
        return self._connection.execute(self._statements[text], values).fetchall()


def _absent(column: Column) -> str:
    """A column that is not loaded needs its type, because DuckDB also binds a subquery that it then leaves out."""
    return f"CAST(error('{NOT_LOADED}') AS {column.type.sql(Digits())})"


def _value(column: Column, document: Document | Misfit | None, digits: Digits) -> Any:
    if not isinstance(document, dict):
        return document
    stored = document if column.stored is None else document.get(column.stored)
    try:
        return None if stored is None else column.type.convert(stored, digits)
    except Misfit as misfit:
        return misfit


def _measures(column: Column, digits: Digits) -> dict[_Measure, int]:
    return {
        (column.name, path, measure): getattr(digits.at(path), measure)
        for path, _ in column.type.numbers
        for measure in ("whole", "scale", "has_nan")
    }


def _described(rows: Rows, at: int) -> str:
    id, part = decode(rows.documents[at]).get("_id"), rows.part
    return f"the document {shown(id)} of {part.name}" + (f" of the tenant {part.tenant}" if part.tenant else "")


def _hashed(part: Part, keys: Iterable[bytes]) -> list[str]:
    """Return the keys of rows. DuckDB searches values of a fixed size many times faster than texts."""
    prefix = part.number.to_bytes(8)
    return [blake2b(prefix + key, digest_size=16).hexdigest() for key in keys]


def _encoded(rows: Sequence[Any]) -> Iterator[str]:
    """Yield the rows as arrays of JSON of a bounded size."""
    start, count = 0, 256
    while start < len(rows):
        text = msgspec.json.encode(rows[start : start + count])
        if len(text) <= 2 * _INSERT_BYTES or count == 1:
            start += count
            yield text.decode()
        count = max(1, count * _INSERT_BYTES // len(text))
