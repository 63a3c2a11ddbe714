"""Pauses and resumes a queue of tasks. Running jobs finish, and producers and schedules still add jobs."""

from zkv.core.client import operations as ops
from zkv.core.client.queues.task_rows import TaskRows
from zkv.core.client.steps import Steps
from zkv.core.formats import queues
from zkv.core.shard.commands import Delete, Put


def pause(rows: TaskRows) -> Steps[None]:
    """Keep all workers from claiming jobs."""
    yield rows.batch(Put(rows.pause_key, queues.PAUSED))


def resume(rows: TaskRows) -> Steps[None]:
    """Let workers claim jobs again."""
    yield rows.batch(Delete(rows.pause_key))


def is_paused(rows: TaskRows) -> Steps[bool]:
    """Read whether the queue is paused."""
    return (yield ops.get(rows.pause_key, table=rows.table)) is not None
