"""How a worker finds a job, and waits for one. Safety rests only on the conditions of its batches (rule 52).

Workers avoid each other in two ways, so that a job costs about as many requests with many workers as with one:

- A worker claims a random one of the first ready jobs. Their number is 1 at first. It doubles after each lost race,
  and shrinks after each claim.
- Idle workers form a line at the leader, in order of arrival. Only the first one watches the queue.
"""

from collections.abc import Sequence
from math import inf
from typing import Final, NamedTuple, cast

from zkv.core.apps.queues.due_jobs import DueJobs
from zkv.core.apps.queues.held_job import LEASE_EXPIRED, HeldJob, dead_letter
from zkv.core.apps.queues.rows import QueueRows, Record, Span, unchanged
from zkv.core.apps.queues.settings import Policy, Surroundings
from zkv.core.client.places import Place
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.formats.queues import LEASE
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, CheckVersion, PutWithTtl
from zkv.core.shard.commands import Delete, Put
from zkv.core.shard.waiting.messages import CONDITIONS_MAX
from zkv.errors import Timeout, Unavailable

_CHOICES_MAX: Final = 512
_CHOICES_KEPT: Final = 7 / 8  # after a claim; then about one of six claims is lost, with any number of workers
_SPARE_ROWS: Final = 8  # a survey requests this many rows beyond those that it expects
_WAIT_MS_MIN: Final = 100  # a leader answers a shorter wait almost at once, so the worker pauses
_WAIT_MS_MAX: Final = 60_000


class Survey(NamedTuple):
    """The jobs that a worker has seen in one look at the queue.

    `expired` has held jobs whose lease is gone, and `timed` has delayed jobs. `conditions` hold until one of the rows
    changes, so the worker can wait on them.
    """

    ready: Sequence[ScanRow]
    expired: Sequence[ScanRow] = ()
    timed: Sequence[ScanRow] = ()
    conditions: Sequence[CheckRange] = ()


class Claims:
    """Claims jobs for one handle of a queue. Its state is only a hint, so threads share it without a lock."""

    def __init__(self, rows: QueueRows, policy: Policy, around: Surroundings) -> None:
        self._rows = rows
        self._policy = policy
        self._around = around
        self._now_ms = around.now_ms
        self._choices = 1.0
        self._held_rows = 0  # at the last survey
        self._survey_ms = -inf  # until then, the worker reads only the ready jobs, if there are any
        self.due_jobs = DueJobs(rows, around)

    def claim(self, timeout_s: float | None) -> Steps[HeldJob | None]:
        """Claim a job, or return None if there is none within `timeout_s`. If that is None, wait without a limit."""
        end_ms = inf if timeout_s is None else self._now_ms() + timeout_s * 1_000
        place = Place(self._rows.table, self._rows.waiters, self._around.token_bytes(8))
        job = yield from self._claim(place, end_ms)
        yield from place.leave()
        return job

    def _claim(self, place: Place, end_ms: float) -> Steps[HeldJob | None]:
        is_first = False
        while True:
            choice = int(self._around.random() * self._choices)
            survey = yield from self.look(choice + 1)
            due_ms = yield from self.due_jobs.move(survey.timed)
            if found := survey.expired or survey.ready:
                jobs = yield from self.take([found[choice % len(found)]])
                self._choices = min(max(self._choices * (2 if jobs is None else _CHOICES_KEPT), 1), _CHOICES_MAX)
                if jobs:
                    return jobs[0]
                continue
            now_ms = self._now_ms()
            if due_ms <= now_ms:
                continue
            if now_ms >= end_ms:
                return None
            if is_first or due_ms == inf:
                is_first |= yield from wait_in_line(place, survey.conditions, min(end_ms, due_ms), self._around)
            else:  # only the first worker wakes for a delayed job
                is_first = yield from wait_in_line(place, (), end_ms, self._around)

    def look(self, wanted: int) -> Steps[Survey]:
        """Read at least the first `wanted` ready jobs. Also survey held and delayed ones, unless there is a backlog.

        With a backlog of ready jobs, the whole survey is repeated only every `survey_ms`.
        """
        if self._now_ms() < self._survey_ms and not self.due_jobs.has_more:
            page = yield from result_of(self._rows.page(self._rows.ready, wanted))
            if page.rows:
                return Survey(page.rows)
        survey = yield from self._survey(wanted)
        has_backlog = len(survey.ready) > 1 and not survey.expired
        self._survey_ms = self._now_ms() + self._around.survey_ms if has_backlog else -inf
        return survey

    def _survey(self, wanted: int) -> Steps[Survey]:
        """Read all held jobs and the first ready and delayed ones, whose keys are adjacent in this order.

        `wanted` is the number of ready jobs for which the first page leaves room. Of the held jobs, the result lists
        only those without a lease row, as expired. A paused queue shows no jobs.
        """
        rows, found, conditions = self._rows, list[ScanRow](), list[CheckRange]()
        start: bytes | None = rows.held.start
        rows_max = min(self._held_rows + wanted + _SPARE_ROWS, self._around.page_rows)
        while start is not None and (not found or found[-1][0] < rows.held.end):
            page = yield from result_of(rows.page(Span(start, rows.timed.end), rows_max))
            conditions.append(unchanged(Span(start, page.position or rows.timed.end), page.rows))
            found += page.rows
            start, rows_max = page.position, self._around.page_rows
        held = {row[0]: row for row in found if row[0] < rows.held.end}
        self._held_rows = len(held)
        if rows.pause_key in held:
            return Survey((), conditions=conditions[-CONDITIONS_MAX:])
        expired = [row for key, row in held.items() if not key.endswith(LEASE) and key + LEASE not in held]
        ready = [row for row in found if row[0].startswith(rows.ready.start)]
        timed = [row for row in found if row[0].startswith(rows.timed.start)]
        if start is not None and not timed:
            timed += (yield from result_of(rows.page(rows.timed, 1))).rows
        return Survey(ready, expired, timed, conditions[-CONDITIONS_MAX:])

    def take(self, found: Sequence[ScanRow], further: Sequence[AtomicOperation] = ()) -> Steps[list[HeldJob] | None]:
        """Claim the jobs of ready or expired records, in one batch with the further operations.

        Returns None if a condition has failed. A job whose last attempt has expired becomes a dead letter instead.
        """
        rows, operations = self._rows, [*further]
        jobs: dict[int, HeldJob] = {}  # by the place of the lease among the operations
        for row in found:
            record = rows.record(row)
            held_key = rows.held_key(record.id)
            unclaimed = (Delete(row[0], row[1]), CheckVersion(held_key + LEASE, 0))
            if row[0] == held_key and record.attempts >= self._policy.max_attempts:
                yield rows.batch(*unclaimed, dead_letter(rows, record, LEASE_EXPIRED, self._around.wall_ms()))
                continue
            claimed = Record(record.id, record.attempts + 1, record.note, record.interrupts)
            job = HeldJob(rows, self._policy, self._around, claimed)
            operations += [*unclaimed, Put(held_key, claimed.encode()), PutWithTtl(job.lease_key, b"", job.ttl_ms)]
            jobs[len(operations) - 1] = job
        if not operations:
            return []
        if jobs:
            operations.append(CheckVersion(rows.pause_key, 0))
        results, bodies = yield from rows.claim(operations, [job.record.id for job in jobs.values()])
        if results is None:
            return None
        taken = []
        for place, job in jobs.items():
            data = bodies[job.record.id]
            if data is not None:  # otherwise the lease has expired, and another worker has finished the job
                job.token, job.data = cast(int, results[place]), data
                taken.append(job)
        return taken


def wait_in_line(place: Place, conditions: Sequence[CheckRange], end_ms: float, around: Surroundings) -> Steps[bool]:
    """Wait until the worker is the first in the line and, if there are conditions, one of them does not hold.

    Returns False at `end_ms`, after a minute at the latest, and if the shard does not answer.
    """
    end_ms = min(end_ms, around.now_ms() + _WAIT_MS_MAX)
    while (left_ms := end_ms - around.now_ms()) >= _WAIT_MS_MIN:
        try:
            if (yield from place.wait(conditions, left_ms / 1_000)):
                return True
        except Timeout, Unavailable:
            return False  # the next read shows whether the shard answers within the client's timeout
    if left_ms > 0:
        yield Pause(left_ms / 1_000)
    return False
