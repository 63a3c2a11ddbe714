"""Finds the tasks that have due jobs and no worker, and those with new dead letters. Nothing here writes.

A task is served if a live worker of its queue has it, however long its jobs wait for a slot or a limit. The search
reads about one page for each state of a queue, which its partitions share, and at most one for each task and tenant
with jobs in subqueues. So its cost does not follow the waiting jobs. If the pages can lack a problem, it says so.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from zkv.core.apps.queues.rows import Span
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.holds import is_held
from zkv.core.apps.tasks.inventory import stored_queues
from zkv.core.apps.tasks.listing import present_tenants, tenants_of
from zkv.core.apps.tasks.of_tenants.whole_queue import parts_of
from zkv.core.apps.tasks.overview import read_overview
from zkv.core.apps.tasks.pauses import is_paused
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import apps, tasks, tenants
from zkv.core.shardmap.partitioner import after_prefix
from zkv.errors import CodecError, InvalidRequest, Unavailable
from zkv.monitoring.apps import all_apps
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.problem_kinds import Kind
from zkv.monitoring.task_problems import TaskProblem

_PAGE_ROWS: Final = 200
_SHARE_ROWS_MIN: Final = 8
_SUBQUEUE_ROWS: Final = 32
_PAGES_MAX: Final = 16  # of one state, while all their jobs are cancelled or held
UNREAD: Final = ""  # in place of a task: further tasks of the queue can have this problem


class Searched(NamedTuple):
    """The `problems` of tasks. Unless the `error` is empty, there can be further ones."""

    problems: list[TaskProblem]
    error: str = ""


def can_have_tasks(state: ClusterState) -> bool:
    """Whether the tasks of this cluster are searched."""
    return state.map.table(apps.TABLE) is not None and state.serves


def find_task_problems(state: ClusterState, names: Sequence[str] | None = None) -> Steps[Searched]:
    """Search the apps with these names, or all, which needs the right to read their whole table. Raises ZkvError."""
    if not can_have_tasks(state):
        return Searched([])
    if state.wall_s is None:
        raise Unavailable("no process has reported the time")
    return (yield from problems_of_apps((yield from all_apps()) if names is None else names, int(state.wall_s * 1_000)))


def problems_of_apps(names: Sequence[str], wall_ms: int) -> Steps[Searched]:
    """Search these apps at this time of the cluster. Raises ZkvError."""
    found, error = list[TaskProblem](), ""
    for name in names:
        for queue in (yield from stored_queues(name)):
            try:
                problems = yield from problems_of_queue(TaskRows(name, queue), wall_ms)
            except CodecError, InvalidRequest:  # a foreign row must not hide the problems of other queues
                error = f"queue {tasks.QUEUE_PREFIX}{queue} of app {name} has a row that is no job"
                continue
            found += [one for one in problems if one.task != UNREAD]
            if any(one.task == UNREAD for one in problems):
                error = f"only the first jobs in queue {tasks.QUEUE_PREFIX}{queue} of app {name} were read"
    return Searched(found, error)


def problems_of_queue(rows: TaskRows, wall_ms: int) -> Steps[list[TaskProblem]]:
    """Search one queue. A task can be UNREAD. Raises CodecError or InvalidRequest for a foreign row."""
    parts = yield from parts_of(rows)
    searches = [_unserved(parts, wall_ms), *[_with_new_letters(one, wall_ms, _share(one, parts)) for one in parts]]
    unserved, *with_letters = yield from concurrently(searches)
    failed = set[str]().union(*with_letters)
    found = [TaskProblem(Kind.JOBS_UNSERVED, rows.app, rows.name, task) for task in sorted(unserved)]
    return found + [TaskProblem(Kind.DEAD_LETTERS, rows.app, rows.name, task) for task in sorted(failed)]


def _share(part: TaskRows, parts: Sequence[TaskRows]) -> int:
    """The rows of a page in this part."""
    return max(_PAGE_ROWS // (len(parts) - 1), _SHARE_ROWS_MIN) if part.partition else _PAGE_ROWS


def _unserved(parts: Sequence[TaskRows], wall_ms: int) -> Steps[set[str]]:
    """The first part is the app's own queue. It has the workers of all parts, with the tags of both modes."""
    rows = parts[0]
    if (yield from is_paused(rows)) or (yield from is_held(rows)):
        return set()
    leases = yield from rows.all_rows(rows.workers)
    workers = [rows.decode(key, value, tasks.Worker) for key, _, value in leases]

    def is_served(tag: str) -> bool:
        return any(worker.may_have(tag) for worker in workers)

    searches = [_unserved_in(part, wall_ms, _share(part, parts), is_served) for part in parts]
    names = set[str]().union(*(yield from concurrently(searches)))
    if not workers:  # only a worker gives a tick its job
        schedules = (yield from read_overview(rows, _PAGE_ROWS)).schedules
        names |= {one.schedule.task for one in schedules if one.next_ms is not None and one.next_ms <= wall_ms}
    return names


def _unserved_in(rows: TaskRows, wall_ms: int, most: int, is_served: Callable[[str], bool]) -> Steps[set[str]]:
    """A held record is due if its worker has gone. The jobs behind a page of served ones only wait for a worker."""
    passed = Span(rows.timed.start, rows.timed_key((yield from rows.read_now_ms()) + 1))
    spans, names = (rows.ready, rows.held, passed, rows.dates_until(wall_ms)), set[str]()
    pages = yield from concurrently([_first_jobs(rows, span, most) for span in spans])
    for span, (jobs, is_cut) in zip(spans, pages, strict=True):
        due = [row for row in jobs if span != passed or not rows.dated(row[0])]  # such a key has only an estimate
        unserved = _labels(rows, [row for row in due if not is_served(rows.record(row).id[-tasks.TAG_DIGITS :])])
        names |= unserved | {UNREAD} if is_cut and (unserved or not jobs) else unserved
    return names | (yield from _unserved_in_subqueues(rows, is_served))


def _labels(rows: TaskRows, jobs: Sequence[ScanRow]) -> set[str]:
    return {rows.label_of(rows.record(row).task) for row in jobs}


def _counted(rows: TaskRows, jobs: list[ScanRow], *, also_held: bool = False) -> Steps[list[ScanRow]]:
    """Leave out the jobs of dropped tenants, and unless `also_held` those of tenants that hold their jobs."""
    if not rows.partition:
        return jobs
    records = [*map(rows.record, jobs)]
    present = yield from present_tenants(rows, tenants_of(records))
    counted = {tenant_id for tenant_id, tenant in present.items() if also_held or not tenant.record.holds_jobs}
    return [row for row, one in zip(jobs, records, strict=True) if tasks.tenant_in(one.id) in counted]


def _unserved_in_subqueues(rows: TaskRows, is_served: Callable[[str], bool]) -> Steps[set[str]]:
    """Read short pages, and skip the other records of the task in which a page ends. A partition has them by tenant."""
    names, named = set[str](), set[str]()
    length = len(rows.subqueues.start) + tasks.TAG_DIGITS + (tenants.ID_DIGITS if rows.partition else 0)

    def is_open(key: bytes) -> bool:
        tag = key[length - tasks.TAG_DIGITS : length].decode(errors="replace")
        return tag not in named and not is_served(tag)

    start, end = rows.subqueues
    while start < end and (front := (yield from rows.front(Span(start, end), _SUBQUEUE_ROWS))).rows:
        jobs = yield from _uncancelled(rows, [row for row in front.rows if is_open(row[0])])
        names |= _labels(rows, (yield from _counted(rows, jobs)))
        named.update(map(tasks.tag_of, names))
        last, start = front.rows[-1][0][:length], front.position or end
        if not is_open(last) or any(key.startswith(last) for key, _, _ in jobs):
            start = max(start, after_prefix(last))
    return names


def _first_jobs(rows: TaskRows, span: Span, most: int) -> Steps[tuple[list[ScanRow], bool]]:
    """Return the first page with jobs that count, and whether rows follow. Cancelled and held jobs hide no others."""
    start = span.start
    for size in most, *[_PAGE_ROWS] * _PAGES_MAX:
        page, position, _ = yield from rows.front(Span(start, span.end), size)
        if span.start == rows.dates.start:
            page = yield from _existing(rows, [rows.timed.start + value for _, _, value in page])
        jobs = yield from _uncancelled(rows, page)
        if (found := (yield from _counted(rows, jobs))) or position is None:
            return found, position is not None
        start = position
        if jobs and span == rows.ready:  # it has the jobs of each tenant together
            start = max(start, rows.ready_of(tasks.tenant_in(rows.record(jobs[-1]).id)).end)
    return [], True


def _uncancelled(rows: TaskRows, page: Sequence[ScanRow]) -> Steps[list[ScanRow]]:
    by_cancel_key = {}
    for row in filter(rows.has_job, page):
        record = rows.record(row)
        by_cancel_key[rows.cancel_key(record.id, record.nonce)] = row
    cancelled = {key for key, _, _ in (yield from _existing(rows, list(by_cancel_key)))}
    return [row for key, row in by_cancel_key.items() if key not in cancelled]


def _with_new_letters(rows: TaskRows, wall_ms: int, most: int) -> Steps[set[str]]:
    """Read each task's last letter. Also read the first letters, since that one can be gone or have no hint."""
    prefix = rows.key(tasks.LAST_DEAD, "")
    hints = yield from rows.front(Span(prefix, after_prefix(prefix)), _PAGE_ROWS)
    last = yield from _existing(rows, [rows.dead.start + value for _, _, value in hints.rows])
    last = yield from _counted(rows, last, also_held=True)
    first = yield from rows.front(rows.dead, most if len(last) == len(hints.rows) else _PAGE_ROWS)
    recent = [row for row in first.rows if abs(wall_ms - rows.record(row).time_ms) < tasks.NEW_LETTER_MS]
    names = _labels(rows, [*last, *(yield from _counted(rows, recent, also_held=True))])
    unnamed = {key for key, _, _ in hints.rows} - {rows.key(tasks.LAST_DEAD, tasks.tag_of(one)) for one in names}
    return names | {UNREAD} if hints.position is not None or (unnamed and first.position is not None) else names


def _existing(rows: TaskRows, keys: Sequence[bytes]) -> Steps[list[ScanRow]]:
    """Read those of the rows that exist, without their versions."""
    values = (yield from result_of(ops.mget(keys, table=rows.table))) if keys else {}
    return [(key, 0, value) for key in keys if (value := values[key]) is not None]
