"""Lists the keys of a database for KEYS and counts them for DBSIZE, and decides when that shows one moment."""

from collections.abc import AsyncIterator
from contextlib import suppress

from zkv.budget import Charge
from zkv.client.aio import AsyncClient
from zkv.errors import NoSuchTable
from zkv.gateway.redis.cluster.snapshot_reads import range_of_snapshot
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.key_names import ALL_NAMES, Names
from zkv.gateway.redis.model.loaded_names import NAME_BYTES
from zkv.gateway.redis.model.row_store import Rows
from zkv.gateway.redis.model.tables import table_name
from zkv.gateway.redis.protocol import limits


async def list_names(client: AsyncClient, rows: Rows, database: int, names: Names) -> list[tuple[bytes, str]]:
    """Return the names and types of keys, as they were at one moment."""
    charge, now_ms = Charge(), r.now_ms()
    try:
        found = (r.name_of(key, row, now_ms) async for key, row in _metadata_at_once(client, rows, database, names))
        return [_counted(one, charge) async for one in found if one and one[0].startswith(names.prefix)]
    except NoSuchTable:
        return []
    finally:
        charge.set(0)


async def dbsize(client: AsyncClient, rows: Rows, database: int) -> int:
    """Count the keys of a small database at one moment, and those of a large one by the counts of its shards."""
    if (count := await rows.large_count(database)) is not None:
        return count
    count, now_ms = 0, r.now_ms()
    with suppress(NoSuchTable):
        async for key, row in _metadata_at_once(client, rows, database, ALL_NAMES):
            count += r.name_of(key, row, now_ms) is not None
        return count
    return 0


async def large_count(rows: Rows, database: int) -> int | None:
    """Return the leaders' count of keys if the database has more than COUNTED_ROWS_MAX rows, or else None."""
    if (counts := await rows.key_counts(database)).rows > limits.COUNTED_ROWS_MAX:
        return counts.keys
    return None


async def _metadata_at_once(
    client: AsyncClient, rows: Rows, database: int, names: Names
) -> AsyncIterator[tuple[bytes, bytes]]:
    """Yield the rows of `names` at one moment, and perhaps others. If one request is not enough, use a snapshot."""
    if not names.slots:
        return
    table, start, end = table_name(database), names.start_in(names.slots[0]), names.end_in(names.slots[-1])
    metadata_rows, position = await rows.metadata_rows(database, start, end, limits.SCAN_ROWS_MAX)
    if position is None:
        for metadata in metadata_rows:
            yield metadata
        return
    async with client.snapshot(table, timeout_s=limits.REQUEST_S) as snapshot:
        async for metadata in range_of_snapshot(client, snapshot.contents, table, start, end):
            yield metadata


def _counted(name: tuple[bytes, str], charge: Charge) -> tuple[bytes, str]:
    charge.require(charge.size + NAME_BYTES + len(name[0]))
    return name
