"""The workers of a gateway, and the order in which scripts get them.

Waiting users are served round-robin, and so are the different scripts of a user. No user or script gets all workers.
"""

import asyncio
from collections import Counter, deque
from collections.abc import Callable, Container
from typing import NamedTuple

from zkv.gateway.redis.commands.scripts.worker_handles import Worker
from zkv.gateway.redis.protocol import limits
from zkv.net import machine


class Job(NamedTuple):
    """What a worker is wanted for. `digest` is the SHA-1 of the script or library."""

    user: str
    digest: bytes
    is_function: bool


class TooMuchWaits(Exception):
    """The waiting scripts of a user are above WAITING_SCRIPTS_BYTES_MAX."""


class Pool:
    """Lends workers to jobs. It calls `new_worker` when a job needs a worker and none is idle."""

    def __init__(self, new_worker: Callable[[], Worker]) -> None:
        self._new_worker = new_worker
        self._idle: list[Worker] = []
        self._busy: dict[Worker, tuple[Job, float]] = {}  # with the time since which it has the job
        self._waiting: dict[str, dict[Job, deque[asyncio.Future[Worker]]]] = {}  # by user, in round-robin order
        self._waiting_bytes = Counter[str]()  # by user

    async def take(self, job: Job, held_bytes: Callable[[], int]) -> Worker:
        """Wait for a worker, which must be given back. Raises TooMuchWaits.

        `held_bytes` returns the memory that the job holds while it waits.
        """
        if self._has_room(job):  # then no job waits that could have the worker
            return self._assign(job)
        size = held_bytes()
        if job.user in self._waiting and self._waiting_bytes[job.user] + size > limits.WAITING_SCRIPTS_BYTES_MAX:
            raise TooMuchWaits
        self._waiting_bytes[job.user] += size
        waiter: asyncio.Future[Worker] = asyncio.get_running_loop().create_future()
        self._waiting.setdefault(job.user, {}).setdefault(job, deque()).append(waiter)
        try:
            return await waiter
        except asyncio.CancelledError:
            if not waiter.cancelled() and waiter.done():
                self.give_back(waiter.result())
            raise
        finally:
            self._waiting_bytes[job.user] -= size

    def give_back(self, worker: Worker) -> None:
        """Take a worker back after its job, and start the waiting jobs that now have room.

        An unusable worker is dropped. If jobs are waiting, a new worker replaces it.
        """
        job, _ = self._busy.pop(worker)
        if worker.is_usable:
            self._idle.append(worker)
        elif self._waiting:  # a job that waits anyway gets the new worker, which takes time to start
            self._idle.append(self._new_worker())
        if job.user in self._waiting:
            self._move_to_end(job)
        while self._waiting and (following := self._next_job()) is not None:
            waiter = self._waiting[following.user][following].popleft()
            self._move_to_end(following)
            if not waiter.cancelled():
                waiter.set_result(self._assign(following))

    def busy(self, also: Container[Worker] = ()) -> list[tuple[Worker, Job]]:
        """Return the workers that have had their job for SCRIPT_BUSY_S, and the busy ones among `also`."""
        before_s = machine.monotonic_s() - limits.SCRIPT_BUSY_S
        return [(worker, job) for worker, (job, since_s) in self._busy.items() if since_s <= before_s or worker in also]

    def close(self) -> None:
        """End all workers."""
        for worker in (*self._idle, *self._busy):
            worker.close()

    def _has_room(self, job: Job) -> bool:
        jobs = [one for one, _ in self._busy.values() if one.user == job.user]
        is_fair = len(jobs) < limits.SCRIPTS_OF_USER_MAX and jobs.count(job) < limits.SCRIPT_RUNS_MAX
        return is_fair and len(self._busy) < limits.SCRIPT_WORKERS_MAX

    def _next_job(self) -> Job | None:
        """Return the first waiting job that the limits on workers allow to run now, or None. The job stays queued."""
        if len(self._busy) >= limits.SCRIPT_WORKERS_MAX:
            return None
        running = Counter(job.user for job, _ in self._busy.values())
        queues = (jobs for user, jobs in self._waiting.items() if running[user] < limits.SCRIPTS_OF_USER_MAX)
        return next((job for jobs in queues for job in jobs if self._has_room(job)), None)

    def _move_to_end(self, job: Job) -> None:
        jobs = self._waiting.pop(job.user)
        if waiters := jobs.pop(job, None):
            jobs[job] = waiters
        if jobs:
            self._waiting[job.user] = jobs

    def _assign(self, job: Job) -> Worker:
        while self._idle and not self._idle[-1].is_usable:
            self._idle.pop().close()
        worker = self._idle.pop() if self._idle else self._new_worker()
        self._busy[worker] = (job, machine.monotonic_s())
        return worker
