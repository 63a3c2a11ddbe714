"""A plain queue as the source of a worker's jobs. Each job has a lease of its own, as all releases expect."""

from collections.abc import Callable, Sequence
from contextlib import suppress

from zkv.core.apps.queues.claims import Claims
from zkv.core.apps.queues.endings import Ending
from zkv.core.apps.queues.held_job import HeldJob
from zkv.core.apps.queues.rows import QueueRows
from zkv.core.apps.queues.settings import Policy, Surroundings
from zkv.core.apps.queues.source import Exchanged, Plan, Report, Source
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Pause, Steps
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.errors import ZkvError


class PlainSource(Source[HeldJob]):
    """`require_table` creates or checks the table of the queue."""

    def __init__(
        self, rows: QueueRows, policy: Policy, around: Surroundings, require_table: Callable[[], Steps[None]]
    ) -> None:
        super().__init__(rows, around, rows.waiters)
        self._claims = Claims(rows, policy, around)
        self._renewal_s = policy.lease_ms / 10_000  # between two searches for leases that need a renewal
        self._require_table = require_table
        self._held: dict[HeldJob, None] = {}
        self._has_more = False  # the queue can have ready jobs beyond those that were read ahead

    def plan(self, wanted: int, out: Exchanged[HeldJob]) -> Steps[Plan]:
        if wanted and (len(self._ahead.rows) < wanted or self._ahead.is_stale):
            yield from self._look(wanted)
        ready = self._ahead.take(wanted)
        return Plan([self.commit(ready, out)], wanted if self._has_more else len(ready))

    def upkeep(self, report: Report) -> list[Steps[None]]:
        return [self._renew()]

    def _renew(self) -> Steps[None]:
        while True:
            yield Pause(self._renewal_s)
            due = [job for job in self._held if job.pause_s <= max(self._renewal_s, 0.001)]
            yield from concurrently([self._keep(job) for job in due])

    def _keep(self, job: HeldJob) -> Steps[None]:
        """The renewals of a lent job are unknown here, so it is read in each round after its first lease."""
        if not job.is_lent:
            yield from job.keep_alive()
        with suppress(ZkvError):  # the next renewal asks again
            if not job.left_ms and (yield from job.was_taken()):
                self.on_taken(job)

    def _look(self, wanted: int) -> Steps[None]:
        yield from self._require_table()
        survey = yield from self._claims.look(self._ahead.choose(wanted))
        self._due_ms = yield from self._claims.due_jobs.move(survey.timed)
        self._conditions = survey.conditions
        found = [*survey.expired, *survey.ready]
        self._ahead.fill(found)
        self._has_more = len(found) > len(self._ahead.rows) or self._due_ms <= self._around.now_ms()
        self.is_drained = not found and not self._has_more

    def _acknowledgement(self, job: HeldJob, result: bytes | None) -> Sequence[AtomicOperation]:
        return job.acknowledgement()

    def _claim(self, ready: list[ScanRow], further: list[AtomicOperation]) -> Steps[list[HeldJob] | None]:
        jobs = yield from self._claims.take(ready, further)
        if jobs is None:
            self._ahead.lose()
        else:
            self._held.update(dict.fromkeys(jobs))
        return jobs

    def _end(self, job: HeldJob, ending: Ending) -> Steps[None]:
        return job.end(ending)

    def _forget(self, job: HeldJob) -> None:
        del self._held[job]
