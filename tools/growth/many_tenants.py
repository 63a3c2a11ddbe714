"""What many tenants cost: `python -m tools.growth.many_tenants rest watched expiry memory`.

Each tenant gets a document with a TTL index, a job and a cached result.

- `rest`: two clusters, each with a gateway and a worker, have one tenant and 10,000. When the jobs are done, their CPU
  times are compared over the same seconds.
- `watched`: one cluster is empty, and one has 10,000 tenants whose jobs are done. No worker runs. Each gateway is asked
  for its metrics every 15 s, and the CPU times are compared. A new app must then show in the console within 10 s.
- `expiry`: one node has 10,000 tenants, a worker and no gateway. Documents of a tenth of the tenants expire at one
  moment, and must be gone within a minute.
- `memory`: this process creates and serves 100,000 tenants. Its memory must not grow during the second half.
"""

import asyncio
import gc
import json
import os
import subprocess
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Annotated
from urllib.request import ProxyHandler, build_opener

import psutil

import zkv
from tests.cluster.waits import wait_until
from tools.harness import Bench, benchmark
from tools.harness.loads import run_callers
from tools.harness.usage import usage_of
from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.testing import Cluster

_DAY_S = 86_400
_CALLERS = 48
_JOBS_S_MAX = 600
_REST_MAX = 1.2
_WATCHED_MAX = 1.3
_SCRAPE_S = 15
_NEW_APP_S_MAX = 10
_LATE_S_MAX = 60
_WRITE_S = 0.01  # the time that is planned for writing one document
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
            await self._visits.within(txn).insert_one({"_id": "late", "at": datetime.now(UTC)})
            await self._greet.within(txn).enqueue()

        with self.app.tenant(tenant):
            await self.app.transact(sign_up)
            await self._page()

    async def add_expiring(self, expires_s: float, tenant: int) -> None:
        """Give the tenant a document that expires at this time of day."""
        with self.app.tenant(tenant):
            await self._visits.insert_one({"_id": "soon", "at": datetime.fromtimestamp(expires_s - _DAY_S, UTC)})


async def _greet() -> None:
    with open(os.environ["GREETED"], "ab") as file:
        file.write(b".")


async def _page() -> str:
    return "page"


def _connect(bench: Bench, cluster: Cluster) -> tuple[_Service, Callable[..., object]]:
    """Return the app, and a function that awaits a call for each of some tenants."""
    service, run = _Service(cluster.address), bench.enter(asyncio.Runner()).run
    bench.stack.callback(lambda: run(service.app.client.close()))

    def for_each(call: Callable[[int], Awaitable[None]], tenants: Iterable[int]) -> object:
        return run(run_callers(_CALLERS, call, tenants))

    return service, for_each


def _fill(bench: Bench, cluster: Cluster, tenants: int) -> list[int]:
    """Create the tenants and start a worker. Return the ids of its processes, when all jobs are done."""
    with bench.scope():
        service, for_each = _connect(bench, cluster)
        for_each(service.serve, range(tenants))
    (greeted := bench.directory() / "greeted").touch()
    log, variables = subprocess.DEVNULL, {"GREETED": str(greeted)}
    worker = bench.start(cluster, "worker", f"{__name__}:app", env=variables, stdout=log, stderr=log)
    wait_until(lambda: greeted.stat().st_size >= tenants, "the worker runs all jobs", within_s=_JOBS_S_MAX)
    return [worker.pid, *[child.pid for child in psutil.Process(worker.pid).children(recursive=True)]]


def _rest(bench: Bench, tenants: int, after_s: float, seconds: float) -> None:
    pids: dict[tuple[str, str], list[int]] = {}  # by role and side
    for side, count in {"one tenant": 1, "many": tenants}.items():
        cluster = bench.cluster(gateways=1)
        pids["nodes", side] = [cluster.pid(name) for name in cluster.names[1:]]
        pids["gateway", side], pids["worker", side] = [cluster.pid("gateway1")], _fill(bench, cluster, count)
        pids["all", side] = [pid for role in ("nodes", "gateway", "worker") for pid in pids[role, side]]
    time.sleep(after_s)
    before_s = {cell: cpu_s_of(*own) for cell, own in pids.items()}
    time.sleep(seconds)
    used_ms = {cell: 1_000 * (cpu_s_of(*own) - before_s[cell]) / seconds for cell, own in pids.items()}
    for (role, side), cpu_ms in used_ms.items():
        bench.record(f"{role} at rest", {"cpu_ms_per_s": cpu_ms}, side)
    bench.at_most("CPU time at rest, over one tenant", used_ms["all", "many"] / used_ms["all", "one tenant"], _REST_MAX)


def _get(cluster: Cluster, path: str) -> str:
    with build_opener(ProxyHandler({})).open(cluster.http_url + path, timeout=60) as answer:
        return str(answer.read().decode())


def _watched(bench: Bench, tenants: int, after_s: float, seconds: float) -> None:
    clusters = {"empty": bench.cluster(gateways=1), "many": (many := bench.cluster(gateways=1))}
    with bench.scope():
        _fill(bench, many, tenants)
    pids = {("nodes", side): [one.pid(name) for name in one.names] for side, one in clusters.items()}
    pids |= {("gateway", side): [one.pid("gateway1")] for side, one in clusters.items()}
    pids |= {("all", side): pids["nodes", side] + pids["gateway", side] for side in clusters}

    def scrape_for(duration_s: float) -> list[str]:
        """Return the texts of the cluster with tenants."""
        texts, began_s, count = [], time.monotonic(), max(round(duration_s / _SCRAPE_S), 1)
        for number in range(1, count + 1):
            texts.append({side: _get(one, "/metrics") for side, one in clusters.items()}["many"])
            time.sleep(max(began_s + number * duration_s / count - time.monotonic(), 0))
        return texts

    scrape_for(after_s)
    before_s = {cell: cpu_s_of(*own) for cell, own in pids.items()}
    texts = scrape_for(seconds)
    used_ms = {cell: 1_000 * (cpu_s_of(*own) - before_s[cell]) / seconds for cell, own in pids.items()}
    for (role, side), cpu_ms in used_ms.items():
        bench.record(f"{role} with metrics", {"cpu_ms_per_s": cpu_ms}, side)
    ratio = used_ms["all", "many"] / used_ms["all", "empty"]
    bench.at_most("CPU time with metrics, over an empty cluster", ratio, _WATCHED_MAX)
    lines = ['zkv_queue_search_complete{table="documents"} 1', "zkv_task_search_complete 1", 'app="service"']
    bench.none("missing in the metrics", [line for text in texts for line in lines if line not in text])
    bench.at_most("seconds until the console shows a new app", _new_app_s(bench, many), _NEW_APP_S_MAX)


def _new_app_s(bench: Bench, cluster: Cluster) -> float:
    """Give a new app a dead letter, and wait until the routes of Queues and Overview have it."""

    def is_shown() -> bool:
        listed, dead = (json.loads(_get(cluster, f"/v1/console/{route}")) for route in ("apps", "dead-counts"))
        return source in listed["sources"] and source in [one["source"] for one in dead["items"]]

    source, queue = "documents.new.*", bench.client(cluster).app("new").queue("mail")
    assert not is_shown()
    began_s = time.monotonic()
    queue.put(1)
    job = queue.claim()
    assert job is not None
    job.fail("no route")
    wait_until(is_shown, "the console shows the new app", within_s=6 * _NEW_APP_S_MAX)
    return time.monotonic() - began_s


def _expiry(bench: Bench, tenants: int, after_s: float) -> None:
    def stored(tenant: int) -> list[str]:
        """The app's own handle would hide the expired documents."""
        return sorted(client.documents(f"service:{tenant}").visits.distinct("_id"))

    cluster, expiring = bench.cluster(1), range(0, tenants, 10)
    _fill(bench, cluster, tenants)
    time.sleep(after_s)  # the worker finds the tenants, and the work of their creation
    (service, for_each), client = _connect(bench, cluster), bench.client(cluster)
    expires_s = time.time() + _WRITE_S * len(expiring)
    for_each(partial(service.add_expiring, expires_s), expiring)
    last_seen_s = expires_s = max(expires_s, time.time())
    for tenant in expiring:
        while "soon" in stored(tenant) and last_seen_s - expires_s <= 2 * _LATE_S_MAX:
            time.sleep(0.5)
            last_seen_s = max(last_seen_s, time.time())
    bench.at_most(f"seconds until {len(expiring):,} expired documents are gone", last_seen_s - expires_s, _LATE_S_MAX)
    bench.none("tenants with other documents", [tenant for tenant in expiring if stored(tenant) != ["late"]])


def _memory(bench: Bench, tenants: int) -> None:
    (service, for_each), sizes, step = _connect(bench, bench.cluster(1)), [], tenants // _STEPS
    for first in range(0, step * _STEPS, step):
        for_each(service.serve, range(first, first + step))
        gc.collect()
        sizes.append(usage_of(os.getpid()).memory_bytes / 1e6)
        bench.record(f"{first + step:,} tenants", {"memory_mb": sizes[-1]})
    bench.at_most("memory, over that after half of the tenants", sizes[-1] / sizes[_STEPS // 2 - 1], _MEMORY_GROWTH_MAX)


@benchmark
def measure(
    bench: Bench,
    trials: Annotated[Sequence[str], ("rest", "watched", "expiry", "memory")],
    tenants: Annotated[int, "in place of the trial's own number"] = 0,
    after: Annotated[float, "seconds from the last job to the rest or the expiry"] = 45,
    seconds: Annotated[float, "length of the measurement at rest"] = 60,
) -> None:
    """Run the chosen trials."""
    runs = {
        "rest": partial(_rest, bench, tenants or 10_000, after, seconds),
        "watched": partial(_watched, bench, tenants or 10_000, after, seconds),
        "expiry": partial(_expiry, bench, tenants or 10_000, after),
        "memory": partial(_memory, bench, tenants or 100_000),
    }
    for trial in trials:
        with bench.scope():
            runs[trial]()


if "GREETED" in os.environ:  # in the worker
    app = _Service(os.environ["ZKV_ADDRESS"]).app
