"""A worker starts a job only while the row of its tenant has the job's ID, and does not hold jobs (rule 103).

A split can separate that row from the queue, so the worker reads it beside each claim. That is enough, because a
dropped ID never returns, and an ID holds jobs only until its first release. The worker never deletes a job for a
missing row: a restore writes the jobs first.
"""

from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import Any, Final

from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.queues.rows import Record, Span
from zkv.core.client.queues.settings import Surroundings
from zkv.core.client.queues.task_rows import TaskRows
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps
from zkv.core.client.tasks.held import HeldTasks, TaskJob, WorkerLease
from zkv.core.client.tasks.listing import present_tenants, tenants_of
from zkv.core.client.tasks.options import TaskOptions
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange
from zkv.errors import ZkvError

_OPEN_MAX: Final = 1_000  # IDs for each partition
_BARRED_MS: Final = 600_000  # then the worker forgets the IDs whose jobs may be gone


class PartitionLease(WorkerLease):
    """The row of a worker in a partition's queue. A claim writes it, and it is renewed only while `holds_jobs`."""

    holds_jobs: Callable[[], bool]
    _is_written = False

    def for_claim(self) -> list[Any]:
        self._is_written = True
        return super().for_claim()

    def written_at(self, sent_ms: int) -> None:
        """Note that a claim which has written the row has succeeded."""
        self._renewed_ms = sent_ms

    def _renew(self, began_ms: int) -> Steps[None]:
        if self.holds_jobs():
            yield from super()._renew(began_ms)

    def end(self) -> Steps[None]:
        if self._is_written:
            yield from super().end()


class TenantClaims(HeldTasks):
    """`barred` has the names of the tenants whose jobs may not start, by their IDs.

    `give_back` gets each job that was claimed, and may not start. Such a job loses its place, so the row of a tenant
    that is not known as open is read before the claim.
    """

    _lease: PartitionLease

    def __init__(
        self,
        rows: TaskRows,
        known: Mapping[str, TaskOptions],
        around: Surroundings,
        lease: PartitionLease,
        give_back: Callable[[TaskJob], None],
    ) -> None:
        super().__init__(rows, known, around, lease)
        lease.holds_jobs = lambda: bool(self._jobs)
        self.barred: dict[str, str] = {}
        self._barred_until_ms = -inf
        self._open: set[str] = set()  # a hint: the IDs whose jobs could start at the last read
        self._give_back = give_back

    def claim(self, waiting: Sequence[ScanRow], further: Sequence[AtomicOperation]) -> Steps[list[TaskJob] | None]:
        if not waiting:
            return (yield from super().claim(waiting, further))
        names = tenants_of([self._rows.record(row) for row in waiting])
        if not self._open.issuperset(names):
            is_open = (yield from self._read(names)) == names.keys()
            return (yield from self._claim(waiting, further)) if is_open else None
        calls: list[Steps[Any]] = [self._claim(waiting, further), self._read_or_none(names)]
        jobs, allowed = yield from concurrently(calls)
        if jobs is None:
            return None
        for job in jobs:
            if _id_of(job.record) not in allowed:
                self._give_back(job)
        return [job for job in jobs if _id_of(job.record) in allowed]

    def _claim(self, waiting: Sequence[ScanRow], further: Sequence[AtomicOperation]) -> Steps[list[TaskJob] | None]:
        sent_ms, writes_lease = self._around.now_ms(), bool(self._lease.for_claim())
        jobs = yield from super().claim(waiting, further)
        if jobs is not None and writes_lease:
            self._lease.written_at(sent_ms)
        return jobs

    def without_barred(self, waiting: Sequence[ScanRow]) -> Steps[list[ScanRow]]:
        """Read the rows of the unknown tenants of a whole block, so that its claims need not read first."""
        records = [self._rows.record(row) for row in waiting]
        yield from self._read(tenants_of([record for record in records if _id_of(record) not in self._open]))
        return [row for row, record in zip(waiting, records, strict=True) if _id_of(record) not in self.barred]

    def recover(self, workers: set[bytes]) -> Steps[bool]:
        """A lease can begin and end between two looks. So without any, the held records are always read."""
        if not workers:
            self._search_ms = -inf
        return super().recover(workers)

    def reconsider(self) -> Steps[list[CheckRange]]:
        """Read the rows of the barred tenants again. Return conditions that hold until one of them is released."""
        if self._around.now_ms() >= self._barred_until_ms:
            self.barred.clear()
        if not self.barred:
            return []
        key = self._rows.key(tasks.RELEASED, "")
        released = yield from self._rows.front(Span(key, key + b"\0"), 1)
        yield from self._read(dict(self.barred))
        return [released.condition]

    def _read(self, names: dict[str, str]) -> Steps[set[str]]:
        """Return the IDs among these whose jobs may start."""
        present = yield from present_tenants(self._rows, names)
        allowed = {tenant_id for tenant_id, record in present.items() if not record.holds_jobs}
        if len(self._open) > _OPEN_MAX and not self._open.issuperset(allowed):
            self._open.clear()
        if not self.barred:
            self._barred_until_ms = self._around.now_ms() + _BARRED_MS
        for tenant_id, name in names.items():
            if tenant_id in allowed:
                self._open.add(tenant_id)
                self.barred.pop(tenant_id, None)
            else:
                self._open.discard(tenant_id)
                self.barred[tenant_id] = name
        return allowed

    def _read_or_none(self, names: dict[str, str]) -> Steps[set[str]]:
        """After an error, no job starts. The next claim reads first, and reports an error that lasts."""
        try:
            return (yield from self._read(names))
        except ZkvError:
            self._open.difference_update(names)
            return set()


def _id_of(record: Record) -> str:
    return tasks.tenant_in(record.id)
