"""The job that all workers run, and their processes. A job only appends its number and its delay to a file."""

import asyncio
import os
import struct
import sys
import time
from functools import cache
from typing import Final, TypedDict

from tools.harness import Bench

ADDRESS_VARIABLE: Final = "APPLICATION_ADDRESS"
NAME_VARIABLE: Final = "APPLICATION_NAME"
_LOG_VARIABLE: Final = "APPLICATION_JOB_LOG"
_RECORD: Final = struct.Struct("qd")
_STUCK_S: Final = 60


class Job(TypedDict):
    """The argument of a job."""

    number: int
    sent_s: float


def job_of(number: int) -> Job:
    """Return the argument of a job that is added now."""
    return {"number": number, "sent_s": time.monotonic()}


async def run_job(job: Job) -> None:
    """Record that the job has run."""
    os.write(_open_log(), _RECORD.pack(job["number"], time.monotonic() - job["sent_s"]))


@cache
def _open_log() -> int:
    return os.open(os.environ[_LOG_VARIABLE], os.O_WRONLY | os.O_APPEND)


class Workers:
    """Runs `count` Python processes with these arguments. `address` and `name` are a driver's."""

    def __init__(self, bench: Bench, arguments: list[str], count: int, address: str, name: str) -> None:
        self._log = bench.directory() / "jobs"
        self._log.touch()
        variables = {_LOG_VARIABLE: str(self._log), ADDRESS_VARIABLE: address, NAME_VARIABLE: name}
        self._processes = [bench.python(*arguments, env=variables, stdout=sys.stderr) for _ in range(count)]

    @property
    def started(self) -> int:
        """How many jobs have started."""
        return self._log.stat().st_size // _RECORD.size

    async def wait_for(self, jobs: int) -> None:
        """Wait until this many jobs have started."""
        while self.started < jobs:
            assert all(process.poll() is None for process in self._processes), "a worker has ended"
            assert time.time() < self._log.stat().st_mtime + _STUCK_S, "the workers start no jobs"
            await asyncio.sleep(0.01)

    def delays_s(self, jobs: int) -> tuple[float, ...]:
        """Check that each of the jobs has run once, and return their delays in the order of their starts."""
        numbers, delays_s = zip(*_RECORD.iter_unpack(self._log.read_bytes()), strict=True)
        assert sorted(numbers) == [*range(jobs)], "a job was lost, or ran twice"
        return delays_s
