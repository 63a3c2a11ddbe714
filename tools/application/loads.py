"""Runs one load on one driver, and checks the results of its calls and the data that they leave."""

import asyncio
import itertools
import math
import time
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack
from statistics import median
from typing import Final, NamedTuple

from tools.application.driver import DOCUMENT_LOADS, PAGE, STORED, USERS, Driver, order_of, text_of
from tools.application.jobs import Workers
from tools.application.store import Meter, Statistics, Store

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
        numbers, end_s = iter(range(self.count, self.count + calls)), time.monotonic() + seconds
        callers = [self._call(numbers, end_s) for _ in range(self._callers)]
        if self._is_blocking:
            with ThreadPoolExecutor(self._callers) as pool:
                count = sum(pool.map(asyncio.run, callers))
        else:
            count = sum(await asyncio.gather(*callers))
        self.count += count
        return count

    async def _call(self, numbers: Iterable[int], end_s: float) -> int:
        count = 0
        for number in numbers:
            result = await self._operation(number)
            count += 1
            if number % _SAMPLE == 0:
                self.sampled[number] = result
            if time.monotonic() >= end_s:
                break
        return count


async def measure(kind: type[Driver], store: Store, plan: Plan) -> Statistics:
    """Run the load once, on new data."""
    driver = kind(store.address, f"run{next(_runs)}")
    async with AsyncExitStack() as stack:
        await driver.open(stack)

        def start_workers() -> Workers:
            arguments = driver.worker(plan.callers // plan.workers)
            return Workers(stack, arguments, plan.workers, driver.address, driver.name)

        if with_workers := {"drain": _drain, "delay": _delay, "shop": _shop}.get(plan.load):
            statistics = await with_workers(driver, store, plan, start_workers)
        else:
            statistics = await _calls(driver, store, plan)
    two_phases = statistics.pop("two_phases", None)
    if two_phases is not None and plan.load in ("order", "shop"):
        statistics["one_phase"] = max(1 - two_phases, 0)  # a repeated commit counts twice
    return statistics


async def _calls(driver: Driver, store: Store, plan: Plan) -> Statistics:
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
    store.settle()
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


async def _drain(driver: Driver, store: Store, plan: Plan, start_workers: Callable[[], Workers]) -> Statistics:
    await _Callers(driver, driver.enqueue, _FILLERS).run(calls=plan.jobs)
    await driver.analyze()
    store.settle()
    workers = start_workers()
    await workers.wait_for(plan.jobs // 10)
    meter, first = Meter(store, workers.pids), workers.started
    assert first < plan.jobs, "all jobs have run before the measurement; raise --jobs"
    await workers.wait_for(plan.jobs)
    statistics = meter.per_operation(plan.jobs - first)
    await _finish(driver, workers, plan.jobs, first)
    return statistics


async def _delay(driver: Driver, store: Store, plan: Plan, start_workers: Callable[[], Workers]) -> Statistics:
    async def enqueue(number: int) -> None:
        await asyncio.sleep(0.05)  # the worker becomes idle
        await driver.enqueue(number)

    workers, caller = start_workers(), _Callers(driver, enqueue, 1)
    first = await caller.run(calls=10)
    await workers.wait_for(first)
    store.settle()
    await caller.run(seconds=plan.seconds)
    return await _finish(driver, workers, caller.count, first)


async def _shop(driver: Driver, store: Store, plan: Plan, start_workers: Callable[[], Workers]) -> Statistics:
    await driver.fill()
    await driver.analyze()
    workers, callers = start_workers(), _Callers(driver, driver.order, plan.callers)
    first = await callers.run(seconds=plan.warmup_s)
    await workers.wait_for(first)
    store.settle()
    meter = Meter(store, workers.pids)
    count = await callers.run(seconds=plan.seconds)
    share = (workers.started - first) / count
    statistics = meter.per_operation(count) | {"jobs_per_order": share}
    return statistics | await _finish(driver, workers, callers.count, first)


async def _finish(driver: Driver, workers: Workers, jobs: int, first: int) -> Statistics:
    """Wait until all jobs are acknowledged. Returns the median delay of those after the `first` ones."""
    await workers.wait_for(jobs)
    async with asyncio.timeout(30):
        while await driver.jobs():
            await asyncio.sleep(0.1)
    return {"delay_ms": 1e3 * median(workers.delays_s(jobs)[first:])}
