"""Table handles of the synchronous client. A handle adds the name of a table and a codec to the client's calls."""

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from typing import Any, Protocol, overload

from zkv.client.arguments import deadline_after
from zkv.client.finished_protocol import known_finished
from zkv.client.iterators import ChangeIterator
from zkv.client.memoize.memoized import Memoized, needs_options
from zkv.client.runners import run
from zkv.client.scan_iterators import ScanIterator
from zkv.client.transactions.blocking import Transaction
from zkv.core.apps.memoize.entry import MemoPolicy
from zkv.core.client.calls import refuses_start_alone
from zkv.core.client.changefeeds.changefeed import KEEP_S
from zkv.core.client.codecs.noted_values import Noted, storable
from zkv.core.client.codecs.value_codec import AnyCodec
from zkv.core.client.durations import Duration
from zkv.core.client.operations import Bytes, Level, all_of
from zkv.core.client.tables import RowCodec, TableChange, TableCodec, TableEntry, as_given, storable_rows
from zkv.core.client.transactions.transaction import Appended
from zkv.core.client.transactions.writes import TransactionWrites
from zkv.errors import InvalidRequest
from zkv.net.clock import now_ms


class _Client(Protocol):
    """The methods of Client that a table needs. Importing Client here would be a cycle."""

    _timeout_ms: int

    def put(self, *args: Any, **options: Any) -> int: ...
    def get(self, *args: Any, **options: Any) -> bytes | None: ...
    def get_entry(self, *args: Any, **options: Any) -> Any: ...
    def delete(self, *args: Any, **options: Any) -> bool: ...
    def expire(self, *args: Any, **options: Any) -> bool: ...
    def increment(self, *args: Any, **options: Any) -> int: ...
    def append(self, *args: Any, **options: Any) -> bytes: ...
    def mput(self, *args: Any, **options: Any) -> dict[bytes, int]: ...
    def mget(self, *args: Any, **options: Any) -> dict[bytes, bytes | None]: ...
    def mdelete(self, *args: Any, **options: Any) -> dict[bytes, bool]: ...
    def delete_range(self, *args: Any, **options: Any) -> int: ...
    def wait(self, *args: Any, **options: Any) -> bool: ...
    def ask(self, *args: Any, **options: Any) -> Any: ...
    def _prepared_read(self, *args: Any, **options: Any) -> Any: ...
    def scan(self, *args: Any, **options: Any) -> ScanIterator: ...
    def watch(self, *args: Any, **options: Any) -> ChangeIterator: ...


def time_left(default_ms: int, timeout_s: Duration | None) -> Callable[[], float]:
    """Begin a call of several requests. The result gives the timeout of the next one."""
    deadline_ms = now_ms() + default_ms if timeout_s is None else deadline_after(timeout_s, now_ms())
    return lambda: max(deadline_ms - now_ms(), 1) / 1_000


class TableWrites[T]:
    """The methods of a table in a transaction that send no request. Both clients share them."""

    def __init__(self, txn: TransactionWrites, codec: TableCodec[T], ask: Callable[..., Any]) -> None:
        self._writes = txn
        self._codec = codec
        self._ask = ask

    def put(
        self,
        key: Bytes,
        value: T,
        *,
        if_version: int | None = None,
        if_absent: bool = False,
        ttl_s: Duration | None = None,
    ) -> None:
        """Store `value` at the commit. The conditions and `ttl_s` are those of `Table.put`."""
        data, table = self._encode(key, value), self._codec.name
        if self._codec.has_fields and not if_absent:
            self._codec.check_in(self._writes._buffer, key, data, if_version)
        self._writes.put(key, data, table=table, if_version=if_version, if_absent=if_absent, ttl_s=ttl_s)

    def delete(self, key: Bytes, *, if_version: int | None = None) -> None:
        """Remove the row at the commit. `if_version`: only this version, else the commit raises ConditionFailed."""
        self._writes.delete(key, table=self._codec.name, if_version=if_version)

    def increment(self, key: Bytes, by: int = 1, *, ttl_s: Duration | None = None) -> None:
        """Add `by` to the integer under `key` at the commit. It needs a codec that `Table.increment` accepts."""
        self._codec.require_counters()
        self._writes.increment(key, by, table=self._codec.name, ttl_s=ttl_s)

    def append(self, prefix: Bytes, value: T) -> Appended:
        """Store `value` under a new key below the prefix at the commit, as `Transaction.append` does."""
        return self._writes.append(prefix, self._encode(prefix, value), table=self._codec.name)

    def check(self, key: Bytes, *, version: int | None = None) -> None:
        """Make the commit require that the row has this version. 0 requires no row, and None any existing row."""
        self._writes.check(key, table=self._codec.name, version=version)
        if self._codec.has_fields:
            self._codec.check_in(self._writes._buffer, key, None, version)

    def version_read(self, key: Bytes) -> int:
        """The version with which the transaction has read a row, as `Transaction.version_read` returns it."""
        return self._writes.version_read(key, table=self._codec.name)

    def _encode(self, key: Bytes, value: T) -> bytes:
        if type(data := self._codec.encode(key, value)) is Noted:
            return self._codec.storable_in(self._writes._buffer, data, known_finished(self._ask))
        return data


class TableTransaction[T](TableWrites[T]):
    """A table in a transaction. `Table.within` returns it. Reads return the transaction's own writes."""

    def __init__(self, txn: Transaction, codec: TableCodec[T]) -> None:
        if not isinstance(txn, Transaction):
            raise InvalidRequest(f"within needs a transaction of the same kind of client, not {type(txn).__name__}")
        super().__init__(txn, codec, txn._admitted[0])
        self._txn = txn

    @overload
    def get(self, key: Bytes, *, check: bool = True) -> T | None: ...
    @overload
    def get[D](self, key: Bytes, default: D, *, check: bool = True) -> T | D: ...
    def get(self, key: Bytes, default: object = None, *, check: bool = True) -> object:
        """Return the value, or `default` if there is no row. `check` False: the commit does not depend on this row."""
        return self._codec.value(key, self._txn.get(key, table=self._codec.name, check=check), default)

    def mget[K: Bytes](self, keys: Iterable[K], *, check: bool = True) -> dict[K, T]:
        """Return key -> value for those keys that have a row."""
        wanted = all_of(keys, "keys")
        return self._codec.values(wanted, self._txn.mget(wanted, table=self._codec.name, check=check))

    def scan[Bound: (str, bytes) = str](
        self, start: Bound | None = None, end: Bound | None = None, prefix: Bound | None = None
    ) -> list[tuple[Bound, T]]:
        """Return all rows (key, value) of a range of a range table. Keys are str, unless a bound is bytes."""
        codec = RowCodec[Bound, T](self._codec, start, end, prefix)
        return [codec.row(*row) for row in self._txn.scan(start, end, prefix, table=self._codec.name)]


class TableScan[K: Bytes, T]:
    """Iterates over the decoded rows (key, value) of `Table.scan`.

    After a CodecError, it continues with the next row. After any other error, it tries the same row again.
    """

    def __init__(self, rows: ScanIterator, codec: RowCodec[K, T]) -> None:
        self._rows = rows
        self._codec = codec

    @property
    def cursor(self) -> str | None:
        """Pass it to an equal `scan` to continue after the last returned row; None if there are no more rows."""
        return self._rows.cursor

    def __iter__(self) -> Iterator[tuple[K, T]]:
        return self

    def __next__(self) -> tuple[K, T]:
        return self._codec.row(*next(self._rows))

    def with_versions(self) -> Iterator[tuple[K, T, int]]:
        """Iterate over the remaining rows as (key, value, version)."""
        rows = self._rows.with_versions()

        def next_row() -> tuple[K, T, int]:
            key, data, version = next(rows)
            return *self._codec.row(key, data), version

        return _Calls(next_row)


class _Calls[T](Iterator[T]):
    """An iterator that calls a function for each item. Unlike a generator, it can continue after an error."""

    def __init__(self, call: Callable[[], T]) -> None:
        self._call = call

    def __next__(self) -> T:
        return self._call()


class TableWatch[K: Bytes, T]:
    """Iterates over the changes, and waits for the next one. After a CodecError, it continues with the next change."""

    def __init__(self, changes: ChangeIterator, codec: RowCodec[K, T]) -> None:
        self._changes = changes
        self._codec = codec

    @property
    def cursor(self) -> str:
        """Pass it as `after` to continue after the last returned change."""
        return self._changes.cursor

    def __iter__(self) -> Iterator[TableChange[K, T]]:
        return self

    def __next__(self) -> TableChange[K, T]:
        return self._codec.change(next(self._changes))


class Table[T]:
    """A table with a codec. `client.table` returns it. Its calls and their options are those of the client.

    A value that the codec cannot encode or decode raises CodecError. Results have the keys as they were given.
    """

    def __init__(self, client: _Client, name: str, codec: AnyCodec, may_drop: Collection[str] = ()) -> None:
        self._client = client
        self._codec = TableCodec[T](name, codec, may_drop)

    @property
    def name(self) -> str:
        """The name of the table."""
        return self._codec.name

    def within(self, txn: Transaction) -> TableTransaction[T]:
        """Return this table in a transaction: `users.within(txn).put("ada", user)`."""
        joined = TableTransaction(txn, self._codec)
        txn._admit(self._client.ask)
        return joined

    @needs_options
    def memoize[**P, R](
        self,
        *,
        ttl_s: Duration,
        name: str | None = None,
        lease_s: Duration = 3,
        wait_s: Duration | None = 60,
        ignore: Iterable[str] = (),
        group: str | bool | None = None,
    ) -> Callable[[Callable[P, R]], Memoized[P, R]]:
        """Return a decorator that caches a function's results in this table, with its codec. This sends no request.

        If a result is missing, one caller in the cluster computes it, and the others wait. See docs/guides/caching.md.

        - `ttl_s`: how long a result is kept.
        - `name`: the start of the keys; by default the function's module and name. A closure or lambda needs one.
        - `lease_s`: how long a killed caller delays the others. A running caller renews it.
        - `wait_s`: a caller that has waited so long raises Timeout. None: no limit.
        - `ignore`: the parameters on which the result does not depend, such as a request. They are not in the key.
        - `group`: a parameter for `invalidate_group`. It also makes `invalidate_all` one write; True does only that.
        """
        policy = MemoPolicy(ttl_s, lease_s, wait_s)
        return lambda function: Memoized(self._client, self._codec, policy, name, function, ignore=ignore, group=group)

    def put(
        self,
        key: Bytes,
        value: T,
        *,
        if_version: int | None = None,
        if_absent: bool = False,
        w: Level = "majority",
        ttl_s: Duration | None = None,
        timeout_s: Duration | None = None,
    ) -> int:
        """Store `value` and return the new version. `if_version` and `if_absent` raise ConditionFailed if not met.

        With `if_version`, it raises CodecError instead of dropping a stored field that the codec does not read.
        """
        data = self._codec.encode(key, value)
        if type(data) is Noted:
            data = run(self._client.ask, storable(data, known_finished(self._client.ask)), timeout_s)
        if if_version and self._codec.has_fields:
            if (row := self._codec.last_read(key, if_version)) is None:
                left_s = time_left(self._client._timeout_ms, timeout_s)
                row, timeout_s = self._client.get_entry(key, table=self.name, timeout_s=timeout_s), left_s()
            self._codec.require_kept_at(key, if_version, row, data)
        options = {"if_version": if_version, "if_absent": if_absent, "w": w, "ttl_s": ttl_s, "timeout_s": timeout_s}
        return self._client.put(key, data, table=self.name, **options)

    @overload
    def get(self, key: Bytes, *, r: str = "linearizable", timeout_s: Duration | None = None) -> T | None: ...
    @overload
    def get[D](
        self, key: Bytes, default: D, *, r: str = "linearizable", timeout_s: Duration | None = None
    ) -> T | D: ...
    def get(
        self, key: Bytes, default: object = None, *, r: str = "linearizable", timeout_s: Duration | None = None
    ) -> object:
        """Return the value, or `default` if there is no row. A stored null is None, whatever the default."""
        return self._codec.value(key, self._client.get(key, table=self.name, r=r, timeout_s=timeout_s), default)

    def get_entry(
        self, key: Bytes, *, r: str = "linearizable", timeout_s: Duration | None = None
    ) -> TableEntry[T] | None:
        """Return the value with its version and its remaining TTL, or None if there is no row."""
        return self._codec.entry(key, self._client.get_entry(key, table=self.name, r=r, timeout_s=timeout_s))

    def delete(
        self, key: Bytes, *, if_version: int | None = None, w: Level = "majority", timeout_s: Duration | None = None
    ) -> bool:
        """Remove the row and return whether there was one. `if_version`: only this version, else ConditionFailed."""
        return self._client.delete(key, table=self.name, if_version=if_version, w=w, timeout_s=timeout_s)

    def expire(
        self, key: Bytes, ttl_s: Duration | None, *, if_version: int | None = None, timeout_s: Duration | None = None
    ) -> bool:
        """Let the row expire after `ttl_s` (None: never), and return whether there is one."""
        return self._client.expire(key, ttl_s, table=self.name, if_version=if_version, timeout_s=timeout_s)

    def increment(
        self,
        key: Bytes,
        by: int = 1,
        *,
        w: Level = "majority",
        ttl_s: Duration | None = None,
        timeout_s: Duration | None = None,
    ) -> int:
        """Add `by` to the integer under `key` and return the sum. The codec must be int, "json", "text" or "bytes"."""
        self._codec.require_counters()
        return self._client.increment(key, by, table=self.name, w=w, ttl_s=ttl_s, timeout_s=timeout_s)

    def append(self, prefix: Bytes, value: T, *, timeout_s: Duration | None = None) -> bytes:
        """Store `value` under a new key below the prefix, and return the key. It is bytes, and in general not UTF-8."""
        data = self._codec.encode(prefix, value)
        if type(data) is Noted:
            data = run(self._client.ask, storable(data, known_finished(self._client.ask)), timeout_s)
        return self._client.append(prefix, data, table=self.name, timeout_s=timeout_s)

    def mput[K: Bytes](
        self,
        rows: Mapping[K, T],
        *,
        w: Level = "majority",
        ttl_s: Duration | None = None,
        timeout_s: Duration | None = None,
    ) -> dict[K, int]:
        """Store all rows, each on its own, and return key -> version. After a CodecError, none is stored."""
        data = self._codec.encode_all(rows)
        if Noted in map(type, data.values()):
            data = run(self._client.ask, storable_rows(data, known_finished(self._client.ask)), timeout_s)
        return as_given(data, self._client.mput(data, table=self.name, w=w, ttl_s=ttl_s, timeout_s=timeout_s))

    def mget[K: Bytes](
        self, keys: Iterable[K], *, r: str = "linearizable", timeout_s: Duration | None = None
    ) -> dict[K, T]:
        """Read all keys, each on its own, and return key -> value for those that have a row."""
        wanted = all_of(keys, "keys")
        return self._codec.values(wanted, self._client.mget(wanted, table=self.name, r=r, timeout_s=timeout_s))

    def mdelete[K: Bytes](
        self, keys: Iterable[K], *, w: Level = "majority", timeout_s: Duration | None = None
    ) -> dict[K, bool]:
        """Remove all keys, each on its own, and return key -> whether there was a row."""
        wanted = all_of(keys, "keys")
        return as_given(wanted, self._client.mdelete(wanted, table=self.name, w=w, timeout_s=timeout_s))

    @refuses_start_alone
    def delete_range(
        self,
        start: Bytes | None = None,
        end: Bytes | None = None,
        *,
        prefix: Bytes | None = None,
        timeout_s: Duration | None = None,
    ) -> int:
        """Delete the rows with start <= key < end and the prefix, and return their number. This is not atomic."""
        return self._client.delete_range(start=start, end=end, prefix=prefix, table=self.name, timeout_s=timeout_s)

    def scan[Bound: (str, bytes) = str](  # noqa: PLR0913  each argument bounds the same range
        self,
        start: Bound | None = None,
        end: Bound | None = None,
        prefix: Bound | None = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        r: str = "linearizable",
        cursor: str | None = None,
        timeout_s: Duration | None = None,
        page_size: int | None = None,
    ) -> TableScan[Bound, T]:
        """Iterate over (key, value) with start <= key < end and the prefix. Keys are str, unless a bound is bytes."""
        options = {"limit": limit, "reverse": reverse, "r": r, "cursor": cursor, "page_size": page_size}
        rows = self._client.scan(start, end, prefix, table=self.name, timeout_s=timeout_s, **options)
        return TableScan(rows, RowCodec[Bound, T](self._codec, start, end, prefix))

    def wait(
        self,
        key: Bytes | None = None,
        *,
        prefix: Bytes | None = None,
        version: int | None = None,
        timeout_s: Duration | None = None,
    ) -> bool:
        """Wait until a row, or any row with a prefix, changes. Returns False if nothing has within `timeout_s`."""
        return self._client.wait(key, prefix=prefix, version=version, table=self.name, timeout_s=timeout_s)

    def watch[Bound: (str, bytes) = str](
        self,
        prefix: Bound | None = None,
        *,
        keep_s: Duration = KEEP_S,
        after: str | None = None,
        timeout_s: Duration | None = None,
    ) -> TableWatch[Bound, T]:
        """Iterate over the changes of the table, or of a prefix. Keys are str, unless the prefix is bytes."""
        changes = self._client.watch(prefix, table=self.name, keep_s=keep_s, after=after, timeout_s=timeout_s)
        return TableWatch(changes, RowCodec[Bound, T](self._codec, prefix))
