"""A queue of an app as operators see it: its own jobs, followed by those of its partitions.

Each function also takes a queue without tenants, and then adds at most one read.
"""

import re
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple
from urllib.parse import unquote

from zkv.core.apps.queues.rows import QueueRows
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tenants.tenant import KnownTenants, Tenant
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Steps
from zkv.core.formats import apps, tasks, tenants
from zkv.errors import InvalidRequest

_CURSOR: Final = re.compile(r"([0-9]{1,2})@(.*)", re.DOTALL)  # the number of a partition, and a cursor in it


class Chosen(NamedTuple):
    """The `parts` of a queue that have the jobs of one tenant, or with an empty `tenant_id` all jobs."""

    parts: Sequence[QueueRows]
    tenant_id: str = ""


def parts_of[R: QueueRows](rows: R) -> Steps[list[R | TaskRows]]:
    """Return the queue, followed by those of its partitions that have a job or a dead letter."""
    if not isinstance(rows, TaskRows) or not (yield from _has_tenants(rows)):
        return [rows]
    parts = [TaskRows(rows.app, rows.queue, partition) for partition in apps.partitions(rows.app)]
    used = yield from concurrently([_has_jobs(part) for part in parts])
    return [rows, *[part for part, is_used in zip(parts, used, strict=True) if is_used]]


def part_of[R: QueueRows](rows: R, tenant: str) -> R | TaskRows:
    """Return the part that has the jobs of a tenant, or with "" the queue itself. Raises InvalidRequest."""
    return _tenants_part(rows, tenant) if tenant else rows


def _tenants_part(rows: QueueRows, tenant: str) -> TaskRows:
    if not isinstance(rows, TaskRows):
        raise InvalidRequest(f"queue {rows.name} is no queue of an app's tasks, so it has no tenants")
    if not tenants.is_name(tenant):
        raise InvalidRequest(f"no tenant can have the name {tenant[:80]!r}")
    return TaskRows(rows.app, rows.queue, tenants.partition_of(rows.app, tenant))


def choose(rows: QueueRows, tenant: str | None) -> Steps[Chosen]:
    """Choose the jobs of one tenant, or with None all. Raises NoSuchTenant."""
    if tenant is None:
        return Chosen((yield from parts_of(rows)))
    return Chosen([_tenants_part(rows, tenant)], (yield from _id_of(rows.app, tenant)))


def locate[R: QueueRows](rows: R, reference: str) -> Steps[tuple[R | TaskRows, str]]:
    """Return the part and the stored ID of the job with this `Record.reference`. Raises NoSuchTenant."""
    job_id, _, tenant = reference.partition("@")
    if not tenant or not isinstance(rows, TaskRows):
        return rows, reference
    part = part_of(rows, unquote(tenant))
    return part, (yield from _id_of(rows.app, unquote(tenant))) + tasks.without_tenant(job_id)


def across[T](
    rows: TaskRows, cursor: str | None, step: Callable[[TaskRows, str | None], Steps[tuple[list[T], str | None]]]
) -> Steps[tuple[list[T], str | None]]:
    """Run a `step` that returns items and a cursor in the part that the `cursor` names, and in later empty ones."""
    partitions = apps.partitions(rows.app)
    if (found := _CURSOR.fullmatch(cursor or "")) is None:
        items, cursor = yield from step(rows, cursor)
        return items, cursor or (yield from first_cursor(rows))
    number, cursor, items = int(found[1]), found[2] or None, []
    while number < len(partitions) and not items:
        part = TaskRows(rows.app, rows.queue, partitions[number])
        if cursor is not None or (yield from _has_jobs(part)):
            items, cursor = yield from step(part, cursor)
        if cursor is not None:
            break
        number += 1
    return items, f"{number}@{cursor or ''}" if number < len(partitions) else None


def first_cursor(rows: TaskRows) -> Steps[str | None]:
    """The cursor of `across` at the first partition, or None if the queue has no tenants."""
    return "0@" if (yield from _has_tenants(rows)) else None


def is_in_partitions(cursor: str | None) -> bool:
    """Whether a cursor of `across` is behind the jobs of the queue itself."""
    return _CURSOR.fullmatch(cursor or "") is not None


def _id_of(app: str, tenant: str) -> Steps[str]:
    return (yield from Tenant(app, tenant).read(KnownTenants())).record.id


def _has_tenants(rows: TaskRows) -> Steps[bool]:
    return not rows.partition and (yield ops.get(rows.tenants_key, table=rows.table)) is not None


def _has_jobs(rows: TaskRows) -> Steps[bool]:
    """Each job has a body. Other rows, such as the clock, stay in a partition long after its last job."""
    pages = yield from Scan(rows.table, prefix=rows.body_key(""), limit=1, headers=True).pages()
    return any(page.rows for page in pages)
