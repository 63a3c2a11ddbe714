"""Pauses and resumes a queue of tasks. Running jobs finish, and producers and schedules still add jobs.

A claim can require only a row of its own key group. So each partition has a copy of the pause once the app's own queue
has its row `when/tenants`. One commit changes all copies, and stores their state in that row.
"""

from contextlib import suppress

import msgspec

from zkv.core.apps.queues.rows import QueueRows
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks import holds
from zkv.core.apps.tasks.inventory import stored_queues
from zkv.core.client import operations as ops
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import apps, queues, tasks
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import Delete, Put
from zkv.errors import Conflict


def pause(rows: TaskRows) -> Steps[None]:
    """Keep all workers from claiming jobs."""
    return _change(rows, is_paused=True)


def resume(rows: TaskRows) -> Steps[None]:
    """Let workers claim jobs again. This also ends the app's hold of the queue."""
    while (yield from holds.is_held(rows)):
        with suppress(Conflict):
            yield from _release(rows)
    yield from _change(rows, is_paused=False)


def _release(rows: TaskRows) -> Steps[None]:
    """The hold ends with the last stored queue, so that it surprises nobody who adds a queue later."""
    transaction, key = TransactionBuffer(), tasks.hold_key(rows.app)
    if (value := (yield from transaction.get(rows.table, key, check=True))) is not None:
        resumed = [*rows.decode(key, value, tasks.Hold).resumed, rows.queue]
        is_last = set((yield from stored_queues(rows.app))) <= set(resumed)
        transaction.write(rows.table, Delete(key) if is_last else Put(key, msgspec.msgpack.encode(tasks.Hold(resumed))))
        yield from transaction.run_commit()


def obey_hold(rows: TaskRows) -> Steps[None]:
    """Pause a queue of an app that holds its jobs. A worker calls this before its first claim."""
    key = tasks.hold_key(rows.app)
    while (yield from holds.is_held(rows)):
        transaction = TransactionBuffer()
        found = yield from transaction.mget(rows.table, [key, rows.pause_key, rows.tenants_key], check=True)
        if found[rows.pause_key] is not None or not holds.covers(rows, found[key]):
            return
        transaction.write(rows.table, _write(rows, is_paused=True))
        if found[rows.tenants_key] is not None:
            transaction.write(rows.table, Put(rows.tenants_key, queues.PAUSED))
            _write_copies(transaction, rows, is_paused=True)
        with suppress(Conflict):
            return (yield from transaction.run_commit())


def is_paused(rows: QueueRows) -> Steps[bool]:
    """Read whether the queue is paused."""
    return (yield ops.get(rows.pause_key, table=rows.table)) is not None


def open_to_tenants(rows: TaskRows) -> Steps[None]:
    """Record that the partitions can have this queue of an app, and give them its pause.

    Producers and workers call this before they use a partition. Workers repeat it, because a restore of the app can
    delete the record while they run.
    """
    while True:
        transaction = TransactionBuffer()
        found = yield from transaction.mget(rows.table, [rows.tenants_key, rows.pause_key], check=True)
        state = b"" if found[rows.pause_key] is None else queues.PAUSED
        if found[rows.tenants_key] == state:
            return
        if state or found[rows.tenants_key]:
            _write_copies(transaction, rows, is_paused=bool(state))
        transaction.write(rows.table, Put(rows.tenants_key, state))
        with suppress(Conflict):
            return (yield from transaction.run_commit())


def _change(rows: TaskRows, *, is_paused: bool) -> Steps[None]:
    write = _write(rows, is_paused=is_paused)
    if (yield rows.batch(CheckVersion(rows.tenants_key, 0), write)) is not None:
        return
    while True:
        transaction = TransactionBuffer()
        transaction.write(rows.table, write)
        transaction.write(rows.table, Put(rows.tenants_key, queues.PAUSED if is_paused else b""))
        _write_copies(transaction, rows, is_paused=is_paused)
        with suppress(Conflict):
            return (yield from transaction.run_commit())


def _write_copies(transaction: TransactionBuffer, rows: TaskRows, *, is_paused: bool) -> None:
    for partition in apps.partitions(rows.app):
        transaction.write(rows.table, _write(TaskRows(rows.app, rows.queue, partition), is_paused=is_paused))


def _write(rows: TaskRows, *, is_paused: bool) -> Put | Delete:
    return Put(rows.pause_key, queues.PAUSED) if is_paused else Delete(rows.pause_key)
