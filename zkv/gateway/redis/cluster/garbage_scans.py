"""The sweeper's reads of a whole database: whether it has changed, and which rows can be garbage."""

import asyncio
from collections.abc import AsyncIterator
from hashlib import blake2b
from typing import NamedTuple

from zkv.client.aio import AsyncClient
from zkv.core.client.group_cuts import shards_of
from zkv.core.client.scan import ScanWindow
from zkv.core.shard.garbage_scan import Summary, pop_summary
from zkv.gateway.redis.model import rows as r
from zkv.gateway.redis.model.tables import read_window
from zkv.gateway.redis.protocol import limits


class Writes(NamedTuple):
    """The sum and a digest of the version counters of a table's shards. Each write, expiry or eviction changes both.

    The digest is empty if the table was dropped meanwhile.
    """

    total: int = 0
    digest: str = ""


class Candidates(NamedTuple):
    """A reply to ScanGarbage for the time `at_ms`. The scan continues at `position`, or ends with None."""

    rows: list[tuple[bytes, int, bytes]]
    summary: Summary
    at_ms: int
    position: bytes | None


async def read_writes(client: AsyncClient, table: str) -> Writes:
    """Ask each shard for its version counter. Raises ZkvError."""
    shard_map = await client.shard_map(timeout_s=limits.REQUEST_S)
    shards = shards_of(shard_map, table)
    counters = {one.shard: (await _read(client, table, one.start, 1)).summary.counter for one in shards}
    digest = blake2b(repr((shard_map.cluster, counters)).encode(), digest_size=8).hexdigest()
    return Writes(sum(filter(None, counters.values())), "" if None in counters.values() else digest)


async def scan_candidates(client: AsyncClient, table: str) -> AsyncIterator[Candidates]:
    """Scan a table at SWEEP_BYTES_PER_S. If a reply ends within the pages of a value, skip to its garbage rows."""
    position: bytes | None = b""
    while position is not None:
        found = await _read(client, table, position, limits.SCAN_ROWS_MAX)
        yield found
        await asyncio.sleep(found.summary.cost_bytes / limits.SWEEP_BYTES_PER_S)
        position = found.position
        if position and found.rows and r.generation_of_page(last := found.rows[-1][0]):
            position = max(position, r.garbage_prefix(r.prefix_of_page(last), 0))


async def _read(client: AsyncClient, table: str, start: bytes, limit: int) -> Candidates:
    at_ms = r.now_ms()
    window = ScanWindow(start, b"", b"", limit, False, None, garbage_at_ms=at_ms)
    rows, position = await read_window(client, table, window)
    return Candidates(rows, pop_summary(rows), at_ms, position)
