"""Simulated large values, in pieces of a few bytes (rule 56).

Clients upload values to a few keys, and store them by puts and by transactions over two tables, or abandon them. They
read them by gets and scans. Each value repeats its own name, so a reader can tell whether it is whole. The key `l/0` is
also used with a zero byte appended. That longer key sorts between the header and the pieces of `l/0`.
"""

from collections.abc import Generator, Iterable, Iterator, Sequence
from functools import partial
from typing import Any, Final, NamedTuple, cast

from zkv.core.client import operations as op
from zkv.core.client.large_values.uploads import Upload, put_operation
from zkv.core.client.operations import VersionedValue
from zkv.core.client.request import Request
from zkv.core.client.scan import Scan
from zkv.core.client.steps import Pause, Steps, Together
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.shard.key_layout import SPACE_BYTES, unpack_row_with_ttl
from zkv.core.shard.large_values.messages import LargeValue, decode_header
from zkv.core.shard.large_values.rows import has_header, is_piece, piece_key, upload_key
from zkv.core.shard.space_map import scan
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.errors import ZkvError
from zkv.lab.sim.environment.world import MS, InvariantViolation, World
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.schedule import Schedule

_TABLES: Final = ("scattered", "ordered")
_PREFIX: Final = b"l/"
_KEYS: Final = (b"l/0", b"l/0\0", b"l/1")
_PIECE_BYTES: Final = 40  # a value's name fits into one piece; two names exceed the first bytes that a header repeats
_DEADLINES_MS: Final = (50, 300, 3_000, 3_000)
_PAUSES_MS: Final = (0, 0, 0, 0, 300, 2_500)  # between an upload and its write; the longest can lose the pieces
_PAUSE_US: Final = 150 * MS
_OUTSTANDING: Final = 2


class Seen(NamedTuple):
    """A version of a row that a request has read or written, with the times at which the request began and ended."""

    row: tuple[str, bytes]
    version: int
    value: bytes
    began_ns: int
    ended_ns: int


class LargeValueLoad:
    """Uploads, reads and deletes large values on one client.

    `seen` has the values that it has read or written. `refused` has the values whose writes had no effect: no read may
    return them.
    """

    def __init__(self, world: World, client: SimClient) -> None:
        self.running = 0  # the number of scripts in progress
        self.seen: list[Seen] = []
        self.refused: set[bytes] = set()
        self._world = world
        self._client = client
        self._rng = world.rng(f"large values {client.name}")
        self._written = 0
        self.schedule = Schedule(world, self._rng, _PAUSE_US, self._next)

    def _next(self) -> None:
        if self._client.alive and self.running < _OUTSTANDING:
            table, key = self._rng.choice(_TABLES), self._rng.choice(_KEYS)
            scripts = (self._put, self._put, self._commit, self._delete, self._get, self._get, self._scan)
            self.running += 1
            self._resume(self._rng.choice(scripts)(table, key), None, self._rng.choice(_DEADLINES_MS))

    def _resume(self, steps: Steps[None], result: object, deadline_ms: int) -> None:
        try:
            step = steps.throw(result) if isinstance(result, ZkvError) else steps.send(result)
        except StopIteration, ZkvError:
            self.running -= 1
            return
        if isinstance(step, Pause):
            self._world.after(int(step.pause_s * 1_000) * MS, lambda: self._resume(steps, None, deadline_ms))
        elif isinstance(step, Together):
            self._send_each(steps, step.requests, deadline_ms)
        else:
            self._client.send_admin(step, deadline_ms, lambda result: self._resume(steps, result, deadline_ms))

    def _send_each(self, steps: Steps[None], requests: Sequence[Request[Any]], deadline_ms: int) -> None:
        results: dict[int, object] = {}

        def add(place: int, result: object) -> None:
            results[place] = result
            if len(results) == len(requests):
                self._resume(steps, [results[index] for index in sorted(results)], deadline_ms)

        for place, request in enumerate(requests):
            self._client.send_admin(request, deadline_ms, partial(add, place))

    def _upload(self, table: str, key: bytes) -> Steps[tuple[bytes, Upload]]:
        self._written += 1
        count = self._rng.randrange(1, 6)
        value = b"%d %s.%020d %s;" % (count, self._client.name.encode(), self._written, key) * count
        upload = Upload(key, table=table, piece_bytes=_PIECE_BYTES)
        self.refused.add(value)
        yield from upload.write(value)
        return value, upload

    def _store(self, request: Request[Any], values: Iterable[bytes]) -> Generator[Request[Any], Any, object]:
        yield Pause(self._rng.choice(_PAUSES_MS) / 1_000)
        self.refused.difference_update(values)
        try:
            return (yield request)
        except ZkvError as error:
            self.refused.update(values if error.effect == "none" else ())
            raise

    def _put(self, table: str, key: bytes) -> Steps[None]:
        began_ns, choice = self._client.moment_ns(), self._rng.random()
        value, upload = yield from self._upload(table, key)
        if choice < 0.15:  # the upload is abandoned
            return
        stored = yield from upload.finish()
        if choice < 0.3:  # the write may still find the pieces
            yield from upload.discard()
        request = op.put(key, stored, table=table, if_absent=choice > 0.9, ttl_s=self._rng.choice((None, None, 0.5)))
        version = yield from self._store(request, [value])
        self.seen.append(Seen((table, key), cast(int, version), value, began_ns, self._client.moment_ns()))

    def _commit(self, table: str, key: bytes) -> Steps[None]:
        values, writes = [], []
        for one in _TABLES:
            value, upload = yield from self._upload(one, key)
            values.append(value)
            writes.append((one, put_operation(key, (yield from upload.finish()))))
        yield from self._store(commit_request((), writes), values)

    def _delete(self, table: str, key: bytes) -> Steps[None]:
        yield op.delete(key, table=table)

    def _get(self, table: str, key: bytes) -> Steps[None]:
        began_ns, r = self._client.moment_ns(), self._rng.choice(("linearizable", "linearizable", "any"))
        entry: VersionedValue | None = yield op.get_entry(key, table=table, r=r)
        if entry is not None:
            self._was_read(table, (key, entry.version, entry.value), began_ns if r != "any" else 0)

    def _scan(self, table: str, key: bytes) -> Steps[None]:
        began_ns, reverse = self._client.moment_ns(), self._rng.random() < 0.5
        rows = [row for page in (yield from Scan(table, prefix=_PREFIX, reverse=reverse).pages()) for row in page.rows]
        keys = [row[0] for row in rows]
        if len(set(keys)) != len(keys) or not set(keys) <= set(_KEYS):
            raise InvariantViolation(f"a scan of large values has returned the keys {[key[:20] for key in keys]}")
        for row in rows:
            self._was_read(table, row, began_ns)

    def _was_read(self, table: str, row: tuple[bytes, int, bytes], began_ns: int) -> None:
        key, version, value = row
        if isinstance(cast(object, value), LargeValue):
            raise InvariantViolation(f"a read of {table}/{key!r} has returned a header in place of the value")
        name = value[: value.find(b";") + 1]
        if not name[:1].isdigit() or value != name * int(name[:1]) or not name.endswith(b" %s;" % key):
            raise InvariantViolation(f"a read of {table}/{key!r} has returned {value!r}, which was never written")
        self.seen.append(Seen((table, key), version, value, began_ns, self._client.moment_ns()))


def check_large_values(
    world: World, loads: Sequence[LargeValueLoad], nodes: Sequence[SimNode], wait_us: int
) -> list[str]:
    """Wait until the requests have ended and unused pieces are deleted, and return the violations.

    It checks the values that clients have read, and the pieces that the nodes store. A wait longer than `wait_us` is a
    violation too.
    """
    if not world.run(world.now_us + wait_us, lambda: not any(load.running for load in loads)):
        return ["requests for large values have not ended"]
    if not world.run(world.now_us + wait_us, lambda: not any(machine.uploads.unnamed for machine in _machines(nodes))):
        return ["the pieces of an upload that no row names are not deleted"]
    seen = [record for load in loads for record in load.seen]
    refused = {value for load in loads for value in load.refused}
    failures = [
        f"{record.value!r} was read, although its write had no effect" for record in seen if record.value in refused
    ]
    return [
        *failures,
        *_order_failures(seen),
        *[what for machine in _machines(nodes) for what in _piece_failures(machine)],
    ]


def _machines(nodes: Sequence[SimNode]) -> list[ShardStateMachine]:
    return [hosted.machine for node in nodes for hosted in node.node.host.hosted.values() if hosted.machine is not None]


def _order_failures(seen: Sequence[Seen]) -> Iterator[str]:
    for one in seen:
        for other in [other for other in seen if other.row == one.row]:
            if one.version == other.version and one.value != other.value:
                yield f"version {one.version} of {one.row} has the values {one.value!r} and {other.value!r}"
            elif one.ended_ns < other.began_ns and other.version < one.version:
                yield f"{one.row} had version {other.version} after version {one.version}"


def _piece_failures(machine: ShardStateMachine) -> Iterator[str]:
    """Describe a mismatch between the stored pieces and the pieces that the stored headers name."""
    rows = {key[SPACE_BYTES:]: stored for key, stored in scan(machine.rows.engine, machine.row_ranges())}
    headers = {key: decode_header(unpack_row_with_ttl(row)[0].value) for key, row in rows.items() if has_header(row)}
    named = {
        piece_key(upload_key(key, value), value.upload, place)
        for key, value in headers.items()
        for place in range(value.pieces)
    }
    stored = set(filter(is_piece, rows))
    if stored != named:
        shard = machine.descriptor.shard
        yield f"shard {shard} has {len(stored - named)} pieces without a header, and lacks {len(named - stored)} pieces"
