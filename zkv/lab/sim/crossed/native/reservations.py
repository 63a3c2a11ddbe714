"""The use of reservations: repeated transactions, and holders that are paused or killed (rule 74).

The model checks what they read and write. This module checks progress: in each turn of a node, and after all events.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, cast

from zkv import limits
from zkv.core.client import operations as op
from zkv.core.client.steps import Pause, Steps
from zkv.core.client.transactions.reservation import Reservation
from zkv.core.client.transactions.reserved_attempt import repeat
from zkv.core.client.transactions.retry_rules import Attempts
from zkv.core.client.transactions.transaction import TransactionBuffer, commit_request, scan_range
from zkv.core.link_waits import stretched_ms
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import Put
from zkv.errors import Conflict, Overloaded
from zkv.lab.sim.crossed.native.model import Found, Operation, version_of
from zkv.lab.sim.crossed.native.tables import TABLES
from zkv.lab.sim.crossed.native.worker import Worker
from zkv.lab.sim.crossed.scene import Scene
from zkv.lab.sim.environment.world import InvariantViolation
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.processes.operation import SimOperation
from zkv.testing.checkers.serializability import Key

_WORK_S: Final = (0, 0.02, 0.1)  # between the reads and the commit
_PAUSES_S: Final = (0.3, 1.3)  # how long a holder is paused or down
_TIMERS_MS: Final = 200  # by which a node may be late
# These bounds hold after all events. A leadership can still move, which costs an attempt or a repeated request.
_ATTEMPTS_MAX: Final = 6
_WRITE_MS_MAX: Final = 2 * limits.RESERVATION_MS
_CALM_TIMEOUT_MS: Final = 10_000


def contend(worker: Worker) -> Steps[None]:
    """Read shared rows, work for a while, and write some of them. Repeat the transaction after a conflict."""
    rng = worker.rng
    rows = list(dict.fromkeys([worker.shared_row() for _ in range(rng.choice([1, 2, 3]))]))
    with worker.using(rows):
        yield from _transact(worker, rows, rows[: rng.choice([0, 1, 2])], rng.choice(_WORK_S), 2.0)


def fail_while_holding(worker: Worker) -> Steps[None]:
    """Reserve rows for a transaction of a random age. Then kill the client, or pause it and then try to commit."""
    rng, client = worker.rng, worker.client
    rows = list(dict.fromkeys([worker.shared_row(), worker.shared_row()]))
    reservation, operation = Reservation(rng.choice([0, 0.5, 60])), worker.begin("paused")
    with worker.using(rows):
        yield from _reserve(worker, reservation, rows, operation)
        if rng.random() < 0.5:
            client.crash()
            yield Pause(rng.choice(_PAUSES_S))
            return
        client.pause()
        yield Pause(rng.choice(_PAUSES_S))
        client.resume()
        operation.writes = dict.fromkeys(rows, operation.value())
        checks = [(table, CheckVersion(key, version_of(found))) for (table, key), found in operation.reads.items()]
        request = commit_request(checks, [(table, Put(key, operation.value())) for table, key in rows])
        request.reservation = reservation
        yield from worker.write(operation, request)
        yield from reservation.release()


def watch_waits(scene: Scene) -> None:
    """Add a check to each turn of each node: no reservation, and no write that waits for one, may last too long."""
    for node in scene.cluster.nodes:
        node.watch = partial(_check_waits, node, node.watch)


def check_progress(scene: Scene, workers: Sequence[Worker], holder: Worker) -> None:
    """Run a scenario in which reservations must starve neither transactions nor writes. Raises InvariantViolation.

    Slow transactions on one row must commit within a few attempts, beside the reservation of a killed client and a busy
    writer. No write of that writer may wait too long, and all reservations must end. Transactions that reserve
    read by read, in opposite orders, must commit within a few attempts too.
    """
    row, other = holder.shared_row(TABLES[0]), holder.shared_row(TABLES[1])
    round_trip_ms = int(scene.testbed.link.round_trip_ms)
    timeout_ms = stretched_ms(_CALM_TIMEOUT_MS, round_trip_ms)

    def start(worker: Worker, steps: Steps[object]) -> SimOperation:
        return SimOperation(scene.world, worker.client, steps, lambda: timeout_ms)

    def write() -> Steps[None]:
        while any(transaction.is_running for transaction in transactions):
            operation = yield from _put(holder, row)
            if operation.ended_ns - operation.began_ns > stretched_ms(_WRITE_MS_MAX, round_trip_ms) * 1_000_000:
                raise InvariantViolation(f"{operation} has waited too long for reservations")
            yield Pause(0.04)

    recovery = start(holder, _until_written(holder, [row, other]))
    scene.wait("a write", lambda: not recovery.is_running)
    reserving = start(holder, _reserve(holder, Reservation(60), [row], holder.begin("killed")))
    scene.wait("a reservation", lambda: not reserving.is_running)
    holder.client.crash()
    timeout_s = timeout_ms / 1_000
    transactions = [
        start(worker, _transact(worker, [row, other], written, 0.1, timeout_s))
        for worker, written in zip([*workers, holder], ([row], [row, other], []), strict=True)
    ]
    writer = start(holder, write())
    scene.wait("a repeated transaction", lambda: not writer.is_running)
    for worker, rows in zip([*workers, holder], ([row, other], [other, row], [row, other]), strict=True):
        transactions.append(start(worker, _transact(worker, rows, rows, 0.1, timeout_s, by_read=True)))
    scene.wait("a repeated transaction", lambda: not any(transaction.is_running for transaction in transactions))
    if max([cast(int, transaction.result) for transaction in transactions]) > _ATTEMPTS_MAX:
        raise InvariantViolation(
            f"transactions have needed {[transaction.result for transaction in transactions]} attempts"
        )
    services = [node.node.service.grants for node in scene.cluster.alive()]
    scene.wait("a reservation", lambda: not any(grants.figures()["reservation_bytes"] for grants in services))


def _put(worker: Worker, row: Key) -> Steps[Operation]:
    operation = worker.begin("put")
    operation.writes[row] = operation.value()
    yield from worker.write(operation, op.put(row[1], operation.value(), table=row[0]))
    return operation


def _until_written(worker: Worker, rows: list[Key]) -> Steps[None]:
    """Write each row and remove it from `rows`, retrying after Overloaded.

    A leader refuses writes until it has learnt that a full disk has room again.
    """
    while rows:
        try:
            yield from _put(worker, rows[-1])
            rows.pop()
        except Overloaded:
            yield Pause(0.1)


def _transact(
    worker: Worker, rows: list[Key], written: list[Key], work_s: float, timeout_s: float, *, by_read: bool = False
) -> Steps[int]:
    """Read `rows`, pause for `work_s` and write `written` in a transaction. Return the number of attempts.

    It is repeated after conflicts, as `client.transact` does, and raises Conflict if `timeout_s` runs out. With
    `by_read`, a repetition reserves each row only when it reads it.
    """
    attempts = Attempts(timeout_s, lambda: worker.client.clock.now_ms() / 1_000, worker.rng.random)
    last, scans = TransactionBuffer(), worker.rng.random() < 0.2
    for count, pause_s in enumerate(attempts.pauses(), 1):
        yield Pause(pause_s)
        buffer, reservation, operation = TransactionBuffer(), attempts.reservation(), worker.begin("repeated")
        buffer.gives_way = True
        if reservation is not None:
            yield from repeat(buffer, TransactionBuffer() if by_read else last, reservation)
        for table, key in rows:
            if by_read and reservation is not None:
                yield from reservation.keys(table, [key], to_write=True)
            yield from _read(buffer, operation, (table, key), scans=scans)
        yield Pause(work_s)
        operation.writes = dict.fromkeys(written, operation.value())
        for table, key in written:
            buffer.write(table, Put(key, operation.value()))
        with attempts.repeating(buffer.is_conflict):
            yield from _commit(worker, buffer, operation)
        if reservation is not None:
            yield from reservation.release()
        if operation.effect == "done":
            return count
        last = buffer
    raise Conflict(f"a transaction has starved: {attempts.conflict}")


def _read(buffer: TransactionBuffer, operation: Operation, row: Key, *, scans: bool) -> Steps[None]:
    table, key = row
    if scans and table == TABLES[0]:
        found = yield from buffer.scan(table, *scan_range(None, None, key))
        value = dict(found).get(key)
    else:
        value = yield from buffer.get(table, key, check=True)
    operation.reads[row] = None if value is None else Found(value, buffer.version(table, key))


def _commit(worker: Worker, buffer: TransactionBuffer, operation: Operation) -> Steps[None]:
    """Commit and record a transaction. One that only reads may take effect at any time since its first read."""
    began_ns = operation.began_ns
    with worker.sending(operation):
        if not operation.writes:
            operation.began_ns = began_ns
        yield from buffer.run_commit()


def _reserve(worker: Worker, reservation: Reservation, rows: list[Key], operation: Operation) -> Steps[None]:
    """Reserve the rows. Record each row of the replies as a read of its own, and as a read of `operation`."""
    to_write = worker.rng.random() < 0.5
    for table, key in rows:
        read = worker.begin("reserve")
        with worker.sending(read):
            yield from reservation.keys(table, [key], to_write=to_write)
        if (table, key) in reservation.rows:
            value, version = reservation.rows[table, key]
            operation.reads[table, key] = read.reads[table, key] = None if value is None else Found(value, version, 0)


def _check_waits(node: SimNode, check_others: Callable[[], None]) -> None:
    check_others()
    if not node.alive:
        return
    latest_ms = node.node.host.now_ms - _TIMERS_MS
    if 0 < node.node.service.grants.due_ms < latest_ms:
        return  # the turn was continued after a pause, so only the next one runs these timers
    for shard, grants in node.node.service.grants.shards.items():
        ends_ms = [held.end_ms for held in grants.reservations.held.values()]
        lines = [held for line, held in grants.waiting.items() if line.is_for_reservations]
        ends_ms += [held.writes[0].arrived_ms + grants.reservations.write_wait_ms for held in lines]
        if min(ends_ms, default=latest_ms) < latest_ms:
            raise InvariantViolation(f"{node.name} delays a write to shard {shard} for too long")
