"""Table handles of the asyncio client."""

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping
from typing import Any, Protocol, overload

from zkv.client.async_batches import all_keys, converted, is_short, merged, row_slices
from zkv.client.finished_protocol import known_finished
from zkv.client.iterators import AsyncChangeIterator
from zkv.client.memoize.memoized import AsyncMemoized, needs_options
from zkv.client.runners import run_async
from zkv.client.scan_iterators import AsyncScanIterator
from zkv.client.shared_methods import twin_of
from zkv.client.tables.blocking import Table, TableScan, TableTransaction, TableWatch, TableWrites, time_left
from zkv.client.transactions.aio import AsyncTransaction
from zkv.core.apps.memoize.entry import MemoPolicy
from zkv.core.client.calls import refuses_start_alone
from zkv.core.client.changefeeds.changefeed import KEEP_S
from zkv.core.client.codecs.noted_values import Noted, storable
from zkv.core.client.codecs.value_codec import AnyCodec
from zkv.core.client.durations import Duration
from zkv.core.client.operations import Bytes, Level, all_of
from zkv.core.client.tables import RowCodec, TableChange, TableCodec, TableEntry, as_given, storable_rows
from zkv.errors import InvalidRequest


class _Client(Protocol):
    """The methods of AsyncClient that a table needs. Importing AsyncClient here would be a cycle."""

    _timeout_ms: int

    async def put(self, *args: Any, **options: Any) -> int: ...
    async def get(self, *args: Any, **options: Any) -> bytes | None: ...
    async def get_entry(self, *args: Any, **options: Any) -> Any: ...
    async def delete(self, *args: Any, **options: Any) -> bool: ...
    async def expire(self, *args: Any, **options: Any) -> bool: ...
    async def increment(self, *args: Any, **options: Any) -> int: ...
    async def append(self, *args: Any, **options: Any) -> bytes: ...
    async def mput(self, *args: Any, **options: Any) -> dict[bytes, int]: ...
    async def mget(self, *args: Any, **options: Any) -> dict[bytes, bytes | None]: ...
    async def mdelete(self, *args: Any, **options: Any) -> dict[bytes, bool]: ...
    async def delete_range(self, *args: Any, **options: Any) -> int: ...
    async def wait(self, *args: Any, **options: Any) -> bool: ...
    def ask(self, *args: Any, **options: Any) -> Any: ...
    def _prepared_read(self, *args: Any, **options: Any) -> Any: ...
    def scan(self, *args: Any, **options: Any) -> AsyncScanIterator: ...
    def watch(self, *args: Any, **options: Any) -> AsyncChangeIterator: ...


@twin_of(TableTransaction)
class AsyncTableTransaction[T](TableWrites[T]):
    """`TableTransaction` for asyncio. Reads are awaited. Writes are only buffered, and are not awaited."""

    def __init__(self, txn: AsyncTransaction, codec: TableCodec[T]) -> None:
        if not isinstance(txn, AsyncTransaction):
            raise InvalidRequest(f"within needs a transaction of the same kind of client, not {type(txn).__name__}")
        super().__init__(txn, codec, txn._admitted[0])
        self._txn = txn

    @overload
    async def get(self, key: Bytes, *, check: bool = True) -> T | None: ...
    @overload
    async def get[D](self, key: Bytes, default: D, *, check: bool = True) -> T | D: ...
    async def get(self, key: Bytes, default: object = None, *, check: bool = True) -> object:
        return self._codec.value(key, await self._txn.get(key, table=self._codec.name, check=check), default)

    async def mget[K: Bytes](self, keys: Iterable[K], *, check: bool = True) -> dict[K, T]:
        wanted = all_of(keys, "keys")
        return self._codec.values(wanted, await self._txn.mget(wanted, table=self._codec.name, check=check))

    async def scan[Bound: (str, bytes) = str](
        self, start: Bound | None = None, end: Bound | None = None, prefix: Bound | None = None
    ) -> list[tuple[Bound, T]]:
        codec = RowCodec[Bound, T](self._codec, start, end, prefix)
        return [codec.row(*row) for row in await self._txn.scan(start, end, prefix, table=self._codec.name)]


@twin_of(TableScan)
class AsyncTableScan[K: Bytes, T]:
    """`TableScan` for asyncio."""

    def __init__(self, rows: AsyncScanIterator, codec: RowCodec[K, T]) -> None:
        self._rows = rows
        self._codec = codec

    @property
    def cursor(self) -> str | None:
        """Pass it to an equal `scan` to continue after the last returned row; None if there are no more rows."""
        return self._rows.cursor

    def __aiter__(self) -> AsyncIterator[tuple[K, T]]:
        return self

    async def __anext__(self) -> tuple[K, T]:
        return self._codec.row(*await anext(self._rows))

    def with_versions(self) -> AsyncIterator[tuple[K, T, int]]:
        rows = self._rows.with_versions()

        async def next_row() -> tuple[K, T, int]:
            key, data, version = await anext(rows)
            return *self._codec.row(key, data), version

        return _Calls(next_row)


class _Calls[T](AsyncIterator[T]):
    """An iterator that calls a function for each item. Unlike a generator, it can continue after an error."""

    def __init__(self, call: Callable[[], Awaitable[T]]) -> None:
        self._call = call

    async def __anext__(self) -> T:
        return await self._call()


@twin_of(TableWatch)
class AsyncTableWatch[K: Bytes, T]:
    """`TableWatch` for asyncio."""

    def __init__(self, changes: AsyncChangeIterator, codec: RowCodec[K, T]) -> None:
        self._changes = changes
        self._codec = codec

    @property
    def cursor(self) -> str:
        """Pass it as `after` to continue after the last returned change."""
        return self._changes.cursor

    async def begin(self) -> None:
        """Return when the feed has begun: it returns every later change. The first iteration does this, too."""
        await self._changes.begin()

    def __aiter__(self) -> AsyncIterator[TableChange[K, T]]:
        return self

    async def __anext__(self) -> TableChange[K, T]:
        return self._codec.change(await anext(self._changes))


@twin_of(Table)
class AsyncTable[T]:
    """`Table` for asyncio."""

    def __init__(self, client: _Client, name: str, codec: AnyCodec, may_drop: Collection[str] = ()) -> None:
        self._client = client
        self._codec = TableCodec[T](name, codec, may_drop)

    @property
    def name(self) -> str:
        """The name of the table."""
        return self._codec.name

    def within(self, txn: AsyncTransaction) -> AsyncTableTransaction[T]:
        joined = AsyncTableTransaction(txn, self._codec)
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
    ) -> Callable[[Callable[P, Awaitable[R]]], AsyncMemoized[P, R]]:
        policy = MemoPolicy(ttl_s, lease_s, wait_s)
        return lambda function: AsyncMemoized(
            self._client, self._codec, policy, name, function, ignore=ignore, group=group
        )

    async def put(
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
        data = self._codec.encode(key, value)
        if type(data) is Noted:
            data = await run_async(self._client.ask, storable(data, known_finished(self._client.ask)), timeout_s)
        if if_version and self._codec.has_fields:
            if (row := self._codec.last_read(key, if_version)) is None:
                left_s = time_left(self._client._timeout_ms, timeout_s)
                row, timeout_s = await self._client.get_entry(key, table=self.name, timeout_s=timeout_s), left_s()
            self._codec.require_kept_at(key, if_version, row, data)
        options = {"if_version": if_version, "if_absent": if_absent, "w": w, "ttl_s": ttl_s, "timeout_s": timeout_s}
        return await self._client.put(key, data, table=self.name, **options)

    @overload
    async def get(self, key: Bytes, *, r: str = "linearizable", timeout_s: Duration | None = None) -> T | None: ...
    @overload
    async def get[D](
        self, key: Bytes, default: D, *, r: str = "linearizable", timeout_s: Duration | None = None
    ) -> T | D: ...
    async def get(
        self, key: Bytes, default: object = None, *, r: str = "linearizable", timeout_s: Duration | None = None
    ) -> object:
        return self._codec.value(key, await self._client.get(key, table=self.name, r=r, timeout_s=timeout_s), default)

    async def get_entry(
        self, key: Bytes, *, r: str = "linearizable", timeout_s: Duration | None = None
    ) -> TableEntry[T] | None:
        return self._codec.entry(key, await self._client.get_entry(key, table=self.name, r=r, timeout_s=timeout_s))

    async def delete(
        self, key: Bytes, *, if_version: int | None = None, w: Level = "majority", timeout_s: Duration | None = None
    ) -> bool:
        return await self._client.delete(key, table=self.name, if_version=if_version, w=w, timeout_s=timeout_s)

    async def expire(
        self, key: Bytes, ttl_s: Duration | None, *, if_version: int | None = None, timeout_s: Duration | None = None
    ) -> bool:
        return await self._client.expire(key, ttl_s, table=self.name, if_version=if_version, timeout_s=timeout_s)

    async def increment(
        self,
        key: Bytes,
        by: int = 1,
        *,
        w: Level = "majority",
        ttl_s: Duration | None = None,
        timeout_s: Duration | None = None,
    ) -> int:
        self._codec.require_counters()
        return await self._client.increment(key, by, table=self.name, w=w, ttl_s=ttl_s, timeout_s=timeout_s)

    async def append(self, prefix: Bytes, value: T, *, timeout_s: Duration | None = None) -> bytes:
        data = self._codec.encode(prefix, value)
        if type(data) is Noted:
            data = await run_async(self._client.ask, storable(data, known_finished(self._client.ask)), timeout_s)
        return await self._client.append(prefix, data, table=self.name, timeout_s=timeout_s)

    async def mput[K: Bytes](
        self,
        rows: Mapping[K, T],
        *,
        w: Level = "majority",
        ttl_s: Duration | None = None,
        timeout_s: Duration | None = None,
    ) -> dict[K, int]:
        encode = self._codec.encode_all
        data = encode(rows) if is_short(rows) else await merged(encode, row_slices(rows))
        if Noted in map(type, data.values()):
            data = await run_async(self._client.ask, storable_rows(data, known_finished(self._client.ask)), timeout_s)
        found = await self._client.mput(data, table=self.name, w=w, ttl_s=ttl_s, timeout_s=timeout_s)
        return as_given(data, found) if is_short(data) else await converted(as_given, data, found)

    async def mget[K: Bytes](
        self, keys: Iterable[K], *, r: str = "linearizable", timeout_s: Duration | None = None
    ) -> dict[K, T]:
        wanted, values = all_of(keys, "keys") if is_short(keys) else await all_keys(keys), self._codec.values
        found = await self._client.mget(wanted, table=self.name, r=r, timeout_s=timeout_s)
        return values(wanted, found) if is_short(wanted) else await converted(values, wanted, found)

    async def mdelete[K: Bytes](
        self, keys: Iterable[K], *, w: Level = "majority", timeout_s: Duration | None = None
    ) -> dict[K, bool]:
        wanted = all_of(keys, "keys") if is_short(keys) else await all_keys(keys)
        found = await self._client.mdelete(wanted, table=self.name, w=w, timeout_s=timeout_s)
        return as_given(wanted, found) if is_short(wanted) else await converted(as_given, wanted, found)

    @refuses_start_alone
    async def delete_range(
        self,
        start: Bytes | None = None,
        end: Bytes | None = None,
        *,
        prefix: Bytes | None = None,
        timeout_s: Duration | None = None,
    ) -> int:
        return await self._client.delete_range(
            start=start, end=end, prefix=prefix, table=self.name, timeout_s=timeout_s
        )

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
    ) -> AsyncTableScan[Bound, T]:
        options = {"limit": limit, "reverse": reverse, "r": r, "cursor": cursor, "page_size": page_size}
        rows = self._client.scan(start, end, prefix, table=self.name, timeout_s=timeout_s, **options)
        return AsyncTableScan(rows, RowCodec[Bound, T](self._codec, start, end, prefix))

    async def wait(
        self,
        key: Bytes | None = None,
        *,
        prefix: Bytes | None = None,
        version: int | None = None,
        timeout_s: Duration | None = None,
    ) -> bool:
        return await self._client.wait(key, prefix=prefix, version=version, table=self.name, timeout_s=timeout_s)

    def watch[Bound: (str, bytes) = str](
        self,
        prefix: Bound | None = None,
        *,
        keep_s: Duration = KEEP_S,
        after: str | None = None,
        timeout_s: Duration | None = None,
    ) -> AsyncTableWatch[Bound, T]:
        changes = self._client.watch(prefix, table=self.name, keep_s=keep_s, after=after, timeout_s=timeout_s)
        return AsyncTableWatch(changes, RowCodec[Bound, T](self._codec, prefix))
