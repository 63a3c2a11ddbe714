"""The event "backup point": it takes a point of a continuous backup, and compares a restore with the cluster."""

from collections.abc import Callable, Iterator
from contextlib import suppress
from random import Random
from typing import Final

from zkv.backup.points.recording import Recorder, record_point
from zkv.backup.points.segment import Point
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.client.transactions.open_snapshot import OpenSnapshot
from zkv.core.client.transactions.snapshot_requests import CloseRequest, SnapshotRequest
from zkv.core.shardmap.partitioner import partition_key
from zkv.documents.store.layout import keys
from zkv.errors import NoSuchTable, Overloaded, SnapshotGone, Timeout, Unavailable, ValueReplaced
from zkv.lab.sim.backups import Files, State, read_cluster
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place, Shard
from zkv.lab.sim.crossed.native.memoized import MEMO_PREFIXES
from zkv.lab.sim.crossed.scene import Scene
from zkv.lab.sim.direct_reads import compare_direct_reads
from zkv.lab.sim.environment.world import MS, InvariantViolation

_EVERY_MS: Final = 1_000
_KEEP_MS: Final = 3_600_000
_COMPARED_TTL_MS: Final = 600_000  # a shorter TTL may be that of a lease, which is renewed without a new version
_ROUNDING_MS: Final = 20
_RETRY_S: Final = 0.1
_EXPECTED: Final = (Timeout, Unavailable, Overloaded, NoSuchTable, SnapshotGone, ValueReplaced)


class Points:
    """Saves backup points during a crossed run, and compares each with a later snapshot.

    `on_state` receives the rows of each point and snapshot, with a name and the times between which they were read.
    """

    def __init__(self, scene: Scene, on_state: Callable[[str, State, int, int], None]) -> None:
        self._scene = scene
        self._on_state = on_state
        self._files = Files()
        world, rng = scene.world, scene.world.rng("points")
        self._recorder = Recorder(
            _EVERY_MS,
            _KEEP_MS,
            lambda: world.now_us // MS,
            lambda: f"{rng.getrandbits(64):016x}",
            self._files.writing,
            lambda header: header,
        )
        self._last: Point | None = None
        self._is_busy = False

    def take(self, scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
        """Take a backup point and compare its rows with a later snapshot, unless one is being taken.

        Then check the direct reads of another snapshot, while the other events go on.
        A point covers all tables, so `shard` is ignored. Errors that other events can cause end the attempt silently.
        """
        del scene, shard
        if not self._is_busy:
            self._is_busy = True
            with suppress(*_EXPECTED):
                yield from self._compare_next()
            self._is_busy = False
        with suppress(*_EXPECTED):
            yield from _check_direct_reads(rng)

    def read_last(self) -> Steps[State]:
        """Return all rows from a snapshot, retrying until that works.

        If the run has taken backup points, a last one is taken and compared first.
        """
        while True:
            with suppress(*_EXPECTED):
                yield from _check_direct_reads(self._scene.world.rng("direct reads"))
                return (yield from self._read())[1] if self._last is None else (yield from self._compare_next())
            yield Pause(_RETRY_S)

    def _read(self) -> Steps[tuple[OpenSnapshot, State]]:
        began_ns = self._scene.now_ns()
        snapshot, state = yield from read_cluster()
        self._on_state("a snapshot", state, began_ns, self._scene.now_ns())
        return snapshot, state

    def _compare_next(self) -> Steps[State]:
        scene = self._scene
        began_ns, leaders = scene.now_ns(), scene.testbed.checkers.leaders_elected
        shards = [shard for name in scene.tables for shard in scene.shards(Place(name))]
        with scene.coverage.occurring(matrix.BACKUP_POINT, shards) as occurrence:
            self._last = point = yield from record_point(self._recorder, self._last)
            occurrence.took_effect = True
        restored = self._files.restored(point)
        self._on_state("a restore", restored, began_ns, scene.now_ns())
        snapshot, later = yield from self._read()
        has_steady_clocks = leaders == scene.testbed.checkers.leaders_elected and all(
            shard.info == scene.map.shards.get(shard.info.shard) for shard in shards
        )
        elapsed_ms = (scene.now_ns() - began_ns) // 1_000_000
        for table, key in _unchanged(point, snapshot, later):
            found, row = restored.get((table, key)), later[table, key]
            if found is None or found.value != row.value:
                raise InvariantViolation(f"a restore has {found} for {key!r} of {table}, but the shard had {row}")
            is_compared = row.ttl_ms > _COMPARED_TTL_MS and not _has_long_renewals(table, key)
            is_short = found.ttl_ms < row.ttl_ms - _ROUNDING_MS
            is_long = has_steady_clocks and found.ttl_ms > row.ttl_ms + elapsed_ms + _ROUNDING_MS
            if is_compared and (is_short or is_long):
                raise InvariantViolation(
                    f"a restore gives {key!r} of {table} a TTL of {found.ttl_ms} ms, "
                    f"but at most {elapsed_ms} ms after the point it had {row.ttl_ms} ms"
                )
        return later


def _has_long_renewals(table: str, key: bytes) -> bool:
    """Whether the row can get a long TTL without a new version, as garbage and the generations of a cache do."""
    return table == keys.TABLE or key.startswith(MEMO_PREFIXES)


def _check_direct_reads(rng: Random) -> Steps[None]:
    snapshot = yield from result_of(SnapshotRequest())
    with suppress(*_EXPECTED):
        for table in snapshot.tables:
            yield from compare_direct_reads(snapshot, table, rng, rng.random() / 10)
    yield CloseRequest(snapshot.number)


def _unchanged(point: Point, snapshot: OpenSnapshot, later: State) -> Iterator[tuple[str, bytes]]:
    """Yield the table and key of each row of `later` that was last written before the point.

    `later` has the rows that were read from `snapshot` after the point.
    """
    positions = dict(point.tables)
    for (table, key), row in later.items():
        info = snapshot.tables[table][0]
        shards = [
            shard for shard in positions.get(info.table, ()) if shard.start <= partition_key(info.partitioner, key)
        ]
        if shards and row.version <= shards[-1].counter:
            yield table, key
