"""What operators see of a queue of tasks: its workers, running jobs and schedules. Nothing here writes."""

from math import inf
from typing import NamedTuple

from zkv.core.apps.queues.rows import Record
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.cron import next_tick_ms
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Steps
from zkv.core.formats import tasks


class ScheduleStatus(NamedTuple):
    """A stored `schedule`, its next tick if it has one, and the number of `workers` whose code has it."""

    schedule: tasks.Schedule
    next_ms: int | None
    workers: int


class Overview(NamedTuple):
    """`workers` are listed by their names, which are the same in all their queues. `is_cut`: a list is incomplete.

    The record of a `running` job has its `task`, its `worker`, and the time of its claim in `time_ms`.
    """

    workers: dict[str, tasks.Worker]
    running: list[Record]
    schedules: list[ScheduleStatus]
    is_cut: bool


def read_overview(rows: TaskRows, most: int) -> Steps[Overview]:
    """Read one page of up to `most` rows of each kind. Raises CodecError or InvalidRequest for a foreign row."""
    fronts = yield from concurrently([rows.front(span, most) for span in (rows.workers, rows.held, rows.schedules)])
    leases, held, stored = fronts
    workers = {}
    for key, _, value in leases.rows:
        workers[key.removeprefix(rows.workers.start).decode(errors="replace")] = rows.decode(key, value, tasks.Worker)
    schedules = []
    for key, _, value in stored.rows:
        schedule = rows.decode(key, value, tasks.Schedule)
        next_ms, digest = next_tick_ms(schedule.cron, schedule.timezone, schedule.served_ms), schedule.digest
        count = sum([digest in worker.schedules for worker in workers.values()])
        schedules.append(ScheduleStatus(schedule, None if next_ms == inf else int(next_ms), count))
    running = [record for record in map(rows.record, held.rows) if record.worker in workers]
    return Overview(workers, running, schedules, any(front.position is not None for front in fronts))
