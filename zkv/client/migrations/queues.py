"""Compares the stored jobs and schedules of an app with its tasks."""

from zkv.client.migrations.report import MigrationFinding, MigrationReport, count_in
from zkv.client.tasks.definitions import AppTasks
from zkv.client.tasks.signature import WouldDrop
from zkv.core.client.queues.task_rows import TaskRows
from zkv.core.client.steps import Steps
from zkv.core.client.tasks.inventory import drop_schedule, stored_queues, stored_schedules, task_names, visit_jobs
from zkv.core.client.tasks.of_tenants.whole_queue import parts_of
from zkv.core.formats.tasks import TAG_DIGITS, without_tenant
from zkv.errors import InvalidRequest


def migrate_queues(tasks: AppTasks, report: MigrationReport, *, prune: bool) -> Steps[None]:
    """Report or drop the undeclared schedules. A check also reports the jobs that this code cannot queue or run."""
    if report.is_check:
        report.problems += _unusable_tasks(tasks)
    for queue in (yield from stored_queues(tasks.name)):
        rows = TaskRows(tasks.name, queue)
        yield from _schedules(rows, tasks, report, prune=prune)
        if report.is_check:
            yield from _check_jobs((yield from parts_of(rows)), tasks, report)


def _unusable_tasks(tasks: AppTasks) -> list[MigrationFinding]:
    """A declaration raises none of these errors, because a program can work without ever using that task."""
    found = []
    for task in tasks.by_name.values():
        try:
            task.check()
        except InvalidRequest as error:
            detail = f"{error.what}; {error.advice}"
            found.append(MigrationFinding("task", task.name, "the task cannot be used", detail=detail))
    return found


def _schedules(rows: TaskRows, tasks: AppTasks, report: MigrationReport, *, prune: bool) -> Steps[None]:
    """A changed expression needs no step, because the first new worker replaces it."""
    queues = {
        one.options.label: one.options.queue for one in tasks.by_name.values() if one.options.schedule is not None
    }
    for schedule in (yield from stored_schedules(rows)):
        if queues.get(schedule.task) == rows.queue:
            continue
        if prune and not report.is_check:
            yield from drop_schedule(rows, schedule.task, has_moved=schedule.task in queues)
        what = f'drop the schedule "{schedule.cron}" in queue {rows.queue}'
        (report.steps if prune else report.undeclared).append(MigrationFinding("schedule", schedule.task, what))


def _check_jobs(parts: list[TaskRows], tasks: AppTasks, report: MigrationReport) -> Steps[None]:
    """A task that has changed its mode is another task, so its earlier jobs are reported."""
    rows = parts[0]
    by_tag = {task.options.tag: task for task in tasks.by_name.values()}
    is_served = any(task.options.queue == rows.queue for task in by_tag.values())
    gone: list[MigrationFinding] = []

    def check(stored_id: str, data: bytes) -> None:
        tag, job_id = stored_id[-TAG_DIGITS:], without_tenant(stored_id)
        if (task := by_tag.get(tag)) is None:
            count_in(gone, MigrationFinding("jobs", tag, "the code has no such task"), [job_id])
            return
        if not is_served:
            what, advice = f"no task has the queue {rows.queue}", f"run a worker with --queue {rows.queue}"
            count_in(report.problems, MigrationFinding("jobs", task.name, what, detail=advice), [job_id])
        try:
            task.signature.with_defaults(task.signature.decode(data))
        except InvalidRequest as error:
            detail = f"{error.what}; {error.advice}" if isinstance(error, WouldDrop) else error.what
            finding = MigrationFinding("jobs", task.name, "the arguments no longer fit", detail=detail)
            count_in(report.problems, finding, [job_id])

    names: dict[str, str] = {}
    for part in parts:
        yield from visit_jobs(part, check)
        if any(finding.subject not in names for finding in gone):
            names |= yield from task_names(part)
    for finding in gone:
        finding.subject = names.get(finding.subject, "unknown task")
    report.problems += gone
