"""The workers, running jobs and schedules of a queue of tasks, as the console and `zkv queues` list them.

Times are in seconds since 1970.
"""

from collections import Counter
from operator import attrgetter
from typing import Any, Final, NamedTuple

from zkv import limits
from zkv.core.apps.queues.rows import Record
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.listing import present_tenants, tenants_of
from zkv.core.apps.tasks.of_tenants.whole_queue import parts_of
from zkv.core.apps.tasks.overview import Overview, read_overview
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Steps
from zkv.core.formats.tasks import tenant_in

_PARTITION_ROWS: Final = 200


class Activity(NamedTuple):
    """The rows of three lists. The job that has run longest is the first. `is_cut`: a list is incomplete."""

    workers: list[dict[str, Any]]
    running: list[dict[str, Any]]
    schedules: list[dict[str, Any]]
    is_cut: bool


def read_activity(rows: TaskRows) -> Steps[Activity]:
    """Read one page of each list. Raises CodecError or InvalidRequest if another program has written a row."""
    found = yield from read_overview(rows, limits.SCAN_PAGE_ROWS_MAX)
    of_tenants = yield from concurrently([_running_in(part, found) for part in (yield from parts_of(rows))[1:]])
    records = [*found.running, *[record for part, _ in of_tenants for record in part]]
    held = Counter(record.worker for record in records)
    places = {name: f"{worker.host}:{worker.pid}" for name, worker in found.workers.items()}
    workers = [
        {"worker": places[name], "slots": worker.slots, "running": held[name], "started_at": worker.started_ms / 1_000}
        for name, worker in sorted(found.workers.items(), key=lambda pair: places[pair[0]])
    ]
    running = [
        {
            "task": record.task,
            "id": record.reference,
            "attempt": record.attempts,
            "worker": places[record.worker],
            "started_at": record.time_ms / 1_000,
        }
        for record in sorted(records, key=attrgetter("time_ms"))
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
    return Activity(workers, running, schedules, found.is_cut or any(is_cut for _, is_cut in of_tenants))


def _running_in(part: TaskRows, found: Overview) -> Steps[tuple[list[Record], bool]]:
    """The jobs that these workers hold in a partition, and whether there can be more."""
    held = yield from part.front(part.held, _PARTITION_ROWS)
    records = [record for record in map(part.record, held.rows) if record.worker in found.workers]
    present = yield from present_tenants(part, tenants_of(records))
    return [record for record in records if tenant_in(record.id) in present], held.position is not None
