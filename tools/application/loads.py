"""Runs one load on one driver, and checks the results of its calls and the data that they leave."""

import asyncio
import itertools
import math
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from typing import Final, NamedTuple

import uvloop

from tools.application.driver import DOCUMENT_LOADS, PAGE, STORED, USERS, Driver, order_of, text_of
from tools.application.jobs import Workers
from tools.application.meter import Meter, count_two_phases, settle
from tools.harness import Bench, Figures
from tools.harness.loads import run_callers
from tools.harness.results import latencies
from tools.harness.stores import Store

_CACHED: Final = 200  # texts before a load
_FILLERS: Final = 32  # callers that prepare data
_SAMPLE: Final = 16  # one of so many results is checked
_EXPECTED: Final[dict[str, Callable[[int], object]]] = {
    "hit": lambda number: text_of(number % _CACHED),
    "miss": text_of,
    "find": lambda number: order_of(number % STORED),
    "page": lambda number: [order_of(one) for one in range(number % USERS, STORED, USERS)[::-1][:PAGE]],
}
_runs = itertools.count()


class Plan(NamedTuple):
    """One measurement. The options of the command describe the fields."""

    load: str
    callers: int
    workers: int
    warmup_s: float
    seconds: float
    jobs: int


class _Callers:
    """Concurrent callers of one operation. Each call gets the next serial number."""

    def __init__(self, driver: Driver, operation: Callable[[int], Awaitable[object]], callers: int) -> None:
        self._is_blocking = driver.is_blocking
        self._operation = operation
        self._callers = callers
        self.count = 0
        self.sampled: dict[int, object] = {}

    async def run(self, *, seconds: float = math.inf, calls: int = 2**62) -> int:
        """Call until one of the limits is reached, and return the number of these calls."""
        numbers = range(self.count, self.count + calls)
        count = await run_callers(self._callers, self._call, numbers, seconds=seconds, in_threads=self._is_blocking)
        self.count += count
        return count

    async def _call(self, number: int) -> None:
        result = await self._operation(number)
        if number % _SAMPLE == 0:
            self.sampled[number] = result


class Side:
    """The process that has the servers and the callers of one store."""

    def __init__(self, bench: Bench, name: str) -> None:
        self._store = store = Store(bench, name)
        self._address = store.address
        if store.is_zkv:
            store.client.status()  # the client must outlast the scope of one measurement
            count_two_phases(bench.stack)

    def measure(self, kind: type[Driver], plan: Plan) -> Figures:
        """Run the load once, on new data."""
        with self._store.bench.scope():
            return uvloop.run(_measure(kind(self._address, f"run{next(_runs)}"), self._store, plan))


async def _measure(driver: Driver, store: Store, plan: Plan) -> Figures:
    def start_workers() -> Workers:
        arguments = driver.worker(plan.callers // plan.workers)
        return Workers(store.bench, arguments, plan.workers, driver.address, driver.name)

    async with AsyncExitStack() as stack:
        await driver.open(stack)
        if with_workers := {"drain": _drain, "delay": _delay, "shop": _shop}.get(plan.load):
            statistics = await with_workers(driver, store, plan, start_workers)
        else:
            statistics = await _calls(driver, store, plan)
    two_phases = statistics.pop("two_phases", None)
    if two_phases is not None and plan.load in ("order", "shop"):
        statistics["one_phase"] = max(1 - two_phases, 0)  # a repeated commit counts twice
    return statistics


async def _calls(driver: Driver, store: Store, plan: Plan) -> Figures:
    if plan.load in ("order", *DOCUMENT_LOADS):
        await driver.fill()
    if plan.load in ("order", "hit"):
        await _Callers(driver, driver.cached, _FILLERS).run(calls=_CACHED)
    await driver.analyze()

    def hit(user: int) -> Awaitable[str]:
        return driver.cached(user % _CACHED)

    operation = {"hit": hit, "miss": driver.cached}.get(plan.load) or getattr(driver, plan.load)
    callers = _Callers(driver, operation, plan.callers)
    await callers.run(calls=10 * plan.callers)
    settle(store)
    await callers.run(seconds=plan.warmup_s)
    meter = Meter(store)
    statistics = meter.per_operation(await callers.run(seconds=plan.seconds))
    await _check(driver, plan.load, callers)
    return statistics


async def _check(driver: Driver, load: str, callers: _Callers) -> None:
    count = callers.count
    if load in _EXPECTED:
        assert callers.sampled == {number: _EXPECTED[load](number) for number in callers.sampled}, "a wrong result"
    if rendered := {"hit": _CACHED, "miss": count, "order": _CACHED + 1}.get(load):
        await driver.cached(0)  # only an order has invalidated it
        assert len(driver.rendered) == rendered, "a wrong number of texts was computed"
    if totals := {"order": (STORED + count, 0), "insert": (STORED + count, 0), "update": (STORED, count)}.get(load):
        assert await driver.totals() == totals, "wrong orders are stored"
    if load in ("enqueue", "order"):
        assert await driver.jobs() == count, "a wrong number of jobs is stored"


async def _drain(driver: Driver, store: Store, plan: Plan, start_workers: Callable[[], Workers]) -> Figures:
    await _Callers(driver, driver.enqueue, _FILLERS).run(calls=plan.jobs)
    await driver.analyze()
    settle(store)
    workers = start_workers()
    await workers.wait_for(plan.jobs // 10)
    meter, first = Meter(store), workers.started
    assert first < plan.jobs, "all jobs have run before the measurement; raise --jobs"
    await workers.wait_for(plan.jobs)
    statistics = meter.per_operation(plan.jobs - first)
    await _finish(driver, workers, plan.jobs, first)
    return statistics


async def _delay(driver: Driver, store: Store, plan: Plan, start_workers: Callable[[], Workers]) -> Figures:
    async def enqueue(number: int) -> None:
        await asyncio.sleep(0.05)  # the worker becomes idle
        await driver.enqueue(number)

    workers, caller = start_workers(), _Callers(driver, enqueue, 1)
    first = await caller.run(calls=10)
    await workers.wait_for(first)
    settle(store)
    await caller.run(seconds=plan.seconds)
    return await _finish(driver, workers, caller.count, first)


async def _shop(driver: Driver, store: Store, plan: Plan, start_workers: Callable[[], Workers]) -> Figures:
    await driver.fill()
    await driver.analyze()
    workers, callers = start_workers(), _Callers(driver, driver.order, plan.callers)
    first = await callers.run(seconds=plan.warmup_s)
    await workers.wait_for(first)
    settle(store)
    meter = Meter(store)
    count = await callers.run(seconds=plan.seconds)
    share = (workers.started - first) / count
    statistics = meter.per_operation(count) | {"jobs_per_order": share}
    return statistics | await _finish(driver, workers, callers.count, first)


async def _finish(driver: Driver, workers: Workers, jobs: int, first: int) -> Figures:
    """Wait until all jobs are acknowledged. Returns the median delay of those after the `first` ones."""
    await workers.wait_for(jobs)
    async with asyncio.timeout(30):
        while await driver.jobs():
            await asyncio.sleep(0.1)
    return {"delay_ms": latencies(workers.delays_s(jobs)[first:])["p50_ms"]}
