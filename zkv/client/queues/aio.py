"""Work queues of the asyncio client. The rules are in `zkv.core.apps.queues`."""

import asyncio
from collections.abc import AsyncIterator
from types import TracebackType
from typing import Self

from zkv.client.finished_protocol import known_finished
from zkv.client.queues.blocking import Job, JobAttributes, Queue, QueueTransaction, admit, buffer_of, log_outage
from zkv.client.renewal import AsyncRenewed
from zkv.client.runners import AsyncAsk, run_async
from zkv.client.shared_methods import twin_of
from zkv.client.transactions.aio import AsyncTransaction
from zkv.client.transactions.open_blocks import require_no_transaction
from zkv.client.transactions.plain_writes import refuse_plain_write
from zkv.client.unawaited_writes import awaited_before_commit
from zkv.core.apps.queues.held_job import HeldJob
from zkv.core.apps.queues.queue import DeadLetter, QueueCounts, WorkQueue
from zkv.core.client.durations import Duration
from zkv.core.client.transactions.writes import TransactionWrites


def _unawaited(*arguments: object) -> list[str] | None:
    return next((one._buffer.unawaited for one in arguments if isinstance(one, TransactionWrites)), None)


# Without one of these calls, the end of its block would acknowledge the job.
_awaited_before_end = awaited_before_commit("job", lambda job, *_: job._job.unawaited)


@twin_of(Job)
class AsyncJob[T](JobAttributes[T], AsyncRenewed):
    """`Job` for asyncio. A cancellation of the `async with` block releases the job."""

    def __init__(self, ask: AsyncAsk, queue: WorkQueue[T], job: HeldJob) -> None:
        JobAttributes.__init__(self, ask, queue, job)
        AsyncRenewed.__init__(self, ask, job)

    @awaited_before_commit("job", _unawaited)
    async def ack(self, txn: AsyncTransaction | None = None) -> None:
        await run_async(self._ask, self._job.ack(buffer_of(txn, self._client_ask)))

    async def extend(self, lease_s: Duration | None = None) -> None:
        try:
            await run_async(self._ask, self._job.extend(lease_s))
        finally:
            if lease_s is not None:
                self._restart_renewal()

    @_awaited_before_end
    async def retry(self, *, delay_s: Duration | None = None, error: str = "") -> None:
        refuse_plain_write(self._client_ask)
        await run_async(self._ask, self._job.retry(delay_s, error))

    @_awaited_before_end
    async def fail(self, error: str = "") -> None:
        refuse_plain_write(self._client_ask)
        await run_async(self._ask, self._job.fail(error))

    @_awaited_before_end
    async def release(self) -> None:
        refuse_plain_write(self._client_ask)
        await run_async(self._ask, self._job.release())

    async def __aenter__(self) -> Self:
        require_no_transaction(asyncio.current_task())
        self._begin_renewal()
        return self

    async def __aexit__(  # type: ignore[override]  # this block handles exceptions
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> bool:
        await super().__aexit__(kind, error, trace)
        return self._end_of_block(error)


@twin_of(QueueTransaction)
class AsyncQueueTransaction[T]:
    """`QueueTransaction` for asyncio."""

    def __init__(self, queue: "AsyncQueue[T]", txn: AsyncTransaction) -> None:
        self._queue = queue
        self._txn = txn

    @awaited_before_commit("queue", lambda joined, *_: joined._txn._buffer.unawaited)
    async def put(self, value: T, *, delay_s: Duration = 0) -> str:
        return await self._queue.put(value, delay_s=delay_s, txn=self._txn)


@twin_of(Queue)
class AsyncQueue[T]:
    """`Queue` for asyncio. If `claim` is cancelled after it has taken a lease, the job is free when that expires."""

    def __init__(self, ask: AsyncAsk, queue: WorkQueue[T]) -> None:
        self._ask = ask
        self._queue = queue

    @property
    def name(self) -> str:
        """The name of the queue."""
        return self._queue.name

    @awaited_before_commit("queue", _unawaited)
    async def put(self, value: T, *, delay_s: Duration = 0, txn: AsyncTransaction | None = None) -> str:
        steps = self._queue.put(value, delay_s, buffer_of(txn, self._ask), known_finished(self._ask))
        return await run_async(self._ask, steps)

    def within(self, txn: AsyncTransaction) -> AsyncQueueTransaction[T]:
        admit(txn, self._ask)
        return AsyncQueueTransaction(self, txn)

    async def claim(self, *, timeout_s: Duration | None = None) -> AsyncJob[T] | None:
        refuse_plain_write(self._ask)
        job = await run_async(self._ask, self._queue.claim(timeout_s))
        return None if job is None else AsyncJob(self._ask, self._queue, job)

    async def jobs(self, *, timeout_s: Duration | None = None) -> AsyncIterator[AsyncJob[T]]:
        refuse_plain_write(self._ask)
        while (job := await run_async(self._ask, self._queue.next_job(timeout_s, log_outage))) is not None:
            yield AsyncJob(self._ask, self._queue, job)

    def __aiter__(self) -> AsyncIterator[AsyncJob[T]]:
        return self.jobs()

    async def counts(self) -> QueueCounts:
        return await run_async(self._ask, self._queue.counts())

    async def dead_letters(self, *, limit: int = 100, after: str | None = None) -> list[DeadLetter[T]]:
        return await run_async(self._ask, self._queue.dead_letters(limit, after))

    async def requeue(self, job_id: str) -> bool:
        refuse_plain_write(self._ask)
        return await run_async(self._ask, self._queue.requeue(job_id))

    async def discard(self, job_id: str) -> bool:
        refuse_plain_write(self._ask)
        return await run_async(self._ask, self._queue.discard(job_id))
