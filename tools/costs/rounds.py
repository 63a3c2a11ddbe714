"""Runs the loads in rounds, and takes the cost of each role from its counts.

A round is the requests of a load and a pause of 2 ms, in which the followers finish. Timers add their work to some
rounds, and any change of the code can shift them to others. So the rounds come in several bursts, and the cost is that
of the round at the lower quartile.

A bulk load runs once, and is counted until the followers have applied its rows. So its cost includes periodic work.
"""

import asyncio
import gc
import time
from collections import Counter
from typing import Final

import zkv
from tools.costs.application import application_loads, page_loads, tenant_loads, typed_loads
from tools.costs.bulk import BulkLoad, bulk_loads
from tools.costs.cluster import ADDRESS, Cluster
from tools.costs.counter import BytecodeCounter, uncounted
from tools.costs.loads import Load, prepare
from tools.costs.refreshes import refresh_loads, use_pool
from tools.costs.table import Profiles
from tools.costs.transactions import transaction_loads

_PAUSE_S: Final = 0.002
_BURSTS: Final = 4
_BURST_PAUSE_S: Final = 0.437  # followers forget the last transactions; no multiple of the interval of a timer
_WARM_ROUNDS: Final = 2  # of each burst
_COUNTED_ROUNDS: Final = 4
_AFTER_BULK_S: Final = 1.25  # followers apply the last commit, and nodes plan their background work each second
_BETWEEN_BULKS_S: Final = 8  # not counted: replicas count their rows again, which must not add to the next load
_BEFORE_REST_S: Final = 10  # shards hibernate, and the periodic work after writes ends
_REST_S: Final = 10  # a multiple of the intervals of periodic work


async def run_loads(cluster: Cluster, counter: BytecodeCounter) -> Profiles:
    """Return the counts of one round of each load, and of one second of rest."""
    client = await zkv.connect_async(ADDRESS, timeout_s=60)
    use_pool(client, 0)
    loads = await prepare(cluster, client)
    gc.disable()  # a collection would run finalizers in any role
    profiles = {name: await _usual_round(load, cluster, counter) for name, load in loads.items()}
    rest = await _rest(cluster, counter)
    for name, load in (await application_loads(client)).items():  # their tables would add to the other counts
        profiles[name] = await _usual_round(load, cluster, counter)
    async for name, bulk in bulk_loads(cluster, client):
        profiles[name] = await _with_later_work(bulk, cluster, counter)
    for name, load in (await transaction_loads(client) | typed_loads(client)).items():
        profiles[name] = await _usual_round(load, cluster, counter, bursts=1)
    for name, load in (await page_loads(client)).items():
        profiles[name] = await _usual_round(load, cluster, counter, bursts=1)
    for name, load in (await tenant_loads(client)).items():
        profiles[name] = await _usual_round(load, cluster, counter, bursts=1)
    for name, load in (await refresh_loads(client)).items():
        profiles[name] = await _usual_round(load, cluster, counter, bursts=1)
    return {**profiles, "a second of rest": rest}


def _counts_since(traffic: Counter[str], cluster: Cluster, counter: BytecodeCounter) -> dict[str, Counter[str]]:
    counts, totals = counter.take(), cluster.traffic()
    with uncounted():
        return counts | {name: Counter(all=total - traffic[name]) for name, total in totals.items()}


async def _usual_round(
    load: Load, cluster: Cluster, counter: BytecodeCounter, bursts: int = _BURSTS
) -> dict[str, dict[str, float]]:
    await asyncio.sleep(1 - time.monotonic() % 1)  # the duration of one load does not shift the next
    rounds, burst_size = [], _WARM_ROUNDS + _COUNTED_ROUNDS
    for burst in range(bursts):
        await asyncio.sleep(_BURST_PAUSE_S)
        for place in range(burst_size):
            counter.is_on = place >= _WARM_ROUNDS - 1  # each process begins a call that is counted
            traffic = cluster.traffic()
            await load(burst * burst_size + place)
            await asyncio.sleep(_PAUSE_S)
            counts = _counts_since(traffic, cluster, counter)
            if place >= _WARM_ROUNDS:
                rounds.append(counts)
        counter.is_on = False
    by_cost = {role: sorted([counts[role] for counts in rounds], key=Counter.total) for role in rounds[0]}
    return {role: dict(ordered[len(ordered) // 4]) for role, ordered in by_cost.items()}


async def _with_later_work(load: BulkLoad, cluster: Cluster, counter: BytecodeCounter) -> dict[str, dict[str, float]]:
    counter.is_on = True
    await asyncio.sleep(1 - time.monotonic() % 1)
    counter.take()
    traffic = cluster.traffic()
    await load()
    await asyncio.sleep(_AFTER_BULK_S)
    counts = _counts_since(traffic, cluster, counter)
    counter.is_on = False
    await asyncio.sleep(_BETWEEN_BULKS_S)
    return {role: dict(one) for role, one in counts.items()}


async def _rest(cluster: Cluster, counter: BytecodeCounter) -> dict[str, dict[str, float]]:
    await asyncio.sleep(_BEFORE_REST_S - 1)
    counter.is_on = True
    await asyncio.sleep(1)
    counter.take()
    traffic = cluster.traffic()
    await asyncio.sleep(_REST_S)
    counts = _counts_since(traffic, cluster, counter)
    counter.is_on = False
    return {role: {name: count / _REST_S for name, count in one.items()} for role, one in counts.items()}
