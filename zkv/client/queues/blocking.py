"""Work queues of the synchronous client. The rules are in `zkv.core.apps.queues`."""

from collections.abc import Callable, Iterator
from functools import cached_property
from threading import get_ident
from types import TracebackType
from typing import Final, Self, TypedDict

from zkv.client.finished_protocol import known_finished
from zkv.client.queues.job_log import job_logger
from zkv.client.renewal import Renewed
from zkv.client.runners import Ask, run
from zkv.client.transactions.blocking import Transaction
from zkv.client.transactions.open_blocks import require_no_transaction
from zkv.client.transactions.plain_writes import refuse_plain_write
from zkv.client.transactions.same_cluster import AnyAsk
from zkv.core.apps.queues.endings import Postpone
from zkv.core.apps.queues.held_job import HeldJob
from zkv.core.apps.queues.queue import DeadLetter, QueueCounts, WorkQueue
from zkv.core.apps.queues.settings import Policy, Surroundings
from zkv.core.client.codecs.value_codec import AnyCodec
from zkv.core.client.durations import Duration
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.client.transactions.writes import TransactionWrites
from zkv.errors import InvalidRequest, ZkvError
from zkv.net import machine
from zkv.net.machine import now_ms

_LOG: Final = job_logger("zkv.queue")


class PolicyOptions(TypedDict, total=False):
    """The arguments of `app.queue` that do not decide the type of its values."""

    lease_s: Duration
    max_attempts: int
    backoff_s: Duration


class QueueOptions(PolicyOptions, total=False):
    """The arguments of `client.queue` that do not decide the type of its values."""

    table: str


class JobAttributes[T]:
    """The base of Job and AsyncJob, with the attributes that need no request."""

    def __init__(self, ask: AnyAsk, queue: WorkQueue[T], job: HeldJob) -> None:
        self._client_ask = ask
        self._queue = queue
        self._job = job

    @property
    def id(self) -> str:
        """The id that `put` has returned. It is the same in each attempt."""
        return self._job.record.id

    @property
    def attempt(self) -> int:
        """The number of this attempt, from 1."""
        return self._job.record.attempts

    @property
    def value(self) -> T:
        """The value that was put. Raises CodecError if the codec cannot decode it."""
        return self._value

    @cached_property
    def _value(self) -> T:
        return self._queue.value_of(self._job)

    @property
    def remaining_s(self) -> float:
        """The time until the lease can expire. 0: it has ended, or can have expired."""
        return self._job.left_ms / 1_000

    def _end_of_block(self, error: BaseException | None) -> bool:
        """Log the block's exception, and a failure to finish the job. Returns whether to suppress the exception.

        Every Exception is suppressed, but no interrupt, such as KeyboardInterrupt or a cancellation.
        """
        job = f"job {self.id} of queue {self._queue.name}"
        if isinstance(error, Exception) and not isinstance(error, Postpone):
            _LOG.error("%s has failed in attempt %d", job, self.attempt, exc_info=error)
        if self._job.failure is not None:
            _LOG.warning("%s was not finished at the end of its block: %s", job, self._job.failure)
        return isinstance(error, Exception)


class Job[T](JobAttributes[T], Renewed):
    """A claimed job. No other worker gets it while its lease runs. After that, each call raises LeaseLost.

    `with job:` renews the lease while the block runs, and acknowledges the job at its end. After an exception, it
    retries the job, logs the exception as "zkv.queue" and does not raise it. An interrupt releases the job, and is
    raised. If the lease is lost or the cluster does not answer, the block logs that, and the job is claimed again.
    Inside the block of a transaction, it raises InvalidRequest at its beginning.
    """

    def __init__(self, ask: Ask, queue: WorkQueue[T], job: HeldJob) -> None:
        JobAttributes.__init__(self, ask, queue, job)
        Renewed.__init__(self, ask, job)

    def ack(self, txn: Transaction | None = None) -> None:
        """Acknowledge the job, which deletes it. The call can be repeated after an error.

        With `txn`, the job is deleted by the commit of that transaction. The commit raises LeaseLost if the lease is
        gone, so the writes of the transaction take effect once for each job.
        """
        self._run(self._job.ack(buffer_of(txn, self._client_ask)))

    def extend(self, lease_s: Duration | None = None) -> None:
        """Let the lease expire `lease_s` from now (default: its present length). Later renewals use this length."""
        try:
            self._run(self._job.extend(lease_s))
        finally:
            if lease_s is not None:
                self._restart_renewal()

    def retry(self, *, delay_s: Duration | None = None, error: str = "") -> None:
        """Put the job back, to be claimed after `delay_s` (default: the backoff).

        If this was its last attempt, the job becomes a dead letter with the text `error`.
        """
        refuse_plain_write(self._client_ask)
        self._run(self._job.retry(delay_s, error))

    def fail(self, error: str = "") -> None:
        """Make the job a dead letter with the text `error`, even if it has attempts left."""
        refuse_plain_write(self._client_ask)
        self._run(self._job.fail(error))

    def release(self) -> None:
        """Give the job back at once. This attempt does not count."""
        refuse_plain_write(self._client_ask)
        self._run(self._job.release())

    def __enter__(self) -> Self:
        require_no_transaction(get_ident())
        self._begin_renewal()
        return self

    def __exit__(  # type: ignore[override]  # this block handles exceptions
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        super().__exit__(kind, error, trace)
        return self._end_of_block(error)


class QueueTransaction[T]:
    """A queue in a transaction. `Queue.within` returns it."""

    def __init__(self, queue: "Queue[T]", txn: Transaction) -> None:
        self._queue = queue
        self._txn = txn

    def put(self, value: T, *, delay_s: Duration = 0) -> str:
        """Add a job at the commit, and return its id. It is not claimed before `delay_s` has passed."""
        return self._queue.put(value, delay_s=delay_s, txn=self._txn)


class Queue[T]:
    """A work queue. `client.queue` returns it. Any number of threads and processes put and claim its jobs.

    `for job in queue:` is `queue.jobs()`.
    """

    def __init__(self, ask: Ask, queue: WorkQueue[T]) -> None:
        self._ask = ask
        self._queue = queue

    @property
    def name(self) -> str:
        """The name of the queue."""
        return self._queue.name

    def put(self, value: T, *, delay_s: Duration = 0, txn: Transaction | None = None) -> str:
        """Add a job and return its id. It is not claimed before `delay_s` has passed since this call.

        `txn`: add it at the commit of this transaction. After an error with the effect "unknown", the job may exist.
        """
        return run(self._ask, self._queue.put(value, delay_s, buffer_of(txn, self._ask), known_finished(self._ask)))

    def within(self, txn: Transaction) -> QueueTransaction[T]:
        """Return this queue in a transaction: `mail.within(txn).put(receipt)`."""
        admit(txn, self._ask)
        return QueueTransaction(self, txn)

    def claim(self, *, timeout_s: Duration | None = None) -> Job[T] | None:
        """Wait for a job, take its lease, and return it. Returns None if none arrives within `timeout_s`.

        Without `timeout_s`, it waits forever. If the call fails after it has claimed a job, that job is free again when
        the lease expires.
        """
        refuse_plain_write(self._ask)
        job = run(self._ask, self._queue.claim(timeout_s))
        return None if job is None else Job(self._ask, self._queue, job)

    def jobs(self, *, timeout_s: Duration | None = None) -> Iterator[Job[T]]:
        """Claim and yield one job after the other. With `timeout_s`, stop when no job arrives for that long.

        While the cluster is unavailable or overloaded, it logs the error as "zkv.queue" and tries again.
        """
        refuse_plain_write(self._ask)
        while (job := run(self._ask, self._queue.next_job(timeout_s, log_outage))) is not None:
            yield Job(self._ask, self._queue, job)

    def __iter__(self) -> Iterator[Job[T]]:
        return self.jobs()

    def counts(self) -> QueueCounts:
        """Count the jobs, with one request for each 1,000. A job that moves meanwhile can count twice or not at all."""
        return run(self._ask, self._queue.counts())

    def dead_letters(self, *, limit: int = 100, after: str | None = None) -> list[DeadLetter[T]]:
        """Return at most `limit` dead letters in the order of their ids. `after`: the last id of the previous call."""
        return run(self._ask, self._queue.dead_letters(limit, after))

    def requeue(self, job_id: str) -> bool:
        """Put a dead letter at the end of the queue, with its attempts reset. Returns whether it existed."""
        refuse_plain_write(self._ask)
        return run(self._ask, self._queue.requeue(job_id))

    def discard(self, job_id: str) -> bool:
        """Delete a dead letter. Returns whether there was one."""
        refuse_plain_write(self._ask)
        return run(self._ask, self._queue.discard(job_id))


def work_queue[T](
    name: str, table: str, codec: AnyCodec, policy: Policy, connection: Callable[[], int] = lambda: 0, *, app: str = ""
) -> WorkQueue[T]:
    """Create the core's handle of a queue, with the clock and random numbers of this machine. Nothing is sent."""
    return WorkQueue(name, table, codec, policy, surroundings(connection), app=app)


def surroundings(connection: Callable[[], int] = lambda: 0) -> Surroundings:
    """Return the clocks and random numbers of this machine."""
    return Surroundings(
        now_ms,
        machine.random,
        machine.token_bytes,
        wall_ms=wall_ms,
        connection=connection,
        machine=machine.machine_id(),
    )


def wall_ms() -> int:
    """The time of day by which the age of jobs is measured."""
    return int(machine.wall_s() * 1_000)


def buffer_of(txn: TransactionWrites | None, ask: AnyAsk) -> TransactionBuffer | None:
    """Return the buffer of a caller's transaction as `admit` does. None stands for a plain write."""
    if txn is not None:
        return admit(txn, ask)
    refuse_plain_write(ask)
    return None


def admit(txn: TransactionWrites, ask: AnyAsk) -> TransactionBuffer:
    """Return the buffer of a transaction in the cluster of `ask`. Raises InvalidRequest for any other object."""
    if not isinstance(txn, TransactionWrites):
        raise InvalidRequest(f"txn must be a transaction, not {type(txn).__name__}")
    txn._admit(ask)
    return txn._buffer


def log_outage(queue: str, error: ZkvError) -> None:
    """Log why a worker cannot claim a job."""
    _LOG.warning("no job of queue %s can be claimed: %s", queue, error)
