"""The uses that write several tables at once: transactions, large transactions, and writes under a lock."""

from collections.abc import Iterator, Sequence
from typing import Final

from zkv.core.client import operations as op
from zkv.core.client.steps import Pause, Steps
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.shard.atomic_batch import AtomicOperation, CheckVersion
from zkv.core.shard.commands import Delete, Put
from zkv.errors import ConditionFailed, Conflict
from zkv.lab.sim.crossed.native.model import Found, Operation, version_of
from zkv.lab.sim.crossed.native.tables import TABLES
from zkv.lab.sim.crossed.native.worker import Worker
from zkv.lab.sim.crossed.scene import Scene
from zkv.testing.checkers.expiry import Hold, lock_findings
from zkv.testing.checkers.serializability import Key

PART_OPERATIONS: Final = 6  # only large transactions have more
_LOCK: Final = b"h/lock"
_LOCK_TTLS_MS: Final = (100, 400)


def transact(worker: Worker) -> Steps[None]:
    """Delete or replace a shared row in a transaction that also writes two rows of another table.

    The transaction often reads shared rows first, and then requires their versions.
    """
    rng, operation = worker.rng, worker.begin("transaction")
    first, second = rng.sample(TABLES, 2)
    source, target, value = worker.shared_row(first), worker.shared_row(second), operation.value()
    operation.writes = {source: rng.choice([None, value]), target: value, worker.own_row(operation, second): value}
    with worker.using(list(operation.writes)):
        for row in rng.choice([[], [source], [source, target]]):
            operation.reads[row] = yield from worker.read(row)
        yield from commit(worker, operation)
        if rng.random() < 0.3:
            yield from worker.read(target)


def transact_in_parts(worker: Worker) -> Steps[None]:
    """Write so many rows of two tables that a shard gets several parts. Then read one of them."""
    rng, operation = worker.rng, worker.begin("parts")
    for table in rng.sample(TABLES, 2):
        own = [worker.own_row(operation, table, number) for number in range(rng.choice([1, 2 * PART_OPERATIONS]))]
        operation.writes |= dict.fromkeys([worker.shared_row(table), *own], operation.value())
    while len(operation.writes) <= PART_OPERATIONS:
        operation.writes[worker.own_row(operation, table, len(operation.writes))] = operation.value()
    with worker.using(list(operation.writes)):
        yield from commit(worker, operation)
        yield from worker.read(rng.choice(list(operation.writes)))
    yield Pause(0.1)


def commit(worker: Worker, operation: Operation) -> Steps[None]:
    """Commit the operation's writes in one transaction that requires the versions it has read, and record that."""
    checks = [(table, CheckVersion(key, version_of(found))) for (table, key), found in operation.reads.items()]
    writes = [(table, _write_of(key, value)) for (table, key), value in operation.writes.items()]
    yield from worker.write(operation, commit_request(checks, writes), [*operation.reads, *operation.writes])


def _write_of(key: bytes, value: bytes | None) -> AtomicOperation:
    return Delete(key) if value is None else Put(key, value)


class Locks:
    """Workers compete for one lock in each table. A holder writes a shared row of another table."""

    def __init__(self, scene: Scene) -> None:
        self._scene = scene
        self._holds: list[tuple[Hold, int]] = []  # each with the end of its last request

    def hold(self, worker: Worker) -> Steps[None]:
        """Run one round: take a lock as `client.lock` does, write under it, and perhaps renew or release it.

        It does not wait for a lock that is taken, but raises ConditionFailed.
        """
        rng, operation = worker.rng, worker.begin("lock")
        (table, other), value = rng.sample(TABLES, 2), operation.value()
        ttl_ms = worker.scene.lengthened_ms(rng.choice(_LOCK_TTLS_MS))
        row = table, _LOCK
        operation.reads[row], operation.writes[row], operation.ttls_ms[row] = None, value, ttl_ms
        with worker.using([row]):
            token = yield from worker.write(
                operation, op.put(_LOCK, value, table=table, if_absent=True, ttl_s=ttl_ms / 1_000)
            )
            hold = Hold(table, token, ttl_ms, operation.began_ns, operation.ended_ns, is_abandoned=True)
            try:
                yield from self._use(worker, hold, Found(value, token), worker.shared_row(other))
            finally:
                self._holds.append((hold, self._scene.now_ns()))

    def _use(self, worker: Worker, hold: Hold, held: Found, protected: Key) -> Steps[None]:
        rng, row = worker.rng, (hold.lock, _LOCK)
        operation = worker.begin("under lock")
        operation.reads[row], operation.writes[protected] = held, operation.value()
        try:
            yield from commit(worker, operation)
        except Conflict:
            yield from worker.read(row)
        yield Pause(rng.random() * 0.1)
        try:
            if rng.random() < 0.5:
                asked_ns = self._scene.now_ns()
                yield op.expire(_LOCK, hold.ttl_ms / 1_000, table=hold.lock, if_version=hold.token)
                hold.confirmed_ns = asked_ns
            if rng.random() < 0.8:
                release, hold.is_abandoned = worker.begin("release"), False
                release.reads[row], release.writes[row] = held, None
                yield from worker.write(release, op.delete(_LOCK, table=hold.lock, if_version=hold.token))
        except ConditionFailed:
            hold.lost_ns = self._scene.now_ns()

    def failures(self) -> Iterator[str]:
        """Describe the violations among the locks, except for locks that a drop or eviction may have removed."""
        holds: Sequence[Hold] = [
            hold
            for hold, ended_ns in self._holds
            if not self._scene.has_loss(hold.lock, hold.began_ns, ended_ns + hold.ttl_ms * 1_000_000)
        ]
        return map(str, lock_findings(holds))
