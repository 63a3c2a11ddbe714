"""Enqueues the jobs of schedules. Every worker tries, and one commit stores a job with its tick (rule 82)."""

from collections.abc import Sequence
from contextlib import suppress
from math import inf
from typing import Final

import msgspec
from msgspec.structs import replace

from zkv.core.apps.queues.settings import Surroundings
from zkv.core.apps.queues.source import OUTAGE_PAUSE_S, Report
from zkv.core.apps.queues.task_rows import TaskRows
from zkv.core.apps.tasks.cluster_time import ClusterTime
from zkv.core.apps.tasks.cron import last_tick_ms, next_tick_ms
from zkv.core.apps.tasks.holds import is_held
from zkv.core.apps.tasks.inventory import drop_schedule, stored_schedules
from zkv.core.apps.tasks.jobs import new_tick_job
from zkv.core.apps.tasks.of_tenants.ticks import Tick
from zkv.core.apps.tasks.options import TaskOptions
from zkv.core.apps.tasks.stored_job import StoredJob
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Pause, Steps
from zkv.core.client.transactions.transaction import TransactionBuffer
from zkv.core.formats import tasks
from zkv.core.shard.commands import Put, PutIf
from zkv.errors import Conflict, OutOfDiskSpace, QuotaExceeded, Unavailable, ZkvError

_PAUSE_MS_MAX: Final = 30_000  # a worker notices within this time that a schedule or a clock has changed
_AHEAD_MS_MAX: Final = 3_600_000  # if a schedule is served further into the future, the cluster had a wrong date
_POSTPONED_MS: Final = 1_000  # for a tick in a full table, or in an app that holds its jobs
_FORMER_MAX: Final = 8
_NO_TICK: Final = tasks.Schedule("", "", "")


class Schedules:
    """The schedules of one worker in one queue. They tick by the cluster's time of day (rule 75).

    A worker serves the stored schedule only if its own code has it (rule 92). A new one replaces the stored one at
    once. One that was replaced before returns only when no worker has the stored one any more, and only then is a
    removed one deleted. So old workers do not undo a deployment.
    """

    def __init__(self, rows: TaskRows, known: Sequence[TaskOptions], around: Surroundings, time: ClusterTime) -> None:
        self._own = [(one, one.schedule) for one in known if one.schedule is not None and one.queue == rows.queue]
        self._unscheduled = {one.label: one for one in known if one.schedule is None or one.queue != rows.queue}
        if self._unscheduled or any(one.per_tenant for one in known):  # a task can have had the other mode
            others = [one._replace(per_tenant=not one.per_tenant, schedule=None) for one in known]
            self._unscheduled = {one.label: one for one in others} | self._unscheduled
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
        if self._unscheduled:
            yield from self._drop_removed()
        if not self._own and not self._time.is_needed:  # this loop also keeps the time for dated jobs
            return inf
        yield from self._time.compare()
        if not self._time.is_known:
            what = "dated jobs and schedules wait for the cluster's time: too few hosts answer with clocks that agree"
            raise Unavailable(what, advice="start the other hosts, or synchronize the clocks")
        return min((yield from concurrently([self._serve(options, own) for options, own in self._own])), default=inf)

    def _drop_removed(self) -> Steps[None]:
        """The schedule of an unknown task stays, because it can belong to workers of another module."""
        for stored in (yield from stored_schedules(self._rows)):
            options = self._unscheduled.get(stored.task)
            if options is not None and not (yield from self._has_worker(stored)):
                yield from drop_schedule(self._rows, stored.task, has_moved=options.schedule is not None)

    def _serve(self, options: TaskOptions, own: tasks.Schedule) -> Steps[float]:
        with suppress(QuotaExceeded, OutOfDiskSpace):
            return (yield from self._advance(options, own, is_full=False))
        return (yield from self._advance(options, own, is_full=True))

    def _advance(self, options: TaskOptions, own: tasks.Schedule, *, is_full: bool) -> Steps[float]:
        rows, key = self._rows, self._rows.key(tasks.CRON, options.tag)
        last_key = tasks.last_tick_key(rows.app, options.tag)
        while True:
            transaction = TransactionBuffer()
            found = yield from transaction.mget(rows.table, [key, last_key], check=True)
            now_ms = self._time.now_ms()
            stored, last = self._decode(key, found[key]), self._decode(last_key, found[last_key])
            if last is None or last.served_ms > now_ms + _AHEAD_MS_MAX:
                last = _NO_TICK
            if options.per_tenant and last.job and (yield from self._serve_tenants(options, last, transaction)):
                continue
            if stored is None or stored.served_ms > now_ms + _AHEAD_MS_MAX:
                new = replace(stored or own, served_ms=last.served_ms if last.digest == own.digest else now_ms)
            elif stored.digest != own.digest:
                if own.digest in stored.former and (yield from self._has_worker(stored)):
                    return next_tick_ms(own.cron, own.timezone, now_ms)
                former = (*[one for one in stored.former if one != own.digest], stored.digest)
                new = replace(own, served_ms=max(stored.served_ms, now_ms), former=former[-_FORMER_MAX:])
            elif (next_ms := _next_ms(stored, last)) > now_ms:
                return next_ms
            elif (yield from is_held(rows)):
                return now_ms + _POSTPONED_MS
            else:
                new, queue, job = replace(stored, served_ms=now_ms), last.queue, last.job
                waits = (options.skip_if_unfinished or is_full) and not options.per_tenant
                if not (waits and (yield from self._is_unfinished(last))):
                    tick_ms = last_tick_ms(own.cron, own.timezone, int(next_ms), now_ms)
                    queue, job = rows.queue, self._enqueue(transaction, options, tick_ms, now_ms, is_exempt=is_full)
                elif not options.skip_if_unfinished:
                    return now_ms + _POSTPONED_MS  # the tick gets its job later, as after an outage
                transaction.write(rows.table, Put(last_key, msgspec.msgpack.encode(replace(new, queue=queue, job=job))))
            transaction.write(rows.table, Put(key, msgspec.msgpack.encode(new)))
            with suppress(Conflict):
                yield transaction.commit()

    def _enqueue(
        self, transaction: TransactionBuffer, options: TaskOptions, tick_ms: int, now_ms: int, *, is_exempt: bool
    ) -> str:
        """Return the `job` for the row of the last tick."""
        if options.per_tenant:
            return str(tick_ms)
        return new_tick_job(transaction, self._rows, options, self._around, (tick_ms, now_ms), is_exempt=is_exempt)

    def _serve_tenants(self, options: TaskOptions, last: tasks.Schedule, read_by: TransactionBuffer) -> Steps[bool]:
        """Give each tenant the job of the `last` tick, and note that in its row.

        Return False if a partition has failed, and the next tick is due. That one then takes the place of this one.
        """
        rows, key = self._rows, tasks.last_tick_key(self._rows.app, options.tag)
        try:
            tick = Tick(rows.app, options, self._around, int(last.job), self._time.now_ms() + _AHEAD_MS_MAX)
            yield from tick.serve_all()
        except ZkvError:
            if _next_ms(last, last) > self._time.now_ms():
                raise
            return False
        yield rows.batch(PutIf(key, msgspec.msgpack.encode(replace(last, job="")), read_by.version(rows.table, key)))
        return True

    def _is_unfinished(self, last: tasks.Schedule) -> Steps[bool]:
        if not last.job:
            return False
        return not (yield from StoredJob(TaskRows(self._rows.app, last.queue), last.job).status()).has_ended

    def _decode(self, key: bytes, value: bytes | None) -> tasks.Schedule | None:
        return None if value is None else self._rows.decode(key, value, tasks.Schedule)

    def _has_worker(self, stored: tasks.Schedule) -> Steps[bool]:
        rows = yield from self._rows.all_rows(self._rows.workers)
        return any(stored.digest in self._rows.decode(key, value, tasks.Worker).schedules for key, _, value in rows)


def _next_ms(stored: tasks.Schedule, last: tasks.Schedule) -> float:
    """The first tick that has no job, in this queue or in the one of the task's `last` tick."""
    return next_tick_ms(stored.cron, stored.timezone, max(stored.served_ms, last.served_ms))
