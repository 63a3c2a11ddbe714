"""A load process: `python -m zkv.lab.bench.load_worker TASK`, where TASK is a Task as JSON.

It connects, prints `ready`, reads the start and end time from stdin, and prints its Outcome as JSON.
"""

import gc
import sys

import msgspec

from zkv.lab.bench.clients import async_loop, pin_to_one_processor, sync_loop
from zkv.lab.bench.loops import closed_loop, fleet_loop, open_loop
from zkv.lab.bench.plan import Outcome, Shell, Task
from zkv.lab.bench.recorder import LatencyRecorder
from zkv.lab.bench.workloads import Stream
from zkv.net.keys import PROCESS_KEYS


def run(task: Task) -> Outcome:
    """Run the task's load with the kind of client and loop that its plan selects, and return the statistics."""
    plan = task.plan
    if plan.shell is Shell.bound:
        pin_to_one_processor()  # before any thread starts, because threads inherit it
    stream = Stream(plan, task.table, task.part)
    if plan.rate:
        recorder = open_loop(task.addresses, stream, plan, start)
    elif plan.shell is Shell.aio:
        recorder = async_loop(task.addresses, stream, plan, start, task.clients)
    elif plan.shell in (Shell.sync, Shell.bound):
        recorder = sync_loop(task.addresses, stream, plan, start, task.clients)
    elif task.clients > 1:
        recorder = fleet_loop(task.addresses, stream, plan, start, task.clients)
    else:
        recorder = closed_loop(task.addresses, stream, plan, start)
    return recorder.outcome()


def start() -> LatencyRecorder:
    """Tell the parent that this process is ready, read the start and end time, and return a recorder for them.

    It first freezes the existing objects, so that the garbage collector skips them during the measurement.
    """
    gc.collect()
    gc.freeze()
    send_line("ready")
    begin, end = msgspec.json.decode(sys.stdin.readline(), type=tuple[float, float])
    return LatencyRecorder(begin, end)


def send_line(line: str) -> None:
    """Send a line to the parent process."""
    sys.stdout.write(line + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    PROCESS_KEYS.use_variable()
    send_line(msgspec.json.encode(run(msgspec.json.decode(sys.argv[1], type=Task))).decode())
