"""The uses of single rows: plain writes, TTLs, cached reads and large values. Each function is one round."""

from typing import Final

from zkv.core.client import operations as op
from zkv.core.client.large_values.uploads import PIECES_AT_ONCE, Upload, put_operation
from zkv.core.client.steps import Pause, Steps
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.shard.large_values.messages import StoredValue
from zkv.lab.sim.crossed.native.model import version_of
from zkv.lab.sim.crossed.native.tables import TABLES
from zkv.lab.sim.crossed.native.worker import Worker
from zkv.lab.sim.crossed.scene import Moment
from zkv.testing.checkers.serializability import Key

_TTLS_MS: Final = (50, 300, 4_000, 3_600_000)
_PIECE_BYTES: Final = 40
_CACHED_READS: Final = 8  # a round reads its row so many times
_CACHED_PAUSE_S: Final = 0.025


def write_plainly(worker: Worker, *, reads_after: float = 0.3) -> Steps[None]:
    """Put or delete a row, with or without a condition, and sometimes read it."""
    operation, draw = worker.begin("put"), worker.rng.random()
    table, key = row = worker.own_row(operation) if draw < 0.2 else worker.shared_row()
    with worker.using([row]):
        if draw < 0.6:
            value = operation.writes[row] = operation.value()
            yield from worker.write(operation, op.put(key, value, table=table))
        elif draw < 0.8:
            found = operation.reads[row] = yield from worker.read(row)
            value = operation.writes[row] = operation.value()
            yield from worker.write(operation, op.put(key, value, table=table, if_version=version_of(found)))
        else:
            operation.writes[row] = None
            yield from worker.write(operation, op.delete(key, table=table))
        if worker.rng.random() < reads_after:
            yield from worker.read(row)


def call_alone(worker: Worker, *, has_ttls: bool) -> Steps[None]:
    """As a lone caller, read a shared row or write a row, with requests that can take a shortcut."""
    draw = worker.rng.random()
    if draw < 0.3:
        yield from worker.read_value(worker.shared_row())
    elif draw < 0.6 and has_ttls:
        operation, row, ttl_ms = worker.begin("ttl"), worker.shared_row(), worker.rng.choice(_TTLS_MS)
        value = operation.writes[row] = operation.value()
        operation.ttls_ms = {row: ttl_ms}
        with worker.using([row]):
            yield from worker.write(operation, op.put(row[1], value, table=row[0], ttl_s=ttl_ms / 1_000))
    else:
        yield from write_plainly(worker, reads_after=0)


def write_with_ttl(worker: Worker) -> Steps[None]:
    """Write rows with a TTL, alone or by a transaction in one or two tables, and read one of them later."""
    rng, operation = worker.rng, worker.begin("ttl")
    tables, ttl_ms, value = rng.sample(TABLES, rng.choice([1, 1, 2])), rng.choice(_TTLS_MS), operation.value()
    rows = [worker.shared_row(table) if rng.random() < 0.3 else worker.own_row(operation, table) for table in tables]
    if rng.random() < 0.3:  # these rows share hints of the expiry index, and are later renewed one by one
        rows = [*dict.fromkeys([*rows, *map(worker.shared_row, tables * 3)])]
    operation.writes, operation.ttls_ms = dict.fromkeys(rows, value), dict.fromkeys(rows, ttl_ms)
    with worker.using(rows):
        if len(rows) == 1:
            yield from worker.write(operation, op.put(rows[0][1], value, table=tables[0], ttl_s=ttl_ms / 1_000))
        else:
            writes = [(table, put_operation(key, value, ttl_ms=ttl_ms)) for table, key in rows]
            yield from worker.write(operation, commit_request((), writes))
        yield Pause(rng.random() * 0.1)
        yield from worker.read(rows[-1])


def read_cached(worker: Worker) -> Steps[None]:
    """Read a shared row eight times with short pauses. Coverage counts the use from its first cache hit."""
    row, hits = worker.shared_row(), worker.client.cache_hits
    for _ in range(_CACHED_READS):
        yield from worker.read(row)
        with worker.using([row] if worker.client.cache_hits > hits else []):
            yield Pause(_CACHED_PAUSE_S)


def write_large_value(worker: Worker) -> Steps[None]:
    """Upload a value and store it: by a put, or in two tables by a transaction. Then read it."""
    rng, operation = worker.rng, worker.begin("large")
    tables, value = rng.sample(TABLES, rng.choice([1, 1, 2])), operation.value(rng.randrange(2, 5) * _PIECE_BYTES)
    rows = [worker.shared_row(table) if rng.random() < 0.7 else worker.own_row(operation, table) for table in tables]
    ttl_ms = rng.choice([0, 0, 0, *_TTLS_MS[1:]])
    operation.writes, operation.ttls_ms = dict.fromkeys(rows, value), dict.fromkeys(rows if ttl_ms else (), ttl_ms)
    with worker.using(rows):
        stored = []
        for row in rows:
            stored.append((yield from _upload(worker, row, value)))
        if len(rows) == 1:
            yield from worker.write(
                operation, op.put(rows[0][1], stored[0], table=tables[0], ttl_s=ttl_ms / 1_000 or None)
            )
        else:
            writes = [
                (table, put_operation(key, header, ttl_ms=ttl_ms))
                for (table, key), header in zip(rows, stored, strict=True)
            ]
            yield from worker.write(operation, commit_request((), writes))
        yield from worker.read(rows[-1])


def _upload(worker: Worker, row: Key, value: bytes) -> Steps[StoredValue]:
    upload, sent = Upload(row[1], table=row[0], piece_bytes=_PIECE_BYTES), PIECES_AT_ONCE * _PIECE_BYTES
    yield from upload.write(value[:sent])
    worker.reached(Moment.BETWEEN_PIECES, [row])
    yield Pause(worker.rng.choice([0, 0, 0.05]))
    yield from upload.write(value[sent:])
    return (yield from upload.finish())
