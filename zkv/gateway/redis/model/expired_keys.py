"""Deletes keys that have expired by the gateway's clock, before their shard does."""

import asyncio

from zkv.core.shard.commands import Delete
from zkv.gateway.redis.model.keyspace_event_rows import EventLog
from zkv.gateway.redis.model.row_store import RowAddress, Rows, Versions
from zkv.gateway.redis.protocol import limits


async def delete_expired(rows: Rows, versions: Versions) -> None:
    """Delete each of these metadata rows that still has its version. Raises ZkvError.

    If the setting for keyspace events asks for it, each deletion also stores the event `expired`.
    """
    flags = rows.events.for_writes()
    if "x" not in flags:
        await rows.delete(versions)
        return

    async def delete(address: RowAddress) -> None:
        writes = [(address.database, Delete(address.key)), *EventLog(flags).writes([address])]
        await rows.commit({address: versions[address]}, writes)

    addresses = [*versions]
    for start in range(0, len(addresses), limits.SWEEP_ROWS_MAX):
        await asyncio.gather(*map(delete, addresses[start : start + limits.SWEEP_ROWS_MAX]))
