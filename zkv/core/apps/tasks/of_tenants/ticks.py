"""Gives each tenant the job of a schedule's tick (rule 104).

One commit queues the jobs of the next tenants of a partition, and stores the name of the last one. So any worker can
continue, and no tenant gets a second job.
"""

from contextlib import suppress
from typing import Final

import msgspec

from zkv.core.apps.queues.rows import Span
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.jobs import Owner, new_tick_job
from zkv.core.apps.tasks.options import TaskOptions
from zkv.core.apps.tasks.stored_job import StoredJob
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Steps
from zkv.core.client.transactions.reads import ReadValue
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import apps, tasks, tenants
from zkv.core.shard.commands import Put
from zkv.core.shardmap.partitioner import after_prefix
from zkv.errors import Conflict, OutOfDiskSpace, QuotaExceeded, ZkvError

_TENANTS_AT_A_TIME: Final = 100  # in one commit
_PARTITIONS_AT_A_TIME: Final = 8


class Tick:
    """The tick at `tick_ms` of a task. Progress that is stored for a time after `latest_ms` is from a wrong date."""

    def __init__(self, app: str, options: TaskOptions, around: Surroundings, tick_ms: int, latest_ms: int) -> None:
        self._app = app
        self._options = options
        self._around = around
        self._tick_ms = tick_ms
        self._latest_ms = latest_ms

    def serve_all(self) -> Steps[None]:
        """Queue the missing jobs. An error in one partition is raised after the others are served."""
        partitions = sorted(apps.partitions(self._app), key=lambda _: self._around.random())
        failure: ZkvError | None = None
        for first in range(0, len(partitions), _PARTITIONS_AT_A_TIME):
            try:
                yield from concurrently([*map(self._serve, partitions[first : first + _PARTITIONS_AT_A_TIME])])
            except ZkvError as error:
                failure = error
        if failure is not None:
            raise failure

    def _serve(self, partition: str) -> Steps[None]:
        rows, is_done = TaskRows(self._app, self._options.queue, partition), False
        while not is_done:
            with suppress(Conflict):
                is_done = yield from self._serve_batch(rows)

    def _serve_batch(self, rows: TaskRows) -> Steps[bool]:
        with suppress(QuotaExceeded, OutOfDiskSpace):
            return (yield from self._serve_next(rows, is_full=False))
        return (yield from self._serve_next(rows, is_full=True))

    def _serve_next(self, rows: TaskRows, *, is_full: bool) -> Steps[bool]:
        """Serve the next tenants of a partition, and return whether none is left."""
        transaction, key = TransactionBuffer(), tasks.last_tick_key(rows.partition, self._options.tag)
        start = prefix = tenants.rows_prefix(rows.partition)
        value = yield from transaction.get(rows.table, key, check=True)
        stored = None if value is None else rows.decode(key, value, tasks.TickProgress)
        if stored is not None and self._tick_ms <= stored.tick_ms <= self._latest_ms:
            if stored.last is None or stored.tick_ms > self._tick_ms:
                return True
            start = prefix + stored.last.encode() + b"\0"
        page = yield from rows.front(Span(start, after_prefix(prefix)), min(_TENANTS_AT_A_TIME, self._around.page_rows))
        if not page.rows and start == prefix:
            return True
        yield from concurrently([self._enqueue(transaction, rows, row, is_full=is_full) for row in page.rows])
        last = None if page.position is None else page.rows[-1][0].removeprefix(prefix).decode()
        transaction.write(rows.table, Put(key, msgspec.msgpack.encode(tasks.TickProgress(self._tick_ms, last))))
        yield transaction.commit()
        return last is None

    def _enqueue(self, transaction: TransactionBuffer, rows: TaskRows, row: ScanRow, *, is_full: bool) -> Steps[None]:
        """In a full table, each tenant has at most one unfinished exempt job (rule 92)."""
        options, (key, version, value) = self._options, row
        tenant = tenants.decode_record(value)
        if tenant.holds_jobs:
            return
        last_key, waits = rows.key(tasks.CRON_JOB, tenant.id + options.tag), options.skip_if_unfinished or is_full
        last_job = (yield ops.get(last_key, table=rows.table)) if waits else None
        if last_job is not None and not (yield from StoredJob(rows, last_job.decode()).status()).has_ended:
            return
        transaction.row_read(rows.table, key, ReadValue(value, version), check=True)
        owner = Owner(key.removeprefix(tenants.rows_prefix(rows.partition)).decode(), tenant.id)
        times = self._tick_ms, self._around.wall_ms()
        job_id = new_tick_job(transaction, rows, options, self._around, times, is_exempt=is_full, owner=owner)
        if waits:
            transaction.write(rows.table, Put(last_key, job_id.encode()))
