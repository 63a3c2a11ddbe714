"""The tenants of an app as operators see them: their sizes, their load, their collections and their jobs.

It reads names and stored counts in batches, and no document. The numbers are not from one moment.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final, NamedTuple

from zkv import limits
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.inventory import stored_queues
from zkv.core.apps.tasks.listing import STATES, find_records
from zkv.core.apps.tasks.tenant_jobs import waiting_jobs
from zkv.core.apps.tenants import directory
from zkv.core.apps.tenants.tenant import KnownTenants, Tenant
from zkv.core.apps.tenants.use import Use, read_use
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.formats import apps, tenants, upkeep
from zkv.core.shardmap.partitioner import after_prefix
from zkv.documents.store.catalogue.reads import listed_names, read_row
from zkv.documents.store.layout import requests
from zkv.documents.store.layout.collection import Collection, Namespace
from zkv.documents.store.layout.keys import COUNT, name_key
from zkv.documents.store.layout.requests import Steps
from zkv.errors import NoSuchTable

JOBS_COUNTED_MAX: Final = 1_000  # of one tenant
SIZE_MIN: Final = 1024 * 1024  # a smaller tenant has too few sampled rows for an estimate
_PARTITIONS_AT_A_TIME: Final = 8  # so that one round of replies does not occupy an event loop for long


class Summary(NamedTuple):
    """One tenant. `jobs` has the unfinished ones and the dead letters, up to JOBS_COUNTED_MAX.

    The estimates cover collections, indexes and cached results. `estimated_bytes` is None below SIZE_MIN.
    """

    name: str
    collections: int
    documents: int
    estimated_bytes: int | None
    estimated_rows_per_s: int
    jobs: int
    holds_jobs: bool
    created_at: float


class Overview(NamedTuple):
    """All tenants of an app, by name. Unless `has_all_estimates`, a shard has not reported its sizes and rates."""

    tenants: list[Summary]
    has_all_estimates: bool

    def in_order(self, order: str) -> list[Summary]:
        """Return the tenants in one of the ORDERS."""
        return sorted(self.tenants, key=ORDERS[order])


class JobCount(NamedTuple):
    """The number of a tenant's jobs with this queue, task and state."""

    queue: str
    task: str
    state: str
    jobs: int


class Details(NamedTuple):
    """One tenant, with the number of documents in each of its `collections`."""

    summary: Summary
    collections: dict[str, int]
    jobs: list[JobCount]
    has_all_estimates: bool


def _largest_first(one: Summary) -> tuple[int, int]:
    return -(one.estimated_bytes or 0), -one.documents


ORDERS: Final[Mapping[str, Callable[[Summary], Any]]] = {
    "size": _largest_first,
    "load": lambda one: (-one.estimated_rows_per_s, _largest_first(one)),
    "jobs": lambda one: (-one.jobs, _largest_first(one)),
    "name": lambda one: one.name,
}


def read_overview(app: str) -> Steps[Overview]:
    """Read all tenants of an app. It asks for the load first, because its own reads add to that."""
    if (yield from read_row(upkeep.app_key(app))) is None:
        return Overview([], True)
    partitions = apps.partitions(app)
    use = yield from read_use(app, apps.app_prefix(partitions[0]), after_prefix(apps.app_prefix(partitions[-1])))
    found: list[Summary] = []
    for first in range(0, len(partitions), _PARTITIONS_AT_A_TIME):
        some = partitions[first : first + _PARTITIONS_AT_A_TIME]
        for summaries in (yield from concurrently([_summaries_in(partition, use) for partition in some])):
            found += summaries
    return Overview(sorted(found, key=ORDERS["name"]), use.is_complete)


def read_details(tenant: Tenant) -> Steps[Details]:
    """Read one tenant. Raises NoSuchTenant."""
    try:
        record, _, prefix = yield from tenant.read(KnownTenants())
    except NoSuchTable:
        raise tenant.missing() from None
    use = yield from read_use(tenant.app, prefix, after_prefix(prefix))
    collections = yield from listed_names(name_key(tenant.database, ""))
    counts = (yield from _document_counts(collections)).get(record.id, {})
    jobs = yield from _job_counts(tenant)
    summary = _summary(tenant.name, record, counts, sum(one.jobs for one in jobs), use)
    return Details(summary, counts, jobs, use.is_complete)


def namespaces_at(keys: Sequence[bytes]) -> Steps[dict[bytes, Namespace]]:
    """Return the names of the collections, by their ids, of the tenants that have these keys."""
    prefixes = sorted({tenants.data_prefix_of(key) for key in keys})
    owners = yield from concurrently([directory.tenant_at(prefix) for prefix in prefixes])
    lists = yield from concurrently([listed_names(name_key(one.database, "")) for one in owners if one is not None])
    return {collection.id: collection.namespace for some in lists for collection in some}


def _summaries_in(partition: str, use: Use) -> Steps[list[Summary]]:
    listed = yield from directory.listed_in(partition)
    if not listed:
        return []
    counts = yield from _document_counts((yield from listed_names(tenants.catalogue_prefix(partition) + b"n")))
    jobs = yield from waiting_jobs(partition, JOBS_COUNTED_MAX)
    return [_summary(name, row, counts.get(row.id, {}), jobs.get(row.id, 0), use) for name, row, _ in listed]


def _summary(name: str, record: tenants.Record, counts: Mapping[str, int], jobs: int, use: Use) -> Summary:
    size = use.sizes[record.id]
    estimates = (size if size >= SIZE_MIN else None, use.rates[record.id])
    created_at = record.created_ms / 1_000
    return Summary(name, len(counts), sum(counts.values()), *estimates, jobs, record.holds_jobs, created_at)


def _document_counts(collections: Sequence[Collection]) -> Steps[dict[str, dict[str, int]]]:
    """Return the numbers of documents by tenant ID and collection. A root counts those since its bucket has it."""
    keys = [[prefix + COUNT for prefix in dict.fromkeys([*one.prefixes, *one.roots])] for one in collections]
    rows = yield from requests.read_many_rows([key for some in keys for key in some], limits.BATCH_OPERATIONS_MAX)
    counts: dict[str, dict[str, int]] = {}
    for collection, own in zip(collections, keys, strict=True):
        count = sum([int(row.value) for row in map(rows.get, own) if row is not None])
        counts.setdefault(tenants.id_in(collection.id), {})[collection.namespace.collection] = count
    return counts


def _job_counts(tenant: Tenant) -> Steps[list[JobCount]]:
    """Count the first JOBS_COUNTED_MAX jobs of a tenant that was read."""
    counts = Counter[tuple[str, str, str]]()
    for queue in (yield from stored_queues(tenant.partition)):
        rows, cursor = TaskRows(tenant.app, queue, tenant.partition), None
        while left := JOBS_COUNTED_MAX - counts.total():
            found, cursor = yield from find_records(rows, None, STATES, cursor, left, tenant_id=tenant.id)
            counts.update([(rows.name, one.record.task, one.state) for one in found])
            if cursor is None:
                break
    return [JobCount(*names, count) for names, count in sorted(counts.items())]
