"""Replaces a node's damaged engine by a copy of its readable rows, before the node starts (rule 81).

No deletion gets a damaged block out of RocksDB, because the next compaction reads it. A crash may interrupt each step:

  rows/DAMAGED    a process has found damage, so the next start copies the rows
  rows.part/      the copy while it is written; a start begins it again
  rows.new/       the complete copy, in which the damaged replicas are marked; a start renames it
  rows.damaged/   the replaced engines, until a sound copy of each damaged replica is known
"""

import logging
import shutil
from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from pathlib import Path
from secrets import token_hex
from typing import Final

from zkv.core.node.repair.marks import mark_damage
from zkv.core.shard.key_layout import WriteBatch
from zkv.errors import StorageError
from zkv.ids import ReplicaId
from zkv.storage.data_dir import SALVAGED_ROWS
from zkv.storage.disk import Disk, storage_error
from zkv.storage.engine import DiskEngine, Engine
from zkv.storage.errors import REJOIN_ADVICE, DiskFull
from zkv.storage.open_engine import open_engine, readable_rows, stored_kind
from zkv.storage.replay import RecoveredReplica

REPLACED_ROWS: Final = "rows.damaged"
_MARK: Final = "DAMAGED"
_FINDINGS: Final = "damage.log"
_BATCH_BYTES: Final = 32 * 1024 * 1024
_ROW_BYTES: Final = 128  # the memory of a row beside its key and value

log = logging.getLogger("zkv.store")


def record_finding(path: Path, what: str) -> None:
    """Make the next start in the data directory `path` salvage its rows. If that fails, it finds the damage again."""
    with suppress(OSError, StorageError):
        (path / "rows" / _MARK).touch()
        Disk().sync_directory(path / "rows")
        with (path / _FINDINGS).open("a", errors="replace") as findings:
            findings.write(" ".join(what.split()) + "\n")


def count_findings(path: Path) -> int:
    """Return how often damage was found in this data directory."""
    try:
        return (path / _FINDINGS).read_bytes().count(b"\n")
    except OSError:
        return 0


def space_for_copy(engine_bytes: int) -> int:
    """Return the free bytes that the salvage of an engine needs."""
    return engine_bytes + engine_bytes // 8


def salvage(path: Path, logs: Mapping[ReplicaId, RecoveredReplica], level_bytes: int) -> None:
    """Replace the engine of the locked data directory if damage was found. After DiskFull, call it again."""
    rows, part, new, disk = path / "rows", path / "rows.part", path / SALVAGED_ROWS, Disk()
    try:
        if (rows / _MARK).exists() and not new.exists():
            if part.exists():
                shutil.rmtree(part)
            _copy(rows, part, logs, level_bytes)
            disk.sync_directory(part)
            part.rename(new)
            disk.sync_directory(path)
        if new.exists() and rows.exists():
            disk.make_directory(path / REPLACED_ROWS)
            rows.rename(path / REPLACED_ROWS / token_hex(4))
            disk.sync_directory(path / REPLACED_ROWS)
        if new.exists():
            new.rename(rows)
            disk.sync_directory(path)
    except OSError as error:
        raise storage_error(error, f"cannot replace the damaged rows in {path}", otherwise=StorageError) from error


def _copy(rows: Path, target: Path, logs: Mapping[ReplicaId, RecoveredReplica], level_bytes: int) -> None:
    size = sum([file.stat().st_size for file in rows.iterdir()])
    needed = space_for_copy(size)
    if shutil.disk_usage(rows).free < needed:
        what = f"a copy of the damaged rows in {rows} needs {(needed >> 20) + 1} MiB of free space"
        raise DiskFull(what, advice=f"free that space; or, {REJOIN_ADVICE}")
    log.warning("%s is damaged: its readable rows (up to %d MiB) are copied before the node starts", rows, size >> 20)
    lost: list[tuple[bytes, bytes]] = []
    with closing(open_engine(target, stored_kind(rows), level_bytes)) as engine:
        _fill(engine, readable_rows(rows, lost))
        lose_ranges(engine, lost, logs)
    log.info("the readable rows are copied; unreadable ranges of keys: %d", len(lost))


def lose_ranges(engine: Engine, lost: list[tuple[bytes, bytes]], logs: Mapping[ReplicaId, RecoveredReplica]) -> None:
    """Empty these ranges of an engine that no node uses yet, mark the replicas that this damages, and flush."""
    for start, end in lost:
        engine.delete_range(start, end)
    effects = mark_damage(engine, lost, logs)
    engine.apply(effects.changes)
    for start, end in effects.delete_now:
        engine.delete_range(start, end)
    engine.flush()


def _fill(engine: DiskEngine, rows: Iterable[tuple[bytes, bytes]]) -> None:
    batch: WriteBatch = {}
    size = 0
    for key, value in rows:
        batch[key] = value
        size += len(key) + len(value) + _ROW_BYTES
        if size >= _BATCH_BYTES:
            _write(engine, batch)
            batch, size = {}, 0
    if batch:
        _write(engine, batch)


def _write(engine: DiskEngine, batch: WriteBatch) -> None:
    files = engine.files
    if files is None:
        engine.apply(batch)
        engine.flush()
    elif not (files.add(list(batch), batch, ends_file=True) and files.ingest()):
        raise DiskFull("the copy of the damaged rows could not be written")
