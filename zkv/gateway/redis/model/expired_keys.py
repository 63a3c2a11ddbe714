"""Deletes keys that have expired by the gateway's clock, before their shard does."""

import asyncio

from zkv.core.shard.commands import Delete
from zkv.gateway.redis.model.event_rows import EventLog
from zkv.gateway.redis.model.store import RowAddress, Rows, Versions
from zkv.gateway.redis.protocol import limits


async def delete_expired(rows: Rows, versions: Versions) -> None:
    """Delete each of these head rows that still has its version, with the event `expired`. Raises ZkvError."""
    flags = rows.events.for_writes()
    if "x" not in flags:
        await rows.delete(versions)
        return

    async def delete(head: RowAddress) -> None:
        writes = [(head.database, Delete(head.key)), *EventLog(flags).writes([head])]
        await rows.commit({head: versions[head]}, writes)

    heads = [*versions]
    for start in range(0, len(heads), limits.SWEEP_ROWS_MAX):
        await asyncio.gather(*map(delete, heads[start : start + limits.SWEEP_ROWS_MAX]))
