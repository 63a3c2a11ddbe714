"""What a restored tenant takes over from the one that it replaces: its last ticks and its rate limits (rule 107)."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from zkv.core.apps.queues.rows import Record, Span
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.task_rows import FRONT, TaskRows
from zkv.core.apps.tasks.inventory import stored_queues, stored_schedules
from zkv.core.apps.tasks.stored_job import StoredJob
from zkv.core.apps.tenants.tenant import Tenant
from zkv.core.client import operations as ops
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion, PutWithTtl
from zkv.core.shard.commands import Put
from zkv.core.shardmap.partitioner import after_prefix

_BEHIND_COPIES: Final = FRONT + b"\xff"  # the place of a tick's job: behind the saved jobs, and before all new ones
_WINDOWS_AT_A_TIME: Final = 200


class SavedMoment(NamedTuple):
    """The time of day of a backup, and its rows of the last `ticks` in one partition, or None if it omits such rows."""

    wall_ms: int = 0
    ticks: Mapping[bytes, bytes] | None = None


class Successor:
    """The tenant with this name and `tenant_id`, before the switch of its restore."""

    def __init__(self, tenant: Tenant, tenant_id: str, saved: SavedMoment, around: Surroundings) -> None:
        self._tenant = tenant
        self._id = tenant_id
        self._saved = saved
        self._around = around

    def undone_ticks(self) -> Steps[list[AtomicOperation]]:
        """Return operations for the switch. They queue the last tick of each schedule, if the backup precedes its job.

        They require the rows of the ticks, so a tick that reaches the replaced tenant meanwhile is not lost.
        """
        app, schedules = self._tenant.app, list[tuple[tasks.Schedule, str]]()
        for queue in (yield from stored_queues(app)):
            stored = yield from stored_schedules(TaskRows(app, queue))
            schedules += [(one, queue) for one in stored if one.task.endswith(tasks.PER_TENANT)]
        queues = {one.task: queue for one, queue in sorted(schedules, key=lambda pair: pair[0].served_ms)}
        parts = yield from concurrently([self._undone(label, queue) for label, queue in queues.items()])
        return [operation for part in parts for operation in part]

    def _undone(self, label: str, queue: str) -> Steps[list[AtomicOperation]]:
        rows = TaskRows(self._tenant.app, queue, self._tenant.partition)
        key = tasks.last_tick_key(rows.partition, tasks.tag_of(label))
        row = yield from result_of(ops.get_entry(key, table=rows.table))
        if row is None:
            return [CheckVersion(key, 0)]
        present = rows.decode(key, row.value, tasks.TickProgress)
        if self._saved.ticks is not None and key in self._saved.ticks:
            was_saved = self._has_job(rows.decode(key, self._saved.ticks[key], tasks.TickProgress), present.tick_ms)
        else:
            was_saved = self._saved.ticks is None and present.tick_ms < self._saved.wall_ms
        is_undone = self._has_job(present, present.tick_ms) and not was_saved
        writes = (yield from self._new_job(rows, label, present.tick_ms)) if is_undone else []
        return [CheckVersion(key, row.version), *writes]

    def _has_job(self, progress: tasks.TickProgress, tick_ms: int) -> bool:
        """Whether the tenant had the job of this tick or of a later one."""
        is_reached = progress.last is None or self._tenant.name.encode() <= progress.last.encode()
        return progress.tick_ms > tick_ms or (progress.tick_ms == tick_ms and is_reached)

    def _new_job(self, rows: TaskRows, label: str, tick_ms: int) -> Steps[list[Put]]:
        """The job is a ready one. If its task has limits, the worker that reads it moves it to its subqueue."""
        tag = tasks.tag_of(label)
        last_key = rows.key(tasks.CRON_JOB, self._id + tag)  # only a schedule that waits for its last job has it
        last_job = yield ops.get(last_key, table=rows.table)
        if last_job is not None and not (yield from StoredJob(rows, last_job.decode()).status()).has_ended:
            return []
        record = Record(
            self._id + tasks.job_id(self._around.token_bytes(tasks.DIGEST_BYTES).hex(), rows.queue, tag),
            note=str(self._around.wall_ms()),
            task=label.removesuffix(tasks.PER_TENANT),
            nonce=tasks.tick_nonce(tick_ms),
            data=b"",
            tenant=self._tenant.name,
        )
        job_id = record.id.encode()
        return [
            Put(rows.body_key(record.id), record.nonce),
            Put(rows.line_of(record) + _BEHIND_COPIES + job_id, record.encode()),
            *([] if last_job is None else [Put(last_key, job_id)]),
        ]

    def take_windows(self, old_id: str) -> Steps[None]:
        """Copy the recent starts of the replaced tenant, because a restore undoes none of their outside effects."""
        for queue in (yield from stored_queues(self._tenant.partition)):
            rows = TaskRows(self._tenant.app, queue, self._tenant.partition)
            old, new = rows.key(tasks.WINDOW, old_id), rows.key(tasks.WINDOW, self._id)
            start: bytes | None = old
            while start is not None:
                front = yield from rows.front(Span(start, after_prefix(old)), _WINDOWS_AT_A_TIME)
                yield from concurrently([_copy(rows, key, new + key.removeprefix(old)) for key, _, _ in front.rows])
                start = front.position


def _copy(rows: TaskRows, key: bytes, new_key: bytes) -> Steps[None]:
    row = yield from result_of(ops.get_entry(key, table=rows.table))
    if row is not None and row.ttl_s is not None:
        yield rows.batch(PutWithTtl(new_key, row.value, max(round(row.ttl_s * 1_000), 1)))
