"""Fills the idle slots of a worker from its queues, and stores how their jobs have ended.

A worker reads a block of ready records ahead, which reserves nothing. One batch then acknowledges its finished jobs and
claims one job for each idle slot. If that batch fails, the worker sends each acknowledgement alone, and chooses its
next block at random. Tasks and plain queues use the same batches.
"""

from collections.abc import Sequence
from contextlib import suppress

from zkv.core.apps.queues.endings import Ending
from zkv.core.apps.queues.source import JOBS_MAX, Ended, Exchanged, Plan, Report, Source
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.steps import Steps
from zkv.errors import OutOfDiskSpace, QuotaExceeded, ZkvError


class Dispatcher[J]:
    """The queues of one worker, in their order of priority.

    The caller runs `exchange` while `has_work`, and starts the `watches` after each. Then it waits until a job ends or
    a watch returns. It runs the operations of `upkeep` until its last job has ended.
    """

    def __init__(self, sources: Sequence[Source[J]]) -> None:
        self._sources = sources
        self._queues = [one for one in sources if one.turns is None or one.turns.first is one]
        self._running: dict[int, tuple[J, Source[J]]] = {}  # by the identity of the job

    def finish(self, job: J, ending: Ending) -> Source[J]:
        """Let the next exchange store the ending of a job, and return its source. Each job needs exactly one call."""
        _, source = self._running.pop(id(job))
        source.ended.append(Ended(job, ending))
        if source.turns is not None:
            source.turns.ended(job)
        return source

    @property
    def has_endings(self) -> bool:
        """Whether an ending is not stored yet."""
        return any(source.ended for source in self._sources)

    def has_work(self, idle: int) -> bool:
        """Whether an exchange has something to do, with this number of idle slots."""
        return any(
            one.ended or one.delays_others or (not one.is_drained and (idle or one.is_behind)) for one in self._sources
        )

    def exchange(self, idle: int) -> Steps[Exchanged[J]]:
        """Store endings, and claim at most `idle` jobs. This waits for no job, and returns its errors.

        Only one exchange runs at a time. Each queue has its own batch, because a split can separate the queues.
        """
        parts: dict[Source[J], Exchanged[J]] = {source: Exchanged([], [], []) for source in self._queues}
        commits: list[Steps[None]] = []
        slots = min(idle, JOBS_MAX)
        for source in self._queues:
            part = parts[source]
            try:
                if source.turns is None:
                    plan = yield from source.plan(0 if source.is_drained else slots, part)
                else:
                    plan = yield from source.turns.plan(slots, parts)
            except ZkvError as error:
                part.errors.append((source.name, error))
                plan = Plan([source.commit([], part)], 0)
            commits.append(_commit(source, plan, part))
            slots -= plan.slots
        yield from concurrently(commits)
        whole: Exchanged[J] = Exchanged([], [], [])
        for source, part in parts.items():
            self._running.update({id(job): (job, source) for job in part.jobs})
            if source.turns is not None:
                source.turns.started(part.jobs)
            whole.jobs.extend(part.jobs)
            whole.lost.extend(part.lost)
            whole.errors.extend(part.errors[:1])
        for source in self._sources:
            if source.delays_others and (whole.jobs or not idle):
                yield from source.leave_line()
        return whole

    def watches(self) -> list[Steps[None]]:
        """Return a wait for each drained queue that has none. It ends when the queue may have a job again."""
        unwatched = [source for source in self._sources if source.is_drained and not source.is_watched]
        for source in unwatched:
            source.is_watched = True
        return [source.watch() for source in unwatched]

    def look_again(self, *, in_partitions: bool = True) -> None:
        """Let the next exchanges read all queues. This is for a caller that uses no watches."""
        for source in self._sources if in_partitions else self._queues:
            source.look_again()

    def upkeep(self, report: Report) -> list[Steps[None]]:
        """Return the endless operations that renew leases and serve schedules."""
        return [steps for source in self._sources for steps in source.upkeep(report)]

    def tick(self) -> Steps[None]:
        """Enqueue the jobs of the schedules that are due, once."""
        for source in self._sources:
            with suppress(QuotaExceeded, OutOfDiskSpace):  # the waiting jobs must run, because that makes room
                yield from source.tick()

    def close(self) -> Steps[None]:
        """Remove the worker's rows. Jobs of tasks that it still holds become free."""
        for source in self._sources:
            yield from source.close()


def _commit[J](source: Source[J], plan: Plan, out: Exchanged[J]) -> Steps[None]:
    try:
        yield from concurrently(plan.commits)
    except ZkvError as error:
        out.errors.append((source.name, error))
