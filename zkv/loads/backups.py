"""A backup of one table that no client writes meanwhile, and its restore as by `zkv restore --replace`."""

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from zkv.client.aio import AsyncClient
from zkv.errors import NoSuchTable


class SavedRow(NamedTuple):
    """`ttl_s`: what remained of its TTL."""

    key: bytes
    value: bytes
    ttl_s: float | None


async def backup(client: AsyncClient, table: str) -> list[SavedRow]:
    """All rows. Raises ZkvError."""
    rows: list[SavedRow] = []
    with suppress(NoSuchTable):
        for key in [key async for key, _ in client.scan(table=table)]:
            if (entry := await client.get_entry(key, table=table)) is not None:
                rows.append(SavedRow(key, entry.value, entry.ttl_s))
    return rows


async def restore(client: AsyncClient, table: str, rows: Sequence[SavedRow]) -> None:
    """Replace the table. Raises ZkvError; a request can then still take effect."""
    with suppress(NoSuchTable):
        await client.drop_table(table)
    await client.create_table(table, "range", delimiter=b"/", if_not_exists=True)
    for row in rows:
        await client.put(row.key, row.value, table=table, ttl_s=row.ttl_s and max(row.ttl_s, 0.001))
