"""A process that sends loads. For each turn, it reads a `Task`, a line to begin and a line to end."""

import asyncio
import gc
import sys
from contextlib import ExitStack

import msgspec
import psutil

from tools.scaling import rows, shop, warehouses
from tools.scaling.callers import Source
from tools.scaling.jobs import Jobs
from tools.scaling.loads import LOADS, Result, Task
from zkv.lab.bench.resource_usage import cpu_s_of
from zkv.lab.bench.worker import answer


async def _source(stack: ExitStack, task: Task) -> Source:
    match LOADS[task.load].group:
        case "rows":
            return await rows.callers(task)
        case "orders":
            return await shop.callers(task)
        case "jobs":
            return Jobs(stack, task)
    return await warehouses.callers(task)


async def _line() -> str:
    return await asyncio.to_thread(sys.stdin.readline)


async def _turn(source: Source) -> Result:
    own, end = psutil.Process(), asyncio.Event()
    before = {process.pid: cpu_s_of(process.pid) for process in (own, *own.children(recursive=True))}
    answer("ready")
    await _line()
    running = asyncio.create_task(source.run(end))
    await _line()
    end.set()
    outcomes = [(name, outcome, count) for (name, outcome), count in (await running).items()]
    return Result(outcomes, max(cpu_s_of(pid) - cpu_s for pid, cpu_s in before.items()))


async def _serve(stack: ExitStack) -> None:
    sources: dict[Task, Source] = {}
    while line := await _line():
        task = msgspec.json.decode(line, type=Task)
        if task not in sources:
            sources[task] = await _source(stack, task)
            gc.collect()
            gc.freeze()
        await sources[task].prepare()
        answer(await _turn(sources[task]))


if __name__ == "__main__":
    with ExitStack() as workers:
        asyncio.run(_serve(workers))
