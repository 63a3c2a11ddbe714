"""Lists the jobs of a queue by task and state. This needs no code of the tasks, and writes nothing.

The sections are read in the order in which a waiting job passes them. So a job that becomes due meanwhile is not
missed, but can appear twice.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Literal, NamedTuple, get_args

import msgspec

from zkv import limits
from zkv.core.apps.queues.rows import QueueRows, Record, Span
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.holds import is_held
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.large_values.reads import get_header
from zkv.core.client.scan import ScanRow, ScanWindow, page_request
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions.reads import read_rows
from zkv.core.formats import tasks, tenants
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shardmap.partitioner import after_prefix
from zkv.errors import InvalidRequest

ListedState = Literal["running", "delayed", "retrying", "queued", "held", "dead"]
STATES: Final[tuple[ListedState, ...]] = get_args(ListedState)
_SCANS_MAX: Final = 10  # for one page
_CURSOR: Final = re.compile(r"([0-9])-((?:[0-9a-f]{2}){0,1024})")  # a section, and a key in it


class JobFilter(NamedTuple):
    """Selects the jobs with the name of a `task` and a `state`. None stands for any.

    In a partition, a `tenant_id` selects the jobs of one tenant.
    """

    task: str | None = None
    state: str | None = None
    tenant_id: str = ""

    def states(self) -> Sequence[ListedState]:
        """Return the selected states. "queued" includes "held". Raises InvalidRequest for an unknown one."""
        if self.state not in (None, *STATES):
            raise InvalidRequest(f"state must be one of {', '.join(STATES)}, not {self.state!r}")
        return [state for state in STATES if self.state in (None, state, "queued" if state == "held" else state)]


class ListedJob(NamedTuple):
    """A job that is unfinished, or a dead letter. A due job is "held" while its tenant or app holds its jobs.

    `due_at` is the time from which a waiting job can run, in seconds since 1970. `error` is that of the last attempt.
    `arguments` has JSON values by the names of the parameters, or is None if they are damaged.
    """

    id: str
    task: str
    queue: str
    state: ListedState
    attempts: int
    due_at: float | None
    error: str
    arguments: dict[str, Any] | None

    @property
    def tenant(self) -> str | None:
        """The name of the job's tenant, or None for the job of a shared task."""
        return None

    @property
    def _stored_id(self) -> str:
        return self.id


class _ListedJobOfTenant(ListedJob):
    """The name is no further field, because programs unpack the tuple."""

    _record: Record

    @property
    def tenant(self) -> str:
        return self._record.tenant

    @property
    def _stored_id(self) -> str:
        return self._record.id


class JobPage(NamedTuple):
    """Further `jobs` can follow unless the `cursor` is None, even if this page is empty."""

    jobs: list[ListedJob]
    cursor: str | None


class Found(NamedTuple):
    """The `record` of a job, decoded from its `row`."""

    row: ScanRow
    record: Record
    state: ListedState


class TenantRow(NamedTuple):
    """The `record` of a tenant, and the `check` that holds until that changes."""

    record: tenants.Record
    check: CheckVersion


class _Call(msgspec.Struct):
    args: dict[str, Any] = {}
    id_prefix: str = ""


def list_jobs(rows: TaskRows, chosen: JobFilter, cursor: str | None = None, limit: int = 100) -> Steps[JobPage]:
    """Read one page of up to `limit` jobs. Long arguments are None, so that a page stays small."""
    found, cursor = yield from find_records(
        rows, chosen.task, chosen.states(), cursor, limit, tenant_id=chosen.tenant_id
    )
    jobs = yield from concurrently([_listed(rows, one) for one in found])
    return JobPage([job for job in jobs if job is not None], cursor)


def with_arguments(rows: TaskRows, job: ListedJob) -> Steps[ListedJob | None]:
    """Read the arguments that a page has left out, if any. Returns None if the job has ended meanwhile."""
    if job.arguments is not None:
        return job
    body = yield from result_of(ops.get(rows.body_key(job._stored_id), table=rows.table))
    return None if body is None else _with_call(job, rows.data_in(body))


def find_records(
    rows: QueueRows,
    task: str | None,
    states: Sequence[ListedState],
    cursor: str | None,
    limit: int,
    *,
    rereads: bool = False,
    tenant_id: str = "",
) -> Steps[tuple[list[Found], str | None]]:
    """Return up to `limit` records, and the cursor for further ones. Of a plain queue, this finds only dead letters.

    With `rereads`, the ready jobs are read again at the end. Workers move jobs there from the subqueues when a task
    loses its limits, or becomes known.
    """
    assert limit > 0
    sections = yield from _sections(rows, task, tenant_id)
    if rereads:
        sections.append((_of_tenant(rows.ready, tenant_id), ["queued"]))
    holds_all = "held" in states and isinstance(rows, TaskRows) and (yield from is_held(rows))
    if rows.partition or holds_all:
        sections = [(span, [*some, "held"] if "queued" in some else some) for span, some in sections]
    place, position = decode_cursor(cursor)
    found: list[Found] = []
    tag = _tag_of(rows, task).encode()
    scans, rows_max = 0, min(limit, limits.SCAN_PAGE_ROWS_MAX)
    while place < len(sections) and len(found) < limit and scans < _SCANS_MAX:
        span, possible = sections[place]
        start, after = max(span.start, position), None
        if start < span.end and not set(possible).isdisjoint(states):
            scans += 1
            window = ScanWindow(start, span.end, b"", rows_max, False, None, task_tag=tag)
            page = yield from result_of(page_request(rows.table, window))
            if page.position is not None:  # a further scan is needed only if few rows match
                rows_max = limits.SCAN_PAGE_ROWS_MAX
            jobs = yield from _jobs_in(rows, page.rows, JobFilter(task, None, tenant_id), possible)
            if holds_all:
                jobs = [one._replace(state="held") if one.state == "queued" else one for one in jobs]
            found += [one for one in jobs if one.state in states]
            after = found[limit].row[0] if len(found) > limit else page.position
        place, position = (place + 1, b"") if after is None else (place, after)
    return found[:limit], f"{place}-{position.hex()}" if place < len(sections) else None


def tenants_of(records: Iterable[Record]) -> dict[str, str]:
    """The names of the tenants of these jobs, by their IDs."""
    return {tasks.tenant_in(record.id): record.tenant for record in records}


def present_tenants(rows: QueueRows, names: Mapping[str, str]) -> Steps[dict[str, TenantRow]]:
    """Read the rows of some tenants of a partition, and return those that still have the given IDs."""
    keys, present = [tenants.rows_prefix(rows.partition) + name.encode() for name in names.values()], {}
    for key, (value, version) in zip(keys, (yield from read_rows(rows.table, keys)), strict=True):
        if value is not None and (record := tenants.decode_record(value)).id in names:
            present[record.id] = TenantRow(record, CheckVersion(key, version))
    return present


def holding_tenants(present: Mapping[str, TenantRow]) -> set[str]:
    """The IDs of those tenants that hold their jobs."""
    return {tenant_id for tenant_id, row in present.items() if row.record.holds_jobs}


def _tag_of(rows: QueueRows, task: str | None) -> str:
    return "" if task is None else tasks.tag_of(tasks.label_of(task, per_tenant=bool(rows.partition)))


def _of_tenant(span: Span, tenant_id: str) -> Span:
    start = span.start + tenant_id.encode()
    return Span(start, after_prefix(start))


def _sections(rows: QueueRows, task: str | None, tenant_id: str) -> Steps[list[tuple[Span, Sequence[ListedState]]]]:
    """Return the spans with records, each with the states that its jobs can have."""
    if not isinstance(rows, TaskRows):
        return [(rows.dead, ["dead"])]
    first_later = rows.timed_key((yield from rows.read_now_ms()) + 1)
    subqueues = rows.key(tasks.SUBQUEUES, "" if rows.partition and not tenant_id else tenant_id + _tag_of(rows, task))
    return [
        (_of_tenant(rows.held, tenant_id), ["running", "queued"]),
        (Span(first_later, rows.timed.end), ["delayed", "retrying"]),
        (Span(rows.timed.start, first_later), ["queued"]),
        (_of_tenant(rows.ready, tenant_id), ["queued"]),
        (Span(subqueues, after_prefix(subqueues)), ["queued"]),
        (_of_tenant(rows.dead, tenant_id), ["dead"]),
    ]


def _jobs_in(
    rows: QueueRows, page: Sequence[ScanRow], chosen: JobFilter, possible: Sequence[ListedState]
) -> Steps[list[Found]]:
    """Return the task's jobs among the rows of one section, without cancelled ones and those of dropped tenants."""
    leased = (yield from rows.leased(page)) if "running" in possible else set()
    found = []
    for row in filter(rows.has_job, page):
        record, state = rows.record(row), possible[0]
        if state == "running" and row[0] not in leased:
            state = "queued"
        elif state == "delayed" and record.attempts:
            state = "retrying"
        if chosen.task in (None, record.task) and record.id.startswith(chosen.tenant_id):
            found.append(Found(row, record, state))
    if rows.partition:
        present = yield from present_tenants(rows, tenants_of([one.record for one in found]))
        holding = holding_tenants(present)
        found = [
            one._replace(state="held") if one.state == "queued" and tenant_id in holding else one
            for one in found
            if (tenant_id := tasks.tenant_in(one.record.id)) in present
        ]
    if not found or "dead" in possible:
        return found
    assert isinstance(rows, TaskRows)
    by_key = {rows.cancel_key(one.record.id, one.record.nonce): one for one in found}
    cancelled = yield from result_of(ops.mget(by_key, table=rows.table))
    return [one for key, one in by_key.items() if cancelled[key] is None]


def _listed(rows: TaskRows, found: Found) -> Steps[ListedJob | None]:
    """Add the arguments to a record. Returns None if its job has ended meanwhile."""
    record, state, data = found.record, found.state, found.record.data
    if data is None:
        body = yield from result_of(get_header(rows.body_key(record.id), table=rows.table))
        if body is None or (isinstance(body.value, bytes) and not body.value.startswith(record.nonce)):
            return None
        data = rows.data_in(body.value) if isinstance(body.value, bytes) else None
    due_at = None if state in ("running", "dead") or record.ready_ms is None else record.ready_ms / 1_000
    error = record.note if state == "dead" else record.retry_error
    job = ListedJob(record.id, record.task, rows.queue, state, record.attempts, due_at, error, None)
    if record.tenant:
        job = _of_record(job, record)
    return job if data is None or len(data) > limits.LISTED_ARGUMENTS_BYTES_MAX else _with_call(job, data)


def _with_call(job: ListedJob, data: bytes) -> ListedJob:
    try:
        call = msgspec.json.decode(data or b"{}", type=_Call)
    except ValueError, RecursionError:
        return job
    call.args.pop(tasks.NOTES, None)
    whole = job._replace(arguments=call.args)
    return _of_record(whole, job._record, call.id_prefix) if isinstance(job, _ListedJobOfTenant) else whole


def _of_record(job: ListedJob, record: Record, id_prefix: str = "") -> ListedJob:
    of_tenant = _ListedJobOfTenant(*job._replace(id=id_prefix + tasks.without_tenant(record.id)))
    of_tenant._record = record
    return of_tenant


def decode_cursor(cursor: str | None) -> tuple[int, bytes]:
    """Return the number of a section, and the key in it at which a list continues. Raises InvalidRequest."""
    found = _CURSOR.fullmatch(cursor or "0-")
    if found is None:
        raise InvalidRequest("the cursor is invalid: use one that the last page of jobs has returned")
    return int(found[1]), bytes.fromhex(found[2])
