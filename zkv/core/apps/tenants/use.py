"""Collects what the leaders of an app's shards estimate about its tenants."""

from collections import Counter
from typing import NamedTuple

import msgspec

from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.request import NodesRequest
from zkv.core.client.steps import Steps
from zkv.core.protocol.tenants import ShardUse, TenantUseRequest


class Use(NamedTuple):
    """The `sizes` and `rates` of `ShardUse`, summed. Unless it `is_complete`, the leader of a shard was silent."""

    sizes: Counter[str]
    rates: Counter[str]
    is_complete: bool


def read_use(app: str, start: bytes, end: bytes) -> Steps[Use]:
    """Ask all nodes about the keys [start, end). Keys that two leaders report count once."""
    shards = yield from _ask(TenantUseRequest(0, app, start, end), "")
    sizes, rates = Counter[str](), Counter[str]()
    position, has_gap = start.hex(), False
    for shard in sorted(shards, key=lambda one: one.start):
        if shard.start >= position:
            sizes.update(shard.sizes)
            rates.update(shard.rates)
            position, has_gap = shard.end, has_gap or shard.start > position
    return Use(sizes, rates, position == end.hex() and not has_gap)


def _ask(request: TenantUseRequest, node: str) -> Steps[list[ShardUse]]:
    """Ask one node, or with "" all, and then again those that have stopped early."""
    shards: list[ShardUse] = []
    further: list[Steps[list[ShardUse]]] = []
    for name, answer in (yield NodesRequest(request, node)).items():
        shards += msgspec.convert(answer["shards"], list[ShardUse]) if answer else []
        if answer and "next" in answer:
            further.append(_ask(msgspec.structs.replace(request, start=bytes.fromhex(answer["next"])), name))
    return shards + [shard for some in (yield from concurrently(further)) for shard in some]
