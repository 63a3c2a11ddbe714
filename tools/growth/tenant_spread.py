"""Three nodes become twelve under the orders of 1,000 tenants: `python -m tools.growth.tenant_spread`. Linux only.

No order may fail, the load must spread, and then no shard may split, move or change its leader. The nodes run at full
speed, with a lower `--hot`. The timers of splitting and balancing are shorter by the factor `--haste`.
"""

import argparse
import asyncio
import sys
import time
from contextlib import ExitStack
from math import inf

from tools.criteria import Criteria
from tools.scaling import shop
from tools.scaling.loads import Task
from tools.scaling.rig import HASTE, Rig, wait_for_rest
from zkv.server.process_tuning import raise_open_files_limit

_BEFORE_S, _SPREAD_S_MAX, _REST_S = 60, 900, 300  # with the default timers
_SHARDS_MAX = 1.5  # for each node
_SPREAD_MIN = 0.7  # of the nodes


def main() -> int:
    """Grow the cluster, and return 1 if a criterion is missed."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--nodes", type=int, default=12)
    parser.add_argument("--haste", type=int, choices=range(1, HASTE + 1), default=HASTE // 2)
    options, criteria = parser.parse_args(), Criteria()
    raise_open_files_limit()
    with ExitStack() as stack:
        rig = Rig(stack, 3, options.haste)
        rig.control.set(is_placing=True)
        asyncio.run(shop.create(rig.cluster.address))
        with rig.sending("orders", rig.warm(Task("tenant_orders", rig.cluster.address), 1)) as results:
            time.sleep(_BEFORE_S / options.haste)
            before = rig.spread()
            rig.cluster.start(*[f"node{number}" for number in range(4, options.nodes + 1)])
            took_s = wait_for_rest([rig], _REST_S / options.haste, _SPREAD_S_MAX / options.haste)
            after = rig.spread()
    print(f"{results[0].count('done'):,} orders; before: {before}; afterwards: {after}")
    criteria.at_most("failed orders", results[0].count("failed", "unknown"), 0)
    criteria.at_most("busy shards on three nodes", before.shards, 1)
    criteria.at_most("busy shards afterwards", after.shards, _SHARDS_MAX * options.nodes)
    criteria.at_least("all writes over those of the busiest node", after.replicas, _SPREAD_MIN * options.nodes)
    criteria.at_most("seconds until the last change", inf if took_s is None else took_s, _SPREAD_S_MAX / options.haste)
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
