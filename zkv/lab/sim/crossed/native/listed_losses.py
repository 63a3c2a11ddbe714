"""The model of rows after recoveries from damaged replicas.

Each row outside the listed ranges has its acknowledged value. No row has an invented one, and no version is used twice.
"""

from collections.abc import Iterator, Sequence

from zkv.core.shard.key_layout import SPACE_BYTES, unpack_row_with_ttl
from zkv.core.shard.large_values.rows import is_piece, piece_key, pieces_around
from zkv.core.shard.salvage import records
from zkv.core.shard.salvage.key_ranges import KeyRanges
from zkv.core.shard.space_map import scan
from zkv.core.shardmap.messages import TableInfo
from zkv.core.shardmap.partitioner import partition_key
from zkv.ids import TableId
from zkv.lab.sim.crossed.native.model import Change, Model, Operation
from zkv.lab.sim.crossed.scene import Cause, Loss, Scene
from zkv.testing.checkers.serializability import Key, Transaction


class ListedLosses(Model):
    """A lost key may be deleted during its recovery. A doubtful key may have any value that was written to it."""

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene.losses)
        self._scene = scene
        self._tables: dict[TableId, TableInfo] = {}
        self._listed: list[tuple[records.Loss, Loss]] = []
        self._newest: dict[tuple[TableId, bytes], tuple[int, bytes]] = {}  # the version and value of each row

    def add_loss(self, loss: records.Loss, began_ns: int) -> Loss:
        """Record what a node has listed. The caller sets `ended_ns` of the result after the cleanup."""
        self._scene.world.log(f"listed: {loss}")
        self._tables |= self._scene.map.tables
        outcomes, kind = self._scene.report.outcomes, "recovery with doubts" if loss.doubtful else "recovery"
        outcomes[kind] = outcomes.get(kind, 0) + 1
        self._listed.append((loss, Loss("", Cause.DAMAGE, began_ns)))
        return self._listed[-1][1]

    def note_versions(self) -> None:
        """Fail the run if a leader has a row that differs from the last call, and has no higher version."""
        self._tables |= self._scene.map.tables
        for hosted in [one for node in self._scene.cluster.alive() for one in node.host.hosted.values()]:
            machine = hosted.machine
            if machine is None or not hosted.replica.is_current or machine.merging.state.frozen is not None:
                continue
            for engine_key, stored in scan(machine.rows.engine, machine.row_ranges()):
                key, row = (machine.descriptor.table, engine_key[SPACE_BYTES:]), unpack_row_with_ttl(stored)[0]
                before = self._newest.get(key, row)
                if row != before and row.version <= before[0] and not self._is_doubtful(*key) and not is_piece(key[1]):
                    self._scene.report.fail(f"a version is used twice: {key} was {before}, and is {row}")
                self._newest[key] = max(row, before)

    def failures(self) -> list[str]:
        """Also describe the versions under which clients have read two values of a row."""
        self.note_versions()
        values: dict[tuple[Key, int], set[bytes]] = {}
        for row, found in [read for operation in self.operations for read in operation.reads.items()]:
            if found is not None and found.version:
                values.setdefault((row, found.version), set()).add(found.value)
        twice = [f"a version is used twice: {row} has {some}" for row, some in values.items() if len(some) > 1]
        return super().failures() + twice

    def _transactions(self) -> Iterator[Transaction]:
        return iter(())  # the checker of serializability needs one version for each value

    def _changes(self, row: Key, writers: Sequence[Operation], settled: dict[Operation, int]) -> list[Change]:
        changes = super()._changes(row, writers, settled)
        is_large = any(writer.name.startswith("large") for writer in writers)
        for table, key in self._places(row):
            for loss, time in self._listed:
                lost = KeyRanges(loss.lost if loss.table == table else ())
                if lost.has(key) or (is_large and lost.overlaps(pieces_around(piece_key(key, 0, 0)))):
                    changes.append(Change(time, None, time.began_ns, time.ended_ns, is_certain=False))
        return changes

    def _read_failure(self, row: Key, reader: Operation, current: Sequence[Change]) -> str:
        why = super()._read_failure(row, reader, current)
        if not why or why.startswith(("a value was never written", "a write without effect")):
            return why
        return "" if any(self._is_doubtful(*place) for place in self._places(row)) else why

    def _is_doubtful(self, table: TableId, key: bytes) -> bool:
        ranges = [(one.start, one.end) for loss, _ in self._listed for one in loss.doubtful if one.table == table]
        return KeyRanges(ranges).has(key)

    def _places(self, row: Key) -> list[tuple[TableId, bytes]]:
        tables = [table for table in self._tables.values() if table.name == row[0]]
        return [(table.table, partition_key(table.partitioner, row[1])) for table in tables]
