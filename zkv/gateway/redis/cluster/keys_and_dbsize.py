"""Lists the keys of a database for KEYS and counts them for DBSIZE, and decides when that shows one moment."""

from collections.abc import AsyncIterator, Sequence
from contextlib import suppress

from zkv.budget import Charge
from zkv.client.aio import AsyncClient
from zkv.core.client.scan import ScanRow
from zkv.errors import NoSuchTable
from zkv.gateway.redis.cluster.snapshot_reads import selected_of_snapshot
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.key_names import ALL_NAMES, Names
from zkv.gateway.redis.model.loaded_names import NAME_BYTES
from zkv.gateway.redis.model.row_store import Rows
from zkv.gateway.redis.model.tables import table_name
from zkv.gateway.redis.protocol import limits


async def list_names(client: AsyncClient, rows: Rows, database: int, names: Names) -> list[tuple[bytes, str]]:
    """Return the names and types of keys, as they were at one moment."""
    charge, now_ms, found = Charge(), r.now_ms(), list[tuple[bytes, str]]()
    try:
        async for step in _metadata_at_once(client, rows, database, names):
            some = [
                one for key, _, row in step if (one := r.name_of(key, row, now_ms)) and one[0].startswith(names.prefix)
            ]
            charge.require(charge.size + sum([NAME_BYTES + len(name) for name, _ in some]))
            found += some
        return found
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
        async for step in _metadata_at_once(client, rows, database, ALL_NAMES):
            count += sum([r.name_of(key, row, now_ms) is not None for key, _, row in step])
        return count
    return 0


async def large_count(rows: Rows, database: int) -> int | None:
    """Return the leaders' count of keys if the database has more than COUNTED_ROWS_MAX rows, or else None."""
    if (counts := await rows.key_counts(database)).rows > limits.COUNTED_ROWS_MAX:
        return counts.keys
    return None


async def _metadata_at_once(
    client: AsyncClient, rows: Rows, database: int, names: Names
) -> AsyncIterator[Sequence[ScanRow]]:
    """Yield the rows of `names` at one moment, and perhaps others. If one request is not enough, use a snapshot."""
    if not names.slots:
        return
    table, start, end = table_name(database), names.start_in(names.slots[0]), names.end_in(names.slots[-1])
    first = await rows.selected_rows(database, start, end, names.row_key_part, limits.SCAN_ROWS_MAX)
    if first.position is None:
        yield first.rows
        return
    async with client.snapshot(table, timeout_s=limits.REQUEST_S) as snapshot:
        async for step in selected_of_snapshot(client, snapshot.contents, table, start, end, names.row_key_part):
            yield step
