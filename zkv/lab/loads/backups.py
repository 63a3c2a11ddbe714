"""A backup of one table that no client writes meanwhile, and its restore as by `zkv restore --replace`."""

from collections.abc import Sequence
from contextlib import suppress
from math import ceil

from zkv.client.aio import AsyncClient
from zkv.client.documents.aio import run
from zkv.client.documents.blocking import environment
from zkv.documents.store.operations.restores import SavedRow, is_restored_last, restore_catalogue
from zkv.errors import NoSuchTable


async def backup(client: AsyncClient, table: str) -> list[SavedRow]:
    """Return all rows of the table with their remaining TTLs; empty if it does not exist. Raises ZkvError."""
    rows: list[SavedRow] = []
    with suppress(NoSuchTable):
        for key in [key async for key, _ in client.scan(table=table)]:
            if (entry := await client.get_entry(key, table=table)) is not None:
                rows.append(SavedRow(key, entry.value, 0 if entry.ttl_s is None else max(ceil(entry.ttl_s * 1_000), 1)))
    return rows


async def restore(client: AsyncClient, table: str, rows: Sequence[SavedRow]) -> None:
    """Drop the table, create it again as a range table with the delimiter "/", and write these rows.

    The rows that `restore_catalogue` must write come last. After a ZkvError, a request may still take effect.
    """
    with suppress(NoSuchTable):
        await client.drop_table(table)
    await client.create_table(table, "range", delimiter=b"/", if_not_exists=True)
    for row in rows:
        if not is_restored_last(table, row.key):
            await client.put(row.key, row.value, table=table, ttl_s=row.ttl_ms / 1_000 or None)
    await run(client.ask, restore_catalogue([row for row in rows if is_restored_last(table, row.key)], environment))
