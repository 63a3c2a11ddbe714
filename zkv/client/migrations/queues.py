"""Compares the stored jobs and schedules of an app with its tasks."""

from collections import defaultdict
from collections.abc import Mapping
from typing import Protocol

from zkv.client.migrations.report import MigrationFinding, MigrationReport, add_tenant, count_in
from zkv.client.tasks.signature import TaskSignature, WouldDrop
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.inventory import drop_schedule, stored_queues, stored_schedules, task_names, visit_jobs
from zkv.core.apps.tasks.of_tenants.whole_queue import parts_of
from zkv.core.apps.tasks.options import TaskOptions
from zkv.core.client.steps import Steps
from zkv.core.formats.tasks import TAG_DIGITS, tenant_in, without_tenant
from zkv.errors import InvalidRequest


class DeclaredTask(Protocol):
    """What a migration needs of a `TaskDefinition`."""

    name: str
    options: TaskOptions

    @property
    def signature(self) -> TaskSignature:
        """The parameters and the result. Raises InvalidRequest."""

    def check(self) -> None:
        """Raise InvalidRequest if the task cannot be used."""


class Tasks(Protocol):
    """What a migration needs of the `AppTasks` of the app `name`."""

    name: str

    @property
    def by_name(self) -> Mapping[str, DeclaredTask]:
        """The declared tasks."""


def migrate_queues(
    tasks: Tasks, report: MigrationReport, tenants: Mapping[str, str], *, prune: bool, with_shared: bool
) -> Steps[None]:
    """Report or drop the undeclared schedules. A check also reports the jobs that this code cannot queue or run.

    `tenants` has the names of the covered tenants by their IDs. Without `with_shared`, only their jobs count.
    """
    problems: dict[str, list[MigrationFinding]] = {id: [] for id in tenants}
    if with_shared:
        problems[""] = report.problems
    if report.is_check:
        report.problems += _unusable_tasks(tasks)
    for queue in (yield from stored_queues(tasks.name)):
        rows = TaskRows(tasks.name, queue)
        if with_shared:
            yield from _schedules(rows, tasks, report, prune=prune)
        if report.is_check:
            yield from _check_jobs((yield from parts_of(rows)), tasks, problems)
    for id, name in tenants.items():
        add_tenant(report, name, MigrationReport(report.is_check, problems=problems[id]))


def _unusable_tasks(tasks: Tasks) -> list[MigrationFinding]:
    """A declaration raises none of these errors, because a program can work without ever using that task."""
    found = []
    for task in tasks.by_name.values():
        try:
            task.check()
        except InvalidRequest as error:
            detail = f"{error.what}; {error.advice}"
            found.append(MigrationFinding("task", task.name, "the task cannot be used", detail=detail))
    return found


def _schedules(rows: TaskRows, tasks: Tasks, report: MigrationReport, *, prune: bool) -> Steps[None]:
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


def _check_jobs(parts: list[TaskRows], tasks: Tasks, problems: Mapping[str, list[MigrationFinding]]) -> Steps[None]:
    """Add to the `problems` of each tenant's ID, or of "". A task that has changed its mode is another task."""
    rows = parts[0]
    by_tag = {task.options.tag: task for task in tasks.by_name.values()}
    is_served = any(task.options.queue == rows.queue for task in by_tag.values())
    gone: dict[str, list[MigrationFinding]] = defaultdict(list)

    def check(stored_id: str, data: bytes) -> None:
        tag, job_id, owner = stored_id[-TAG_DIGITS:], without_tenant(stored_id), tenant_in(stored_id)
        if owner not in problems:  # such as a dropped tenant, whose jobs never run
            return
        if (task := by_tag.get(tag)) is None:
            count_in(gone[owner], MigrationFinding("jobs", tag, "the code has no such task"), [job_id])
            return
        if not is_served:
            what, advice = f"no task has the queue {rows.queue}", f"run a worker with --queue {rows.queue}"
            count_in(problems[owner], MigrationFinding("jobs", task.name, what, detail=advice), [job_id])
        try:
            task.signature.with_defaults(task.signature.decode(data))
        except InvalidRequest as error:
            detail = f"{error.what}; {error.advice}" if isinstance(error, WouldDrop) else error.what
            finding = MigrationFinding("jobs", task.name, "the arguments no longer fit", detail=detail)
            count_in(problems[owner], finding, [job_id])

    names: dict[str, str] = {}
    for part in parts:
        yield from visit_jobs(part, check)
        if any(finding.subject not in names for findings in gone.values() for finding in findings):
            names |= yield from task_names(part)
    for owner, findings in gone.items():
        for finding in findings:
            finding.subject = names.get(finding.subject, "unknown task")
        problems[owner].extend(findings)
