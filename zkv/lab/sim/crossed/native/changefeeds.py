"""The use "changefeeds". A feed must return each write of its table once, in order for each key, until a drop."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from zkv.core.client.changefeeds.changefeed import Change, Changefeed
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.steps import Steps, result_of
from zkv.core.shard.large_values.messages import LargeValue
from zkv.errors import HistoryGone, ZkvError
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place
from zkv.lab.sim.crossed.native.memoized import MEMO_PREFIXES
from zkv.lab.sim.crossed.native.model import Found, Model, Operation
from zkv.lab.sim.crossed.native.queues import QUEUE_ROW
from zkv.lab.sim.crossed.native.worker import Worker
from zkv.lab.sim.crossed.scene import Scene
from zkv.lab.sim.environment.world import InvariantViolation

_KEEP_S: Final = 3_600
_IDLE_READS_MAX: Final = 10  # so many reads without progress at the end of a run mean that a change is missing


@dataclass(slots=True)
class _Reading:
    """The progress of one feed. It must return each write that began after `begun_ns`, and no mere part.

    `versions` has the last version that it has returned for each key.
    """

    feed: Changefeed
    asked_ns: int
    begun_ns: int = 0
    versions: dict[bytes, int] = field(default_factory=dict)
    writes: set[tuple[bytes, Operation]] = field(default_factory=set)


class Consumer:
    """Reads the changes of one table. After a drop, and sometimes without one, it begins a new feed."""

    def __init__(self, scene: Scene, model: Model, table: str) -> None:
        self._scene = scene
        self._model = model
        self._table = table
        self._reading: _Reading | None = None

    def read(self, worker: Worker) -> Steps[None]:
        """Run one round: begin the feed if necessary, and read its next changes."""
        if self._reading is not None and worker.rng.random() < 0.1 and self._can_restart(self._reading):
            self._reading = None
        if self._reading is None:
            feed = Changefeed(self._table, prefix=None, keep_s=_KEEP_S, after=None)
            feed.is_awaited = True
            reading = _Reading(feed, self._scene.now_ns())
            try:
                yield feed.start_request()
            except HistoryGone:
                if self._scene.is_dropped(self._table, reading.asked_ns):
                    return
                raise
            reading.begun_ns, self._reading = self._scene.now_ns(), reading
        with self._scene.coverage.using(matrix.CHANGEFEEDS, [Place(self._table)]):
            yield from self._read_next(self._reading, is_resumed=worker.rng.random() < 0.1)

    def _can_restart(self, reading: _Reading) -> bool:
        """Whether the feed has returned writes and lacks none, so that a new one can test a start under load."""
        return bool(reading.writes) and not any(self._missing(reading))

    def _read_next(self, reading: _Reading, *, is_resumed: bool) -> Steps[None]:
        try:
            batch = yield from result_of(reading.feed.next_request())
        except ZkvError as error:
            if is_temporary(error):
                return
            if not self._scene.is_dropped(self._table, reading.asked_ns):
                raise InvariantViolation(f"a changefeed of {self._table} has ended without a drop: {error}") from error
            self._reading = None
            return
        for change in batch.changes:
            self._add(reading, change)
        if is_resumed:
            reading.feed = Changefeed(self._table, prefix=None, keep_s=_KEEP_S, after=batch.cursor)

    def _add(self, reading: _Reading, change: Change) -> None:
        if change.version <= reading.versions.get(change.key, 0):
            raise InvariantViolation(f"a changefeed of {self._table} has returned {change} twice or out of order")
        reading.versions[change.key], stored, row = change.version, change.stored, (self._table, change.key)
        if stored is None or change.key.startswith((QUEUE_ROW[1], *MEMO_PREFIXES)):
            return
        value = stored.first if isinstance(stored, LargeValue) else stored
        if (writer := self._model.writer_of(value)) is not None:
            if writer.effect == "done" and writer.ended_ns < reading.asked_ns:
                raise InvariantViolation(f"a changefeed of {self._table} has returned the earlier write of {writer}")
            reading.writes.add((change.key, writer))
            value = (writer.writes.get(row) or b"") if isinstance(stored, LargeValue) else value  # its pieces are gone
        operation = self._model.add("change", 0)  # a change may be read at any later time
        operation.reads[row] = Found(value, change.version)
        operation.ended_ns, operation.effect = self._scene.now_ns(), "done"

    def read_rest(self) -> Steps[None]:
        """Read until the feed has all writes that have taken effect. Raises InvariantViolation if one is missing."""
        idle = 0
        while self._reading is not None and (missing := list(self._missing(self._reading))):
            if idle == _IDLE_READS_MAX:
                raise InvariantViolation(f"a changefeed of {self._table} has missed {missing[0]}")
            reading, before = self._reading, len(self._reading.writes)
            yield from self._read_next(reading, is_resumed=False)
            idle += len(reading.writes) == before

    def _missing(self, reading: _Reading) -> Iterator[str]:
        seen = {writer for _, writer in reading.writes}
        for writer in self._model.settled():
            is_due = writer.began_ns > reading.begun_ns or writer in seen
            for (table, key), value in writer.writes.items() if is_due else ():
                if table == self._table and value is not None and (key, writer) not in reading.writes:
                    yield f"the write of {key!r} by {writer}"
