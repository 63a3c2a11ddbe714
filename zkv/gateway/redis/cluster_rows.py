"""The rows of the Redis databases in zkv: a range table for each database, split by hash slots."""

import asyncio
from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from zkv.client.aio import AsyncClient
from zkv.core.client import operations as ops
from zkv.core.client.request import LINEARIZABLE, READ, KeyRequest, ReplyInfo
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.client.transactions.waiting import wait_for_row
from zkv.core.shard.commands import OPERATION_BYTES, Put
from zkv.core.shard.key_layout import unpack_row
from zkv.errors import Conflict, NoSuchTable
from zkv.gateway.redis import limits
from zkv.gateway.redis.data.rows import key_of, type_name
from zkv.gateway.redis.data.view import RowAddress, StoredRow
from zkv.gateway.redis.execution import Placed


class ClusterRows:
    """Reads and writes rows through a client. A table is created with the first write to its database."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client

    async def load(self, addresses: Sequence[RowAddress]) -> Mapping[RowAddress, StoredRow | None]:
        """See Rows.load."""
        by_database: dict[int, list[bytes]] = defaultdict(list)
        for address in addresses:
            by_database[address.database].append(address.key)
        parts = [
            (database, keys[start : start + limits.LOAD_ROWS_MAX])
            for database, keys in by_database.items()
            for start in range(0, len(keys), limits.LOAD_ROWS_MAX)
        ]
        loaded = await asyncio.gather(*[self._load(database, keys) for database, keys in parts])
        return {
            RowAddress(database, key): row
            for (database, _), rows in zip(parts, loaded, strict=True)
            for key, row in rows.items()
        }

    async def _load(self, database: int, keys: Sequence[bytes]) -> dict[bytes, StoredRow | None]:
        size = sum(map(len, keys)) + OPERATION_BYTES * len(keys)
        request = KeyRequest[dict[bytes, StoredRow | None]](
            READ, table_name(database), LINEARIZABLE, tuple(keys), _stored_rows, size, single=False
        )
        try:
            return await self._client.ask(request)
        except NoSuchTable:
            return dict.fromkeys(keys)

    async def commit(self, checks: Sequence[Placed], writes: Sequence[Placed]) -> Sequence[int] | None:
        """See Rows.commit."""
        try:
            return await self._commit(checks, writes)
        except Conflict:
            return None
        except NoSuchTable:
            for database in {database for database, _ in (*checks, *writes)}:
                await self._create(database)
            return None

    async def _commit(self, checks: Sequence[Placed], writes: Sequence[Placed]) -> Sequence[int]:
        if not checks and len(writes) == 1:
            database, write = writes[0]
            if isinstance(write, Put):  # shares a batch with the writes of other clients
                return [await self._client.ask(ops.put(write.key, write.value, table=table_name(database)))]
        reads = [(table_name(database), check) for database, check in checks]
        request = commit_request(reads, [(table_name(database), write) for database, write in writes])
        convert, versions = request.convert, list[int]()

        def with_versions(results: Sequence[object], reply: ReplyInfo) -> object:
            versions[:] = [one if isinstance(one, int) else 0 for one in results[len(reads) :]]
            return convert(results, reply)

        request.convert = with_versions
        await self._client.ask(request)
        return versions

    async def _create(self, database: int) -> None:
        """Create the table with one shard, where a transaction is one log entry. Load and size split it later."""
        await self._client.create_table(table_name(database), "range", delimiter=b"/", if_not_exists=True)

    async def wait(self, address: RowAddress, version: int, timeout_s: float) -> bool:
        """See Rows.wait."""
        request = wait_for_row(table_name(address.database), address.key, version)
        try:
            return await self._client.ask(request, timeout_s=timeout_s)
        except NoSuchTable:
            await self._create(address.database)
            return False

    async def names(self, database: int, start: int, limit: int) -> tuple[list[tuple[bytes, str]], int]:
        """See Rows.names."""
        found: list[tuple[bytes, str]] = []
        slot = b""
        try:
            async for row_key, row in self._client.scan(start=b"%04x/" % start, table=table_name(database)):
                if limit and len(found) >= limit and row_key[:4] != slot:
                    return found, int(row_key[:4], 16)
                slot = row_key[:4]
                key = key_of(row_key)
                if key is not None:
                    found.append((key, type_name(row)))
        except NoSuchTable:
            return [], 0
        return found, 0

    async def clear(self, database: int) -> None:
        """See Rows.clear."""
        table = table_name(database)
        try:
            count = 0
            async for _ in self._client.scan(table=table, limit=limits.FLUSH_ROWS_MAX):
                count += 1
            if 0 < count < limits.FLUSH_ROWS_MAX:
                await self._client.delete_range(start=b"0", table=table)
            elif count:
                await self._client.drop_table(table)
        except NoSuchTable:
            return


def table_name(database: int) -> str:
    """The table of a database."""
    return f"redis-{database}"


def _stored_rows(raws: Sequence[Any], reply: ReplyInfo) -> Sequence[StoredRow | None]:
    del reply
    rows = [None if raw is None else unpack_row(raw) for raw in raws]
    return [None if row is None else StoredRow(row.value, row.version) for row in rows]
