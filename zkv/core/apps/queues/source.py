"""One queue as the source of a worker's jobs. One commit acknowledges finished jobs and claims the next ones."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from math import inf
from typing import Final, NamedTuple, Protocol, TypeAlias, TypeVar

from zkv.core.apps.queues.claims import wait_in_line
from zkv.core.apps.queues.endings import Ending, Way
from zkv.core.apps.queues.read_ahead import ReadAhead
from zkv.core.apps.queues.rows import QueueRows
from zkv.core.apps.queues.settings import Surroundings
from zkv.core.client.concurrent_steps import concurrently
from zkv.core.client.places import Place
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.scan import ScanRow
from zkv.core.client.steps import Pause, Steps
from zkv.core.shard.atomic_batch import AtomicOperation, CheckRange
from zkv.errors import LeaseLost, ZkvError

J = TypeVar("J")
Report = Callable[[str, ZkvError], None]  # gets the name of a queue, and an error after which the worker continues
JOBS_MAX: Final = 100  # that one commit claims, and that it acknowledges
OUTAGE_PAUSE_S: Final = 0.5
_SHARED_RESULT_BYTES: Final = 16 * 1024  # a job with a longer result is acknowledged in a batch of its own


class Exchanged[J](NamedTuple):
    """The `jobs` that an exchange has claimed, those whose endings were `lost`, and `errors` by the name of a queue."""

    jobs: list[J]
    lost: list[tuple[J, ZkvError]]
    errors: list[tuple[str, ZkvError]]


class Plan(NamedTuple):
    """The `commits` of an exchange on one queue, which run side by side. Later queues do not get its `slots`."""

    commits: list[Steps[None]]
    slots: int


Parts: TypeAlias = dict["Source[J]", Exchanged[J]]


class Turns[J](Protocol):
    """Plans the exchange for several sources that have the jobs of one queue. `first` stands for all of them."""

    @property
    def first(self) -> "Source[J]":
        """The source of the app's own queue."""

    def plan(self, slots: int, parts: Parts[J]) -> Steps[Plan]:
        """As `Source.plan`, but each source reports to its own entry of `parts`. This raises no ZkvError."""

    def started(self, jobs: Sequence[J]) -> None:
        """Note that these jobs hold slots."""

    def ended(self, job: J) -> None:
        """Note that a job has freed its slot."""


class Ended[J](NamedTuple):
    """An ending that is not stored yet. If it `was_sent`, it can have taken effect without a reply."""

    job: J
    ending: Ending
    was_sent: bool = False

    @property
    def joins_claims(self) -> bool:
        """Whether it is a small acknowledgement that is sent for the first time."""
        is_small = len(self.ending.result or b"") <= _SHARED_RESULT_BYTES
        return self.ending.way is Way.DONE and is_small and not self.was_sent


class Source[J](ABC):
    """What plain queues and queues of tasks share. Only `watch` and `upkeep` run beside an exchange.

    While the source `is_drained`, its last look has found no job, and the worker reads nothing until `watch` returns.
    The upkeep calls `on_taken` for a job that another worker has taken, and repeats that until the job has ended.
    """

    def __init__(self, rows: QueueRows, around: Surroundings, line: bytes) -> None:
        self.name = rows.name
        self.is_drained = False
        self.is_watched = False
        self.is_behind = False  # each exchange makes further due jobs ready, also without an idle slot
        self.ended: list[Ended[J]] = []
        self.on_taken: Callable[[J], None] = lambda job: None
        self.turns: Turns[J] | None = None
        self._around = around
        self._ahead = ReadAhead(around)
        self._place = Place(rows.table, line, around.token_bytes(8))
        self._is_first = False
        self._conditions: Sequence[CheckRange] = ()  # they hold until a drained queue changes
        self._due_ms = inf  # of the first delayed job

    @abstractmethod
    def plan(self, wanted: int, out: Exchanged[J]) -> Steps[Plan]:
        """Read what is needed to claim up to `wanted` jobs. The commits also store endings, and report to `out`."""

    @abstractmethod
    def upkeep(self, report: Report) -> list[Steps[None]]:
        """Return the endless operations that run beside the exchanges, such as the renewal of leases."""

    def tick(self) -> Steps[None]:
        """Enqueue the jobs of the schedules that are due."""
        yield from ()

    def look_again(self) -> None:
        """Forget that the queue had no job, so that the worker reads it again without waiting for a change."""
        self.is_drained = False

    def close(self) -> Steps[None]:
        """Remove what the worker has in the cluster, after its last job."""
        yield from self.leave_line()

    @property
    def delays_others(self) -> bool:
        """Whether the worker was woken, and still has its place in the line of idle workers."""
        return self._place.has_waited and not self.is_drained and not self.is_watched

    def leave_line(self) -> Steps[None]:
        """Let the next idle worker watch the queue."""
        place = self._place
        self._place, self._is_first = Place(place.table, place.line, self._around.token_bytes(8)), False
        yield from place.leave()

    def watch(self) -> Steps[None]:
        """Wait until the drained queue may have a job for this worker."""
        try:
            yield from self._wait()
        except ZkvError:
            yield Pause(OUTAGE_PAUSE_S)  # the next look reports a lasting error
        finally:
            self.is_drained = self.is_watched = False

    def _wait(self) -> Steps[bool]:
        """Return False if the wait has ended without a change."""
        if self._is_first or self._due_ms == inf:
            has_changed = yield from wait_in_line(self._place, self._conditions, self._due_ms, self._around)
        else:  # only the first worker wakes for a delayed job
            has_changed = yield from wait_in_line(self._place, (), inf, self._around)
        self._is_first |= has_changed
        return has_changed

    def commit(self, ready: list[ScanRow], out: Exchanged[J]) -> Steps[None]:
        """Store the oldest endings, and claim the jobs of these records."""
        ended, self.ended = self.ended[:JOBS_MAX], self.ended[JOBS_MAX:]
        done = [one for one in ended if one.joins_claims]
        commits = [self._end_alone(one, out) for one in ended if not one.joins_claims]
        if done or ready:
            commits.append(self._acknowledge_and_claim(done, ready, out))
        yield from concurrently(commits)

    def _acknowledge_and_claim(self, done: list[Ended[J]], ready: list[ScanRow], out: Exchanged[J]) -> Steps[None]:
        operations = [operation for one in done for operation in self._acknowledgement(one.job, one.ending.result)]
        try:
            jobs = yield from self._claim(ready, operations)
        except ZkvError:
            self.ended += [one._replace(was_sent=True) for one in done]
            self._ahead.rows.clear()
            raise
        if jobs is None:
            yield from concurrently([self._end_alone(one, out) for one in done])
            return
        for one in done:
            self._forget(one.job)
        out.jobs.extend(jobs)

    def _end_alone(self, ended: Ended[J], out: Exchanged[J]) -> Steps[None]:
        try:
            if ended.ending.way is not Way.COMMITTED:
                yield from self._end(ended.job, ended.ending)
        except ZkvError as error:
            if is_temporary(error):
                self.ended.append(ended._replace(was_sent=True))
                raise
            if not (ended.was_sent and isinstance(error, LeaseLost)):
                out.lost.append((ended.job, error))
        self._forget(ended.job)

    @abstractmethod
    def _acknowledgement(self, job: J, result: bytes | None) -> Sequence[AtomicOperation]:
        """Return the operations that delete a job, on the condition that this worker still holds it."""

    @abstractmethod
    def _claim(self, ready: list[ScanRow], further: list[AtomicOperation]) -> Steps[list[J] | None]:
        """Claim jobs in one batch with the further operations. Return None if a condition has failed."""

    @abstractmethod
    def _end(self, job: J, ending: Ending) -> Steps[None]:
        """Store one ending. Raises LeaseLost."""

    @abstractmethod
    def _forget(self, job: J) -> None:
        """Stop holding a job. If it is not finished, a worker finds it again."""
