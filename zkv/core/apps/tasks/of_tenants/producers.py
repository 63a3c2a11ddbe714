"""Queues and finds the jobs of a task in one tenant (rule 103)."""

from collections.abc import Callable
from typing import Any

from zkv.core.apps.tasks.held import TaskJob
from zkv.core.apps.tasks.jobs import Enqueued, Owner, TaskJobs
from zkv.core.apps.tasks.own_transactions import in_own_transaction
from zkv.core.apps.tasks.stored_job import JobStatus
from zkv.core.apps.tenants.tenant import KnownTenants, Tenant
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.errors import ZkvError


class TenantJobs:
    """The calls of `TaskJobs` in one use of a tenant's name. Each raises NoSuchTenant."""

    def __init__(self, jobs: TaskJobs, tenant: Tenant, known: KnownTenants) -> None:
        self._jobs = jobs
        self._tenant = tenant
        self._known = known

    def enqueue(self, data: bytes, *, transaction: TransactionBuffer | None = None, **options: Any) -> Steps[Enqueued]:
        """Add a job in a commit that requires the tenant row. That is one request if the row is cached."""
        try:
            yield from self._jobs.open_to_tenants(self._known)
        except ZkvError as error:
            raise error.with_effect("none") from None
        if transaction is not None:
            return (yield from self._enqueue(data, transaction, options))
        return (yield from in_own_transaction(lambda own: self._enqueue(data, own, options)))

    def _enqueue(self, data: bytes, transaction: TransactionBuffer, options: dict[str, Any]) -> Steps[Enqueued]:
        jobs = yield from self.resolved(transaction)
        return (yield from jobs.enqueue(data, transaction=transaction, **options))

    def resolved(self, transaction: TransactionBuffer | None) -> Steps[TaskJobs]:
        """Read the tenant row, in the transaction if there is one, and return the jobs of its ID."""
        tenant = self._tenant
        if transaction is None:
            found = yield from tenant.read(self._known)
        else:
            found = yield from tenant.within(self._known, transaction)
        return self._jobs.of_tenant(tenant.partition, Owner(tenant.name, found.record.id, found.record.holds_jobs))

    def reading[T](self, transaction: TransactionBuffer | None, read: Callable[[TaskJobs], Steps[T]]) -> Steps[T]:
        """Read jobs, and then the tenant row again: the jobs of a dropped tenant vanish as finished ones do."""
        result = yield from read((yield from self.resolved(transaction)))
        if transaction is None:
            yield from self._tenant.read(self._known)
        return result

    def status(self, id: str) -> Steps[JobStatus]:
        """Read the state of a job."""
        return self.reading(None, lambda jobs: jobs.status(id))

    def cancel(self, id: str, transaction: TransactionBuffer | None = None) -> Steps[bool]:
        """Cancel a job as `StoredJob.cancel` does."""
        return (yield from (yield from self.resolved(transaction)).cancel(id, transaction))

    def acknowledge(self, job: TaskJob, result: bytes | None, transaction: TransactionBuffer) -> Steps[None]:
        """Finish a job at the commit of a transaction, which also requires the tenant row."""
        (yield from self.resolved(transaction)).acknowledge(job, result, transaction)
