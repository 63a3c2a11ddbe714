"""Decides whether FLUSHDB and FLUSHALL delete the rows in one commit, or drop the tables (see `table_drops`)."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.core.shard.atomic_batch import CheckRange
from zkv.core.shard.commands import Delete
from zkv.errors import NotPossible, TooLarge
from zkv.gateway.redis.cluster.table_drops import TableDrops
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.row_store import Placed
from zkv.gateway.redis.model.tables import scan_pages, table_name
from zkv.gateway.redis.protocol import limits
from zkv.net import machine

_PAUSE_S: Final = 0.01  # after a conflict of a flush
_Commit = Callable[..., Awaitable[Sequence[int] | None]]  # ClusterRows.commit


async def flush(client: AsyncClient, commit: _Commit, databases: Sequence[int]) -> None:
    """Delete all keys of these databases: few and small rows by one transaction, else by dropping tables.

    It also drops the tables if that transaction has failed FLUSH_CONFLICTS_MAX times.
    """
    try:
        for _ in range(limits.FLUSH_CONFLICTS_MAX):
            if await commit({}, [], databases, flushed_bytes_max=limits.FLUSH_BYTES_MAX) is not None:
                return
            await asyncio.sleep(machine.random() * _PAUSE_S)
    except (TooLarge, NotPossible) as error:
        if error.effect != "none":
            raise
    await TableDrops(client).drop(databases)


async def emptying(client: AsyncClient, databases: Sequence[int], bytes_max: float) -> list[Placed]:
    """Scan these databases, and return the operations by which one commit deletes all their keys.

    Raises TooLarge above FLUSH_ROWS_MAX rows in all, or above `bytes_max` in one database.
    """
    by_database = await asyncio.gather(*[_emptying_one(client, database, bytes_max) for database in databases])
    operations = [one for some in by_database for one in some]
    _require_few_rows(sum([isinstance(operation, Delete) for _, operation in operations]))
    return operations


async def _emptying_one(client: AsyncClient, database: int, bytes_max: float) -> list[Placed]:
    """Return the operations that delete a database's rows except markers, and require that no other row is left.

    The deletions have no versions, so a concurrent change of a key is no conflict, but a new row is. The result is
    empty only if the database has no table. Raises TooLarge as `emptying` does.
    """
    operations: list[Placed] = []
    start, rows, size = b"", 0, 0
    async for page in scan_pages(client, table_name(database)):
        rows += len(page.rows)
        _require_few_rows(rows)
        size += sum([len(row) for _, _, row in page.rows])
        if size > bytes_max:
            raise TooLarge(f"the database has more than {bytes_max} bytes")
        kept = {key: version for key, version, row in page.rows if r.is_metadata(key) and r.is_marker(row)}
        operations += [(database, Delete(key)) for key, _, _ in page.rows if key not in kept]
        operations.append((database, CheckRange(start, page.position or b"", len(kept), max([0, *kept.values()]))))
        start = page.position or b""
    return operations


def _require_few_rows(rows: int) -> None:
    if rows > limits.FLUSH_ROWS_MAX:
        raise TooLarge(f"a transaction or script flushes at most {limits.FLUSH_ROWS_MAX} rows")
