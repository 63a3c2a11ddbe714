"""Makes the sources of one worker."""

from collections.abc import Sequence

from msgspec.structs import replace

from zkv.core.apps.queues.settings import Surroundings, lease_ms
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.changed_limits import limits_digest
from zkv.core.apps.tasks.cluster_time import ClusterTime
from zkv.core.apps.tasks.held import WorkerLease
from zkv.core.apps.tasks.of_tenants.claims import ClaimingRows, PartitionLease
from zkv.core.apps.tasks.of_tenants.source import PartitionSource
from zkv.core.apps.tasks.of_tenants.turns import PartitionTurns
from zkv.core.apps.tasks.options import LEASE_S, TaskOptions
from zkv.core.apps.tasks.queue_source import TaskSource
from zkv.core.client.durations import Duration
from zkv.core.formats import apps, tasks
from zkv.errors import InvalidRequest


def task_sources(
    app: str,
    known: Sequence[TaskOptions],
    queues: Sequence[str],
    around: Surroundings,
    *,
    host: str,
    pid: int,
    slots: int,
    lease_s: Duration = LEASE_S,
) -> list[TaskSource]:
    """Return the sources of one worker. It runs each known task in each queue, because a deployment can move a task.

    If a task is `per_tenant`, the sources of the partitions follow that of each queue. `host`, `pid` and `slots` are
    for operators.
    """
    by_tag: dict[str, TaskOptions] = {}
    for options in known:
        if (other := by_tag.setdefault(options.tag, options)) is not options:
            what = f"the names of the tasks {other.name} and {options.name} have the same hash"
            raise InvalidRequest(what, advice="rename one of them")
    name, sources = around.token_bytes(8).hex(), list[TaskSource]()
    of_tenants = [options for options in known if options.per_tenant]
    for queue in dict.fromkeys(queues):
        rows = TaskRows(app, queue)
        schedules = [one.schedule.digest for one in known if one.schedule is not None and one.queue == queue]
        worker = tasks.Worker(
            host,
            pid,
            slots,
            around.wall_ms(),
            schedules,
            tasks.packed_tags(list(by_tag)),
            limits=limits_digest([options for options in known if not options.per_tenant]),
        )
        ttl_ms, time = lease_ms(lease_s), ClusterTime(around)
        of_queue = [TaskSource(rows, known, around, WorkerLease(rows, around, name, worker, ttl_ms), time)]
        if of_tenants:
            worker = replace(worker, schedules=[], tags=None, limits=limits_digest(of_tenants))
            for partition in apps.partitions(app):
                part = ClaimingRows(app, queue, partition)
                lease = PartitionLease(part, around, name, worker, ttl_ms)
                of_queue.append(PartitionSource(part, of_tenants, around, lease, time))
            PartitionTurns(rows, of_queue, around)
        sources += of_queue
    return sources
