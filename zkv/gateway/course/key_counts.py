"""The number of keys in each shard of a table, for the course's routes."""

from collections import Counter
from contextlib import suppress
from typing import NamedTuple

from zkv.client.aio import AsyncClient
from zkv.core.shard.large_values.messages import size_of
from zkv.core.shardmap.partitioner import partition_key
from zkv.core.shardmap.shard_map import ShardMap
from zkv.errors import Timeout, Unavailable
from zkv.gateway.course.ring import Ring
from zkv.gateway.http import limits
from zkv.monitoring.cluster_state import state_of


class Counts(NamedTuple):
    """The number of keys in each shard.

    If `is_exact` is False, these are the nodes' last counts. They lag, and are 0 for a shard whose nodes are all down.
    """

    by_shard: Counter[int]
    is_exact: bool = True

    def remark(self) -> dict[str, object]:
        """Return the JSON field that marks a response as estimated, or no field if the counts are exact."""
        return {} if self.is_exact else {"estimated": True}


async def count_keys(client: AsyncClient, ring: Ring) -> Counts:
    """Count the keys in each shard of the only table of `ring`, by a scan.

    If the table is large or unavailable, return the nodes' last row counts instead, marked as not exact.
    """
    if not ring.map.tables:
        return Counts(Counter())
    with suppress(Timeout, Unavailable):
        if (counts := await _counted(client, ShardMap(ring.map))) is not None:
            return Counts(counts)
    state, counts = state_of(await client.status(), ring.map), Counter()
    for info in ring.map.shards:
        replicas = [status.shards.get(str(info.shard)) for status in state.statuses.values()]
        counts[info.shard] = max([0, *(replica.rows for replica in replicas if replica is not None)])
    return Counts(counts, is_exact=False)


async def _counted(client: AsyncClient, shard_map: ShardMap) -> Counter[int] | None:
    """Count the keys of each shard by a scan. Returns None if the table is too large for that."""
    (table,) = shard_map.tables.values()
    counts, rows, size = Counter[int](), 0, 0
    async for key, value in client.scan(table=table.name, limit=limits.COURSE_COUNTED_ROWS_MAX + 1):
        rows, size = rows + 1, size + len(key) + size_of(value)
        if rows > limits.COURSE_COUNTED_ROWS_MAX or size > limits.COURSE_COUNTED_BYTES_MAX:
            return None
        if (shard := shard_map.locate(table.table, partition_key(table.partitioner, key))) is not None:
            counts[shard.shard] += 1
    return counts
