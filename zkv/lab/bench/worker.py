"""The processes of benchmarks. Each reads lines of JSON from stdin, and answers on stdout."""

import gc
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from typing import Self

import msgspec

from zkv.errors import Unavailable
from zkv.lab.bench.plan import Outcome, Plan
from zkv.lab.bench.recorder import LatencyRecorder


class Worker:
    """Starts `python -m MODULE ARGUMENT`, and exchanges lines of JSON with it.

    The end of the block closes its stdin, and kills it unless it exits within `end_s`.
    """

    def __init__(
        self, module: str, argument: object = None, environment: Mapping[str, str] | None = None, end_s: float = 0.0
    ) -> None:
        self._end_s = end_s
        self._module = module
        command = [sys.executable, "-m", module, msgspec.json.encode(argument).decode()]
        pipe = subprocess.PIPE
        self._process = subprocess.Popen(command, stdin=pipe, stdout=pipe, env=environment)

    def send(self, message: object) -> None:
        """Send a line. If the process has ended, `receive` reports that."""
        assert self._process.stdin is not None
        with suppress(BrokenPipeError):
            self._process.stdin.write(msgspec.json.encode(message) + b"\n")
            self._process.stdin.flush()

    def receive[T](self, kind: type[T]) -> T:
        """Wait for the next line, and decode its JSON as `kind`. Raises Unavailable if the process has ended."""
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        if not line:
            raise Unavailable(f"the process {self._module} exited without a result")
        return msgspec.json.decode(line, type=kind)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        try:
            self._process.communicate(timeout=self._end_s)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.communicate()


def begin_together(workers: Sequence[Worker], warmup_s: float, seconds: float) -> float:
    """Start the loads of workers that wait in `start`, and return the time at which their measurement begins."""
    begin = time.perf_counter() + warmup_s
    for worker in workers:
        worker.send((begin, begin + seconds))
    return begin


def drive[T](
    module: str, tasks: Sequence[object], plan: Plan, sample: Callable[[], T]
) -> tuple[list[Outcome], list[T]]:
    """Run a load process for each task. Return their outcomes, and samples from the start and end of the measurement.

    Raises Unavailable if a process exits.
    """
    with ExitStack() as stack:
        workers = [stack.enter_context(Worker(module, task)) for task in tasks]
        for worker in workers:
            worker.receive(str)
        begin, samples = begin_together(workers, plan.warmup, plan.seconds), []
        for moment in (begin, begin + plan.seconds):
            time.sleep(max(0.0, moment - time.perf_counter()))
            samples.append(sample())
        return [worker.receive(Outcome) for worker in workers], samples


def argument[T](kind: type[T]) -> T:
    """Return the argument with which the parent has started this process."""
    return msgspec.json.decode(sys.argv[1], type=kind)


def start() -> LatencyRecorder:
    """Tell the parent that this process is ready, read the start and end time, and return a recorder for them.

    It first freezes the existing objects, so that the garbage collector skips them during the measurement.
    """
    gc.collect()
    gc.freeze()
    answer("ready")
    return LatencyRecorder(*msgspec.json.decode(sys.stdin.readline(), type=tuple[float, float]))


def answer(message: object) -> None:
    """Send a line to the parent process."""
    sys.stdout.buffer.write(msgspec.json.encode(message) + b"\n")
    sys.stdout.buffer.flush()
