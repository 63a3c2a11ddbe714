"""Estimates the sizes and the load of an app's tenants, on request, from the samples that choose split keys.

So a node keeps nothing for a tenant, and reads no row. Only collections and cached results count, and no jobs.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from typing import Final

from zkv.core.formats import apps, tenants
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.node.stats.hot_keys import SAMPLED_MIN
from zkv.core.node.stats.key_sampler import KeySampler
from zkv.core.node.stats.request_rate import RequestRates
from zkv.core.protocol.tenants import ShardUse, TenantUseRequest
from zkv.core.raft.replica import Role
from zkv.core.shard.derived.size_sample import bytes_per_sample
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.shard_map import ShardMap

SAMPLES_PER_ANSWER: Final = 5_000  # an answer ends with the shard that reaches this number


def tenant_use(
    request: TenantUseRequest,
    host: MultiRaft[ShardStateMachine],
    samples: KeySampler,
    rates: RequestRates,
    shard_map: ShardMap | None,
    may_read: Callable[[str], bool],
) -> dict[str, object]:
    """Return the metrics that answer the request, for the shards that this node leads."""
    table = shard_map.table(apps.TABLE) if shard_map is not None else None
    if table is None or not (may_read(apps.TABLE) or may_read(apps.right_name(request.app))):
        return {"shards": []}
    led = [one.machine for one in host.hosted.values() if one.machine is not None and one.replica.role is Role.LEADER]
    found: list[ShardUse] = []
    work = 0
    for machine in sorted(led, key=lambda one: one.descriptor.start):
        info = machine.descriptor
        start, end = max(info.start, request.start), min(info.end or request.end, request.end)
        if info.table != table.table or start >= end:
            continue
        if work >= SAMPLES_PER_ANSWER:
            return {"shards": found, "next": start.hex()}
        rows, requested, rate = machine.rows.sample.sizes, samples.keys(info.shard), rates.of(info.shard)
        work += len(rows) + len(requested)
        sizes = _sums(request.app, [(key, bytes_per_sample(size)) for key, size in rows.items() if start <= key < end])
        counts = _sums(request.app, [(key, 1) for key in requested if start <= key < end and rate > 0])
        load = {id: max(rate * count // len(requested), 1) for id, count in counts.items() if count >= SAMPLED_MIN}
        found.append(ShardUse(start.hex(), end.hex(), sizes, load))
    return {"shards": found}


def _sums(app: str, amounts: Iterable[tuple[bytes, int]]) -> dict[str, int]:
    """Sum the amounts of keys by the IDs of the app's tenants. Other apps can have keys between its partitions."""
    sums = Counter[bytes]()
    for key, amount in amounts:
        sums[tenants.data_prefix_of(key)] += amount
    return {tenants.id_in(prefix): amount for prefix, amount in sums.items() if apps.app_of(prefix) == app}
