"""The jobs of tasks that one worker holds: their claims, their shared lease and their endings (rule 80).

Each ending requires the version of the held record. Another worker changes that record only when the lease is gone.
A producer can add a follow-up to it; see `follow_ups`.
"""

from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import Final, cast

import msgspec
from msgspec.structs import replace

from zkv import limits
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.queues.held_job import LEASE_EXPIRED, dead_letter
from zkv.core.apps.queues.rows import Record
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.source import JOBS_MAX, OUTAGE_PAUSE_S, Report
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.follow_ups import succession, token_of
from zkv.core.apps.tasks.options import TaskOptions
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion, ExtendTtl, PutWithTtl
from zkv.core.shard.commands import Delete, Operation, Put
from zkv.errors import LeaseLost, OutOfDiskSpace, QuotaExceeded, ZkvError

_JITTER: Final = 0.25  # a retry comes up to this part of its backoff earlier or later


class TaskJob(msgspec.Struct, frozen=True, array_like=True):
    """One attempt of a job. `token` is the version of its held record. `data` is empty for the job of a tick.

    The times are those of the monotonic clock, which all processes of a worker share.
    """

    record: Record
    token: int
    data: bytes
    queue: str
    claim_sent_ms: int
    claim_answered_ms: int

    def lost(self) -> LeaseLost:
        """The error of an ending that comes too late."""
        cause = "it expired, or the job was finished"
        return LeaseLost(f"the lease of job {self.record.reference} of task {self.record.task} has ended: {cause}")


def end_of_hold(rows: TaskRows, job: TaskJob) -> Delete:
    """The operation with which each ending of a job begins."""
    return Delete(rows.held_key(job.record.id), job.token)


def completion(
    rows: TaskRows, options: TaskOptions, record: Record, result: bytes | None, *, is_refused: bool = False
) -> list[Operation | PutWithTtl]:
    """The further operations that acknowledge a job. If its result `is_refused`, they store only that it had one."""
    operations: list[Operation | PutWithTtl] = [Delete(rows.body_key(record.id)), *rows.uncount(record)]
    if result is None and options.unique == "once":
        result = b""
    if result is not None:
        outcome = msgspec.msgpack.encode(tasks.Outcome(None if is_refused else result, record.attempts))
        operations.append(PutWithTtl(rows.key(tasks.VALUE, record.id), ops.value_bytes(outcome), options.result_ttl_ms))
    return operations


def _note_of_letter(rows: TaskRows, record: Record) -> PutWithTtl:
    """Dead letters are stored by their ids, so `zkv health` needs this hint to find a new one among many."""
    key = rows.key(tasks.LAST_DEAD, tasks.tag_of(rows.label_of(record.task)))
    return PutWithTtl(key, record.id.encode(), tasks.NEW_LETTER_MS)


class WorkerLease:
    """The row of a worker in one queue. If it expires, the worker writes it again, and keeps the jobs that are left.

    `version` is that of the row at the last renewal. While it stays the same, the lease has had no gap.
    """

    def __init__(self, rows: TaskRows, around: Surroundings, name: str, worker: tasks.Worker, ttl_ms: int) -> None:
        self.name = name
        self.ttl_ms = ttl_ms
        self.version = 0
        self._rows = rows
        self._now_ms = around.now_ms
        self._put = PutWithTtl(rows.key(tasks.WORKER, name), msgspec.msgpack.encode(worker), ttl_ms)
        self._renewed_ms = -inf

    def for_claim(self) -> list[PutWithTtl]:
        """Return what a claim must write, so that its jobs begin with at least half of the lease."""
        return [] if self._now_ms() < self._renewed_ms + self.ttl_ms / 2 else [self._put]

    def keep_alive(self, report: Report, after_renewal: Callable[[], Steps[None]]) -> Steps[None]:
        """Renew the lease without an end. An extension keeps the row's version, so it wakes no idle worker."""
        while True:
            began_ms, pause_s = self._now_ms(), self.ttl_ms / 3_000
            try:
                yield from self._renew(began_ms)
                yield from after_renewal()
            except ZkvError as error:
                report(self._rows.name, error)
                pause_s = min(pause_s, OUTAGE_PAUSE_S)
            yield Pause(max(pause_s - (self._now_ms() - began_ms) / 1_000, 0))

    def _renew(self, began_ms: int) -> Steps[None]:
        extension = ExtendTtl(self._put.key, self.ttl_ms, self.version)
        if not self.version or (yield self._rows.batch(extension)) is None:
            self.version = (yield self._rows.batch(self._put))[0]
        self._renewed_ms = began_ms

    def end(self) -> Steps[None]:
        """Delete the row."""
        self._renewed_ms = -inf
        yield self._rows.batch(Delete(self._put.key))


class HeldTasks:
    """`known` has the worker's tasks by their names."""

    def __init__(
        self, rows: TaskRows, known: Mapping[str, TaskOptions], around: Surroundings, lease: WorkerLease
    ) -> None:
        self._jobs: dict[int, tuple[TaskJob, int]] = {}  # by token, with the last version of the lease that held each
        self._rows = rows
        self._known = known
        self._around = around
        self._lease = lease
        self._unanswered: set[Record] = set()  # the held records of claims that may have taken effect
        self._workers: set[bytes] = set()  # at the last search for abandoned jobs
        self._search_ms = -inf

    def has_attempts(self, record: Record) -> bool:
        """Whether a claim starts the job. Otherwise its last attempt has expired, and it becomes a dead letter."""
        return not record.worker or record.attempts < self._known[record.task].policy.max_attempts

    def claim(self, waiting: Sequence[ScanRow], further: Sequence[AtomicOperation]) -> Steps[list[TaskJob] | None]:
        """Claim the jobs of waiting records in one batch with the further operations. None: a condition has failed."""
        rows, wall_ms = self._rows, self._around.wall_ms()
        operations = [*further]
        if waiting:
            operations += [CheckVersion(rows.pause_key, 0), *self._lease.for_claim()]
        claims: list[tuple[int, Record, bytes | None]] = []  # the place of the put, the held record, and the data
        for row in waiting:
            record = rows.record(row)
            operations += [Delete(row[0], row[1]), CheckVersion(rows.cancel_key(record.id, record.nonce), 0)]
            if self.has_attempts(record):
                held = self._held(record, wall_ms)
                claims.append((len(operations), held, record.data))
                operations.append(Put(rows.held_key(held.id), held.encode()))
            else:
                operations += [dead_letter(rows, record, LEASE_EXPIRED, wall_ms), _note_of_letter(rows, record)]
        sent_ms, lease_version = self._around.now_ms(), self._lease.version
        try:
            results, bodies = yield from rows.claim(operations, [held.id for _, held, data in claims if data is None])
        except ZkvError as error:
            if error.effect != "none":
                self._unanswered.update([held for _, held, _ in claims])
            raise
        if results is None:
            return None
        jobs, now_ms = [], self._around.now_ms()
        for place, held, data in claims:
            body = bodies[held.id] if data is None else held.nonce + data
            if body is not None and body.startswith(held.nonce):  # otherwise another worker has finished it meanwhile
                jobs.append(TaskJob(held, cast(int, results[place]), rows.data_in(body), rows.queue, sent_ms, now_ms))
        self._jobs.update({job.token: (job, lease_version) for job in jobs})
        return jobs

    def forget(self, job: TaskJob) -> None:
        """Stop holding a job."""
        self._jobs.pop(job.token, None)

    def find_taken(self, on_taken: Callable[[TaskJob], None]) -> Steps[None]:
        """Report the jobs whose held records are gone. This reads only if the lease can have had a gap.

        It runs after a renewal, so no worker can take the other jobs until the next gap.
        """
        lease_version = self._lease.version
        uncertain = [job for job, version in self._jobs.values() if version != lease_version]
        if not uncertain:
            return
        held = yield from self._rows.all_rows(self._rows.held)
        tokens = {row[0]: token_of(self._rows.record(row), row[1]) for row in held}
        for job in uncertain:
            if job.token not in self._jobs:
                continue
            if tokens.get(self._rows.held_key(job.record.id)) == job.token:
                self._jobs[job.token] = job, lease_version
            else:
                on_taken(job)

    def _held(self, record: Record, wall_ms: int) -> Record:
        is_counted = self._known[record.task].concurrency is not None
        attempts, worker = record.attempts + 1, self._lease.name
        return replace(
            record, attempts=attempts, time_ms=wall_ms, data=None, worker=worker, is_counted=is_counted, retry_error=""
        )

    def drop_cancelled(self, waiting: Sequence[ScanRow]) -> Steps[bool]:
        """Delete those of the records whose jobs were cancelled, and return whether there were any."""
        rows, by_key = self._rows, {}
        for row in waiting:
            record = rows.record(row)
            by_key[rows.cancel_key(record.id, record.nonce)] = row
        found = (yield from result_of(ops.mget(by_key, table=rows.table))) if by_key else {}
        operations = []
        for key, row in by_key.items():
            if found[key] is not None:
                operations += [Delete(row[0], row[1]), Delete(key)]
        if operations:
            yield rows.batch(*operations)
        return bool(operations)

    def end(self, job: TaskJob, ending: Ending) -> Steps[None]:
        """Store the ending of a job. Raises LeaseLost."""
        rows, options = self._rows, self._known[job.record.task]
        operations = yield from self._after(replace(job.record, worker="", time_ms=0), options, ending)
        try:
            results = yield rows.batch(end_of_hold(rows, job), *operations)
        except QuotaExceeded, OutOfDiskSpace:
            if ending.result is None:
                raise
            operations = completion(rows, options, job.record, ending.result, is_refused=True)
            results = yield rows.batch(end_of_hold(rows, job), *operations)
        if results is None and not (yield from self._end_before_follow_up(job)):
            raise job.lost()

    def _end_before_follow_up(self, job: TaskJob) -> Steps[bool]:
        """Replace a job by its follow-up. Return False if it has none, or if this worker no longer holds it."""
        rows, key = self._rows, self._rows.held_key(job.record.id)
        row = yield from result_of(ops.get_entry(key, table=rows.table))
        if row is None:
            return False
        held = rows.record((key, row.version, row.value))
        if held.follow_up is None or held.follow_up.token != job.token:
            return False
        operations = yield from succession(rows, held, self._around)
        return (yield rows.batch(Delete(key, row.version), *operations)) is not None

    def _after(self, record: Record, options: TaskOptions, ending: Ending) -> Steps[Sequence[AtomicOperation]]:
        """Return the operations that give the job its next state."""
        rows, way = self._rows, ending.way
        if way is Way.DONE:
            return completion(rows, options, record, ending.result)
        if way is Way.RELEASED:
            return rows.to_front(record.uncharged())
        if way is Way.POSTPONED:
            record = replace(record, retry_error=ending.error[: limits.RETRY_ERROR_CHARACTERS_MAX])
            return (yield from self._again(record.uncharged(), options, ending.delay_ms))
        if way is Way.RETRY and record.attempts < options.policy.max_attempts:
            record = replace(record, retry_error=ending.error[: limits.RETRY_ERROR_CHARACTERS_MAX])
            factor = 1 + _JITTER * (2 * self._around.random() - 1)
            return (yield from self._again(record, options, round(factor * options.policy.retry_ms(record.attempts))))
        letter = dead_letter(rows, record, ending.error, self._around.wall_ms(), ending.traceback)
        return [letter, _note_of_letter(rows, record), *rows.uncount(record)]

    def _again(self, record: Record, options: TaskOptions, delay_ms: int) -> Steps[Sequence[AtomicOperation]]:
        """With a concurrency of 1, a delayed job stays counted, so that no later job of its subqueue overtakes it."""
        rows, keeps_order = self._rows, options.concurrency == 1
        record = record.ready_from(self._around.wall_ms() + delay_ms)
        if not keeps_order:
            return [*rows.uncount(record), *(yield from rows.enqueue(replace(record, is_counted=False), delay_ms))]
        return (yield from rows.enqueue(record, delay_ms)) if delay_ms else rows.to_front(record)

    def recover(self, workers: set[bytes]) -> Steps[bool]:
        """Put back the held jobs that no worker runs, and return whether there were any. `workers`: the live rows.

        Held records are read only if a worker has gone or a claim had no reply, and otherwise twice in each lease.
        """
        now_ms = self._around.now_ms()
        if workers >= self._workers and not self._unanswered and now_ms < self._search_ms:
            self._workers = workers
            return False
        held = yield from self._rows.all_rows(self._rows.held)
        moves = []
        for row in held:
            if move := (yield from self._recovery(row, workers)):
                moves.append(move)
        for first in range(0, len(moves), JOBS_MAX):
            yield from concurrently([result_of(self._rows.batch(*move)) for move in moves[first : first + JOBS_MAX]])
        self._workers, self._search_ms = workers, -inf if moves else now_ms + self._lease.ttl_ms / 2
        self._unanswered.clear()
        return bool(moves)

    def _recovery(self, row: ScanRow, workers: set[bytes]) -> Steps[list[AtomicOperation]]:
        rows, record = self._rows, self._rows.record(row)
        lease_key, unheld = rows.key(tasks.WORKER, record.worker), Delete(row[0], row[1])
        if record.worker != self._lease.name:
            return (
                [] if lease_key in workers else [unheld, CheckVersion(lease_key, 0), *(yield from self._back(record))]
            )
        if token_of(record, row[1]) in self._jobs:
            return []
        return [unheld, *(yield from self._back(record.uncharged() if record in self._unanswered else record))]

    def _back(self, record: Record) -> Steps[list[AtomicOperation]]:
        """A job that will not run again must not count as the waiting one, for which `enqueue` queues nothing."""
        rows, options = self._rows, self._known.get(record.task)
        if record.follow_up is not None:
            return (yield from succession(rows, record, self._around))
        if options is not None and options.unique == "waiting" and not self.has_attempts(record):
            letter = dead_letter(rows, record, LEASE_EXPIRED, self._around.wall_ms())
            return [letter, _note_of_letter(rows, record), *rows.uncount(record)]
        return rows.to_front(record)
