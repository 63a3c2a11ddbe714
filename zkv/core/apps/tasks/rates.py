"""The window of a subqueue, which has the recent starts of its jobs. A claim counts as a start (rule 81)."""

from typing import Final

import msgspec

from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.held import TaskJob
from zkv.core.apps.tasks.options import Rate
from zkv.core.client import operations as ops
from zkv.core.client.operations import VersionedValue
from zkv.core.client.steps import Steps, result_of
from zkv.core.formats import tasks
from zkv.core.shard.atomic_batch import PutWithTtl

_WINDOW_PARTS: Final = 32  # the starts within one part of a period count as if all were at the last one
_LATE: Final = 0.1  # a job that starts this part of a period after its claim is counted again


def recent_starts(rows: TaskRows, key: bytes, row: VersionedValue | None, rate: Rate) -> Steps[list[tuple[int, int]]]:
    """Return (time of the queue, jobs) for the starts within the last period. No time is earlier than its start."""
    if row is None or row.ttl_s is None:
        return []
    window = rows.decode(key, row.value, tasks.Window)
    now_ms = yield from rows.now_ms()
    last_ms = now_ms - window.period_ms + round(row.ttl_s * 1_000)
    parts: dict[int, tuple[int, int]] = {}
    for stored_ms, jobs in (*window.earlier, (last_ms, window.last)):
        time_ms = min(stored_ms, last_ms)  # a restore can have set the clock back
        if time_ms + rate.period_ms > now_ms:
            part = time_ms * _WINDOW_PARTS // rate.period_ms
            parts[part] = time_ms, jobs + parts.get(part, (0, 0))[1]
    return list(parts.values())


def put_window(key: bytes, row: VersionedValue | None, window: tasks.Window) -> PutWithTtl:
    """The operation that replaces the window that was read as `row`."""
    return PutWithTtl(key, msgspec.msgpack.encode(window), window.period_ms, 0 if row is None else row.version)


def count_late_start(rows: TaskRows, rate: Rate, job: TaskJob, around: Surroundings) -> Steps[bool]:
    """Count a job again if it has waited since its claim, as for a process. Return whether it may start.

    While its claim is in the window, no other job can have taken its place. Afterwards, it needs a free one.
    """
    if around.now_ms() < job.claim_answered_ms + _LATE * rate.period_ms:
        return True
    key = rows.key(tasks.WINDOW, job.record.subqueue)
    while True:
        row = yield from result_of(ops.get_entry(key, table=rows.table))
        starts = yield from recent_starts(rows, key, row, rate)
        has_place = around.now_ms() < job.claim_sent_ms + rate.period_ms
        if not has_place and sum([jobs for _, jobs in starts]) >= rate.jobs:
            return False
        if (yield rows.batch(put_window(key, row, tasks.Window(rate.period_ms, 1, starts)))) is not None:
            return True
