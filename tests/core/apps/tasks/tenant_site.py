"""Tenants and their jobs in the simulated cluster of the tests of tasks."""

from itertools import count
from typing import Any

from tests.core.apps.tasks.task_site import TaskSite
from zkv.core.apps.tasks.of_tenants.producers import TenantJobs
from zkv.core.apps.tasks.options import TaskOptions
from zkv.core.apps.tenants.tenant import KnownTenants, Tenant
from zkv.core.client import operations as ops
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import apps, tenants


def neighbours(site: TaskSite, number: int, *, of: str = "0") -> list[str]:
    """Create tenants that share the partition of the name `of`."""
    names: list[str] = []
    for name in map(str, count()):
        if tenants.partition_of(site.name, name) == tenants.partition_of(site.name, of):
            names.append(name)
            create(site, name)
        if len(names) == number:
            break
    return names


def create(site: TaskSite, name: str, *, tenant_id: str = "", holds_jobs: bool = False) -> str:
    """Write a tenant row, also in the place of another one, and return its ID."""
    record = tenants.Record(tenant_id or site.rng.randbytes(8).hex(), site.wall_ms(), holds_jobs)
    site.do(result_of(ops.put(tenants.row_key(site.name, name), tenants.encode_record(record), table=apps.TABLE)))
    return record.id


def drop(site: TaskSite, name: str) -> None:
    site.do(result_of(ops.delete(tenants.row_key(site.name, name), table=apps.TABLE)))


def jobs_of(site: TaskSite, name: str, task: TaskOptions) -> TenantJobs:
    return TenantJobs(site.jobs(task), Tenant(site.name, name), KnownTenants())


def enqueue(
    site: TaskSite, name: str, task: TaskOptions, number: int = 1, *, keys: bool = False, **options: Any
) -> list[str]:
    """Queue jobs whose data counts from 0. With `keys`, each has its own key."""

    def steps() -> Steps[list[str]]:
        jobs, transaction, ids = jobs_of(site, name, task), TransactionBuffer(), []
        for value in range(number):
            key = {"key": str(value)} if keys else {}
            ids.append((yield from jobs.enqueue(b"%d" % value, transaction=transaction, **key, **options)).id)
            if value % 200 == 199 or value == number - 1:
                yield from transaction.run_commit()
                transaction = TransactionBuffer()
        return ids

    ids: list[str] = site.do(steps())
    return ids


def queue_rows(site: TaskSite, name: str) -> list[tuple[bytes, bytes]]:
    """The keys and values of all queues in a tenant's partition."""
    prefix = apps.queues_prefix(tenants.partition_of(site.name, name))
    return [(key, value) for page in site.do(Scan(apps.TABLE, prefix=prefix).pages()) for key, _, value in page.rows]


def ran(site: TaskSite) -> list[str]:
    """The tenants of the attempts so far."""
    return [job.record.tenant for _, job in site.runs]
