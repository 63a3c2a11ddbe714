"""What many tenants cost: `python -m tools.growth.many_tenants rest memory`. Linux only.

Each tenant gets a document with a TTL index, a job and a cached result.

- `rest`: two clusters, each with a gateway and a worker, have one tenant and 10,000. When the jobs are done, their CPU
  times are compared over the same seconds.
- `memory`: this process creates and serves 100,000 tenants. Its memory must not grow during the second half.
"""

import argparse
import asyncio
import gc
import os
import subprocess
import sys
import time
from contextlib import ExitStack
from datetime import UTC, datetime
from pathlib import Path

import psutil

import zkv
from tools.criteria import Criteria
from tools.growth.driving import command_line
from tools.scaling.callers import for_each
from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.testing import Cluster

_DAY_S = 86_400
_JOBS_S_MAX = 600
_REST_MAX = 1.2
_MEMORY_GROWTH_MAX = 1.05
_STEPS = 10


class _Service:
    def __init__(self, address: str) -> None:
        self.app = app = zkv.AsyncApp("service", address, timeout_s=60)
        expiring = zkv.Index("at", expireAfterSeconds=_DAY_S)
        self._visits = app.collection("visits", per_tenant=True, indexes=[expiring])
        self._greet = app.task(name="greet", per_tenant=True)(_greet)
        self._page = app.memoize(ttl_s=_DAY_S, name="page", per_tenant=True)(_page)

    async def serve(self, tenant: int) -> None:
        """Create a tenant with a document and a job, and show its page."""

        async def sign_up(txn: zkv.AsyncTransaction) -> None:
            await self.app.tenants.within(txn).create(tenant)
            await self._visits.within(txn).insert_one({"at": datetime.now(UTC)})
            await self._greet.within(txn).enqueue()

        with self.app.tenant(tenant):
            await self.app.transact(sign_up)
            await self._page()


async def _greet() -> None:
    with open(os.environ["GREETED"], "ab") as file:
        file.write(b".")


async def _page() -> str:
    return "page"


async def _fill(address: str, tenants: int) -> None:
    service = _Service(address)
    await for_each(tenants, service.serve)
    await service.app.client.close()


def _start(stack: ExitStack, tenants: int) -> dict[str, list[int]]:
    """Start and fill a cluster. Return the ids of its processes by their role, when all jobs are done."""
    cluster = stack.enter_context(Cluster(gateways=1))
    greeted = Path(cluster.data, "greeted")
    greeted.touch()
    asyncio.run(_fill(cluster.address, tenants))
    command, log = command_line(cluster, "worker", f"{__spec__.name}:app"), subprocess.DEVNULL
    worker = subprocess.Popen(command, env=os.environ | {"GREETED": str(greeted)}, stdout=log, stderr=log)
    stack.callback(worker.wait)
    stack.callback(worker.terminate)
    end_s = time.monotonic() + _JOBS_S_MAX
    while greeted.stat().st_size < tenants:
        if time.monotonic() > end_s or worker.poll() is not None:
            raise SystemExit(f"the worker has run only {greeted.stat().st_size} of {tenants} jobs")
        time.sleep(0.2)
    return {
        "nodes": [cluster.pid(name) for name in cluster.names[1:]],
        "gateway": [cluster.pid("gateway1")],
        "worker": [worker.pid, *[child.pid for child in psutil.Process(worker.pid).children(recursive=True)]],
    }


def _rest(tenants: int, after_s: float, seconds: float, criteria: Criteria) -> None:
    with ExitStack() as stack:
        clusters = [_start(stack, count) for count in (1, tenants)]
        time.sleep(after_s)
        before = [{role: cpu_s_of(*pids) for role, pids in roles.items()} for roles in clusters]
        time.sleep(seconds)
        one, many = [
            {role: 1_000 * (cpu_s_of(*pids) - earlier[role]) / seconds for role, pids in roles.items()}
            for roles, earlier in zip(clusters, before, strict=True)
        ]
    for role in one:
        print(f"{role}: {one[role]:.1f} ms of CPU time a second with one tenant, {many[role]:.1f} with {tenants:,}")
    criteria.at_most("CPU time at rest, over one tenant", sum(many.values()) / sum(one.values()), _REST_MAX)


async def _memory(address: str, tenants: int, criteria: Criteria) -> None:
    service, sizes, step = _Service(address), [], tenants // _STEPS
    for first in range(0, step * _STEPS, step):
        await for_each(step, lambda number: service.serve(first + number))  # noqa: B023
        gc.collect()
        sizes.append(psutil.Process().memory_info().rss / 1e6)
        print(f"{first + step:,} tenants: {sizes[-1]:.0f} MB", flush=True)
    await service.app.client.close()
    criteria.at_most(
        "memory, over that after half of the tenants", sizes[-1] / sizes[_STEPS // 2 - 1], _MEMORY_GROWTH_MAX
    )


def main() -> int:
    """Run the chosen trials, and return 1 if a criterion is missed."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("trials", nargs="+", choices=["rest", "memory"])
    parser.add_argument("--tenants", type=int)
    parser.add_argument("--after", type=float, default=45, help="seconds from the last job to the measurement at rest")
    parser.add_argument("--seconds", type=float, default=60, help="length of that measurement")
    options, criteria = parser.parse_args(), Criteria()
    if "rest" in options.trials:
        _rest(options.tenants or 10_000, options.after, options.seconds, criteria)
    if "memory" in options.trials:
        with Cluster(1) as cluster:
            asyncio.run(_memory(cluster.address, options.tenants or 100_000, criteria))
    return criteria.status()


if __name__ == "__main__":
    sys.exit(main())
elif "GREETED" in os.environ:  # in the worker
    app = _Service(os.environ["ZKV_ADDRESS"]).app
