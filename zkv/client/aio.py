"""The asyncio client."""

import asyncio
from collections.abc import Awaitable, Callable, Generator, Iterable, Mapping
from contextlib import nullcontext, suppress
from types import TracebackType
from typing import TYPE_CHECKING, Generic, TypeVar

from zkv.client import guards
from zkv.client.arguments import Given, KeyFile, deadline_after
from zkv.client.async_io import AsyncIo
from zkv.client.async_locks import AsyncLock
from zkv.client.async_transaction import AsyncTransaction, transact
from zkv.client.iterators.changes import AsyncChangeIterator
from zkv.client.iterators.prefetch import AsyncPrefetch, MakeRequest
from zkv.client.leases.async_lease import AsyncLease
from zkv.client.scan_iterators import AsyncScanIterator
from zkv.client.snapshots.async_snapshot import AsyncSnapshot
from zkv.client.socket_loop import open_sockets
from zkv.core.access.rules import AccessRules
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.append import append
from zkv.core.client.changefeeds.changefeed import KEEP_S, Changefeed
from zkv.core.client.durations import Duration
from zkv.core.client.operations import Bytes, Level, Receipt, VersionedValue
from zkv.core.client.range_delete import RangeDelete
from zkv.core.client.request import KeyRequest, Request
from zkv.core.client.scan import Scan
from zkv.core.client.transactions.transaction import scan_range
from zkv.core.client.transactions.waiting import wait_for_range, wait_for_row
from zkv.core.shardmap.messages import MapSnapshot
from zkv.errors import InvalidRequest, TableExists, ZkvError
from zkv.net import machine
from zkv.net.clock import now_ms

if TYPE_CHECKING:  # bson is loaded at the first use
    from zkv.client.async_documents import AsyncDatabase
    from zkv.documents.store.document_store import DocumentStore

T = TypeVar("T")


class AsyncClient:
    """A connection to a cluster for one event loop; created by `connect_async`. See Client for the methods.

    A cancelled call may still take effect.
    """

    def __init__(self, *addresses: Given, timeout_s: float = 5.0, direct: bool = True, keys: KeyFile = None) -> None:
        self._timeout_ms = deadline_after(timeout_s, 0)
        self._io = AsyncIo(open_sockets(addresses, direct=direct, keys=keys))
        self._collected = guards.Collected(self._io.release_function())
        self._unclosed = guards.Collected(guards.warn_unclosed)
        self._documents: DocumentStore | None = None

    async def put(
        self,
        key: Bytes,
        value: Bytes,
        *,
        table: str = "default",
        if_version: int | None = None,
        if_absent: bool = False,
        w: Level = "majority",
        ttl_s: float | None = None,
        timeout_s: float | None = None,
    ) -> int:
        """See Client.put."""
        request = ops.put(key, value, table=table, if_version=if_version, if_absent=if_absent, w=w, ttl_s=ttl_s)
        return await self.ask(request, timeout_s=timeout_s)

    async def get(
        self, key: Bytes, *, table: str = "default", r: str = "linearizable", timeout_s: float | None = None
    ) -> bytes | None:
        """See Client.get."""
        return await self.ask(ops.get(key, table=table, r=r), timeout_s=timeout_s)

    async def get_entry(
        self, key: Bytes, *, table: str = "default", r: str = "linearizable", timeout_s: float | None = None
    ) -> VersionedValue | None:
        """See Client.get_entry."""
        return await self.ask(ops.get_entry(key, table=table, r=r), timeout_s=timeout_s)

    async def delete(
        self,
        key: Bytes,
        *,
        table: str = "default",
        if_version: int | None = None,
        w: Level = "majority",
        timeout_s: float | None = None,
    ) -> bool:
        """See Client.delete."""
        return await self.ask(ops.delete(key, table=table, if_version=if_version, w=w), timeout_s=timeout_s)

    async def expire(
        self,
        key: Bytes,
        ttl_s: float | None,
        *,
        table: str = "default",
        if_version: int | None = None,
        timeout_s: float | None = None,
    ) -> bool:
        """See Client.expire."""
        return await self.ask(ops.expire(key, ttl_s, table=table, if_version=if_version), timeout_s=timeout_s)

    async def increment(
        self, key: Bytes, by: int = 1, *, table: str = "default", w: Level = "majority", timeout_s: float | None = None
    ) -> int:
        """See Client.increment."""
        return await self.ask(ops.increment(key, by, table=table, w=w), timeout_s=timeout_s)

    async def append(
        self, prefix: Bytes, value: Bytes, *, table: str = "default", timeout_s: float | None = None
    ) -> bytes:
        """See Client.append."""
        return await self.ask(append(prefix, value, table=table), timeout_s=timeout_s)

    async def mput(
        self,
        rows: Mapping[bytes, Bytes] | Mapping[str, Bytes],
        *,
        table: str = "default",
        w: Level = "majority",
        timeout_s: float | None = None,
    ) -> dict[bytes, int]:
        """See Client.mput."""
        return await self.ask(ops.mput(rows, table=table, w=w), timeout_s=timeout_s)

    async def mget(
        self, keys: Iterable[Bytes], *, table: str = "default", r: str = "linearizable", timeout_s: float | None = None
    ) -> dict[bytes, bytes | None]:
        """See Client.mget."""
        return await self.ask(ops.mget(keys, table=table, r=r), timeout_s=timeout_s)

    async def mdelete(
        self, keys: Iterable[Bytes], *, table: str = "default", w: Level = "majority", timeout_s: float | None = None
    ) -> dict[bytes, bool]:
        """See Client.mdelete."""
        return await self.ask(ops.mdelete(keys, table=table, w=w), timeout_s=timeout_s)

    async def delete_range(
        self,
        start: Bytes | None = None,
        end: Bytes | None = None,
        *,
        prefix: Bytes | None = None,
        table: str = "default",
        timeout_s: float | None = None,
    ) -> int:
        """See Client.delete_range."""
        progress = RangeDelete(table, start=start, end=end, prefix=prefix)
        while (request := progress.next_request()) is not None:
            try:
                progress.add_result(await self.ask(request, timeout_s=timeout_s))
            except ZkvError as error:
                raise progress.failure(error) from error
        return progress.deleted

    def scan(  # noqa: PLR0913  each argument bounds the same range
        self,
        start: Bytes | None = None,
        end: Bytes | None = None,
        prefix: Bytes | None = None,
        *,
        limit: int | None = None,
        reverse: bool = False,
        table: str = "default",
        r: str = "linearizable",
        cursor: str | None = None,
        timeout_s: float | None = None,
        page_size: int | None = None,
    ) -> AsyncScanIterator:
        """See Client.scan; the iterator is asynchronous."""
        scan = Scan(
            table,
            start=start,
            end=end,
            prefix=prefix,
            limit=limit,
            reverse=reverse,
            r=r,
            cursor=cursor,
            page_size=page_size,
        )
        return AsyncScanIterator(scan, lambda request, again: self._prefetch(request, again, timeout_s))

    async def receipt(self, request: KeyRequest[T], *, timeout_s: float | None = None) -> Receipt[T]:
        """See Client.receipt."""
        return await self.ask(ops.with_receipt(request), timeout_s=timeout_s)

    async def wait(
        self,
        key: Bytes | None = None,
        *,
        prefix: Bytes | None = None,
        version: int | None = None,
        table: str = "default",
        timeout_s: float | None = None,
    ) -> bool:
        """See Client.wait."""
        if (key is None) == (prefix is None):
            raise InvalidRequest("wait needs either a key or a prefix")
        if key is not None:
            if version is None:
                entry = await self.get_entry(key, table=table, timeout_s=timeout_s)
                version = entry.version if entry is not None else 0
            return await self.ask(wait_for_row(table, ops.key_bytes(key), version), timeout_s=timeout_s)
        found = self.scan(prefix=prefix, table=table, timeout_s=timeout_s).with_versions()
        rows = [row async for row in found]
        return await self.ask(wait_for_range(table, *scan_range(None, None, prefix), rows), timeout_s=timeout_s)

    def watch(
        self,
        prefix: Bytes | None = None,
        *,
        table: str = "default",
        keep_s: float = KEEP_S,
        after: str | None = None,
        timeout_s: float | None = None,
    ) -> AsyncChangeIterator:
        """See Client.watch; the iterator is asynchronous. `await feed.begin()` returns when the feed has begun."""
        return AsyncChangeIterator(
            Changefeed(table, prefix=prefix, keep_s=keep_s, after=after), timeout_s, self._prefetch
        )

    def lock(self, name: Bytes, ttl_s: float = 10, wait_s: float | None = 60, *, table: str = "default") -> AsyncLock:
        """See Client.lock: `async with client.lock("jobs/nightly") as lock: ...`."""
        return AsyncLock(self, name, ttl_s=ttl_s, wait_s=wait_s, table=table)

    def lease(self, ttl_s: float = 10) -> AsyncLease:
        """See Client.lease: `async with client.lease() as lease: await lease.put(...)`."""
        return AsyncLease(self, ttl_s=ttl_s)

    def documents(self, database: str) -> "AsyncDatabase":
        """See Client.documents."""
        from zkv.client.async_documents import AsyncDatabase
        from zkv.client.documents import new_store

        if self._documents is None:
            self._documents = new_store()
        return AsyncDatabase(self, self._documents, database)

    def transaction(self, *, timeout_s: float | None = None) -> AsyncTransaction:
        """Begin a transaction: `async with client.transaction() as txn: ...`. See Client.transaction."""
        return AsyncTransaction(self, timeout_s=timeout_s)

    async def transact(self, run: Callable[[AsyncTransaction], Awaitable[T]], *, timeout_s: float | None = None) -> T:
        """See Client.transact; `run` is a coroutine function."""
        return await transact(self, run, self._timeout_ms / 1_000 if timeout_s is None else timeout_s)

    def snapshot(self, *tables: str, timeout_s: float | None = None) -> AsyncSnapshot:
        """See Client.snapshot: `async with client.snapshot("orders") as view`; its iterators are asynchronous."""
        return AsyncSnapshot(self, tables, timeout_s=timeout_s)

    async def create_table(
        self,
        name: str,
        partitioner: str = "hash",
        *,
        replicas: int | None = None,
        shards: int | None = None,
        splits: Iterable[Bytes] = (),
        delimiter: Bytes | None = None,
        if_not_exists: bool = False,
        timeout_s: float | None = None,
    ) -> None:
        """See Client.create_table."""
        request = admin.create_table(
            name,
            machine.random_id(),
            partitioner=partitioner,
            replicas=replicas,
            shards=shards,
            splits=splits,
            delimiter=delimiter,
        )
        with suppress(TableExists) if if_not_exists else nullcontext():
            await self.ask(request, timeout_s=timeout_s)

    async def merge_shards(self, name: str, at: Bytes, *, timeout_s: float | None = None) -> None:
        """See Client.merge_shards."""
        await self.ask(admin.merge_shards(name, at), timeout_s=timeout_s)

    async def split_table(self, name: str, at: Bytes, *, timeout_s: float | None = None) -> None:
        """See Client.split_table."""
        await self.ask(admin.split_table(name, at), timeout_s=timeout_s)

    async def move_replica(self, shard: int, source: str, target: str, *, timeout_s: float | None = None) -> None:
        """See Client.move_replica."""
        await self.ask(admin.move_replica(shard, source, target), timeout_s=timeout_s)

    async def transfer_leadership(self, shard: int, target: str, *, timeout_s: float | None = None) -> None:
        """See Client.transfer_leadership."""
        await self.ask(admin.transfer_leadership(shard, target), timeout_s=timeout_s)

    async def drop_table(self, name: str, *, timeout_s: float | None = None) -> None:
        """See Client.drop_table."""
        await self.ask(admin.drop_table(name), timeout_s=timeout_s)

    async def status(self, *, timeout_s: float | None = None) -> dict[str, admin.Statistics | None]:
        """See Client.status."""
        return await self.ask(admin.status(), timeout_s=timeout_s)

    async def shard_map(self, *, timeout_s: float | None = None) -> MapSnapshot:
        """See Client.shard_map."""
        return await self.ask(admin.shard_map(), timeout_s=timeout_s)

    async def access_rules(self, *, timeout_s: float | None = None) -> AccessRules:
        """See Client.access_rules."""
        rules = await self.ask(admin.access_rules(), timeout_s=timeout_s)
        rules.wall_s = machine.wall_s
        return rules

    def ask(self, request: Request[T], *, timeout_s: Duration | None = None) -> "asyncio.Future[T]":
        """Submit a request from `zkv.requests`. All requests of one iteration of the event loop are sent together."""
        if not isinstance(request, Request):
            raise InvalidRequest(f"the request must come from zkv.requests, not {request!r}")
        now = now_ms()
        deadline_ms = now + self._timeout_ms if timeout_s is None else deadline_after(timeout_s, now)
        return self._io.ask(request, deadline_ms, now)

    def _prefetch(self, request: Request[T], again: MakeRequest[T], timeout_s: float | None) -> Awaitable[T]:
        def ask(one: Request[T], limit_s: float) -> Awaitable[T]:
            result = self.ask(one, timeout_s=limit_s)
            result.add_done_callback(_retrieve_exception)
            return _PendingResult(result, self._io)

        return AsyncPrefetch(ask, request, again, self._timeout_ms / 1_000 if timeout_s is None else timeout_s)

    async def close(self) -> None:
        """Close the connections. Calls in progress raise Unavailable, later calls InvalidRequest."""
        self._io.close()
        self._collected.cancel()
        self._unclosed.cancel()

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.close()


class _PendingResult(Generic[T]):
    """A prefetched result. If the caller's await is cancelled, the request continues, and the next await returns it."""

    def __init__(self, result: "asyncio.Future[T]", io: AsyncIo) -> None:
        self._result = result
        self._io = io

    def __await__(self) -> Generator[object, None, T]:
        if not self._result.done():
            self._io.check_caller()
        return asyncio.shield(self._result).__await__()


async def connect_async(
    *addresses: Given, timeout_s: float = 5.0, direct: bool = True, keys: KeyFile = None
) -> AsyncClient:
    """Connect for the running event loop. See Client for the arguments and errors."""
    client = AsyncClient(*addresses, timeout_s=timeout_s, direct=direct, keys=keys)
    try:
        await client.shard_map()
    except BaseException:
        await client.close()
        raise
    return client


def _retrieve_exception(page: "asyncio.Future[T]") -> None:
    """Retrieve the exception of an unused prefetch, so that asyncio does not log it when a scan ends early."""
    if not page.cancelled():
        page.exception()
