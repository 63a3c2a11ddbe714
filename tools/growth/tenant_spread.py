"""Three nodes become twelve under the orders of 1,000 tenants: `python -m tools.growth.tenant_spread`.

No order may fail, the load must spread, and then no shard may split, move or change its leader. The nodes run at full
speed, with a lower `--hot`. The timers of splitting and balancing are shorter by the factor `--haste`.
"""

import asyncio
import time
from math import inf
from typing import Annotated

from tools.harness import Bench, benchmark
from tools.scaling import shop
from tools.scaling.loads import Task
from tools.scaling.rig import HASTE, Rig, wait_for_rest

_BEFORE_S, _SPREAD_S_MAX, _REST_S = 60, 900, 300  # with the default timers
_SHARDS_MAX = 1.5  # for each node
_SPREAD_MIN = 0.7  # of the nodes


@benchmark
def measure(bench: Bench, nodes: int = 12, haste: Annotated[int, range(1, HASTE + 1)] = HASTE // 2) -> None:
    """Grow the cluster."""
    rig = Rig(bench, 3, haste)
    rig.control.set(is_placing=True)
    asyncio.run(shop.create(rig.cluster.address))
    with rig.sending("orders", rig.warm(Task("tenant_orders", rig.cluster.address), 1)) as results:
        time.sleep(_BEFORE_S / haste)
        before = rig.spread()
        rig.cluster.start(*[f"node{number}" for number in range(4, nodes + 1)])
        took_s = wait_for_rest([rig], _REST_S / haste, _SPREAD_S_MAX / haste)
        after = rig.spread()
    bench.log(f"{results[0].ended('done'):,} orders; before: {before}; afterwards: {after}")
    bench.at_most("failed orders", results[0].ended("failed", "unknown"), 0)
    bench.at_most("busy shards on three nodes", before.shards, 1)
    bench.at_most("busy shards afterwards", after.shards, _SHARDS_MAX * nodes)
    bench.at_least("all writes over those of the busiest node", after.replicas, _SPREAD_MIN * nodes)
    bench.at_most("seconds until the last change", inf if took_s is None else took_s, _SPREAD_S_MAX / haste)
