"""A claim requires that the row of the job's tenant has the job's ID, and does not hold jobs (rule 103).

A worker passes over the jobs of any other ID, and never deletes them, because a restore writes the jobs first.
"""

from collections.abc import Callable, Mapping, Sequence
from math import inf
from typing import Final

from zkv.core.apps.queues.rows import Span
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.held import HeldTasks, TaskJob, WorkerLease
from zkv.core.apps.tasks.listing import present_tenants, tenants_of
from zkv.core.apps.tasks.options import TaskOptions
from zkv.core.client.request import CommitRequest, Request
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.reads import read_rows
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange, CheckVersion, PutWithTtl
from zkv.core.shard.commands import Put
from zkv.errors import Timeout, ZkvError

_CHECKS_MAX: Final = 1_000  # for each partition
_BARRED_MS: Final = 600_000  # then the worker forgets the IDs whose jobs may be gone


class PartitionLease(WorkerLease):
    """The row of a worker in a partition's queue. A claim writes it, and it is renewed only while `holds_jobs`."""

    holds_jobs: Callable[[], bool]
    _is_written = False

    def for_claim(self) -> list[PutWithTtl]:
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


class ClaimingRows(TaskRows):
    """A claim is a transaction, because a split can separate the tenant rows from the queue."""

    def _claim_request(self, operations: Sequence[AtomicOperation]) -> Request[Sequence[object] | None]:
        batch = self.batch(*operations)
        return CommitRequest(tuple((self.table, one) for one in operations), batch.convert, batch.size)

    def claim(
        self, operations: Sequence[AtomicOperation], job_ids: Sequence[str]
    ) -> Steps[tuple[Sequence[object] | None, dict[str, bytes | None]]]:
        """A shard that has only prepared its part reports no versions. Those of the held records are then read."""
        results, bodies = yield from super().claim(operations, job_ids)
        if results is None:
            return None, {}
        puts = {place: one for place, one in enumerate(operations) if type(one) is Put and not results[place]}
        held = {place: put for place, put in puts.items() if put.key.startswith(self.held.start)}
        try:
            found = yield from read_rows(self.table, [put.key for put in held.values()])
        except ZkvError as error:
            raise error.with_effect("done") from None
        results = list(results)
        for (place, put), row in zip(held.items(), found, strict=True):
            if row.value != put.value:
                raise Timeout("a claim has taken longer than the worker's lease", effect="done")
            results[place] = row.version
        return results, bodies


class TenantClaims(HeldTasks):
    """`barred` has the names of the tenants whose jobs may not start, by their IDs."""

    _lease: PartitionLease

    def __init__(
        self, rows: ClaimingRows, known: Mapping[str, TaskOptions], around: Surroundings, lease: PartitionLease
    ) -> None:
        super().__init__(rows, known, around, lease)
        lease.holds_jobs = lambda: bool(self._jobs)
        self.barred: dict[str, str] = {}
        self._barred_until_ms = -inf
        self._checks: dict[str, CheckVersion] = {}  # by ID: they hold while the jobs of that tenant may start

    def claim(self, waiting: Sequence[ScanRow], further: Sequence[AtomicOperation]) -> Steps[list[TaskJob] | None]:
        names = tenants_of([self._rows.record(row) for row in waiting])
        checks = yield from self._checks_of(names)
        if len(checks) < len(names):
            return None
        sent_ms, writes_lease = self._around.now_ms(), bool(waiting and self._lease.for_claim())
        jobs = yield from super().claim(waiting, [*checks.values(), *further])
        if jobs is None:
            for tenant_id in names:
                self._checks.pop(tenant_id, None)
        elif writes_lease:
            self._lease.written_at(sent_ms)
        return jobs

    def without_barred(self, waiting: Sequence[ScanRow]) -> Steps[list[ScanRow]]:
        """Read the rows of the unknown tenants of a whole block, so that its claims need no read."""
        records = [self._rows.record(row) for row in waiting]
        checks = yield from self._checks_of(tenants_of(records))
        return [row for row, record in zip(waiting, records, strict=True) if tasks.tenant_in(record.id) in checks]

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
        yield from self._checks_of(dict(self.barred))
        return [released.condition]

    def _checks_of(self, names: dict[str, str]) -> Steps[dict[str, CheckVersion]]:
        """Return the checks of those tenants whose jobs may start, and bar the others."""
        checks = {tenant_id: self._checks[tenant_id] for tenant_id in names if tenant_id in self._checks}
        unknown = {tenant_id: name for tenant_id, name in names.items() if tenant_id not in checks}
        if not unknown:
            return checks
        present = yield from present_tenants(self._rows, unknown)
        if not self.barred:
            self._barred_until_ms = self._around.now_ms() + _BARRED_MS
        for tenant_id, name in unknown.items():
            if tenant_id in present and not present[tenant_id].record.holds_jobs:
                self._checks[tenant_id] = checks[tenant_id] = present[tenant_id].check
                self.barred.pop(tenant_id, None)
            else:
                self.barred[tenant_id] = name
        while len(self._checks) > _CHECKS_MAX:
            del self._checks[next(iter(self._checks))]
        return checks
