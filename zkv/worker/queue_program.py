"""The program of `zkv worker MODULE:FUNCTION`: one function for each job of some work queues."""

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

import msgspec

from zkv.client.aio import AsyncClient
from zkv.client.lazy import AsyncLazyClient, LazyClient
from zkv.client.queues.aio import AsyncJob
from zkv.client.queues.blocking import Job, work_queue
from zkv.core.apps.queues.endings import Ending
from zkv.core.apps.queues.held_job import HeldJob
from zkv.core.apps.queues.queue import WorkQueue
from zkv.core.apps.queues.rows import Record
from zkv.core.apps.queues.settings import policy_of
from zkv.core.apps.queues.source import Source
from zkv.errors import InvalidRequest
from zkv.net.clock import now_ms
from zkv.worker.attempt import Attempt
from zkv.worker.job_function import JobFunction
from zkv.worker.settings import Settings


class _Claim(NamedTuple):
    """A claimed job. `expires_ms` is a time of the clock that all processes of the machine share."""

    record: Record
    token: int
    data: bytes
    expires_ms: int


_DECODER: Final = msgspec.msgpack.Decoder(_Claim)


class _SharedClient(LazyClient):
    def close(self) -> None:
        """Do nothing, because all jobs of the process use this client."""


class _AsyncSharedClient(AsyncLazyClient):
    async def close(self) -> None:
        """Do nothing, because all jobs of the process use this client."""


class QueueProgram:
    """A function and its queues. Raises InvalidRequest for a wrong option or codec."""

    def __init__(self, function: JobFunction, settings: Settings) -> None:
        if not settings.queues:
            raise InvalidRequest(f"{settings.target} is a function, so it needs a queue", advice="name one by --queue")
        self.app_name = ""
        self.queues: Sequence[str] = settings.queues
        self.concurrency = settings.concurrency or 1
        self.function = function
        self.client, self.async_client = _SharedClient(), _AsyncSharedClient()
        self.callees = {name: _QueueCallee(self, name, settings) for name in settings.queues}

    def sources(self) -> Sequence[Source[Any]]:
        return [callee.queue.source() for callee in self.callees.values()]

    def callee_of(self, job: HeldJob) -> "_QueueCallee":
        return self.callees[job._rows.name]

    def connect(self) -> object:
        return self.client.shard_map()

    async def connect_async(self) -> AsyncClient:
        await self.async_client.shard_map()
        return self.async_client


class _QueueCallee:
    def __init__(self, program: QueueProgram, name: str, settings: Settings) -> None:
        policy = policy_of(settings.lease_s, settings.max_attempts, settings.backoff_s)
        self.queue: WorkQueue[Any] = work_queue(name, settings.table, program.function.codec, policy)
        self.program = program
        self.name = name
        self.title = f"queue {name}"
        self.is_async = program.function.is_async
        self.acknowledges = program.function.takes_job
        self.time_limit_s = settings.time_limit_s

    def lend(self, job: HeldJob) -> bytes:
        """A function that takes the job can change the length of its lease, so its runner renews that."""
        job.is_lent = self.program.function.takes_job
        return msgspec.msgpack.encode(_Claim(job.record, job.token, job.data, now_ms() + job.left_ms))

    def take_back(self, job: HeldJob) -> None:
        job.is_lent = False

    def attempt(self, claim: bytes) -> Attempt:
        return _QueueAttempt(self, self.queue.adopt(*_DECODER.decode(claim)))


class _QueueAttempt(Attempt):
    def __init__(self, callee: _QueueCallee, held: HeldJob) -> None:
        title = f"job {held.record.id} of {callee.title}"
        super().__init__(callee.program.function.function, title, held.record.attempts, callee.time_limit_s)
        self._program = callee.program
        self._queue = callee.queue
        self._held = held
        self._unawaited = held.unawaited
        self._job: Job[Any] | AsyncJob[Any] | None = None

    @property
    def may_have_finished(self) -> bool:
        return self._held.may_have_finished

    def _run(self) -> None:
        function, client = self._program.function, self._program.client
        if function.takes_job:
            self._job = Job(client.ask, self._queue, self._held)
        self._call(self._begin(), **dict.fromkeys(function.clients, client))

    async def _run_async(self) -> None:
        function, client = self._program.function, self._program.async_client
        if function.takes_job:
            self._job = AsyncJob(client.ask, self._queue, self._held)
        await self._limited(self._call_async(self._begin(), **dict.fromkeys(function.clients, client)))

    def _begin(self) -> object:
        """Return the function's first argument. If that is the job, begin its renewal."""
        if self._job is None:
            return self._queue.value_of(self._held)
        self._job._begin_renewal()
        return self._job

    def _ending(self, error: BaseException | None) -> Ending:
        if self._job is not None:
            self._job._end_renewal()
        return self._held.ending(error)
