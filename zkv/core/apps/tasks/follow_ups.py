"""The job that waits behind the running one with its id, for tasks with `unique="waiting"` (rule 83).

The producer notes this follow-up in the held record, and replaces the data in the body. That changes the record's
version, so no ending can overlook the follow-up. However the attempt ends, the follow-up takes the place of its job.
"""

from msgspec.structs import replace

from zkv.core.apps.queues.rows import FollowUp, Record
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.dates import NewDates
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import Put


def add_follow_up(
    transaction: TransactionBuffer,
    rows: TaskRows,
    held: Record,
    job: tuple[Record, Put],
    delay_ms: int,
    date_ms: int | None,
) -> bool:
    """Let a new `job`, with its record and body, follow the `held` one. Return False if that has a follow-up.

    The transaction has read the held record.
    """
    if held.follow_up is not None:
        return False
    (record, body), key = job, rows.held_key(held.id)
    follow_up = FollowUp(transaction.version(rows.table, key), record.subqueue, delay_ms, date_ms)
    transaction.begin_operation()
    transaction.write(rows.table, Put(key, replace(held, attempts=0, follow_up=follow_up).encode()))
    transaction.write(rows.table, Put(body.key, held.nonce + body.value[tasks.NONCE_BYTES :]))
    transaction.end_operation()
    return True


def token_of(held: Record, version: int) -> int:
    """The version that a held record had after its claim. It now has `version`."""
    return version if held.follow_up is None else held.follow_up.token


def next_record(held: Record, wall_ms: int) -> Record:
    """The record with which the follow-up of a held job begins to wait at this time of day."""
    assert held.follow_up is not None
    ready_ms = max(wall_ms + held.follow_up.delay_ms, held.follow_up.date_ms or 0)
    return replace(held.restarted(), subqueue=held.follow_up.subqueue).ready_from(ready_ms)


def succession(rows: TaskRows, held: Record, around: Surroundings) -> Steps[list[AtomicOperation]]:
    """Return the operations that queue the follow-up of a job. The caller adds the deletion of the held record."""
    assert held.follow_up is not None
    record, date_ms = next_record(held, around.wall_ms()), held.follow_up.date_ms
    if date_ms is None:
        return [*rows.uncount(held), *(yield from rows.enqueue(record, held.follow_up.delay_ms))]
    return [*rows.uncount(held), *(yield from NewDates(rows, around).enqueue(record, date_ms))]


def succession_in(transaction: TransactionBuffer, rows: TaskRows, held: Record, around: Surroundings) -> None:
    """Add the operations of `succession` to a transaction."""
    assert held.follow_up is not None
    record, date_ms = next_record(held, around.wall_ms()), held.follow_up.date_ms
    for write in rows.uncount(held):
        transaction.write(rows.table, write)
    if date_ms is None:
        rows.enqueue_in(transaction, record, held.follow_up.delay_ms)
    else:
        NewDates(rows, around).enqueue_in(transaction, record, date_ms)
