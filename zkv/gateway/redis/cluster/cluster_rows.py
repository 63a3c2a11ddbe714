"""The rows of the Redis databases in zkv: a range table for each database, split by hash slots."""

import asyncio
from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from math import inf
from typing import Any, Final

from zkv.budget import no_memory
from zkv.client import runners
from zkv.client.aio import AsyncClient
from zkv.client.runners import run_async
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.key_counts import count_keys
from zkv.core.client.key_tallies import Tally
from zkv.core.client.request import LINEARIZABLE, ONLY_KEYS, WRITE, CommitRequest, KeyRequest, ReplyInfo
from zkv.core.client.several_shards import SeveralShards
from zkv.core.client.transactions.change_waits import wait_for_row
from zkv.core.client.transactions.reservation import Reservation
from zkv.core.client.transactions.size_limit import operation_bytes, require_transaction_size
from zkv.core.client.transactions.transaction import commit_request, parts_s
from zkv.core.link_waits import wait_ms
from zkv.core.protocol.quotas import Quota, WhenFull
from zkv.core.shard.atomic_batch import ANY_VERSION, NO_ROW, AtomicOperation, CheckFirstByte, CheckVersion
from zkv.core.shard.commands import MAJORITY, OPERATION_BYTES, Delete, Put
from zkv.core.shard.key_counts import KeyCounts
from zkv.core.shard.key_layout import unpack_row
from zkv.core.shard.large_values.rows import value_of
from zkv.documents.meter import each
from zkv.errors import Conflict, NoSuchTable, SnapshotGone, TooLarge, ZkvError
from zkv.gateway.read_cache import ask_cached
from zkv.gateway.redis.cluster import flushes, keys_and_dbsize
from zkv.gateway.redis.cluster.absence_checks import AbsentRows
from zkv.gateway.redis.cluster.events.first_changes import FirstChanges
from zkv.gateway.redis.cluster.large_rows import LargeRows
from zkv.gateway.redis.cluster.row_readers import LimitedReader
from zkv.gateway.redis.cluster.small_commits import SmallCommits
from zkv.gateway.redis.cluster.snapshot_reads import keys_of_snapshot
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.key_names import Names
from zkv.gateway.redis.model.keyspace_event_setting import EventSetting
from zkv.gateway.redis.model.row_store import (
    STRING_OR_ABSENT,
    WAS_ABSENT,
    Loaded,
    PagesOfKey,
    Placed,
    RowAddress,
    RowsByAddress,
    StoredRow,
    Versions,
    stored_row,
    version_of,
)
from zkv.gateway.redis.model.scan_places import Places
from zkv.gateway.redis.model.tables import (
    DATABASES,
    create_table,
    create_used,
    has_table,
    scan_metadata,
    select_keys,
    table_name,
    unused_checks,
)
from zkv.gateway.redis.model.working_set import too_much_data
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.protocol.time_slices import on_rows, slices_of
from zkv.limits import BATCH_BYTES_MAX, BATCH_OPERATIONS_MAX, PARTS_MS_MAX
from zkv.net import machine

_STRING_TYPE: Final = r.encode_string(b"", 0)[:1]
_REQUESTS_MAX: Final = 4  # the requests of one load in flight; later ones get a time limit of their own
_LEFT_S_MIN: Final = 0.1  # the least time for a transaction that follows a batch which has met several shards


class ClusterRows:
    """Implements `Rows` with a client of the cluster. A table is created with the first write to its database.

    A commit is a single put, one atomic batch or a transaction, whichever is the cheapest that suffices. Each commit
    that writes also requires `conditions`, by which an import checks its lock. `to_sweep` collects the arguments of
    `sweep_at`, and the sweeper removes them.
    """

    def __init__(self, client: AsyncClient, conditions: Sequence[tuple[str, AtomicOperation]] = ()) -> None:
        self._client = client
        self._conditions = conditions
        self._absent = AbsentRows(lambda addresses: self._commit(_checks(dict.fromkeys(addresses, 0)), []))
        self._small = SmallCommits()
        self.events = EventSetting()
        self._first_changes = FirstChanges(client, self.events)
        self.large = LargeRows(client, self._first_changes)
        self.places = Places()
        self.to_sweep: dict[PagesOfKey, int] = {}

    # Reads -----------------------------------------------------------------------------------------------------------

    async def load_cached(self, addresses: Sequence[RowAddress]) -> Loaded:
        """Read rows as `load` does, for commands that write nothing. The client's read cache can answer."""
        return await self.load(addresses, is_cached=True)

    async def load_keys(self, addresses: Sequence[RowAddress]) -> Loaded:
        """Read rows for their version, type and expiry time. The result can lack the content of strings."""
        return await self.load(addresses, level=ONLY_KEYS)

    async def load(
        self, addresses: Sequence[RowAddress], *, is_cached: bool = False, level: int = LINEARIZABLE
    ) -> Loaded:
        """Read rows, with None for each absent one. The result is of one moment only if one reply had all rows.

        With `is_cached`, the read cache can answer a load that is one request. Raises RedisError if the rows exceed the
        limit of an execution or the memory budget.
        """
        parts = await on_rows(len(addresses), partial(_parts, keys_max=limits.LOAD_ROWS_MAX), addresses)
        reader = LimitedReader(level)
        rows: dict[RowAddress, StoredRow | None] = {}
        try:
            if len(parts) == 1:
                return Loaded(
                    await self._load(reader, *parts[0], is_cached=is_cached), reader.replies <= 1, reader.size
                )
            for some in _chunks(parts, _REQUESTS_MAX):
                for loaded in await asyncio.gather(*[self._load(reader, *part) for part in some]):
                    rows.update(loaded)
            return Loaded(rows, not parts, reader.size)
        finally:
            reader.close()

    async def _load(
        self, reader: LimitedReader, database: int, keys: Sequence[bytes], *, is_cached: bool = False
    ) -> RowsByAddress:
        request = reader.request(database, tuple(keys))
        ask = partial(ask_cached, self._client) if is_cached else self._client.ask
        try:
            found = await ask(request, timeout_s=limits.REQUEST_S)
        except NoSuchTable:
            found = dict.fromkeys(keys)
        except ZkvError as error:
            error.results, request.results, found = {}, {}, {}  # its traceback keeps them until a garbage collection
            if not reader.is_full:
                raise
        request.results = {}  # attempts without a reply still refer to the request
        if reader.is_full:
            found.clear()
            raise too_much_data() if reader.size > limits.EXECUTION_BYTES_MAX else no_memory()
        return {RowAddress(database, key): None if raw is None else _stored_row(raw) for key, raw in found.items()}

    async def hold(self, versions: Versions) -> bool:
        """Whether rows that were loaded before all had these versions at one moment of this call.

        A row that still has its version has had it ever since it was loaded, so a second read suffices. But an absent
        row can have existed in between. So the absent rows are checked first, all at one moment, and the other rows are
        read afterwards. All rows then had their versions at that moment.
        """
        present = [address for address, version in versions.items() if version]
        absent = [address for address, version in versions.items() if not version]
        try:
            if len(absent) > 1:
                await self._absent.require(absent)
            elif any((await self.load_keys(absent)).rows.values()):
                return False
        except Conflict:
            return False
        except NoSuchTable:
            await self._create(absent)
            return False
        except ZkvError as error:
            raise error.with_effect("none") from None
        return await on_rows(len(present), partial(_have_versions, versions), (await self.load_keys(present)).rows)

    async def snapshot(self, addresses: Sequence[RowAddress]) -> RowsByAddress | None:
        """Read metadata rows and all their pages from one snapshot. Returns None if the caller must try again.

        It reads the shards with these keys, each up to its last key.
        """
        rows: dict[RowAddress, StoredRow | None] = dict.fromkeys(addresses)
        parts = dict(_parts(addresses, len(addresses)))
        by_database = {one: keys for one, keys in parts.items() if await has_table(self._client, table_name(one))}
        if not by_database:
            return rows
        before = (await self.load_keys(addresses)).rows
        elsewhere = {_pages_elsewhere(one, row) for one, row in before.items()}
        try:
            async with self._client.snapshot(*map(table_name, by_database), timeout_s=limits.REQUEST_S) as snapshot:
                for database, keys in by_database.items():
                    rows |= await keys_of_snapshot(self._client, snapshot.contents, database, keys, elsewhere)
        except NoSuchTable, SnapshotGone:
            return None
        if [one for one in parts if one not in by_database and await has_table(self._client, table_name(one))]:
            return None  # it can have had keys at the moment of the snapshot
        return rows if {_pages_elsewhere(one, rows[one]) for one in addresses} <= elsewhere | {None} else None

    async def wait(self, address: RowAddress, version: int, timeout_s: float) -> bool:
        """Return True when the row has another version, or False after the timeout.

        If the row's table is missing, it creates the table and returns False.
        """
        request = wait_for_row(table_name(address.database), address.key, version)
        try:
            return await self._client.ask(request, timeout_s=timeout_s)
        except NoSuchTable:
            await self._create([address])
            return False

    async def metadata_rows(
        self, database: int, start: bytes, end: bytes, limit: int, *, reverse: bool = False, enough: int = 0
    ) -> tuple[list[tuple[bytes, bytes]], bytes | None]:
        """Read at most `limit` metadata rows of a range with one request; see Rows.metadata_rows.

        Returns (row key, first bytes) pairs, and the row key at which the range continues, or None at its end.
        """
        return await scan_metadata(
            self._client, table_name(database), start, end, limit, reverse=reverse, enough=enough
        )

    async def selected_rows(self, database: int, start: bytes, end: bytes, part: bytes, limit: int) -> Tally:
        """Let a node select metadata rows of a range with one request; see Rows.selected_rows."""
        return await select_keys(self._client, table_name(database), start, end, part, limit)

    async def names(self, database: int, names: Names) -> list[tuple[bytes, str]]:
        """Return (name, type) of the keys of `names` that exist at one moment; none if there is no table."""
        return await keys_and_dbsize.list_names(self._client, self, database, names)

    async def databases(self) -> Sequence[int]:
        """Return the numbers of the databases that have a table in the gateway's shard map."""
        names = {table.name for table in (await self._client.shard_map(timeout_s=limits.INFO_S)).tables}
        return [database for database in range(DATABASES) if table_name(database) in names]

    async def key_counts(self, database: int) -> KeyCounts:
        """Add up the counts of a database's keys that the leaders of its shards keep; all 0 without a table."""
        try:
            return await run_async(self._client.ask, count_keys(table_name(database)), limits.REQUEST_S)
        except NoSuchTable:
            return KeyCounts()

    async def count(self, database: int) -> int:
        """Count the keys of a database: of a small one by a read at one moment, of a large one by `key_counts`."""
        return await keys_and_dbsize.dbsize(self._client, self, database)

    async def large_count(self, database: int) -> int | None:
        """See Rows.large_count."""
        return await keys_and_dbsize.large_count(self, database)

    # Writes ----------------------------------------------------------------------------------------------------------

    async def reserve(
        self, reservation: Reservation, rows: Sequence[RowAddress], written: Container[RowAddress]
    ) -> Loaded | None:
        """See Rows.reserve."""
        is_read = len(rows) <= limits.RESERVED_READ_ROWS_MAX
        items = _checks({row: 0 for row in rows if is_read or row not in written})
        items += [(row.database, Delete(row.key)) for row in rows if row in written]
        await run_async(self._client.ask, reservation.take(_named(items)), limits.REQUEST_S)
        replied, found = reservation.rows, dict[RowAddress, StoredRow | None]()
        for row in rows if is_read and len(replied) == len(rows) else ():
            value, version = replied[table_name(row.database), row.key]
            found[row] = None if value is None else StoredRow(value, version)
        replied.clear()
        size = sum([len(row.value) for row in found.values() if row])
        return Loaded(found, len(reservation.shards) == 1, size) if found else None

    def renew(self, reservation: Reservation) -> None:
        """See Rows.renew."""
        runners.start(run_async(self._client.ask, reservation.renew(), limits.REQUEST_S))

    def release(self, reservation: Reservation) -> None:
        """Start a request in the background that ends the reservation, and return at once."""
        runners.start(run_async(self._client.ask, reservation.release(), limits.REQUEST_S))

    async def commit(
        self,
        required: Versions,
        writes: Sequence[Placed],
        flushed: Sequence[int] = (),
        in_parts: bool = False,
        reservation: Reservation | None = None,
        flushed_bytes_max: float = inf,
    ) -> Sequence[int] | None:
        """Empty the `flushed` databases and apply `writes` atomically, if the rows have the `required` versions.

        Returns the new version of each write, or None after a conflict; see Rows.commit. If a table is missing, it
        creates the table and returns None too. Raises TooLarge if a flushed database has more than `flushed_bytes_max`.
        """
        if self.events.flags:
            await self._first_changes.keep(database for database, _ in writes)
        before = await on_rows(len(required), _checks, required)
        absent: Sequence[int] = ()  # flushed databases without a table
        if flushed:
            emptying = await flushes.emptying(self._client, flushed, flushed_bytes_max)
            before += emptying
            absent = sorted({*flushed}.difference([one for one, _ in emptying])) if before or writes else ()
        try:
            return await self._commit(before, writes, unused=absent, in_parts=in_parts, reservation=reservation)
        except Conflict:
            pass
        except NoSuchTable as error:
            if error.effect != "none":  # clients can have seen the write before a flush dropped the table
                raise
            await self._create([*required, *writes])
        await create_used(self._client, absent)
        return None

    async def _commit(
        self,
        before: Sequence[Placed],
        writes: Sequence[Placed],
        *,
        unused: Sequence[int] = (),
        in_parts: bool = False,
        reservation: Reservation | None = None,
    ) -> Sequence[int]:
        """Send the operations `before` and the `writes` atomically, and return the versions of the writes.

        Raises Conflict if an operation of `before` fails, or if a database of `unused` is marked as used.
        """
        if not before and not unused and not self._conditions and len(writes) == 1 and reservation is None:
            database, write = writes[0]
            if isinstance(write, Put):  # shares a batch with the writes of other clients
                put = ops.put(write.key, write.value, table=table_name(database))
                return [await self._client.ask(put, timeout_s=limits.REQUEST_S)]
        checks = unused_checks(unused)
        checks += self._conditions if writes else ()
        first = len(checks) + len(before)  # the place of the first write
        count = first + len(writes)
        if count > BATCH_OPERATIONS_MAX:
            request = await _large_request(checks, before, writes) if in_parts else None
        else:
            request = commit_request(checks + _named(before), _named(writes))
        if request is None or (request.size > BATCH_BYTES_MAX and not in_parts):
            raise TooLarge(f"one batch has at most {BATCH_OPERATIONS_MAX} operations and {BATCH_BYTES_MAX} bytes")
        convert, versions = request.convert, list[int]()

        def with_versions(results: Sequence[object], reply: ReplyInfo) -> object:
            versions[:] = [one if isinstance(one, int) else 0 for one in results[first:]]
            if NO_ROW in results:
                _mark_absent(zip(before, results[len(checks) : first], strict=True), writes, versions)
            return convert(results, reply)

        request.convert = with_versions
        began_s = machine.monotonic_s()
        if reservation is not None:
            request.reservation = reservation
        elif writes and (batch := self._small.batch_of(request)) is not None:
            try:
                await self._client.ask(batch, timeout_s=limits.REQUEST_S)
            except SeveralShards as error:
                self._small.divided.add(batch.table)
                if error.effect != "none":  # the shard was split after an attempt without a reply
                    raise
            else:
                return versions
        if request.items:
            left_s = max(limits.REQUEST_S - (machine.monotonic_s() - began_s), _LEFT_S_MIN)
            link_s = min(wait_ms(0, 0, request.size), PARTS_MS_MAX) / 1_000
            await self._client.ask(request, timeout_s=left_s + parts_s(count, request.size) + link_s)
        return versions

    async def _create(self, used: Iterable[tuple[int, object]]) -> None:
        for database in dict.fromkeys(database for database, _ in used):
            await create_table(self._client, table_name(database))

    async def delete(self, versions: Versions) -> None:
        """Delete each of these rows that still has its version, and skip the others. This is not atomic."""
        for database, keys in _parts(versions, limits.SWEEP_ROWS_MAX):
            deletes = tuple([Delete(key, versions[RowAddress(database, key)]) for key in keys])
            size = sum(map(len, keys)) + OPERATION_BYTES * len(keys)
            request = KeyRequest[object](WRITE, table_name(database), MAJORITY, deletes, _unchanged, size, single=False)
            with suppress(NoSuchTable):
                await self._client.ask(request, timeout_s=limits.REQUEST_S)

    def sweep_at(self, pages: Mapping[PagesOfKey, int]) -> None:
        """Note in `to_sweep` when (in ms) the sweeper must visit each value. A visit that is due is not postponed.

        Beyond SWEEP_KEYS_MAX values, new ones are left to the sweeper's next full pass.
        """
        for value, at_ms in pages.items():
            if self.to_sweep.get(value, at_ms) <= min(at_ms - 1, r.now_ms()):  # it is due
                continue
            if value in self.to_sweep or len(self.to_sweep) < limits.SWEEP_KEYS_MAX:
                self.to_sweep[value] = at_ms

    async def flush(self, databases: Sequence[int]) -> None:
        """See Rows.flush."""
        await flushes.flush(self._client, self.commit, databases)

    async def quotas(self, timeout_s: float) -> Sequence[tuple[Quota, int]]:
        """Ask the coordinator for the quotas of all tables, each with the bytes that its table uses."""
        return (await self._client.ask(admin.quotas(), timeout_s=timeout_s)).tables

    async def set_quotas(self, max_bytes: int | None, when_full: WhenFull | None, label: str) -> None:
        """Change the quota of the tables of all 16 databases. An argument that is None leaves its part unchanged."""
        change = admin.set_quota(map(table_name, range(DATABASES)), max_bytes, when_full, label)
        await self._client.ask(change, timeout_s=limits.REQUEST_S)


def _pages_elsewhere(metadata: RowAddress, row: StoredRow | None) -> RowAddress | None:
    """Return the prefix of a key's pages if a rename has left them in another hash slot, and otherwise None."""
    prefix = b"" if row is None else r.pages_prefix_of(metadata.key, row.value)
    return (
        RowAddress(metadata.database, prefix)
        if prefix and not prefix.startswith(metadata.key[: r.SLOT_BYTES])
        else None
    )


def _named(operations: Sequence[Placed]) -> list[tuple[str, AtomicOperation]]:
    return [(table_name(database), operation) for database, operation in operations]


async def _large_request(
    checks: Sequence[tuple[str, AtomicOperation]], before: Sequence[Placed], writes: Sequence[Placed]
) -> CommitRequest[None]:
    """Build a request as `commit_request` does, with pauses for other tasks because it has many operations."""
    require_transaction_size(len(checks) + len(before) + len(writes), 0)
    named: tuple[list[tuple[str, AtomicOperation]], ...] = ([*checks], [])
    size = sum([operation_bytes(operation) for _, operation in checks])
    for operations, found in zip((before, writes), named, strict=True):
        for some in slices_of(len(operations)):
            await asyncio.sleep(0)
            found += _named(operations[some])
            size += sum([operation_bytes(operation) for _, operation in operations[some]])
    return commit_request(named[0], named[1], size=size)


def _mark_absent(checked: Iterable[tuple[Placed, object]], writes: Sequence[Placed], versions: list[int]) -> None:
    """Put WAS_ABSENT into `versions` for each deletion whose check has found no row."""
    absent = {
        (database, one.key) for (database, one), found in checked if found == NO_ROW and type(one) is CheckFirstByte
    }
    for place, (database, write) in enumerate(writes):
        if isinstance(write, Delete) and (database, write.key) in absent:
            versions[place] = WAS_ABSENT


def _have_versions(versions: Versions, rows: RowsByAddress) -> bool:
    return all(version_of(row) == versions[address] for address, row in each(rows.items()))


def _checks(versions: Versions) -> list[Placed]:
    return [
        (
            database,
            CheckVersion(key, version)
            if version >= 0
            else CheckFirstByte(key, ANY_VERSION, _STRING_TYPE, version == STRING_OR_ABSENT),
        )
        for (database, key), version in each(versions.items())
    ]


def _parts(addresses: Collection[RowAddress], keys_max: int) -> list[tuple[int, Sequence[bytes]]]:
    """Divide rows into requests, as (database, row keys) with at most `keys_max` keys."""
    by_database: dict[int, list[bytes]] = {}
    for database, key in each(addresses):
        by_database.setdefault(database, []).append(key)
    return [(database, some) for database, keys in by_database.items() for some in _chunks(keys, keys_max)]


def _chunks[T](items: Sequence[T], size: int) -> list[Sequence[T]]:
    return [items[start : start + size] for start in range(0, len(items), size)]


def _stored_row(raw: bytes) -> StoredRow:
    row = unpack_row(raw)
    return stored_row(value_of(raw, row.value), row.version)


def _unchanged(results: Any, reply: ReplyInfo) -> Any:
    return results
