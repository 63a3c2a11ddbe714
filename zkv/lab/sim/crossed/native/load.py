"""The crossed load of the native client: some of its uses, all on the same three tables."""

from collections.abc import Callable, Sequence
from functools import partial
from random import Random
from typing import Final

from zkv.core.client.steps import Steps
from zkv.lab.sim.backups import State
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.native import reservations, rows, transactions
from zkv.lab.sim.crossed.native.changefeeds import Consumer
from zkv.lab.sim.crossed.native.memoized import MEMO_PREFIXES, MemoizedCalls
from zkv.lab.sim.crossed.native.model import Found, Model
from zkv.lab.sim.crossed.native.queues import QUEUE_ROW, Queues
from zkv.lab.sim.crossed.native.tables import TABLES, draw_tables
from zkv.lab.sim.crossed.native.worker import Worker
from zkv.lab.sim.crossed.points import Points
from zkv.lab.sim.crossed.restores import RESTORED_KEY
from zkv.lab.sim.crossed.scene import Event, Scene
from zkv.lab.sim.crossed.settings import USER, USERS
from zkv.lab.sim.processes.client import SimClient

Round = Callable[[Worker], Steps[None]]
_SOMETIMES: Final = {
    "APPEND_BYTES_MAX": (150, 1_000),
    "LOG_CACHE_BYTES_PER_NODE_MAX": (2_000, 20_000),
    "SNAPSHOT_CHUNK_BYTES": (500,),
    "SCAN_PAGE_ROWS_MAX": (20,),
    "EVICTION_SAMPLE_ROWS": (4, 16),
    "EXPIRE_KEYS_MAX": (1, 3),
}
_OFTEN_WITH_TTLS: Final = {  # so that builds and sweeps of the expiry index take several steps, and meet the events
    "SPARE_HINT_BYTES": (0, 100),
    "BACKGROUND_ROWS": (1, 3),
    "BACKGROUND_UNITS_PER_MS": (1,),
    "EXPIRY_HEAP_KEYS": (2, 10),
    "EXPIRY_SCAN_ROWS": (1, 4),
}


def native_limits(rng: Random, uses: Sequence[str]) -> dict[str, int]:
    """Draw the lowered limits of a seed with native uses."""
    limits = {name: rng.choice(values) for name, values in _SOMETIMES.items() if rng.random() < 0.2}
    if matrix.TTLS in uses:
        limits |= {name: rng.choice(values) for name, values in _OFTEN_WITH_TTLS.items() if rng.random() < 0.6}
    return limits | ({"PART_OPERATIONS_MAX": transactions.PART_OPERATIONS} if matrix.LARGE_TRANSACTIONS in uses else {})


class NativeLoad:
    """Runs the workers of the native uses, and checks them against one model. It implements `scene.Load`.

    Two clients share the workers, and have read caches if the run has the use "cached reads". A lone caller has a
    client of its own, and so has the holder of reservations that is paused and killed. All work on the same rows.
    """

    def __init__(self, scene: Scene, uses: Sequence[str], model: Model | None = None) -> None:
        self._scene = scene
        self._rng = rng = scene.world.rng("native load")
        self._model = model = model or Model(scene.losses)
        self._points = Points(scene, self._add_state)
        self._locks = transactions.Locks(scene)
        self._queues = Queues(scene)
        self._has_queue = matrix.QUEUES in uses
        self._consumers = [Consumer(scene, model, table) for table in rng.sample(TABLES, 2)]
        self.events: dict[str, Event] = {matrix.BACKUP_POINT: self._points.take}
        memoized = MemoizedCalls(scene)
        rounds: dict[str, Sequence[Round]] = {  # the round of each worker of a use
            matrix.PLAIN_WRITES: [rows.write_plainly] * 2,
            matrix.TRANSACTIONS: [transactions.transact] * 2,
            matrix.LARGE_TRANSACTIONS: [transactions.transact_in_parts],
            matrix.LARGE_VALUES: [rows.write_large_value],
            matrix.TTLS: [rows.write_with_ttl],
            matrix.LOCKS: [self._locks.hold] * 2,
            matrix.QUEUES: [self._queues.use] * 2,
            matrix.CACHED_READS: [rows.read_cached] * 2,
            matrix.CHANGEFEEDS: [consumer.read for consumer in self._consumers],
            matrix.RESERVATIONS: [reservations.contend] * 2,
            matrix.MEMOIZED_CALLS: [memoized.call, memoized.call, memoized.invalidate],
        }
        clients = [self._new_client(number, has_cache=matrix.CACHED_READS in uses) for number in (1, 2)]
        chosen = [(use, one_round) for use in uses for one_round in rounds[use]]
        self._workers = [
            (Worker(scene, model, clients[number % 2], use, number), one_round)
            for number, (use, one_round) in enumerate(chosen)
        ]
        self._holder: Worker | None = None
        if matrix.RESERVATIONS in uses:
            client = self._new_client(4, has_cache=False)
            self._holder = Worker(scene, model, client, matrix.RESERVATIONS, len(chosen))
            self._workers.append((self._holder, reservations.fail_while_holding))
            reservations.watch_waits(scene)
        if scene.shortcut_callers is not None:
            caller = Worker(scene, model, self._new_client(3, has_cache=False), matrix.PLAIN_WRITES, len(chosen))
            caller.is_shortcut_caller = True
            self._workers.append((caller, partial(rows.call_alone, has_ttls=matrix.TTLS in uses)))

    def _new_client(self, number: int, *, has_cache: bool) -> SimClient:
        testbed = self._scene.testbed
        addresses = (*testbed.cluster.coordinator_addresses(), *[node.address for node in testbed.cluster.nodes])
        direct = has_cache or self._rng.random() < 0.8
        user = USER if USERS in self._scene.settings else None
        client = testbed.new_client(f"client{number}", addresses, direct=direct, has_cache=has_cache, user=user)
        testbed.clients.append(client)
        return client

    def prepare(self) -> None:
        """Create the tables, and wait until all shards have leaders."""
        scene = self._scene
        scene.tables |= draw_tables(self._rng, lone=scene.shortcut_callers is not None)
        creations = [scene.start(scene.create_table(name, self._rng)) for name in scene.tables]
        scene.wait("the creation of the tables", lambda: not any(creation.is_running for creation in creations))
        scene.wait("an election", scene.testbed.all_led)

    def start(self) -> None:
        """Start all workers."""
        for worker, one_round in self._workers:
            worker.start(one_round)

    def stop(self) -> None:
        """Tell the workers to begin no further round."""
        for worker, _ in self._workers:
            worker.is_stopping = True

    def check(self) -> None:
        """Wait for the workers, read all tables, and report what contradicts the models."""
        scene = self._scene
        scene.wait("a worker", lambda: not any(worker.is_running for worker, _ in self._workers))
        if self._holder is not None:
            contenders = [worker for worker, one_round in self._workers if one_round is reservations.contend]
            reservations.check_progress(scene, contenders, self._holder)
        if self._has_queue:
            scene.complete("the work on the last jobs", self._queues.empty())
        state = scene.complete("the last read of all tables", self._points.read_last())
        scene.report.operations = len(self._model.operations)
        for failure in (*self._model.failures(), *self._locks.failures(), *self._queues.failures(state)):
            scene.report.fail(failure)
        if scene.report.passed:
            self._check_changefeeds()

    def _check_changefeeds(self) -> None:
        count = len(self._model.operations)
        for consumer in self._consumers:
            self._scene.complete("the rest of a changefeed", consumer.read_rest())
        for failure in self._model.failures() if len(self._model.operations) > count else ():
            self._scene.report.fail(failure)

    def end(self) -> None:
        """Do nothing, because this load holds nothing to release."""

    def _add_state(self, name: str, state: State, began_ns: int, ended_ns: int) -> None:
        """Record the rows of a snapshot or restored point in the model, as one read of all rows.

        The rows of the queue, memoized calls and restores have their own checks. A missing row counts as absent
        unless its table was being dropped: a snapshot omits such a table, while other reads may still find the rows.
        The versions are ignored, because they are not always those that the rows have or get.
        """
        operation = self._model.add(name, began_ns)
        operation.ended_ns, operation.effect = ended_ns, "done"
        operation.reads = {row: None for row in self._model.rows() if not self._scene.is_dropped(row[0], began_ns)}
        operation.reads |= {
            row: Found(found.value, None, found.ttl_ms)
            for row, found in state.items()
            if not row[1].startswith((QUEUE_ROW[1], *MEMO_PREFIXES, RESTORED_KEY))
        }
