"""Pauses and resumes a queue of tasks. Running jobs finish, and producers and schedules still add jobs."""

from zkv.core.client import operations as ops
from zkv.core.client.queues.rows import unchanged
from zkv.core.client.queues.task_rows import TaskRows
from zkv.core.client.steps import Steps
from zkv.core.formats import queues, tasks
from zkv.core.shard.commands import Delete, Put
from zkv.errors import NotPossible


def pause(rows: TaskRows) -> Steps[None]:
    """Keep all workers from claiming jobs. Raises NotPossible while a worker runs whose claims ignore a pause."""
    while True:
        leases = yield from rows.all_rows(rows.workers)
        for key, _, value in leases:
            worker = rows.decode(key, value, tasks.Worker)
            if not worker.obeys_pause:
                what = f"queue {rows.name} was not paused: its worker {worker.host}:{worker.pid} runs an older zkv"
                raise NotPossible(what, advice="upgrade or stop that worker")
        if (yield rows.batch(unchanged(rows.workers, leases), Put(rows.pause_key, queues.PAUSED))) is not None:
            return


def resume(rows: TaskRows) -> Steps[None]:
    """Let workers claim jobs again."""
    yield rows.batch(Delete(rows.pause_key))


def is_paused(rows: TaskRows) -> Steps[bool]:
    """Read whether the queue is paused."""
    return (yield ops.get(rows.pause_key, table=rows.table)) is not None
