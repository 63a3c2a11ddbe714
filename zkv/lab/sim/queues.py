"""Simulated producers and workers of work queues, with the operations of the real clients (rule 52).

Jobs are put alone or in transactions, at once or delayed. Workers renew, acknowledge, retry, release or abandon them.
Each producer and worker can pause or die after any request. The sizes and times of the queues are tiny, so that a short
run reaches their limits.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Final

from zkv.core.apps.queues.held_job import HeldJob
from zkv.core.apps.queues.queue import WorkQueue
from zkv.core.apps.queues.settings import Policy, Surroundings
from zkv.core.client import admin
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.shard.commands import Increment, Put
from zkv.errors import Conflict, InvalidRequest, LeaseLost, NotPossible, Overloaded, Timeout, Unavailable, ZkvError
from zkv.lab.sim.environment.world import MS, InvariantViolation, World
from zkv.lab.sim.faults.swarm import Swarm
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.operation import SimOperation
from zkv.lab.sim.schedule import Schedule
from zkv.testing.checkers.work_queue import Attempt, JobHistory, job_findings

_TABLE: Final = "jobs"  # the first use creates it
_QUEUES: Final = ("mail", "print")
_OTHER_TABLE: Final = "scattered"  # transactions put their other rows into this table
_MARKER: Final = b"queue/put/"
_EFFECTS: Final = b"queue/effects/"
_ATTEMPTS_MAX: Final = 3
_LEASES_MS: Final = (40, 200, 800)
_DELAYS_MS: Final = (0, 0, 0, 30, 300, 1_500)
_DEADLINES_MS: Final = (20, 300, 3_000, 3_000, 3_000, 3_000)
_FINAL_MS: Final = 10_000
_ROUNDING_MS: Final = 5  # clocks count milliseconds
_PAUSE_US: Final = 70 * MS
_OUTSTANDING: Final = 5
_DEATHS: Final = 0.01  # the probability that a producer or worker dies after a step
_STALLS: Final = 0.03
_EXPECTED: Final = (Timeout, Unavailable, Overloaded, Conflict, LeaseLost)


class QueueLoad:
    """Runs producers and workers of work queues on one client.

    `jobs` has the history of each job that this client has put. `attempts` has its claims, each with the name of the
    job.
    """

    def __init__(self, world: World, client: SimClient, swarm: Swarm) -> None:
        self.jobs: list[JobHistory] = []
        self.attempts: list[tuple[str, Attempt]] = []
        self._world = world
        self._client = client
        self._swarm = swarm
        self._rng = rng = world.rng(f"queue {client.name}")
        self._operations: list[SimOperation] = []
        self._policy = Policy(rng.choice(_LEASES_MS), _ATTEMPTS_MAX, rng.choice([0, 50]))
        sizes = (rng.choice([1, 3, 1_000]), rng.choice([1, 3]), rng.choice([100, 1_000]))
        around = Surroundings(client.clock.now_ms, rng.random, rng.randbytes, *sizes)
        self._queues = [WorkQueue[str](name, _TABLE, "text", self._policy, around) for name in _QUEUES]
        self.schedule = Schedule(world, rng, _PAUSE_US, self._next)
        if rng.random() < 0.5:  # in most runs the table exists before the first fault
            SimOperation(world, client, _without_errors(self._queues[0].counts()), lambda: _FINAL_MS)

    @property
    def running(self) -> int:
        """The number of producers and workers that have not ended."""
        self._operations = [operation for operation in self._operations if operation.is_running]
        return len(self._operations)

    def _next(self) -> None:
        if self._client.alive and self.running < _OUTSTANDING:
            script = self._rng.choices([self._put, self._work, self._requeue, self._reshard], [10, 16, 1, 1])[0]
            shares = [4, 1] if script == self._put else [1, 1]  # the first queue has a backlog, the second idle workers
            steps = _without_errors(script(self._rng.choices(self._queues, shares)[0]))
            deadline_ms = partial(self._rng.choice, _DEADLINES_MS)
            self._operations.append(SimOperation(self._world, self._client, steps, deadline_ms, self._stall_ms))

    def _stall_ms(self) -> int | None:
        draw = self._rng.random()
        return None if draw < _DEATHS else self._rng.randrange(1_000) if draw < _DEATHS + _STALLS else 0

    def _not_before_ns(self, length_ms: int, left_ms: int) -> int:
        """Return the earliest simulated time at which a lease or delay of `length_ms` can end.

        `left_ms` of it remain by the client's clock. The result allows for the drift of clocks, and is 0 if clocks may
        jump.
        """
        if self._swarm.clock_rate_max is None:
            return 0
        error_ms = int(3 * self._swarm.drift * length_ms) + _ROUNDING_MS
        return self._client.moment_ns() + (left_ms - error_ms) * 1_000_000

    def _put(self, queue: WorkQueue[str]) -> Steps[None]:
        delay_ms = self._rng.choice(_DELAYS_MS)
        job = JobHistory(f"{self._client.name}.{len(self.jobs)}", self._not_before_ns(delay_ms, delay_ms))
        self.jobs.append(job)
        transaction = TransactionBuffer() if self._rng.random() < 0.4 else None
        try:
            yield from queue.put(job.name, delay_ms / 1_000, transaction)
            if transaction is not None:
                job.is_marked = False
                transaction.write(_OTHER_TABLE, Put(_MARKER + job.name.encode(), b""))
                yield from transaction.run_commit()
        except ZkvError as error:
            job.put = error.effect
            raise
        job.put = "done"

    def _work(self, queue: WorkQueue[str]) -> Steps[None]:
        rng = self._rng
        job = yield from queue.claim(rng.choice([0, 0.3, 0.3, 2]))
        if job is None:
            return
        name, attempt = self.claimed(queue, job)
        while rng.random() < 0.4:
            yield Pause(rng.random() * 1.5 * job.ttl_ms / 1_000)
            if rng.random() < 0.6:
                yield from job.keep_alive()
                attempt.exclusive_ns = max(attempt.exclusive_ns, self._exclusive_ns(job))
        if rng.random() < 0.1:
            return
        attempt.exclusive_ns = min(attempt.exclusive_ns, self._client.moment_ns())
        ending = rng.choices(["ack", "retry", "release", "fail"], [12, 5, 1, 1])[0]
        if ending == "ack":
            attempt.has_effects = rng.random() < 0.6
            with suppress(*_EXPECTED):
                yield from self._ack(job, name, attempt)
            if attempt.ack != "done" or rng.random() < 0.2:
                yield from self._ack(job, name, attempt)
        elif ending == "retry":
            yield from self._retry(job, attempt)
        else:
            yield from job.release() if ending == "release" else job.fail("given")

    def claimed(self, queue: WorkQueue[str], job: HeldJob) -> tuple[str, Attempt]:
        """Record a claim, and return the job's name and the attempt. Too many attempts raise InvariantViolation."""
        name, attempt = queue.value_of(job), Attempt(job.token, self._client.moment_ns(), self._exclusive_ns(job))
        if job.record.attempts > _ATTEMPTS_MAX:
            raise InvariantViolation(f"job {name} has attempt {job.record.attempts}")
        self.attempts.append((name, attempt))
        return name, attempt

    def _exclusive_ns(self, job: HeldJob) -> int:
        return self._not_before_ns(job.ttl_ms, job.left_ms) if job.left_ms else 0

    def _ack(self, job: HeldJob, name: str, attempt: Attempt) -> Steps[None]:
        before = attempt.ack
        attempt.ack = "done" if before == "done" else "unknown"
        try:
            if attempt.has_effects:
                transaction = TransactionBuffer()
                transaction.write(_OTHER_TABLE, Increment(_EFFECTS + name.encode(), 1))
                yield from job.ack(transaction)
                yield transaction.commit()
            else:
                yield from job.ack()
        except ZkvError as error:
            if error.effect == "none":
                attempt.ack = before
            raise
        if before == "done":
            raise InvariantViolation(f"job {name} was acknowledged twice by one worker")
        attempt.ack = "done"

    def _retry(self, job: HeldJob, attempt: Attempt) -> Steps[None]:
        backoff_ms = self._policy.backoff_ms * 2 ** (job.record.attempts - 1)
        due_ns = self._not_before_ns(backoff_ms, backoff_ms)
        yield from job.retry(None, "failed")
        if job.record.attempts < _ATTEMPTS_MAX:
            attempt.exclusive_ns = max(attempt.exclusive_ns, due_ns)

    def _requeue(self, queue: WorkQueue[str]) -> Steps[None]:
        for letter in (yield from queue.dead_letters(2, None)):
            yield from queue.requeue(letter.id)

    def _reshard(self, queue: WorkQueue[str]) -> Steps[None]:
        """Split the table between the queues, try to split it inside a queue, or merge its shards.

        It does nothing unless the run has the fault "split shard".
        """
        if "split shard" in self._swarm.kinds:
            yield from queue.counts()  # so the table exists
            order = self._rng.choice([admin.split_table, admin.split_table, admin.merge_shards])
            with suppress(NotPossible, InvalidRequest):
                yield order(_TABLE, self._rng.choice([b"print/", b"print/", b"mail/held/", b"mail0"]))


def check_queues(world: World, client: SimClient, loads: Sequence[QueueLoad], wait_us: int) -> list[str]:
    """Acknowledge the remaining jobs with `client`. Then return the violations in the jobs of all clients."""
    if not world.run(world.now_us + wait_us, lambda: not any(load.running for load in loads)):
        return ["producers or workers of a queue have not ended"]
    jobs = {job.name: job for load in loads for job in load.jobs}
    final = SimOperation(world, client, _empty_queues(world, client, loads[0], jobs), lambda: _FINAL_MS)
    if not world.run(world.now_us + 4 * wait_us, lambda: not final.is_running):
        return ["the queues cannot be emptied"]
    for load in loads:
        for name, attempt in load.attempts:
            jobs[name].attempts.append(attempt)
    return [f"job {job.name} {finding}" for job in jobs.values() for finding in job_findings(job)]


def _empty_queues(world: World, client: SimClient, load: QueueLoad, jobs: dict[str, JobHistory]) -> Steps[None]:
    rng = world.rng("last worker")
    around = Surroundings(client.clock.now_ms, rng.random, rng.randbytes, moved_jobs=3)
    for name in _QUEUES:
        queue = WorkQueue[str](name, _TABLE, "text", Policy(_FINAL_MS, _ATTEMPTS_MAX, 0), around)
        while not (yield from _without_errors(_empty_queue(queue, name, load, jobs))):
            pass
    while not (yield from _without_errors(_read_other_writes(jobs))):
        pass


def _empty_queue(queue: WorkQueue[str], name: str, load: QueueLoad, jobs: dict[str, JobHistory]) -> Steps[bool]:
    while (job := (yield from queue.claim(0.2))) is not None:
        _, attempt = load.claimed(queue, job)
        attempt.ack, attempt.exclusive_ns = "unknown", 0
        yield from job.ack()
        attempt.ack = "done"
    counts = yield from queue.counts()
    if sum(counts) > counts.dead:
        return False
    for letter in (yield from queue.dead_letters(10_000, None)):
        jobs[letter.value].is_dead = True
    bodies = yield from _rows(_TABLE, f"{name}/body/".encode())
    if len(bodies) != counts.dead:
        raise InvariantViolation(f"the queue {name} has {len(bodies)} values for {counts.dead} dead letters")
    return True


def _read_other_writes(jobs: dict[str, JobHistory]) -> Steps[bool]:
    for name in (yield from _rows(_OTHER_TABLE, _MARKER)):
        jobs[name].is_marked = True
    for name, count in (yield from _rows(_OTHER_TABLE, _EFFECTS)).items():
        jobs[name].effects = int(count)
    return True


def _rows(table: str, prefix: bytes) -> Steps[dict[str, bytes]]:
    scan, rows = Scan(table, prefix=prefix), dict[str, bytes]()
    while (request := scan.next_request()) is not None:
        page = yield from result_of(request)
        scan.add_page(page)
        rows |= {key.removeprefix(prefix).decode(): value for key, _, value in page.rows}
    return rows


def _without_errors(steps: Steps[object]) -> Steps[object]:
    with suppress(*_EXPECTED):
        return (yield from steps)
    return None
