"""The queues, jobs and schedules that an app has stored, whatever tasks its code has."""

from collections.abc import Callable
from typing import Final

from zkv.core.apps.queues.rows import name_of
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.listing import STATES, find_records
from zkv.core.client import operations as ops
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import apps, tasks
from zkv.core.formats.queues import DELIMITER
from zkv.core.shardmap.partitioner import after_prefix

_PAGE_ROWS: Final = 200


def stored_queues(app: str) -> Steps[list[str]]:
    """Return the names of the queues of tasks that an app or a partition has. This is one request for each."""
    start = prefix = apps.queues_prefix(app) + tasks.QUEUE_PREFIX.encode()
    queues: list[str] = []
    while True:
        pages = yield from Scan(apps.TABLE, start=start, end=after_prefix(prefix), limit=1, headers=True).pages()
        names = [name_of(key) for page in pages for key, _, _ in page.rows]
        if not names:
            return queues
        queues.append(names[0].removeprefix(prefix).decode(errors="replace"))
        start = after_prefix(names[0] + DELIMITER)


def visit_jobs(rows: TaskRows, visit: Callable[[str, bytes], None]) -> Steps[None]:
    """Call `visit(id, data)` for each unfinished job that is no dead letter.

    This scans the bodies. A scan of the records could miss a job whose state changes meanwhile.
    """
    prefix = rows.body_key("")
    scan = Scan(rows.table, prefix=prefix, page_size=_PAGE_ROWS, headers=True)
    while (request := scan.next_request()) is not None:
        scan.add_page(page := (yield from result_of(request)))
        ids = [key.removeprefix(prefix).decode(errors="replace") for key, _, _ in page.rows]
        dead = (yield from result_of(ops.mget(map(rows.dead_key, ids), table=rows.table))) if ids else {}
        for job_id, (key, _, value) in zip(ids, page.rows, strict=True):
            body = value if isinstance(value, bytes) else (yield from result_of(ops.get(key, table=rows.table)))
            if body is not None and dead[rows.dead_key(job_id)] is None:
                visit(job_id, rows.data_in(body))


def task_names(rows: TaskRows) -> Steps[dict[str, str]]:
    """Return the labels of the tasks of unfinished jobs, by their tags. That of a moving record can be missing."""
    names, cursor = {}, None
    while True:
        found, cursor = yield from find_records(
            rows, None, [one for one in STATES if one != "dead"], cursor, _PAGE_ROWS
        )
        for one in found:
            names[one.record.id[-tasks.TAG_DIGITS :]] = rows.label_of(one.record.task)
        if cursor is None:
            return names


def stored_schedules(rows: TaskRows) -> Steps[list[tasks.Schedule]]:
    """Return the schedules that workers have stored in this queue."""
    return [rows.decode(key, value, tasks.Schedule) for key, _, value in (yield from rows.all_rows(rows.schedules))]


def drop_schedule(rows: TaskRows, task: str, *, has_moved: bool) -> Steps[None]:
    """Delete a schedule. One that `has_moved` to another queue keeps its last tick, so that no tick gets two jobs."""
    tag = tasks.tag_of(task)
    if not has_moved:  # first, because a later run finds only the schedule
        yield ops.delete(tasks.last_tick_key(rows.app, tag), table=rows.table)
        for partition in apps.partitions(rows.app) if task.endswith(tasks.PER_TENANT) else ():
            yield ops.delete(tasks.last_tick_key(partition, tag), table=rows.table)
    yield ops.delete(rows.key(tasks.CRON, tag), table=rows.table)
