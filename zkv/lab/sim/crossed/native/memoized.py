"""The use "memoized calls". No call may return a result from before an invalidation that preceded the call.

The function has two inputs. One is a counter outside the cluster, which changes before a plain invalidation. The other
is a row of another table, which changes in one transaction with the invalidation.
"""

from itertools import count
from typing import Final, NamedTuple

from zkv.core.client import operations as op
from zkv.core.client.memo_entry import MemoEntry, MemoPolicy, hit_in
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.client.tables import TableCodec
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import Delete, Put
from zkv.lab.sim.crossed.native.tables import TABLES
from zkv.lab.sim.crossed.native.worker import Worker
from zkv.lab.sim.crossed.scene import Moment, Scene
from zkv.lab.sim.environment.world import InvariantViolation

MEMO_PREFIX: Final = b"h/memo"
_ENTRY: Final = MEMO_PREFIX + b":entry"
_SOURCE: Final = MEMO_PREFIX + b":source"


class _Inputs(NamedTuple):
    """What a computation has read. `version` is that of the row, or 0 if it was missing."""

    counter: int
    version: int


class MemoizedCalls:
    """Workers call and invalidate one memoized function. `_oldest` has the oldest inputs that a new call may return."""

    def __init__(self, scene: Scene) -> None:
        self._table, self._source_table = scene.world.rng("memoized calls").sample(TABLES, 2)
        self._rows = [(self._table, _ENTRY), (self._source_table, _SOURCE)]
        self._codec: TableCodec[tuple[int, int]] = TableCodec(self._table, tuple[int, int])
        self._owners = count()
        self._counter = 0
        self._oldest = _Inputs(0, 0)

    def call(self, worker: Worker) -> Steps[None]:
        """Run one round: call the function as `Memoized` does, and check its result."""
        oldest = self._oldest
        with worker.using(self._rows):
            row = yield from result_of(op.get(_ENTRY, table=self._table))
            hit = hit_in(self._codec, _ENTRY, row)
            result = _Inputs(*((yield from self._miss(worker)) if hit is None else hit.value))
        if result.counter < oldest.counter or 0 < result.version < oldest.version:
            raise InvariantViolation(f"a memoized call has returned {result} after the invalidation for {oldest}")

    def invalidate(self, worker: Worker) -> Steps[None]:
        """Run one round: change an input, and invalidate the result."""
        self._counter = counter = self._counter + 1
        with worker.using(self._rows):
            if worker.rng.random() < 0.5:
                yield op.delete(_ENTRY, table=self._table)
            else:
                writes: list[tuple[str, AtomicOperation]] = [(self._table, Delete(_ENTRY))]
                writes.insert(worker.rng.randrange(2), (self._source_table, Put(_SOURCE, b"changed")))
                yield commit_request((), writes)
            self._oldest = _Inputs(counter, self._oldest.version)
            worker.reached(Moment.ACKNOWLEDGED, self._rows)
            yield from self._read_inputs()
        yield Pause(worker.rng.choice([0, 0.4]))

    def _miss(self, worker: Worker) -> Steps[tuple[int, int]]:
        """Wait or compute. After an error, the claim stays until it expires, like that of a killed caller."""
        rng = worker.rng
        policy = MemoPolicy(rng.choice([0.05, 0.3, 3_600]), worker.scene.lengthened_ms(300) / 1_000, wait_s=1)
        entry = MemoEntry(self._codec, _ENTRY, policy, worker.client.clock.now_ms)
        if (hit := (yield from entry.find(b"%d" % next(self._owners)))) is not None:
            return hit.value
        result = yield from self._read_inputs()
        for pause_s in rng.choice([[0.0], [0.05], [0.1] * 4, [0.5]]):  # the last one outlasts the claim
            yield Pause(pause_s)
            yield from entry.keep_alive()
        if rng.random() < 0.9:  # otherwise the function has raised an exception
            result = yield from entry.store(result)
        yield from entry.leave(None)
        return result

    def _read_inputs(self) -> Steps[tuple[int, int]]:
        """A visible change of the row implies its invalidation, also if the commit was not acknowledged."""
        counter = self._counter
        row = yield from result_of(op.get_entry(_SOURCE, table=self._source_table))
        version = 0 if row is None else row.version
        self._oldest = _Inputs(self._oldest.counter, max(self._oldest.version, version))
        return counter, version
