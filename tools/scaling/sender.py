"""A process that sends loads."""

import asyncio
import gc
import threading

import psutil

from tools.harness import Bench
from tools.scaling import rows, shop, warehouses
from tools.scaling.callers import Source
from tools.scaling.jobs import Jobs
from tools.scaling.loads import LOADS, Result, Task
from zkv.lab.bench.resource_usage import cpu_s_of


async def _source(bench: Bench, task: Task) -> Source:
    match LOADS[task.load].group:
        case "rows":
            return await rows.callers(task)
        case "orders":
            return await shop.callers(task)
        case "jobs":
            return Jobs(bench, task)
    return await warehouses.callers(task)


class Sender:
    """Each turn calls `prepare`, `begin` and `end`. The event loop has a thread, so that it also runs between them."""

    def __init__(self, bench: Bench) -> None:
        self._bench, self._loop = bench, asyncio.new_event_loop()
        self._sources: dict[Task, Source] = {}
        threading.Thread(target=self._loop.run_forever, daemon=True).start()

    def prepare(self, task: Task) -> None:
        """Get ready for a turn of this task."""
        if task not in self._sources:
            self._sources[task] = asyncio.run_coroutine_threadsafe(_source(self._bench, task), self._loop).result()
            gc.collect()
            gc.freeze()
        self._source, self._end, own = self._sources[task], asyncio.Event(), psutil.Process()
        asyncio.run_coroutine_threadsafe(self._source.prepare(), self._loop).result()
        self._before = {process.pid: cpu_s_of(process.pid) for process in (own, *own.children(recursive=True))}

    def begin(self) -> None:
        """Begin to send the load."""
        self._running = asyncio.run_coroutine_threadsafe(self._source.run(self._end), self._loop)

    def end(self) -> Result:
        """Return when all calls have ended."""
        self._loop.call_soon_threadsafe(self._end.set)
        return Result(self._running.result(), max(cpu_s_of(pid) - cpu_s for pid, cpu_s in self._before.items()))
