"""The synchronous client. Any number of threads share one I/O thread."""

import weakref
from collections.abc import Callable, Iterable, Mapping
from contextlib import nullcontext, suppress
from secrets import randbits
from types import TracebackType
from typing import TYPE_CHECKING, TypeVar

from zkv.client import guards
from zkv.client.arguments import Given, KeyFile, deadline_after
from zkv.client.cluster_methods import ClusterMethods
from zkv.client.future import ResultFuture
from zkv.client.io_thread import IoThread
from zkv.client.iterators.changes import ChangeIterator
from zkv.client.iterators.prefetch import MakeRequest, Prefetch
from zkv.client.leases.lease import Lease
from zkv.client.locks import Lock
from zkv.client.pipeline import Pipeline
from zkv.client.scan_iterators import ScanIterator
from zkv.client.snapshots.snapshot import Snapshot
from zkv.client.socket_loop import open_sockets
from zkv.client.transaction import Transaction, transact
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
from zkv.errors import InvalidRequest, TableExists, ZkvError
from zkv.net.clock import now_ms

if TYPE_CHECKING:  # bson is loaded at the first use
    from zkv.client.documents import Database
    from zkv.documents.store.document_store import DocumentStore

T = TypeVar("T")


class Client(ClusterMethods):
    """A connection to a cluster. It is thread-safe and batches the requests of all threads. A fork makes it unusable.

    - `addresses`: "HOST:PORT[,HOST:PORT...]" or several strings, of coordinators or nodes. Or one connection string:
      "zkv://USER:PASSWORD@HOST:PORT[,HOST:PORT...]/?keys=FILE". Without a password, it is read from ZKV_PASSWORD.
    - `timeout_s`: for calls without their own, above 0 and at most 600. `keys`: the key file of a secured cluster.
    - `direct` False: connect only to the given addresses; the node there forwards the requests.

    Raises Unavailable if no address replies within the timeout. Every call ends within its timeout, with a result or a
    ZkvError. The error's `effect` states whether a write took effect.
    """

    def __init__(self, *addresses: Given, timeout_s: float = 5.0, direct: bool = True, keys: KeyFile = None) -> None:
        self._timeout_ms = deadline_after(timeout_s, 0)
        self._io = IoThread(open_sockets(addresses, direct=direct, keys=keys))
        # Stops the thread if the client is garbage-collected without `close`.
        self._finalizer = weakref.finalize(self, self._io.stop, wait=False)
        self._finalizer.atexit = False  # every `atexit` handler can use the client; the thread ends with the process
        self._unclosed = guards.Collected(guards.warn_unclosed)
        self._documents: DocumentStore | None = None
        try:
            self.shard_map()
        except BaseException:
            self.close()
            raise

    def put(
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
        """Store `value` under `key` and return the new version (0 if the reply precedes the commit).

        `if_version`: only if the entry has this version (0: only if there is no entry). `if_absent`: only if there is
        no entry. Otherwise it raises ConditionFailed. `w`: the number of replicas that must have the write on disk
        before this returns: "majority", "all" or a count. `ttl_s`: delete the entry after this time, unless it is
        written again. A put without `ttl_s` removes the TTL.
        """
        request = ops.put(key, value, table=table, if_version=if_version, if_absent=if_absent, w=w, ttl_s=ttl_s)
        return self.ask(request, timeout_s=timeout_s).result()

    def get(
        self, key: Bytes, *, table: str = "default", r: str = "linearizable", timeout_s: float | None = None
    ) -> bytes | None:
        """Return the value, or None. `r`: "linearizable", or "any" to read from any replica, perhaps a stale value."""
        return self.ask(ops.get(key, table=table, r=r), timeout_s=timeout_s).result()

    def get_entry(
        self, key: Bytes, *, table: str = "default", r: str = "linearizable", timeout_s: float | None = None
    ) -> VersionedValue | None:
        """Return the value with its version and a receipt, or None."""
        return self.ask(ops.get_entry(key, table=table, r=r), timeout_s=timeout_s).result()

    def delete(
        self,
        key: Bytes,
        *,
        table: str = "default",
        if_version: int | None = None,
        w: Level = "majority",
        timeout_s: float | None = None,
    ) -> bool:
        """Remove the entry and return whether there was one. `if_version`: only this version, else ConditionFailed.

        With `w` below a majority, this returns before the commit. Then the result is False, although there may have
        been an entry. `committed` in a receipt (`client.receipt(zkv.requests.delete(...))`) distinguishes the cases.
        """
        return self.ask(ops.delete(key, table=table, if_version=if_version, w=w), timeout_s=timeout_s).result()

    def expire(
        self,
        key: Bytes,
        ttl_s: float | None,
        *,
        table: str = "default",
        if_version: int | None = None,
        timeout_s: float | None = None,
    ) -> bool:
        """Delete the entry after `ttl_s`; None: never. Returns whether there is one. Its value and version stay."""
        request = ops.expire(key, ttl_s, table=table, if_version=if_version)
        return self.ask(request, timeout_s=timeout_s).result()

    def increment(
        self, key: Bytes, by: int = 1, *, table: str = "default", w: Level = "majority", timeout_s: float | None = None
    ) -> int:
        """Add `by` to the decimal integer under `key` (0 if there is no entry) and return the sum. Applied once."""
        return self.ask(ops.increment(key, by, table=table, w=w), timeout_s=timeout_s).result()

    def append(self, prefix: Bytes, value: Bytes, *, table: str = "default", timeout_s: float | None = None) -> bytes:
        """Store `value` under a new key below the prefix, and return the key: the prefix and the version, 8 bytes.

        The keys of a prefix are in the order of the appends. The table must be a range table with a delimiter, and the
        prefix must contain it.
        """
        return self.ask(append(prefix, value, table=table), timeout_s=timeout_s).result()

    def mput(
        self,
        rows: Mapping[bytes, Bytes] | Mapping[str, Bytes],
        *,
        table: str = "default",
        w: Level = "majority",
        timeout_s: float | None = None,
    ) -> dict[bytes, int]:
        """Store all rows, each on its own, and return key -> version. If some fail, the error has `.results`."""
        return self.ask(ops.mput(rows, table=table, w=w), timeout_s=timeout_s).result()

    def mget(
        self, keys: Iterable[Bytes], *, table: str = "default", r: str = "linearizable", timeout_s: float | None = None
    ) -> dict[bytes, bytes | None]:
        """Read all keys, each on its own, and return key -> value or None. If some fail, the error has `.results`."""
        return self.ask(ops.mget(keys, table=table, r=r), timeout_s=timeout_s).result()

    def mdelete(
        self, keys: Iterable[Bytes], *, table: str = "default", w: Level = "majority", timeout_s: float | None = None
    ) -> dict[bytes, bool]:
        """Remove all keys, each on its own, and return key -> whether there was an entry.

        If some fail, the error has `.results`. With `w` below a majority, False can also mean unknown (see `delete`).
        """
        return self.ask(ops.mdelete(keys, table=table, w=w), timeout_s=timeout_s).result()

    def delete_range(
        self,
        start: Bytes | None = None,
        end: Bytes | None = None,
        *,
        prefix: Bytes | None = None,
        table: str = "default",
        timeout_s: float | None = None,
    ) -> int:
        """Delete the rows with start <= key < end and the prefix, and return their number.

        This is not atomic: the rows are deleted in batches of up to 1,000. After an error, a part of them is deleted.
        A row that is written meanwhile is kept. `timeout_s` applies to each batch.
        """
        progress = RangeDelete(table, start=start, end=end, prefix=prefix)
        while (request := progress.next_request()) is not None:
            try:
                progress.add_result(self.ask(request, timeout_s=timeout_s).result())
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
    ) -> ScanIterator:
        """Iterate over (key, value) with start <= key < end and the prefix, at most `limit` rows.

        A range table returns its rows in key order (`reverse`: descending), a hash table in no useful order. Each row
        is returned once. Each page is a separate read. The iterator's `cursor` resumes an equal scan.
        Its `with_versions()` iterates over (key, value, version). `page_size`: the maximum number of rows in one reply,
        1 to 1000.
        """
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
        return ScanIterator(scan, lambda request, again: self._prefetch(request, again, timeout_s))

    def receipt(self, request: KeyRequest[T], *, timeout_s: float | None = None) -> Receipt[T]:
        """Execute a request for one key (see `zkv.requests`). Returns its result and the replicas that have it."""
        return self.ask(ops.with_receipt(request), timeout_s=timeout_s).result()

    def wait(
        self,
        key: Bytes | None = None,
        *,
        prefix: Bytes | None = None,
        version: int | None = None,
        table: str = "default",
        timeout_s: float | None = None,
    ) -> bool:
        """Wait until a row, or any row with a prefix, changes. Returns False if nothing has changed within `timeout_s`.

        `version`: the version that the caller has read; 0: there was no row. So no change in between is missed. Without
        it, the call waits for the next change. A prefix needs a range table, and all of its rows in one shard.
        """
        if (key is None) == (prefix is None):
            raise InvalidRequest("wait needs either a key or a prefix")
        if key is not None:
            if version is None:
                entry = self.get_entry(key, table=table, timeout_s=timeout_s)
                version = entry.version if entry is not None else 0
            return self.ask(wait_for_row(table, ops.key_bytes(key), version), timeout_s=timeout_s).result()
        rows = list(self.scan(prefix=prefix, table=table, timeout_s=timeout_s).with_versions())
        return self.ask(wait_for_range(table, *scan_range(None, None, prefix), rows), timeout_s=timeout_s).result()

    def watch(
        self,
        prefix: Bytes | None = None,
        *,
        table: str = "default",
        keep_s: float = KEEP_S,
        after: str | None = None,
        timeout_s: float | None = None,
    ) -> ChangeIterator:
        """Iterate over the changes of a table, or of the keys with a prefix, and wait for the next one.

        Each change is returned once, as an object with `key`, `value` (None: deleted or ended), `version` and `cursor`.
        The changes of a key are in order. `after`: the cursor of a change, to continue behind it; None: the feed begins
        when this returns. The shards keep changes for `keep_s` seconds after the last request of a feed, up to 64 MiB
        each. HistoryGone is raised if a change is not kept any more. `timeout_s`: end the iteration if nothing changes
        for this long.
        """
        return ChangeIterator(Changefeed(table, prefix=prefix, keep_s=keep_s, after=after), timeout_s, self._prefetch)

    def lock(self, name: Bytes, ttl_s: float = 10, wait_s: float | None = 60, *, table: str = "default") -> Lock:
        """Return a lock that all clients of the cluster share: `with client.lock("jobs/nightly") as lock: ...`.

        The block waits up to `wait_s` for the lock (None: no limit), else it raises Timeout. The lock is renewed
        while the block runs, and expires `ttl_s` after the last renewal. It is the entry `name` of the table.
        """
        return Lock(self, name, ttl_s=ttl_s, wait_s=wait_s, table=table)

    def lease(self, ttl_s: float = 10) -> Lease:
        """Return a lease for up to 1,000 keys, which expire together: `with client.lease() as lease: lease.put(...)`.

        The lease is renewed while the block runs, and revoked at its end. Its keys are then deleted. If the client
        fails, they expire `ttl_s` after the last renewal.
        """
        return Lease(self, ttl_s=ttl_s)

    def transaction(self, *, timeout_s: float | None = None) -> Transaction:
        """Begin a transaction: `with client.transaction() as txn: ...` commits at the end of the block."""
        return Transaction(self, timeout_s=timeout_s)

    def transact(self, run: Callable[[Transaction], T], *, timeout_s: float | None = None) -> T:
        """Call `run(txn)` and commit; repeat both if another write interferes. Returns what `run` returns.

        `run` may be called several times, so it must have no other effect than its reads and writes through `txn`. Its
        result or exception reaches the caller only if all of its reads show one moment. It cannot be an async function.
        """
        return transact(self, run, self._timeout_ms / 1_000 if timeout_s is None else timeout_s)

    def snapshot(self, *tables: str, timeout_s: float | None = None) -> Snapshot:
        """Read tables as of one moment: `with client.snapshot("orders", "users") as view: view.scan("orders")`.

        Without names, the snapshot has all tables. Writes to its tables wait for some milliseconds while it is taken.
        """
        return Snapshot(self, tables, self._prefetch, timeout_s=timeout_s)

    def create_table(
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
        """Create a table. Raises TableExists if another table has the name, unless `if_not_exists` is set.

        `replicas`: None: as many as there are nodes, up to 3; the number grows when nodes join.
        `partitioner`: "hash" or "range". `shards`: the number of shards of a hash table; None: the default. `splits`:
        the keys at which the second and later shards of a range table begin. `delimiter`: one byte; keys of a range
        table that are equal up to the first delimiter stay in one shard, so a transaction of them is cheap.
        """
        request = admin.create_table(
            name,
            randbits(62),
            partitioner=partitioner,
            replicas=replicas,
            shards=shards,
            splits=splits,
            delimiter=delimiter,
        )
        with suppress(TableExists) if if_not_exists else nullcontext():
            self.ask(request, timeout_s=timeout_s).result()

    def documents(self, database: str) -> "Database":
        """Return a database of documents, with pymongo's methods: `documents("shop").users.find_one({"name": "ada"})`.

        See docs/guides/documents.md.
        """
        from zkv.client.documents import Database, new_store

        if self._documents is None:
            self._documents = new_store()
        return Database(self, self._documents, database)

    def pipeline(self) -> Pipeline:
        """Return an object with the same methods, each of which returns a future at once."""
        return Pipeline(self.ask)

    def ask(self, request: Request[T], *, timeout_s: Duration | None = None) -> ResultFuture[T]:
        """Submit a request from `zkv.requests` and return its future at once."""
        if not isinstance(request, Request):
            raise InvalidRequest(f"the request must come from zkv.requests, not {request!r}")
        now = now_ms()
        deadline_ms = now + self._timeout_ms if timeout_s is None else deadline_after(timeout_s, now)
        return self._io.ask(request, deadline_ms, now)

    def _prefetch(self, request: Request[T], again: MakeRequest[T], timeout_s: float | None) -> Prefetch[T]:
        timeout_s = self._timeout_ms / 1_000 if timeout_s is None else timeout_s
        return Prefetch(lambda one, limit_s: self.ask(one, timeout_s=limit_s), request, again, timeout_s)

    def close(self) -> None:
        """Close the connections. Calls in progress raise Unavailable, later calls InvalidRequest."""
        self._finalizer.detach()
        self._unclosed.cancel()
        self._io.stop()

    def __enter__(self) -> "Client":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


def connect(*addresses: Given, timeout_s: float = 5.0, direct: bool = True, keys: KeyFile = None) -> Client:
    """Connect to the cluster that has a coordinator or a node at one of these addresses (see Client)."""
    return Client(*addresses, timeout_s=timeout_s, direct=direct, keys=keys)
