"""Encodes the arguments and decodes the results of a table handle's calls."""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple, cast

from zkv import limits
from zkv.core.client import operations as ops
from zkv.core.client.changefeeds.changefeed import Change
from zkv.core.client.codecs.dropped_fields import WITHOUT_FIELDS, DroppedFields, names_to_drop
from zkv.core.client.codecs.noted_values import Noted, finished_protocol, split
from zkv.core.client.codecs.types import is_type
from zkv.core.client.codecs.value_codec import AnyCodec, ValueCodec
from zkv.core.client.operations import Bytes, VersionedValue, key_bytes
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.errors import CodecError, InvalidRequest


class TableEntry[T](NamedTuple):
    """A decoded `value` with its `version`. `ttl_s`: the remaining time; None without a TTL, or with `r="any"`."""

    value: T
    version: int
    ttl_s: float | None


class TableChange[K: Bytes, T]:
    """A change of one row: its `key`, `value` and `version`. `is_deleted`: it was deleted, or has expired."""

    __slots__ = ("_change", "is_deleted", "key", "value", "version")

    def __init__(self, key: K, value: T | None, change: Change) -> None:
        self.key = key
        self.value = value
        self.version: int = change.version
        self.is_deleted = change.value is None
        self._change = change

    @property
    def cursor(self) -> str:
        """Pass it as `after` to continue after this change."""
        return self._change.cursor


class TableCodec[T](ValueCodec[T]):
    """Converts the arguments and results of the calls on one table.

    `has_fields`: the codec is a type that can ignore stored fields. A write may drop those in `may_drop`.
    """

    def __init__(self, table: str, codec: AnyCodec, may_drop: Collection[str] = ()) -> None:
        super().__init__(table, codec)
        self.name = table
        self.has_fields = is_type(codec) and codec not in WITHOUT_FIELDS
        self._dropped = DroppedFields(codec, names := names_to_drop(may_drop))
        if names and not self.has_fields:
            raise InvalidRequest("may_drop needs a type with fields as the codec", advice="leave it out")
        self._last_read: tuple[Bytes, VersionedValue] | None = None

    def value[R](self, key: Bytes, data: bytes | None, default: R) -> T | R:
        """Decode the result of `get`, or return `default` if there is no row."""
        return default if data is None else self.decode(key, data)

    def entry(self, key: Bytes, entry: VersionedValue | None) -> TableEntry[T] | None:
        """Decode the result of `get_entry`."""
        if entry is None:
            return None
        if self.has_fields and type(key) in (str, bytes) and len(entry.value) <= limits.VALUE_BYTES_MAX:
            self._last_read = key, entry
        return TableEntry(self.decode(key, entry.value), entry.version, entry.ttl_s)

    def last_read(self, key: Bytes, version: int) -> VersionedValue | None:
        """Return the row of the last `get_entry` if it has this key and version, and so needs no further read."""
        last = self._last_read
        return (
            last[1]
            if last is not None and last[1].version == version and key_bytes(last[0]) == key_bytes(key)
            else None
        )

    def require_kept(self, key: Bytes, stored: bytes, new: bytes) -> None:
        """Raise CodecError if `new` would drop a field of the `stored` value that this codec does not read."""
        if (field := self._dropped.first_replaced(split(stored)[0], split(new)[0])) is not None:
            what = f"the write of key {key!r} in table {self.name} would drop the stored field {field}"
            advice = f'write it with a codec that has the field, or give the table may_drop=["{field}"]'
            raise CodecError(what, table=self.name, key=key, advice=advice).with_effect("none")

    def require_kept_at(self, key: Bytes, version: int | None, row: VersionedValue | None, new: bytes) -> None:
        """Do `require_kept` for a write that needs this version. At another one, its condition fails anyway."""
        if row is not None and row.version == version:
            self.require_kept(key, row.value, new)

    def check_in(self, buffer: TransactionBuffer, key: Bytes, new: bytes | None, version: int | None) -> None:
        """Do `require_kept` for a transaction's write of `new`, or for its `check` if that is None.

        A row that the transaction knows is tested now. Any other is read at the commit, if it must have a `version`.
        """
        row_key = key_bytes(key)

        def at_commit() -> Steps[None]:
            if buffer.has_written(self.name, row_key) and (written := buffer.value(self.name, row_key)) is not None:
                self.require_kept_at(key, version, (yield ops.get_entry(row_key, table=self.name)), written)

        if new is not None and not buffer.needs_read(self.name, row_key):
            if (stored := buffer.value(self.name, row_key)) is not None:
                self.require_kept(key, stored, new)
        elif version:
            buffer.write_timed(self.name, row_key, at_commit, lambda *_: (), name=row_key, subject=None)

    def storable_in(self, buffer: TransactionBuffer, data: Noted, finished: int | None) -> bytes:
        """Return the form of a value for a transaction's write. Before the first shard map, the commit decides."""
        if finished is not None:
            return data.form_for(finished)
        new = bytes(data)

        def at_commit() -> Steps[None]:
            buffer.replace_value(self.name, new, data.form_for((yield from finished_protocol(None))))

        buffer.write_timed(self.name, new, at_commit, lambda *_: (), name=new, subject=None)
        return new

    def encode_all[K: Bytes](self, rows: Mapping[K, T]) -> dict[K, bytes]:
        """Encode the rows of `mput`."""
        if not isinstance(rows, Mapping):
            raise InvalidRequest(f"rows must be a mapping of keys to values, not {type(rows).__name__}")
        return {key: self.encode(key, value) for key, value in rows.items()}

    def values[K: Bytes](self, keys: Iterable[K], found: Mapping[bytes, bytes | None]) -> dict[K, T]:
        """Decode the result of `mget`, and leave out the keys without a row."""
        return {key: self.decode(key, data) for key, data in as_given(keys, found).items() if data is not None}


class RowCodec[K: Bytes, T]:
    """Converts the rows of one scan or changefeed. Keys are str, unless one of the bounds is bytes."""

    def __init__(self, codec: TableCodec[T], *bounds: K | None) -> None:
        self._codec = codec
        self._is_text = all(isinstance(bound, str | None) for bound in bounds)

    def row(self, key: bytes, data: bytes) -> tuple[K, T]:
        """Decode a scanned row into its key, as str or bytes, and its value. Raises CodecError."""
        given = self._key(key)
        return given, self._codec.decode(given, data)

    def change(self, change: Change) -> TableChange[K, T]:
        """Decode a change into a TableChange, whose value is None for a deletion. Raises CodecError."""
        key = self._key(change.key)
        return TableChange(key, self._codec.value(key, change.value, None), change)

    def _key(self, key: bytes) -> K:
        try:
            return cast(K, key.decode() if self._is_text else key)
        except UnicodeDecodeError as error:
            table = self._codec.name
            advice = 'give a bound as bytes, such as prefix=b"", to get the keys as bytes'
            what = f"the key {key!r} in table {table} is not UTF-8"
            raise CodecError(what, table=table, key=key, advice=advice) from error


def storable_rows[K: Bytes](rows: dict[K, bytes], finished: int | None) -> Steps[dict[K, bytes]]:
    """Do `storable` for the result of `encode_all`."""
    finished = yield from finished_protocol(finished)
    return {key: data.form_for(finished) if type(data) is Noted else data for key, data in rows.items()}


def as_given[K: Bytes, R](keys: Iterable[K], results: Mapping[bytes, R]) -> dict[K, R]:
    """Return the results of a batch under the keys as the caller gave them, str or bytes."""
    return {key: results[key_bytes(key)] for key in keys}
