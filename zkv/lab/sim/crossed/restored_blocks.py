"""The load "restored blocks": a restore writes sorted rows as blocks during all events (rule 94).

It fills a hash table and a Redis database, in place or as staged tables. Some rows have TTLs or large values. Some
blocks are compressed, get a flipped bit, or are cut by an outdated map. In the end, the tables must have exactly the
saved rows.
"""

import zlib
from collections.abc import Mapping, Sequence
from functools import partial
from random import Random
from typing import Final, NamedTuple

from msgspec.structs import replace

from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.block_writes import BlockRequest, block_requests, ordinary_puts
from zkv.core.client.key_counts import count_keys
from zkv.core.client.large_values.uploads import Upload
from zkv.core.client.retry_policy import is_temporary
from zkv.core.client.steps import Pause, Steps, Together
from zkv.core.shard.atomic_batch import PutBlock
from zkv.core.shardmap.partitioner import hash_partition
from zkv.core.shardmap.shard_map import ShardMap
from zkv.core.staged_names import Staged
from zkv.errors import OutOfDiskSpace, ZkvError
from zkv.gateway.redis.model.rows import encode_string, metadata_key
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place
from zkv.lab.sim.crossed.scene import Event, Moment, Scene, Table, persist
from zkv.lab.sim.environment.world import InvariantViolation
from zkv.lab.sim.processes.operation import SimOperation

RESTORED_BLOCKS: Final = "restored blocks"
_HASHED: Final = "hashed"
_REDIS: Final = "redis-0"
_CREATIONS: Final = {
    _HASHED: partial(admin.create_table, _HASHED, shards=1),
    _REDIS: partial(admin.create_table, _REDIS, partitioner="range", delimiter=b"/"),
}
_EXCLUDED: Final = (matrix.DROP, matrix.RESTORE, matrix.QUOTA, matrix.EVICTION)
_ROWS: Final = 400  # of a table; more than most runs have time for
_PIECE_ROWS: Final = 8
_SHORT_TTL_MS: Final = 50
_LONG_TTL_MS: Final = 3_600_000
_PIECE_BYTES: Final = 64  # a longer value is a large one


class _Row(NamedTuple):
    key: bytes
    value: bytes
    ttl_ms: int


class RestoredBlocks:
    """Implements `scene.Load`. Unlike `zkv restore`, it repeats a piece after a time-out or a full disk."""

    def __init__(self, scene: Scene, uses: Sequence[str]) -> None:
        del uses
        self.events: Mapping[str, Event] = {}
        self._scene = scene
        self._rng = rng = scene.world.rng(RESTORED_BLOCKS)
        self._is_staged = rng.random() < 0.5
        self._names = {table: Staged(1, table).name if self._is_staged else table for table in _CREATIONS}
        self._saved = {table: _saved_rows(table, rng) for table in _CREATIONS}
        self._written: dict[str, list[_Row]] = {table: [] for table in _CREATIONS}
        self._writers: list[SimOperation] = []
        self._is_stopped = False

    def prepare(self) -> None:
        for table, name in self._names.items():
            keys = [row.key for row in self._saved[table][3:80:7]]
            self._scene.tables[name] = Table(_CREATIONS[table], keys, excluded=_EXCLUDED)
            self._scene.complete("the creation of a table", self._create(table))

    def start(self) -> None:
        self._writers = [self._scene.start(self._restore(table)) for table in self._names]

    def stop(self) -> None:
        self._is_stopped = True

    def check(self) -> None:
        scene = self._scene
        scene.wait("the restore", lambda: not any(writer.is_running for writer in self._writers))
        scene.wait("the repair", scene.testbed.has_recovered)
        if self._is_staged:
            tables = {info.name: info.table for info in scene.map.tables.values() if info.name in scene.tables}
            scene.complete("the switch", persist(partial(admin.switch_tables, tables, 0)))
        for table in self._names:
            scene.complete("the check of the rows", self._check_rows(table))
        counted, written = scene.complete("the count", count_keys(_REDIS)).keys, len(self._written[_REDIS])
        if counted != written:
            raise InvariantViolation(f"{written} Redis keys were restored, but {counted} are counted")

    def end(self) -> None:
        pass

    def _create(self, table: str) -> Steps[None]:
        if self._is_staged:
            creation = _CREATIONS[table](self._rng.getrandbits(60))
            yield from persist(partial(admin.stage_table, creation, self._names[table], 0))
        else:
            yield from self._scene.create_table(table, self._rng)

    def _restore(self, table: str) -> Steps[None]:
        scene, name, written = self._scene, self._names[table], self._written[table]
        first_map = ShardMap(scene.map.snapshot())
        while len(written) < _ROWS and not self._is_stopped:
            rows = self._saved[table][len(written) : len(written) + _PIECE_ROWS]
            places = [Place(name, rows[0].key)]
            with scene.coverage.using(RESTORED_BLOCKS, places):
                is_outdated = self._rng.random() < 0.5 or scene.map.table(name) is None  # as after a restart
                shard_map = first_map if is_outdated else ShardMap(scene.map.snapshot())
                yield from self._write_until_stored(name, rows, shard_map)
                written += rows
                scene.on_moment(Moment.ACKNOWLEDGED, places)
                yield Pause(self._rng.choice([0, 0.2, 0.6]))

    def _write_until_stored(self, name: str, rows: list[_Row], shard_map: ShardMap) -> Steps[None]:
        while True:
            try:
                return (yield from self._write(name, rows, shard_map))
            except ZkvError as error:
                if not is_temporary(error) and not isinstance(error, OutOfDiskSpace):
                    raise
            yield Pause(0.2)

    def _write(self, name: str, rows: list[_Row], shard_map: ShardMap) -> Steps[None]:
        outcomes = self._scene.report.outcomes
        small = [row for row in rows if len(row.value) <= _PIECE_BYTES]
        for request in block_requests(shard_map, name, small, _as_stream):
            if self._rng.random() < 0.15:
                _flip_bit(request, self._rng)
            self._scene.on_moment(Moment.COMMITTED, [Place(name, rows[0].key)])  # so events meet a block in flight
            is_stored = yield request
            outcome = "blocks stored" if is_stored else "blocks declined"
            outcomes[outcome] = outcomes.get(outcome, 0) + 1
            for put in () if is_stored else ordinary_puts(name, request.rows):  # noqa: UP028 - a list takes no results
                yield put
        for row in rows:
            if len(row.value) > _PIECE_BYTES:
                upload = Upload(row.key, table=name, piece_bytes=_PIECE_BYTES)
                yield from upload.write(row.value)
                yield ops.put(row.key, (yield from upload.finish()), table=name, ttl_s=row.ttl_ms / 1_000 or None)

    def _check_rows(self, table: str) -> Steps[None]:
        yield Pause(1 + 4 * _SHORT_TTL_MS / 1_000)  # a new leader can start the shard clock a second late
        rows, passed_ms = self._written[table], self._scene.world.now_us // 1_000
        entries = (yield Together([ops.get_entry(row.key, table=table) for row in rows])) if rows else []
        for row, first in zip(rows, entries, strict=True):
            entry = first
            if isinstance(first, ZkvError):
                entry = yield from persist(partial(ops.get_entry, row.key, table=table))
            if entry is None or row.ttl_ms == _SHORT_TTL_MS:
                is_right = entry is None and row.ttl_ms == _SHORT_TTL_MS
            else:
                left_ms = round((entry.ttl_s or 0) * 1_000)
                is_right = entry.value == row.value and row.ttl_ms - 2 * passed_ms <= left_ms <= row.ttl_ms
            if not is_right:
                raise InvariantViolation(f"{row} of {table} was restored as {entry}")


def _saved_rows(table: str, rng: Random) -> list[_Row]:
    names = [b"%d" % number for number in range(_ROWS)]
    keys = sorted(map(metadata_key, names)) if table == _REDIS else sorted(names, key=hash_partition)
    ttls_ms = [0, 0, _LONG_TTL_MS, _LONG_TTL_MS if table == _REDIS else _SHORT_TTL_MS]
    sizes = [2 * _PIECE_BYTES if rng.random() < 0.03 else rng.randrange(40) for _ in keys]
    values = [encode_string(rng.randbytes(size)) for size in sizes]
    return [_Row(key, value, rng.choice(ttls_ms)) for key, value in zip(keys, values, strict=True)]


def _as_stream(data: bytes) -> bytes | None:
    """Give about half of the blocks the compressed form. Only the level 0 has the same result in each build of zlib."""
    return zlib.compress(data, 0) if len(data) % 2 else None


def _flip_bit(request: BlockRequest, rng: Random) -> None:
    (put,) = request.items
    assert isinstance(put, PutBlock)
    if put.ttls_ms and rng.random() < 0.5:
        ttls_ms = list(put.ttls_ms)
        ttls_ms[rng.randrange(len(ttls_ms))] ^= 1 << rng.randrange(8)
        request.items = (replace(put, ttls_ms=tuple(ttls_ms)),)
        return
    data = bytearray(put.block.data)
    data[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
    request.items = (replace(put, block=replace(put.block, data=bytes(data))),)
