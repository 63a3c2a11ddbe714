"""The use of a work queue. Transactions put and acknowledge jobs together with rows of other tables."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from zkv.core.apps.queues.held_job import HeldJob
from zkv.core.apps.queues.queue import WorkQueue
from zkv.core.apps.queues.settings import Policy, Surroundings
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.steps import Pause, Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.shard.commands import Put
from zkv.errors import LeaseLost, OutOfDiskSpace, QuotaExceeded, ZkvError
from zkv.lab.sim.backups import State
from zkv.lab.sim.crossed.native.model import Operation
from zkv.lab.sim.crossed.native.tables import QUEUE, QUEUE_TABLE, TABLES
from zkv.lab.sim.crossed.native.worker import Worker
from zkv.lab.sim.crossed.scene import Moment, Scene
from zkv.lab.sim.environment.world import InvariantViolation
from zkv.lab.sim.processes.client import SimClient
from zkv.testing.checkers.serializability import Key
from zkv.testing.checkers.work_queue import Attempt, JobHistory, job_findings

QUEUE_ROW: Final = (QUEUE_TABLE, QUEUE.encode() + b"/")  # all rows of the queue begin so, and are in one shard
_LEASE_MS: Final = 400
_DELAYS_MS: Final = (0, 0, 0, 200)
_ROUNDING_NS: Final = 5_000_000
_BACKLOG: Final = 4  # jobs that workers leave in the queue, so that an event finds some


class Queues:
    """Puts and works on the jobs of one queue, and checks their histories at the end.

    In most runs no job is delayed, and jobs fail only while puts are refused for space. That tests whether a full
    table can still create the rows that only a retry needs.
    """

    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self._jobs: dict[str, JobHistory] = {}
        self._puts: dict[str, Operation] = {}
        self._acks: list[tuple[JobHistory, Attempt, Operation]] = []  # acknowledgements in transactions
        self._queues: dict[str, WorkQueue[str]] = {}
        self._is_delaying = scene.world.rng("queue").random() < 0.3
        self._is_full = False  # the last put has met a quota or a full disk
        self._waiting = 0

    def _queue(self, client: SimClient) -> WorkQueue[str]:
        if client.name not in self._queues:
            rng = self._scene.world.rng(f"queue {client.name}")
            around = Surroundings(client.clock.now_ms, rng.random, rng.randbytes, survey_ms=200)
            policy = Policy(lease_ms=self._scene.lengthened_ms(_LEASE_MS), max_attempts=1_000, backoff_ms=10)
            self._queues[client.name] = WorkQueue[str](QUEUE, QUEUE_TABLE, "text", policy, around)
        return self._queues[client.name]

    def use(self, worker: Worker) -> Steps[None]:
        """Run one round: put a job, or work on one."""
        with worker.using([QUEUE_ROW]):
            share = 0.2 if self._is_full else 1 if self._waiting < _BACKLOG else 0.4
            if worker.rng.random() < share:
                yield from self._put(worker)
            else:
                yield from self._work(worker)

    def _put(self, worker: Worker) -> Steps[None]:
        operation, delay_ms = worker.begin("job"), worker.rng.choice(_DELAYS_MS) * self._is_delaying
        job = self._jobs[operation.name] = JobHistory(
            operation.name, operation.began_ns + delay_ms * 1_000_000 - _ROUNDING_NS
        )
        self._puts[job.name] = operation
        transaction = TransactionBuffer() if worker.rng.random() < 0.3 else None
        try:
            yield from self._queue(worker.client).put(job.name, delay_ms / 1_000, transaction)
            if transaction is None:
                worker.reached(Moment.ACKNOWLEDGED, [QUEUE_ROW])
            else:
                yield from transaction.add_timed_rows()
                yield from self._commit(worker, operation, transaction)
        except ZkvError as error:
            job.put = error.effect
            self._is_full = isinstance(error, QuotaExceeded | OutOfDiskSpace)
            raise
        job.put, self._waiting, self._is_full = "done", self._waiting + 1, False

    def _commit(self, worker: Worker, operation: Operation, transaction: TransactionBuffer) -> Steps[None]:
        """Commit with a row of another table, which shows later whether the transaction has taken effect."""
        row = worker.own_row(operation, worker.rng.choice([table for table in TABLES if table != QUEUE_TABLE]))
        operation.writes[row] = operation.value()
        transaction.write(row[0], Put(row[1], operation.value()))
        with worker.using([row]):
            yield from worker.write(operation, transaction.commit(), [QUEUE_ROW, row])

    def _work(self, worker: Worker) -> Steps[None]:
        rng, queue = worker.rng, self._queue(worker.client)
        with _even_if_full("a claim"):
            held = yield from queue.claim(rng.choice([0, 0.2]))
        if held is None:
            self._waiting = 0
            return
        job, attempt = self._claimed(queue, held)
        worker.reached(Moment.ACKNOWLEDGED, [QUEUE_ROW])
        yield Pause(rng.random() * 0.05)
        draw = rng.random()
        if draw < 0.05:  # the worker dies
            return
        attempt.exclusive_ns = min(attempt.exclusive_ns, self._scene.now_ns())
        if draw < (0.7 if self._is_full else 0.4 if self._is_delaying else 0):
            with _even_if_full("the end of a failed job"):
                yield from held.leave(RuntimeError("the job has failed"))
                if held.failure is not None:
                    raise held.failure
            return
        with self._acknowledging(attempt):
            if rng.random() < 0.5:
                with _even_if_full("an acknowledgement"):
                    yield from held.ack()
            else:
                transaction, operation = TransactionBuffer(), worker.begin("effect")
                self._acks.append((job, attempt, operation))
                yield from held.ack(transaction)
                yield from self._commit(worker, operation, transaction)

    def _claimed(self, queue: WorkQueue[str], held: HeldJob) -> tuple[JobHistory, Attempt]:
        job, now_ns = self._jobs[queue.value_of(held)], self._scene.now_ns()
        job.attempts.append(
            Attempt(held.token, now_ns, held.left_ms and now_ns + held.left_ms * 1_000_000 - _ROUNDING_NS)
        )
        return job, job.attempts[-1]

    @contextmanager
    def _acknowledging(self, attempt: Attempt) -> Iterator[None]:
        try:
            yield
        except ZkvError as error:
            attempt.ack = error.effect
            raise
        attempt.ack, self._waiting = "done", self._waiting - 1

    def empty(self) -> Steps[None]:
        """Claim and acknowledge jobs with the admin client until the queue is empty. Temporary errors are retried."""
        queue = self._queue(self._scene.testbed.admin_client())
        while True:
            try:
                yield from self._acknowledge_ready(queue)
                if not sum((yield from queue.counts())):
                    return
            except ZkvError as error:
                if not is_temporary(error) and not isinstance(error, LeaseLost):
                    raise
            yield Pause(0.2)

    def _acknowledge_ready(self, queue: WorkQueue[str]) -> Steps[None]:
        while (held := (yield from queue.claim(0))) is not None:
            _, attempt = self._claimed(queue, held)
            attempt.exclusive_ns = 0
            with self._acknowledging(attempt):
                yield from held.ack()

    def failures(self, state: State) -> Iterator[str]:
        """Describe the violations in the histories of the jobs. `state` has all rows at the end of the run."""
        for job, attempt, operation in self._acks:
            if (row := self._lasting_row(operation)) is not None:
                attempt.has_effects = True
                job.effects += row in state
        for name, job in self._jobs.items():
            row = self._lasting_row(self._puts[name])
            job.is_marked = None if row is None else row in state
            may_be_dropped = self._scene.has_loss(QUEUE_TABLE, self._puts[name].began_ns)
            findings = [finding for finding in job_findings(job) if not (may_be_dropped and finding == "is lost")]
            yield from [f"a job {finding}: {job}" for finding in findings]

    def _lasting_row(self, operation: Operation) -> Key | None:
        """Return the row that a transaction of the queue has written, or None if its table may have lost it."""
        row = next(iter(operation.writes), None)
        return None if row is None or self._scene.has_loss(row[0], operation.began_ns) else row


@contextmanager
def _even_if_full(what: str) -> Iterator[None]:
    """Fail the run if a full table or disk refuses a request of the block. Workers must be able to empty a queue."""
    try:
        yield
    except (QuotaExceeded, OutOfDiskSpace) as error:
        raise InvariantViolation(f"a full table or disk has refused {what}: {error}") from error
