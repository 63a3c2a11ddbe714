"""A load process: `python -m zkv.lab.bench.load_worker TASK`, where TASK is a Task as JSON.

It connects, prints `ready`, reads the start and end time from stdin, and prints its Outcome as JSON.
"""

import asyncio

from zkv.lab.bench.clients import async_loop, pin_to_one_processor, sync_loop
from zkv.lab.bench.loops import closed_loop, fleet_loop, open_loop
from zkv.lab.bench.plan import Outcome, Shell, Task
from zkv.lab.bench.worker import answer, argument
from zkv.lab.bench.workloads import Stream
from zkv.net.keys import PROCESS_KEYS


def run(task: Task) -> Outcome:
    """Run the task's load with the kind of client and loop that its plan selects, and return the statistics."""
    plan = task.plan
    if plan.shell is Shell.bound:
        pin_to_one_processor()  # before any thread starts, because threads inherit it
    stream = Stream(plan, task.table, task.part)
    if plan.rate:
        recorder = open_loop(task.addresses, stream, plan)
    elif plan.shell is Shell.aio:
        recorder = asyncio.run(async_loop(task.addresses, stream, plan, task.clients))
    elif plan.shell in (Shell.sync, Shell.bound):
        recorder = sync_loop(task.addresses, stream, plan, task.clients)
    elif task.clients > 1:
        recorder = fleet_loop(task.addresses, stream, plan, task.clients)
    else:
        recorder = closed_loop(task.addresses, stream, plan)
    return recorder.outcome()


if __name__ == "__main__":
    PROCESS_KEYS.use_variable()
    answer(run(argument(Task)))
