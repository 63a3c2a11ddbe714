"""Keeps a chosen id in use after its task has moved to another queue (rule 83).

The rows of a job are in its queue. So the first job of a task with such an id marks the queue, and looks for the marks
of the task in the other queues. If there are any, each of these queues gets a row that names them all.
"""

from contextlib import suppress

from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.inventory import stored_queues
from zkv.core.client import operations as ops
from zkv.core.client.steps import Steps, result_of
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import ANY_VERSION, CheckVersion
from zkv.core.shard.commands import Put
from zkv.errors import Conflict


def never_moved(rows: TaskRows, tag: str) -> list[CheckVersion]:
    """The conditions that no other queue has ids of the task."""
    return [CheckVersion(rows.key(tasks.IDS, tag), ANY_VERSION), CheckVersion(rows.key(tasks.MOVED, tag), 0)]


def job_with_id(transaction: TransactionBuffer, rows: TaskRows, job_id: str) -> Steps[str | None]:
    """Return the ID of the job that has this id in any queue, or None. The commit requires that this stays so."""
    tag = job_id[-tasks.TAG_DIGITS :]
    mark, moved = rows.key(tasks.IDS, tag), rows.key(tasks.MOVED, tag)
    found = yield from transaction.mget(rows.table, [mark, moved, *_uses(rows, job_id, [rows.queue])], check=True)
    queues = _queues_in(rows, found[moved]) if found[mark] is not None else (yield from _mark(transaction, rows, tag))
    uses = _uses(rows, job_id, queues)
    found = yield from transaction.mget(rows.table, uses, check=True)
    return next((uses[key] for key in uses if found[key] is not None), None)


def current_id(rows: TaskRows, job_id: str) -> Steps[str]:
    """Return the ID of the job that has this id in any queue, or else `job_id`."""
    moved = yield from result_of(ops.get(rows.key(tasks.MOVED, job_id[-tasks.TAG_DIGITS :]), table=rows.table))
    if moved is None:
        return job_id
    uses = _uses(rows, job_id, _queues_in(rows, moved))
    found = yield from result_of(ops.mget(uses, table=rows.table))
    return next((uses[key] for key in uses if found[key] is not None), job_id)


def mark_queue(rows: TaskRows, tag: str) -> Steps[None]:
    """Let the task's other queues find the ids that a restore copies into this one."""
    while (yield ops.get(rows.key(tasks.IDS, tag), table=rows.table)) is None:
        transaction = TransactionBuffer()
        yield from _mark(transaction, rows, tag)
        with suppress(Conflict):
            yield from transaction.run_commit()


def _mark(transaction: TransactionBuffer, rows: TaskRows, tag: str) -> Steps[list[str]]:
    """Mark the queue, and return all that have the task's mark."""
    stored = yield from stored_queues(rows.partition or rows.app)
    marks = {_rows_of(rows, queue).key(tasks.IDS, tag): queue for queue in stored if queue != rows.queue}
    found = yield from transaction.mget(rows.table, marks, check=True)
    queues = [rows.queue, *(queue for key, queue in marks.items() if found[key] is not None)]
    transaction.write(rows.table, Put(rows.key(tasks.IDS, tag), b""))
    for queue in queues if queues[1:] else ():
        transaction.write(rows.table, Put(_rows_of(rows, queue).key(tasks.MOVED, tag), "/".join(queues).encode()))
    return queues


def _queues_in(rows: TaskRows, moved: bytes | None) -> list[str]:
    return [rows.queue, *(moved.decode().split("/") if moved else ())]


def _uses(rows: TaskRows, job_id: str, queues: list[str]) -> dict[bytes, str]:
    """Return the keys that keep an id in use, each with the ID that its job has in that queue."""
    tenant, own = job_id[: -tasks.SUBQUEUE_DIGITS], job_id[-tasks.SUBQUEUE_DIGITS :]
    uses: dict[bytes, str] = {}
    for queue in queues:
        there = _rows_of(rows, queue)
        one = job_id if queue == rows.queue else tenant + tasks.job_id(own, queue, own[-tasks.TAG_DIGITS :])
        uses |= {there.body_key(one): one, there.key(tasks.VALUE, one): one}
    return uses


def _rows_of(rows: TaskRows, queue: str) -> TaskRows:
    return rows if queue == rows.queue else TaskRows(rows.app, queue, rows.partition)
