"""Finds the tasks that have due jobs and no worker, and those with new dead letters. Nothing here writes.

A task is served if a live worker of its queue has it, however long its jobs wait for a slot or a limit. The search
reads one page for each state of a queue, which its partitions share, and at most one for each task and tenant with jobs
in subqueues. So its cost does not follow the waiting jobs.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Final

from zkv.core.apps.queues.rows import Record, Span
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
from zkv.errors import CodecError, InvalidRequest
from zkv.monitoring.apps import all_apps
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.problem_kinds import Kind
from zkv.monitoring.task_problems import TaskProblem

_PAGE_ROWS: Final = 200
_SHARE_ROWS_MIN: Final = 8
_SUBQUEUE_ROWS: Final = 32


def can_have_tasks(state: ClusterState) -> bool:
    """Whether the tasks of this cluster are searched."""
    return state.map.table(apps.TABLE) is not None and state.wall_s is not None and state.serves


def find_task_problems(state: ClusterState, names: Sequence[str] | None = None) -> Steps[list[TaskProblem]]:
    """Search the apps with these names, or all, which needs the right to read their whole table. Raises ZkvError."""
    if not can_have_tasks(state):
        return []
    assert state.wall_s is not None
    found: list[TaskProblem] = []
    for name in (yield from all_apps()) if names is None else names:
        for queue in (yield from stored_queues(name)):
            with suppress(CodecError, InvalidRequest):  # a foreign row must not hide the problems of other queues
                found += yield from problems_of_queue(TaskRows(name, queue), int(state.wall_s * 1_000))
    return found


def problems_of_queue(rows: TaskRows, wall_ms: int) -> Steps[list[TaskProblem]]:
    """Search one queue at this time of the cluster. Raises CodecError or InvalidRequest for a foreign row."""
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
    due = yield from _first_due(rows, wall_ms, most)
    records = [one for one in map(rows.record, due) if not is_served(one.id[-tasks.TAG_DIGITS :])]
    names = yield from _labels(rows, records, also_held=False)
    return names | (yield from _unserved_in_subqueues(rows, is_served))


def _labels(rows: TaskRows, records: list[Record], *, also_held: bool) -> Steps[set[str]]:
    """The tasks of these jobs. Those of dropped tenants do not count, nor unless `also_held` those that are held."""
    if rows.partition:
        present = yield from present_tenants(rows, tenants_of(records))
        counted = {tenant_id for tenant_id, tenant in present.items() if also_held or not tenant.record.holds_jobs}
        records = [one for one in records if tasks.tenant_in(one.id) in counted]
    return {rows.label_of(one.task) for one in records}


def _first_due(rows: TaskRows, wall_ms: int, most: int) -> Steps[list[ScanRow]]:
    """Read the first due records outside the subqueues. A held one is due if its worker has gone."""
    passed = Span(rows.timed.start, rows.timed_key((yield from rows.read_now_ms()) + 1))
    spans = (rows.ready, rows.held, passed)
    ready, held, timed = yield from concurrently([_first_jobs(rows, span, most) for span in spans])
    dates = yield from rows.front(rows.dates_until(wall_ms), most)
    delayed = [row for row in timed if not rows.dated(row[0])]  # the key of a dated job has only an estimate
    dated = yield from _existing(rows, [rows.timed.start + value for _, _, value in dates.rows])
    return [*ready, *held, *delayed, *(yield from _uncancelled(rows, dated))]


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
        names |= yield from _labels(rows, [*map(rows.record, jobs)], also_held=False)
        named.update(map(tasks.tag_of, names))
        last, start = front.rows[-1][0][:length], front.position or end
        if not is_open(last) or any(key.startswith(last) for key, _, _ in jobs):
            start = max(start, after_prefix(last))
    return names


def _first_jobs(rows: TaskRows, span: Span, most: int) -> Steps[list[ScanRow]]:
    """Read the first page that has jobs. The record of a cancelled job can stay until a worker reaches it."""
    found: list[ScanRow] = []
    start: bytes | None = span.start
    while start is not None and not found:
        front = yield from rows.front(Span(start, span.end), most)
        found, start, most = (yield from _uncancelled(rows, front.rows)), front.position, _PAGE_ROWS
    return found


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
    first = [rows.record(row) for row in (yield from rows.front(rows.dead, most)).rows]
    recent = [one for one in first if abs(wall_ms - one.time_ms) < tasks.NEW_LETTER_MS]
    return (yield from _labels(rows, [*recent, *map(rows.record, last)], also_held=True))


def _existing(rows: TaskRows, keys: Sequence[bytes]) -> Steps[list[ScanRow]]:
    """Read those of the rows that exist, without their versions."""
    values = (yield from result_of(ops.mget(keys, table=rows.table))) if keys else {}
    return [(key, 0, value) for key in keys if (value := values[key]) is not None]
