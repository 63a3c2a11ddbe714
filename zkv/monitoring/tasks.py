"""The workers, running jobs and schedules of a queue of tasks, as the console and `zkv queues` list them.

Times are in seconds since 1970.
"""

from collections import Counter
from operator import attrgetter
from typing import Any, NamedTuple

from zkv import limits
from zkv.core.client.queues.task_rows import TaskRows
from zkv.core.client.steps import Steps
from zkv.core.client.tasks.overview import read_overview


class Activity(NamedTuple):
    """The rows of three lists. The job that has run longest is the first. `is_cut`: a list is incomplete."""

    workers: list[dict[str, Any]]
    running: list[dict[str, Any]]
    schedules: list[dict[str, Any]]
    is_cut: bool


def read_activity(rows: TaskRows) -> Steps[Activity]:
    """Read one page of each list. Raises CodecError or InvalidRequest if another program has written a row."""
    found = yield from read_overview(rows, limits.SCAN_PAGE_ROWS_MAX)
    held = Counter(record.worker for record in found.running)
    places = {name: f"{worker.host}:{worker.pid}" for name, worker in found.workers.items()}
    workers = [
        {"worker": places[name], "slots": worker.slots, "running": held[name], "started_at": worker.started_ms / 1_000}
        for name, worker in sorted(found.workers.items(), key=lambda pair: places[pair[0]])
    ]
    running = [
        {
            "task": record.task,
            "id": record.id,
            "attempt": record.attempts,
            "worker": places[record.worker],
            "started_at": record.time_ms / 1_000,
        }
        for record in sorted(found.running, key=attrgetter("time_ms"))
    ]
    schedules = [
        {
            "task": schedule.task,
            "cron": schedule.cron,
            "timezone": schedule.timezone,
            "next_at": None if next_ms is None else next_ms / 1_000,
            "workers": count,
        }
        for schedule, next_ms, count in sorted(found.schedules, key=attrgetter("schedule.task"))
    ]
    return Activity(workers, running, schedules, found.is_cut)
