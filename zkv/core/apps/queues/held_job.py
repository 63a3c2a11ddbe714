"""A job that a worker has claimed. Every way to finish it requires and deletes the worker's lease row (rule 52)."""

from traceback import walk_tb
from typing import Final

from msgspec.structs import replace

from zkv import limits
from zkv.core.apps.queues.endings import Ending, Way, ending_of
from zkv.core.apps.queues.rows import QueueRows, Record, Span
from zkv.core.apps.queues.settings import Policy, Surroundings, delay_ms, lease_ms
from zkv.core.client.durations import Duration
from zkv.core.client.lock_rules import Renewable
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.steps import Pause, Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats.queues import LEASE, RECORD_BYTES
from zkv.core.shard.atomic_batch import AtomicOperation, ExtendTtl
from zkv.core.shard.commands import Delete, Put
from zkv.errors import LeaseLost, QuotaExceeded, ZkvError

LEASE_EXPIRED: Final = "the lease of the last attempt expired"
_HEADER_BYTES: Final = 16  # more than msgpack adds to a record for its traceback
_REPEAT_S: Final = 0.1  # between two attempts to finish a job


class HeldJob(Renewable):
    """One attempt of a job, as its worker knows it.

    It is created before the claim is sent, so that the lease counts from then. `token` is the version of the lease row,
    and `data` is the job's encoded value. `failure` is the error that kept `leave` from finishing the job.
    """

    def __init__(self, rows: QueueRows, policy: Policy, around: Surroundings, record: Record) -> None:
        super().__init__(policy.lease_ms / 1_000, around.now_ms)
        self.record = record
        self.token = 0
        self.data = b""
        self.failure: ZkvError | None = None
        self.unawaited: list[str] = []  # names of asyncio calls on the job that have not ended yet
        self.is_lent = False  # another process has adopted the job, and renews its lease
        self.lease_key = rows.held_key(record.id) + LEASE
        self._rows = rows
        self._policy = policy
        self._around = around
        self._expires_ms = self._renewed_ms + self.ttl_ms
        self._is_finished = False  # by this worker
        self._may_be_finished = False  # a request to finish it has had no reply
        self._transaction: TransactionBuffer | None = None  # the last one that acknowledges it

    @property
    def left_ms(self) -> int:
        """The time until the lease can expire. 0: it has ended, or can have expired."""
        return max(self._expires_ms - self._clock(), 0)

    @property
    def is_held(self) -> bool:
        """Whether this worker has not finished the job. The lease may be lost."""
        return not self._is_finished

    @property
    def may_have_finished(self) -> bool:
        """Whether this worker has sent a write that finishes the job, and that was not refused."""
        is_committed = self._transaction is not None and self._transaction.may_have_effect
        return is_committed or self._may_be_finished or self._is_finished

    @property
    def pause_s(self) -> float:
        """The time until `keep_alive` is due. After a failed `extend`, the lease can be shorter than `ttl_ms`."""
        left_s = self.left_ms / 1_000
        return min(super().pause_s, left_s / 2) if left_s else super().pause_s

    def adopt(self, token: int, data: bytes, expires_ms: int) -> None:
        """Continue the claim of another process that has the same clock and policy."""
        self.token, self.data = token, data
        self._renewed_ms, self._expires_ms = expires_ms - self.ttl_ms, expires_ms

    def renew(self) -> Steps[None]:
        """Reset the TTL of the job's lease row to its whole length. Raises LeaseLost if the lease has ended."""
        began_ms, ttl_ms = self._clock(), self.ttl_ms
        self._expires_ms = min(self._expires_ms, began_ms + ttl_ms)  # it can take effect without a reply
        if (yield self._rows.batch(ExtendTtl(self.lease_key, ttl_ms, self.token))) is None:
            self._expires_ms = 0
            raise self._lost()
        if not self._is_finished:
            self._renewed_ms, self._expires_ms = began_ms, began_ms + ttl_ms

    def extend(self, lease_s: Duration | None) -> Steps[None]:
        """Renew the lease. With `lease_s`, this and later renewals use that length. Raises LeaseLost."""
        if lease_s is not None:
            self.ttl_ms = lease_ms(lease_s)
        return self.renew()

    def was_taken(self) -> Steps[bool]:
        """Read whether a worker has claimed or finished the job since this claim. An expired lease does not show it."""
        key = self._rows.held_key(self.record.id)
        found = yield from self._rows.all_rows(Span(key, key + b"\0"))
        return not found or self._rows.record(found[0]) != self.record

    def acknowledgement(self) -> tuple[Delete, Delete, Delete]:
        """The deletions of the job's lease, record and body, for one batch."""
        rows, job_id = self._rows, self.record.id
        return self._end_lease(), Delete(rows.held_key(job_id)), Delete(rows.body_key(job_id))

    def ack(self, transaction: TransactionBuffer | None = None) -> Steps[None]:
        """Delete the finished job, now or at the commit of `transaction`.

        If the lease has ended, this call or that commit raises LeaseLost.
        """
        rows, (_, *deletions) = self._rows, self.acknowledgement()
        if transaction is None:
            yield from self._finish(*deletions)
        elif transaction is not self._transaction:
            transaction.begin_operation()
            transaction.write_or_raise(rows.table, self._end_lease(), self._lost)
            for deletion in deletions:
                transaction.write(rows.table, deletion)
            self._transaction = transaction
            transaction.end_operation()

    def retry(self, delay_s: Duration | None, error: str, traceback: str = "") -> Steps[None]:
        """Put the job back into the queue after `delay_s`, or after the policy's backoff if that is None.

        After its last attempt, the job becomes a dead letter with the text `error` instead. Raises LeaseLost.
        """
        wait_ms = self._policy.retry_ms(self.record.attempts) if delay_s is None else delay_ms(delay_s)
        if self.record.attempts >= self._policy.max_attempts:
            yield from self.fail(error, traceback)
        else:
            yield from self._put_back(self.record, wait_ms)

    def fail(self, error: str, traceback: str = "") -> Steps[None]:
        """End the lease, and make the job a dead letter with the text `error`. Raises LeaseLost."""
        letter = dead_letter(self._rows, self.record, error, self._around.wall_ms(), traceback)
        return self._finish(Delete(self._rows.held_key(self.record.id)), letter)

    def release(self) -> Steps[None]:
        """End the lease without counting the attempt. The job is claimed before those that are ready."""
        return self._release(self.record.interrupts)

    def ending(self, error: BaseException | None) -> Ending:
        """Decide how the job ends whose code has raised `error`, or has run to its end if that is None."""
        if self._is_finished:
            return Ending(Way.COMMITTED)
        return ending_of(error, unawaited=self.unawaited, transaction=self._transaction)

    def end(self, ending: Ending) -> Steps[None]:
        """Store the ending of the job. Raises LeaseLost."""
        if ending.way is Way.DONE:
            yield from self.ack()
        elif ending.way is Way.RETRY:
            yield from self.retry(None, ending.error, ending.traceback)
        elif ending.way is Way.DEAD:
            yield from self.fail(ending.error, ending.traceback)
        elif ending.way is Way.POSTPONED:
            yield from self._put_back(self.record.uncharged(), ending.delay_ms)
        elif ending.way is Way.RELEASED:
            yield from self.release()

    def leave(self, error: BaseException | None) -> Steps[None]:
        """Finish the job at the end of its `with` block: acknowledge it, or after `error` retry or release it.

        A job whose acknowledgement is part of a transaction is left to it, but is retried if that transaction has ended
        without a commit.

        Temporary errors are retried while the lease lasts. If the job cannot be finished, `failure` is set, and the job
        is claimed again when the lease has expired. Lasting errors other than LeaseLost and QuotaExceeded are raised,
        unless the block was interrupted.
        """
        while (steps := self._ending(error)) is not None:
            try:
                yield from steps
            except ZkvError as failure:
                is_interrupt = not isinstance(error, Exception | None)
                if not (is_interrupt or isinstance(failure, LeaseLost | QuotaExceeded) or is_temporary(failure)):
                    raise
                if is_interrupt or isinstance(failure, QuotaExceeded) or not self.left_ms:
                    self.failure = None if self._is_acknowledged(failure) else failure
                    return
                yield Pause(_REPEAT_S)

    def _is_acknowledged(self, failure: ZkvError) -> bool:
        """Whether the lease is gone because a transaction of this worker has probably acknowledged the job."""
        return isinstance(failure, LeaseLost) and self._transaction is not None and self._transaction.may_have_effect

    def _ending(self, error: BaseException | None) -> Steps[None] | None:
        ending = self.ending(error)
        if ending.way is Way.COMMITTED:
            return None
        if error is None:
            return self.end(ending)
        # A job can be the cause of each interrupt, by `sys.exit` or a timeout. It must not block the queue.
        if not isinstance(error, Exception) and self.record.interrupts < limits.QUEUE_FREE_INTERRUPTS_MAX:
            return self._release(self.record.interrupts + 1)
        return self.end(ending._replace(traceback=_frames_of(error) + ending.error))

    def _put_back(self, record: Record, wait_ms: int) -> Steps[None]:
        again = yield from self._rows.enqueue(record.ready_from(self._around.wall_ms() + wait_ms), wait_ms)
        yield from self._finish(Delete(self._rows.held_key(record.id)), *again)

    def _release(self, interrupts: int) -> Steps[None]:
        record = Record(self.record.id, self.record.attempts - 1, self.record.note, interrupts)
        return self._finish(Put(self._rows.held_key(record.id), record.encode()))

    def _finish(self, *operations: AtomicOperation) -> Steps[None]:
        was_uncertain, self._may_be_finished = self._may_be_finished, True  # also if the call is interrupted
        try:
            results = yield self._rows.batch(self._end_lease(), *operations)
        except ZkvError as error:
            self._may_be_finished = was_uncertain or error.effect != "none"
            raise
        self._is_finished |= results is not None  # first, because another thread can read `may_have_finished`
        self._may_be_finished, self._expires_ms = was_uncertain, 0
        if results is None:
            raise self._lost()

    def _end_lease(self) -> Delete:
        return Delete(self.lease_key, self.token)

    def _lost(self) -> LeaseLost:
        if self._is_finished:
            cause = "this worker has finished the job"
        elif self._may_be_finished:
            cause = "it expired, or an earlier call without a reply has finished the job"
        else:
            cause = "it expired, or the job was finished"
        return LeaseLost(f"the lease of job {self.record.id} in queue {self._rows.name} has ended: {cause}")


def dead_letter(rows: QueueRows, record: Record, error: str, wall_ms: int = 0, traceback: str = "") -> Put:
    """The operation that stores the record as a dead letter, with as much of the traceback's end as fits."""
    text = str(error)[: limits.QUEUE_ERROR_CHARACTERS_MAX].encode(errors="backslashreplace").decode()
    key, letter = (
        rows.dead_key(record.id),
        replace(record.restarted(), attempts=record.attempts, note=text, time_ms=wall_ms),
    )
    room = RECORD_BYTES - len(key) - len(letter.encode()) - _HEADER_BYTES
    tail = traceback.encode(errors="backslashreplace")[-room:] if room > 0 else b""
    return Put(key, replace(letter, traceback=tail.decode(errors="ignore")).encode())


def _frames_of(error: BaseException) -> str:
    """Format a traceback without the lines of source, which would need files."""
    lines = ["Traceback (most recent call last):\n"]
    for frame, number in walk_tb(error.__traceback__):
        lines.append(f'  File "{frame.f_code.co_filename}", line {number}, in {frame.f_code.co_name}\n')
    return "".join(lines)
