"""Reads the rows of Redis keys from a snapshot of their table."""

from collections.abc import AsyncIterator, Collection, Sequence

from zkv.budget import Charge
from zkv.client.aio import AsyncClient
from zkv.core.client.key_tallies import tally_of
from zkv.core.client.scan import ScanRow
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import DirectRequest, PinnedWindow, SnapshotEntry, TableReader
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.row_store import RowAddress, RowsByAddress, StoredRow, stored_row
from zkv.gateway.redis.model.tables import table_name
from zkv.gateway.redis.model.used_rows import ROW_BYTES
from zkv.gateway.redis.protocol import limits
from zkv.limits import TALLY_ROWS_MAX


async def keys_of_snapshot(
    client: AsyncClient,
    snapshot: OpenSnapshot,
    database: int,
    keys: Sequence[bytes],
    elsewhere: Collection[RowAddress | None],
) -> RowsByAddress:
    """Read the metadata rows with the row keys `keys`, and their pages, from a snapshot. Absent rows are left out.

    `elsewhere` has the prefixes of pages that lie in another hash slot than their metadata row.
    """
    rows: dict[RowAddress, StoredRow | None] = {}
    table, wanted, charge = table_name(database), set(keys), Charge()
    prefixes = {one.key for one in elsewhere if one is not None and one.database == database}
    slots = {key[: r.SLOT_BYTES] for key in (*keys, *prefixes)}
    for place, (info, _) in enumerate(snapshot.tables[table][1]):  # a slot can lie in several shards
        own = [one for one in slots if info.start[: r.SLOT_BYTES] <= one and (not info.end or one < info.end)]
        if not own:
            continue
        async for key, row in _entries(client, TableReader(snapshot, table, place, headers=True), max(own)):
            if key in wanted:  # metadata rows come first in a slot
                prefixes.add(r.pages_prefix_of(key, row.value))
            if key in wanted or r.prefix_of_page(key) in prefixes:
                charge.require(charge.size + ROW_BYTES + len(row.value))
                rows[RowAddress(database, key)] = row
    return rows


async def selected_of_snapshot(
    client: AsyncClient, snapshot: OpenSnapshot, table: str, start: bytes, end: bytes, part: bytes
) -> AsyncIterator[Sequence[ScanRow]]:
    """Yield, step by step, the metadata rows from `start` to before `end` whose keys contain `part`."""
    for pin in snapshot.tables[table][1]:
        position, stop = max(start, pin.info.start), min(end, pin.info.end or end)
        while position < stop:
            window = PinnedWindow(position, stop, limits.SCAN_ROWS_MAX, False, TALLY_ROWS_MAX, part)
            page = await client.ask(DirectRequest(snapshot.number, pin, window), timeout_s=limits.REQUEST_S)
            position = page.resume or stop
            yield tally_of(page.rows, None, part).rows


async def _entries(
    client: AsyncClient, reader: TableReader, last_slot: bytes
) -> AsyncIterator[tuple[bytes, StoredRow]]:
    async for entries in _pages(client, reader):
        for entry in entries:
            if entry.key[: r.SLOT_BYTES] > last_slot:
                return
            yield entry.key, stored_row(entry.value, entry.version)


async def _pages(client: AsyncClient, reader: TableReader) -> AsyncIterator[tuple[SnapshotEntry, ...]]:
    while (request := reader.next_request()) is not None:
        page = await client.ask(request, timeout_s=limits.REQUEST_S)
        reader.add_page(page)
        yield page.entries
