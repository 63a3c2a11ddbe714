"""Enqueues the jobs of schedules. Every worker tries, and one commit stores a job with its tick (rule 82)."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import msgspec
from msgspec.structs import replace

from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.queues.settings import Surroundings
from zkv.core.client.queues.source import OUTAGE_PAUSE_S, Report
from zkv.core.client.queues.task_rows import TaskRows
from zkv.core.client.steps import Pause, Steps
from zkv.core.client.tasks.cluster_time import ClusterTime
from zkv.core.client.tasks.cron import next_tick_ms
from zkv.core.client.tasks.jobs import new_job
from zkv.core.client.tasks.options import TaskOptions
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import tasks
from zkv.core.shard.commands import Put
from zkv.errors import Conflict, Unavailable, ZkvError

_PAUSE_MS_MAX: Final = 30_000  # a worker notices within this time that a schedule or a clock has changed
_AHEAD_MS_MAX: Final = 3_600_000  # if a schedule is served further into the future, the cluster had a wrong date
_FORMER_MAX: Final = 8
_NO_TICK: Final = tasks.Schedule("", "", "")


class Schedules:
    """The schedules of one worker in one queue. They tick by the cluster's time of day (rule 75).

    All workers follow the stored schedule. A new one replaces it at once. One that was replaced before returns only
    when no worker has the stored one any more, so old workers do not undo a deployment.
    """

    def __init__(self, rows: TaskRows, known: Sequence[TaskOptions], around: Surroundings, time: ClusterTime) -> None:
        here = [one for one in known if one.queue == rows.queue]
        self.own = [(one, one.schedule) for one in here if one.schedule is not None]
        self._rows = rows
        self._around = around
        self._time = time

    def keep_ticking(self, report: Report) -> Steps[None]:
        """Serve the schedules without an end."""
        while True:
            try:
                next_ms = yield from self.tick()
                pause_s = min(max(next_ms - self._time.now_ms(), 1), _PAUSE_MS_MAX) / 1_000
            except ZkvError as error:
                report(self._rows.name, error)
                pause_s = OUTAGE_PAUSE_S
            yield Pause(pause_s)

    def tick(self) -> Steps[float]:
        """Enqueue one job for each schedule that has ticked since its last one. Return the time of the next tick."""
        yield from self._time.compare()
        if not self._time.is_known:
            what = "schedules wait for the cluster's time: too few hosts answer with clocks that agree"
            raise Unavailable(what, advice="start the other hosts, or synchronize the clocks")
        return min((yield from concurrently([self._serve(options, own) for options, own in self.own])))

    def _serve(self, options: TaskOptions, own: tasks.Schedule) -> Steps[float]:
        rows, key = self._rows, self._rows.key(tasks.CRON, options.tag)
        last_key = tasks.last_tick_key(rows.app, options.tag)
        while True:
            transaction = TransactionBuffer()
            found = yield from transaction.mget(rows.table, [key, last_key], check=True)
            now_ms = self._time.now_ms()
            stored, last = self._decode(key, found[key]), self._decode(last_key, found[last_key])
            if last is None or last.served_ms > now_ms + _AHEAD_MS_MAX:
                last = _NO_TICK
            if stored is None or stored.served_ms > now_ms + _AHEAD_MS_MAX:
                new = replace(stored or own, served_ms=last.served_ms if last.digest == own.digest else now_ms)
            elif (next_ms := _next_ms(stored, last)) <= now_ms:
                new = replace(stored, served_ms=now_ms)
                record, body = new_job(rows, options, self._around, b"", ready_ms=now_ms, key=options.tick_key)
                rows.enqueue_in(transaction, record, 0)
                transaction.write(rows.table, body)
                transaction.write(rows.table, Put(last_key, msgspec.msgpack.encode(new)))
            elif (yield from self._replaces(own, stored)):
                former = (*[one for one in stored.former if one != own.digest], stored.digest)
                new = replace(own, served_ms=max(stored.served_ms, now_ms), former=former[-_FORMER_MAX:])
            else:
                return next_ms
            transaction.write(rows.table, Put(key, msgspec.msgpack.encode(new)))
            with suppress(Conflict):
                yield transaction.commit()

    def _decode(self, key: bytes, value: bytes | None) -> tasks.Schedule | None:
        return None if value is None else self._rows.decode(key, value, tasks.Schedule)

    def _replaces(self, own: tasks.Schedule, stored: tasks.Schedule) -> Steps[bool]:
        if own.digest not in stored.former:
            return own.digest != stored.digest
        rows = yield from self._rows.all_rows(self._rows.workers)
        workers = [self._rows.decode(key, value, tasks.Worker) for key, _, value in rows]
        declared = {digest for worker in workers for digest in worker.schedules}
        return own.digest in declared and stored.digest not in declared


def _next_ms(stored: tasks.Schedule, last: tasks.Schedule) -> float:
    """The first tick that has no job, in this queue or in the one of the task's `last` tick."""
    return next_tick_ms(stored.cron, stored.timezone, max(stored.served_ms, last.served_ms))
