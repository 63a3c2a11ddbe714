"""Replaces a node's damaged engine by a copy of its readable rows, before the node starts (rule 77).

No deletion gets a damaged block out of RocksDB, because the next compaction reads it. So the copy shares the other
files by hard links, and gets what it then lacks from the old engine. If that fails, and for SQLite, it begins empty.
A crash may interrupt each step:

  rows/DAMAGED    the error with which a process has found damage, so the next start copies the rows
  rows.part/      the copy while it is written; a start begins it again
  rows.new/       the complete copy, in which the damaged replicas are marked; a start renames it
  rows.damaged/   the replaced engines, until their replicas are whole again (`zkv.server.replaced_rows`)

The place of the damage decides which replicas need a snapshot:

- A block of rows, sessions or changes affects those with keys between its readable neighbours, also of another table.
- Sizes, expiry indexes and filters affect none. Nor does RocksDB's manifest, which has a copy.
- One wrong bit in a RocksDB file's index, footer or records of replicas is corrected. More damage to the index or
  footer affects the replicas in the file's range, which for a recent file are all.
- More damage to those records, to both manifests or to SQLite's structure can affect all. So can rows that are older
  than the log allows.

With RocksDB, the new engine shares the sound files. In the damaged file's range, it is made equal to the old engine's
readable rows. A lost range keeps each row that a get can still read. After a scrub's finding, the rows are read from
the running engine. A start restores the manifest from its copy, and opens the engine read-only first: one that is older
than the log allows is damaged. With SQLite, each read and write compares the rows with a second table of keys and
checksums.
"""

import logging
import re
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from itertools import chain
from pathlib import Path
from secrets import token_hex
from typing import Final

from zkv.core.node.repair.marks import KeyRange, mark_damage
from zkv.core.node.repair.outdated_engine import unusable_ranges
from zkv.core.shard.key_layout import WriteBatch
from zkv.errors import StorageError
from zkv.ids import ReplicaId
from zkv.storage import rocks_manifest
from zkv.storage.data_dir import SALVAGED_ROWS
from zkv.storage.disk import Disk, storage_error
from zkv.storage.disk_reserve import Pressure
from zkv.storage.engine import AFTER_ALL_KEYS, DiskEngine, Engine
from zkv.storage.errors import REJOIN_ADVICE, DamagedRows, DiskFull
from zkv.storage.examination import outdated_ranges
from zkv.storage.open_engine import open_engine, readable_rows, stored_kind
from zkv.storage.replay import RecoveredReplica

REPLACED_ROWS: Final = "rows.damaged"
_MARK: Final = "DAMAGED"
_FINDINGS: Final = "damage.log"
_BATCH_BYTES: Final = 32 * 1024 * 1024
_ROW_BYTES: Final = 128  # the memory of a row beside its key and value
_ATTEMPTS: Final = 8  # each can find one more damaged file
DELETIONS_MAX = 10_000  # more neighbouring rows are deleted as a range
_RECORDS: Final = (b"d", b"e")  # of the replicas

log = logging.getLogger("zkv.store")


def record_finding(path: Path, what: str) -> None:
    """Make the next start in the data directory `path` salvage its rows. If that fails, it finds the damage again."""
    with suppress(OSError, StorageError):
        (path / "rows" / _MARK).touch()
        Disk().sync_directory(path / "rows")
        _append_line(path / "rows" / _MARK, what)
        _append_line(path / _FINDINGS, what)


def _append_line(file: Path, what: str) -> None:
    with suppress(OSError), file.open("a", errors="replace") as findings:
        findings.write(" ".join(what.split()) + "\n")


def count_findings(path: Path) -> int:
    """Return how often damage was found in this data directory."""
    try:
        return (path / _FINDINGS).read_bytes().count(b"\n")
    except OSError:
        return 0


def last_finding_s(path: Path) -> float | None:
    """Return when damage was last found in this data directory, in seconds since 1970, or None if it never was."""
    try:
        return (path / _FINDINGS).stat().st_mtime
    except OSError:
        return None


def space_for_copy(rows: Path, finding: str, engine_bytes: int) -> int:
    """Return about how many free bytes the salvage of the engine in `rows` needs after this finding."""
    names = _named_files(finding)
    size = 0 if names else engine_bytes
    for name in names:
        with suppress(OSError):
            size += (rows / name).stat().st_size
    return size + size // 8


def delete_unnamed_files(replaced: Path) -> None:
    """Free the space of a replaced engine, except for the files that its finding names."""
    with suppress(OSError):
        names = _named_files((replaced / _MARK).read_text(errors="replace")) | {_MARK}
        for file in replaced.iterdir():
            if file.is_file() and file.name not in names:
                file.unlink()


def salvage(
    path: Path, logs: Mapping[ReplicaId, RecoveredReplica], level_bytes: int, running: DiskEngine | None = None
) -> None:
    """Restore the manifest in the locked data directory, and replace the engine if damage was found.

    `running` is that engine, if it is still open and flushed; it is unusable afterwards. After DiskFull, call it again.
    """
    rows, part, new, disk = path / "rows", path / "rows.part", path / SALVAGED_ROWS, Disk()
    try:
        if running is None:
            _restore_manifest(rows)
        if (rows / _MARK).exists() and not new.exists():
            unneeded = _copy(rows, part, logs, level_bytes, running)
            disk.sync_directory(part)
            part.rename(new)
            disk.sync_directory(path)
            for name in unneeded:
                (rows / name).unlink(missing_ok=True)
        if new.exists() and rows.exists():
            disk.make_directory(path / REPLACED_ROWS)
            rows.rename(path / REPLACED_ROWS / token_hex(4))
            disk.sync_directory(path / REPLACED_ROWS)
        if new.exists():
            new.rename(rows)
            disk.sync_directory(path)
    except OSError as error:
        raise storage_error(error, f"cannot replace the damaged rows in {path}", otherwise=StorageError) from error


def _restore_manifest(rows: Path) -> None:
    if stored_kind(rows) == "rocksdb":
        for name in rocks_manifest.restore(rows):
            what = f"{rows / name} was damaged or incomplete, and is restored"
            log.warning("%s", what)
            _append_line(rows.parent / _FINDINGS, what)
        rocks_manifest.cut_torn_end(rows)


def _copy(
    rows: Path, target: Path, logs: Mapping[ReplicaId, RecoveredReplica], level_bytes: int, running: DiskEngine | None
) -> list[str]:
    """Write the new engine into `target`. Returns the files of the old one that are not worth keeping."""
    finding = _completed_finding(rows) if stored_kind(rows) == "rocksdb" else ""
    lost: list[KeyRange] = []
    outdated: list[KeyRange] = []
    if running is None:
        with suppress(DamagedRows):  # the copy meets that damage too
            outdated = outdated_ranges(rows, logs)
    names: set[str] = set()
    for _ in range(_ATTEMPTS):
        if outdated or names == _named_files(finding):
            break
        names = _named_files(finding)
        _begin(rows, target, finding)
        try:
            return _replace_files(rows, target, names, logs, level_bytes, running)
        except DiskFull:
            raise
        except (StorageError, OSError) as error:
            what = error.what if isinstance(error, StorageError) else str(error)
            log.warning("the damaged files could not be replaced alone: %s", what)
            finding += f"\n{what}"
    _begin(rows, target, "")
    with closing(open_engine(target, stored_kind(rows), level_bytes)) as engine:
        _fill(engine, readable_rows(rows, lost, running))
        lose_ranges(engine, _merged(lost), logs, outdated)
    return []


def _completed_finding(rows: Path) -> str:
    """Add the damaged files that RocksDB's error may not name to the stored finding, and return that."""
    from zkv.storage.rocks_blocks import correct_tails  # xxhash is optional

    _append_line(rows / _MARK, " ".join(correct_tails(rows)))
    return (rows / _MARK).read_text(errors="replace")


def _named_files(finding: str) -> set[str]:
    return set(re.findall(r"\b(?:\d{6,}\.sst|MANIFEST-\d+|CURRENT)\b", finding))


def _begin(rows: Path, target: Path, finding: str) -> None:
    """Delete an incomplete copy. Raises DiskFull unless the next one fits."""
    if target.exists():
        shutil.rmtree(target)
    needed = space_for_copy(rows, finding, sum([file.stat().st_size for file in rows.iterdir()]))
    if shutil.disk_usage(rows).free < needed:
        what = f"a copy of the damaged rows in {rows} needs {(needed >> 20) + 1} MiB of free space"
        raise DiskFull(what, advice=f"free that space; or, {REJOIN_ADVICE}")
    log.warning("%s is damaged: up to %d MiB of its rows are copied before the node starts", rows, (needed >> 20) + 1)


def _replace_files(
    rows: Path,
    target: Path,
    names: set[str],
    logs: Mapping[ReplicaId, RecoveredReplica],
    level_bytes: int,
    running: DiskEngine | None,
) -> list[str]:
    """Like `_copy`, but write only the changes of these files of RocksDB. A further damaged file raises DamagedRows."""
    from zkv.storage import rocks_links, rocks_salvage  # rocksdict is optional

    lost: list[KeyRange] = []
    with rocks_salvage.damaged_database(rows, running) as db:
        rocks_manifest.restore(rows)  # a running engine has written to it until now
        files = rocks_links.link_without(db, target, names)
        with closing(open_engine(target, "rocksdb", level_bytes)) as engine:
            engine.space.adapt(0, Pressure.NONE)  # turns compactions off: they would not free the shared files
            ranges = _merged([(file.start, file.end) for file in files if file.name in names])
            if any(rocks_salvage.hides_all_rows(db, start, end) for start, end in ranges):
                lose_ranges(engine, [], logs, outdated=[(b"", AFTER_ALL_KEYS)])  # keeps the rows of the other files
                return []
            for start, end in ranges:
                wanted = rocks_salvage.readable_range(db, lost, start, end, engine)
                _fill(engine, _differences(engine, wanted, start, end))
            _mark_replicas(engine, _merged(lost), logs)
    if _overlaps(lost, *_RECORDS):  # the new engine cannot say any more whose rows it has
        return []
    return [file.name for file in files if not _overlaps(lost, file.start, file.end)]


def _differences(
    engine: Engine, wanted: Iterable[tuple[bytes, bytes]], start: bytes, end: bytes
) -> Iterator[tuple[bytes, bytes | None]]:
    """Yield the changes after which [start, end) has exactly the rows `wanted`. Long ranges are deleted at once."""
    rows, last = engine.scan(start, end), (end, b"")
    present = next(rows, last)
    for row in chain(wanted, [last]):
        surplus = 0
        while present[0] < row[0]:
            if surplus < DELETIONS_MAX:
                yield present[0], None
            elif surplus == DELETIONS_MAX:
                engine.delete_range(present[0], row[0])
            present, surplus = next(rows, last), surplus + 1
        if present != row:
            yield row
        if present[0] == row[0]:
            present = next(rows, last)


def _merged(ranges: list[KeyRange]) -> list[KeyRange]:
    """Return the same keys as sorted ranges that do not overlap."""
    merged: list[KeyRange] = []
    for start, end in sorted(ranges):
        if merged and start <= merged[-1][1]:
            merged[-1] = (merged[-1][0], max(merged[-1][1], end))
        else:
            merged.append((start, end))
    return merged


def _overlaps(ranges: list[KeyRange], start: bytes, end: bytes) -> bool:
    return any(start < after and first < end for first, after in ranges)


def lose_ranges(
    engine: Engine, lost: list[KeyRange], logs: Mapping[ReplicaId, RecoveredReplica], outdated: Sequence[KeyRange] = ()
) -> None:
    """Empty these ranges of an engine that no node uses yet, mark the replicas that this damages, and flush.

    `outdated` ranges count as lost too, but keep their users' rows for the last resort.
    """
    for start, end in lost:
        engine.delete_range(start, end)
    for start, end in unusable_ranges(engine, outdated, logs):
        engine.delete_range(start, end)
    _mark_replicas(engine, [*lost, *outdated], logs)


def _mark_replicas(engine: Engine, lost: list[KeyRange], logs: Mapping[ReplicaId, RecoveredReplica]) -> None:
    effects = mark_damage(engine, lost, logs)
    engine.apply(effects.changes)
    for start, end in effects.delete_now:
        engine.delete_range(start, end)
    engine.flush()


def _fill(engine: DiskEngine, rows: Iterable[tuple[bytes, bytes | None]]) -> None:
    batch: WriteBatch = {}
    size = 0
    for key, value in rows:
        batch[key] = value
        size += len(key) + len(value or b"") + _ROW_BYTES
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
