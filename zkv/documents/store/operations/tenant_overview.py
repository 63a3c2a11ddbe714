"""The tenants of an app as operators see them: their sizes, their load, their collections and their jobs.

A list reads one row of each tenant, and ranks them by the estimates of the nodes. It then reads the stored counts only
for the blocks of that ranking that it shows, and sorts each block by them. The numbers are not from one moment.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import batched, chain
from operator import attrgetter
from typing import Any, Final, NamedTuple

from zkv import limits
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.inventory import stored_queues
from zkv.core.apps.tasks.listing import STATES, find_records
from zkv.core.apps.tasks.tenant_jobs import waiting_jobs
from zkv.core.apps.tenants import directory
from zkv.core.apps.tenants.directory import Listed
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
BLOCK_TENANTS: Final = 200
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


class Ranking(NamedTuple):
    """All tenants of an app, in one of the ORDERS as far as their `use` and their jobs show it."""

    app: str
    order: str
    tenants: list[Listed]
    use: Use


class Overview(NamedTuple):
    """Some of a `total` of tenants. Unless `has_all_estimates`, a shard has not reported its sizes and rates.

    Unless `is_order_exact`, a tenant below SIZE_MIN can have more documents than one that is listed before it.
    """

    tenants: list[Summary]
    total: int
    has_all_estimates: bool
    is_order_exact: bool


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


def read_ranking(app: str, order: str) -> Steps[Ranking]:
    """Rank all tenants of an app. It asks for the load first, because its own reads add to that."""
    if (yield from read_row(upkeep.app_key(app))) is None:
        return Ranking(app, order, [], Use(Counter(), Counter(), True))
    partitions, jobs = apps.partitions(app), Counter[str]()
    use = yield from read_use(app, apps.app_prefix(partitions[0]), after_prefix(apps.app_prefix(partitions[-1])))
    listed = [one for some in (yield from _in_turns(map(directory.listed_in, partitions))) for one in some]
    if order == "jobs":
        for counts in (yield from _in_turns(waiting_jobs(one, JOBS_COUNTED_MAX) for one in partitions)):
            jobs.update(counts)
    first = use.rates if order == "load" else jobs
    listed.sort(key=attrgetter("name"))
    if order != "name":
        listed.sort(key=lambda one: (-first[one.record.id], -use.sizes[one.record.id]))
    return Ranking(app, order, listed, use)


def read_overview(
    ranking: Ranking, start: int, end: int, matches: Callable[[Listed], object] | None = None
) -> Steps[Overview]:
    """Read the tenants from the place `start` to before `end`, among those that match."""
    app, order, ranked, use = ranking
    found, size = [*filter(matches, ranked)], 1 if order == "name" else BLOCK_TENANTS
    blocks = [found[first : first + size] for first in range(start - start % size, min(end, len(found)), size)]
    wanted = defaultdict[str, list[Listed]](list)
    for one in chain(*blocks):
        wanted[tenants.partition_of(app, one.name)].append(one)
    is_most = 2 * sum(map(len, blocks)) > len(ranked)
    reads = (_summaries_in(partition, some, use, reads_all=is_most) for partition, some in wanted.items())
    by_name = {one.name: one for one in chain(*(yield from _in_turns(reads)))}
    shown: list[Summary] = []
    for block in blocks:
        shown += sorted([by_name[name] for name in sorted([one.name for one in block])], key=ORDERS[order])
    is_exact = order == "name" or len(found) <= size
    return Overview(shown[start % size :][: end - start], len(found), use.is_complete, is_exact)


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


def _in_turns[T](reads: Iterable[Steps[T]]) -> Steps[list[T]]:
    found: list[T] = []
    for some in batched(reads, _PARTITIONS_AT_A_TIME, strict=False):
        found += yield from concurrently(some)
    return found


def _summaries_in(partition: str, listed: Sequence[Listed], use: Use, *, reads_all: bool) -> Steps[list[Summary]]:
    """With `reads_all`, one scan covers all tenants of the partition. Otherwise each of these has its own."""
    prefixes, ids = [tenants.catalogue_prefix(partition) + b"n"], [""]
    if not reads_all:
        prefixes = [name_key(tenants.database_of(apps.app_in(partition), one.name), "") for one in listed]
        ids = [one.record.id for one in listed]
    counts = yield from _document_counts([*chain(*(yield from concurrently([*map(listed_names, prefixes)])))])
    jobs = yield from waiting_jobs(partition, JOBS_COUNTED_MAX, ids)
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
