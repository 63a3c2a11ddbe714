"""The use "memoized calls". No call may return a result from before an invalidation that preceded the call.

The function has two inputs. One is a counter outside the cluster, which changes before a plain invalidation. The other
is a row of another table, which changes in one transaction with the invalidation.

In most runs the function has groups. Its three calls then lie in two groups, and an invalidation covers one call, one
group or all. Each call has its own inputs. The rows lie on both sides of a key at which tables are split.
In half of the runs, callers have two labels, so that one of them finds the call's row taken.

Two further functions, in any tables, return the result of the first one: one calls it, and the other calls that one.
Nothing invalidates their own rows, and the same rule holds for their results.
"""

from itertools import count
from typing import Final, NamedTuple

from zkv.core.apps.memoize.deletion import drop_results
from zkv.core.apps.memoize.entry import MemoEntry, MemoPolicy, hit_in
from zkv.core.apps.memoize.groups import GroupedEntry, current_hit
from zkv.core.apps.memoize.sources import Keys, read_rows
from zkv.core.client import operations as op
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.client.tables import TableCodec
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shard.commands import Delete, Put
from zkv.lab.sim.crossed.native.tables import TABLES
from zkv.lab.sim.crossed.native.worker import Worker
from zkv.lab.sim.crossed.scene import Moment, Scene
from zkv.lab.sim.environment.world import InvariantViolation

MEMO_PREFIXES: Final = (b"h/memo", b"t/memo")
_PLAIN: Final[tuple[Keys, ...]] = ((b"h/memo:1",),)
_RELEASES: Final[tuple[Keys, ...]] = (*_PLAIN, (b"t/memo:2", b"h/memo:1"))  # the second has a new optional parameter
_GROUPED: Final[tuple[Keys, ...]] = (
    (b"h/memo:1", b"h/memo#", b"h/memo#a"),
    (b"t/memo:2", b"h/memo#", b"h/memo#a"),
    (b"h/memo:3", b"h/memo#", b"t/memo#b"),
)
_TWO_LABELS: Final = (b"~" + b"0" * 24, b"~" + b"1" * 24)
_Result = tuple[int, int]
_Entry = MemoEntry[_Result]


class _Inputs(NamedTuple):
    """What a computation has read. `version` is that of the row, or 0 if it was missing."""

    counter: int
    version: int


class MemoizedCalls:
    """Workers call and invalidate one memoized function. `_oldest` has the oldest inputs that a new call may return."""

    def __init__(self, scene: Scene) -> None:
        rng = scene.world.rng("memoized calls")
        self._table, self._source_table = rng.sample(TABLES, 2)
        self._calls = rng.choice([_PLAIN, _RELEASES, _GROUPED[:1], _GROUPED])
        self._labels = rng.choice([_TWO_LABELS[:1], _TWO_LABELS])
        self._rows = [(self._table, key) for key in sorted({key for keys in self._calls for key in keys})]
        self._rows += [(self._source_table, _source(keys)) for keys in self._calls]
        self._tables = [self._table, *scene.world.rng("nested memoized calls").choices(TABLES, k=2)]  # by depth
        self._owners = count()
        self._counter = 0
        self._oldest = dict.fromkeys(self._calls, _Inputs(0, 0))

    def call(self, worker: Worker) -> Steps[None]:
        """Run one round: call the function as `Memoized` does, and check its result."""
        keys = worker.rng.choice(self._calls)
        for depth in worker.rng.choice([[0], [0], [1], [2], [0, 1], [0, 2]]):  # the first call can renew a source
            yield from self._checked_call(worker, keys, depth)

    def _checked_call(self, worker: Worker, keys: Keys, depth: int) -> Steps[None]:
        oldest = self._oldest[keys]
        with worker.using(self._rows):
            result = _Inputs(*(yield from self._result(worker, keys, depth, None)))
        if result.counter < oldest.counter or 0 < result.version < oldest.version:
            raise InvariantViolation(
                f"a memoized call of depth {depth} has returned {result} after the invalidation for {oldest}"
            )

    def invalidate(self, worker: Worker) -> Steps[None]:
        """Run one round: change an input of some calls, and delete the row on which their results depend."""
        key = worker.rng.choice(worker.rng.choice(self._calls))
        covered = [keys for keys in self._calls if key in keys]
        self._counter = counter = self._counter + 1
        with worker.using(self._rows):
            if (way := worker.rng.random()) < 0.15 and self._table != TABLES[1]:  # a hash table refuses the scan
                yield from drop_results(self._table, key, lambda found, _: found == key)
            elif way < 0.5:
                yield op.delete(key, table=self._table)
            else:
                writes: list[tuple[str, AtomicOperation]] = [(self._table, Delete(key))]
                writes += [(self._source_table, Put(_source(keys), b"changed")) for keys in covered]
                worker.rng.shuffle(writes)
                yield commit_request((), writes)
            for keys in covered:
                self._oldest[keys] = self._oldest[keys]._replace(counter=counter)
            worker.reached(Moment.ACKNOWLEDGED, self._rows)
            yield from self._read_inputs(worker.rng.choice(covered))
        yield Pause(worker.rng.choice([0, 0.4]))

    def _result(self, worker: Worker, call: Keys, depth: int, outer: _Entry | None) -> Steps[_Result]:
        """Call the function that lies `depth` calls above the one with the inputs. `outer` is the enclosing call."""
        ttl_s = 3_600 if depth else worker.rng.choice([0.05, 0.3, 3_600])
        policy = MemoPolicy(ttl_s, worker.scene.lengthened_ms(300) / 1_000, wait_s=1)
        clock, table = worker.client.clock.now_ms, self._tables[depth]
        codec: TableCodec[_Result] = TableCodec(table, tuple[int, int])
        label, keys = worker.rng.choice(self._labels), (b"%b:outer%d" % (call[0], depth),) if depth else call
        for used, taken in (keys, b""), ((keys[0] + b":second" + label, *keys), keys[0]):
            if len(used) == 1 and outer is None:
                row = yield from result_of(op.get(used[0], table=table))
                hit, entry = hit_in(codec, used[0], row, b"", label), MemoEntry(codec, used[0], label, policy, clock)
            else:
                rows = yield from result_of(read_rows(table, used))
                hit = None if outer else current_hit(codec, used, rows, label)
                entry = GroupedEntry(codec, used, label, policy, clock, rows, taken)
            if (hit := hit or (yield from entry.find(b"%d" % next(self._owners)))) or not entry.is_taken:
                break
        result = hit.value if hit else (yield from self._miss(worker, call, depth, entry))
        if outer is not None:
            outer.use(entry)
        return result

    def _miss(self, worker: Worker, call: Keys, depth: int, entry: _Entry) -> Steps[_Result]:
        """Compute. After an error, the claim stays until it expires, like that of a killed caller."""
        rng = worker.rng
        result = yield from self._result(worker, call, depth - 1, entry) if depth else self._read_inputs(call)
        pauses = [[0.0], [0.05], [0.1] * 4, [0.5]]  # the last one outlasts the claim
        for pause_s in rng.choice(pauses[:2] if depth else pauses):
            yield Pause(pause_s)
            yield from entry.keep_alive()
        if rng.random() < 0.9:  # otherwise the function has raised an exception
            result = yield from entry.store(result)
        yield from entry.leave(None)
        return result

    def _read_inputs(self, keys: Keys) -> Steps[tuple[int, int]]:
        """A visible change of the row implies its invalidation, also if the commit was not acknowledged."""
        counter = self._counter
        row = yield from result_of(op.get_entry(_source(keys), table=self._source_table))
        version = 0 if row is None else row.version
        oldest = self._oldest[keys]
        self._oldest[keys] = oldest._replace(version=max(oldest.version, version))
        return counter, version


def _source(keys: Keys) -> bytes:
    return keys[0] + b":source"
