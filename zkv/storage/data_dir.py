"""A data directory: its owner, its lock, and the check that its content is complete (rules 1, 4).

  identity.json   format, role, name, incarnation, cluster; replaced atomically, never overwritten
  lock            locked while a process uses the directory; the kernel releases the lock when the process ends
  pid             of that process, for operators and scripts
  starts          the number of starts of the process
  key_step        how far it has moved to keys (`zkv.server.key_migration`); `key_step_copy` has the same
  scrub           how far the check of the rows has come (`scrub`)
  spare           space that a start needs; deleted if a start finds the disk full
  failed          the reason why the last process exited for good, if it did
  damage.log      one line for each finding of damaged rows; `zkv.storage.salvage` describes the directories rows.*
  log/  rows/     the segments of the log, the files of the engine
  +2/  +3/        the data directories of the further nodes of `zkv node --nodes`

The format number covers all files. Until the cluster's upgrade is finished, a directory has the format before FORMAT,
also a new one, so that the last release can open it (rule 28).

A directory that is refused for any reason stays unchanged.
"""

import contextlib
import fcntl
import logging
import os
import re
import secrets
import shutil
import stat
from collections.abc import Callable
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from zkv.core.protocol.new_forms import DATA_DIRECTORIES
from zkv.errors import StorageError
from zkv.storage.disk import FULL, Disk, storage_error
from zkv.storage.errors import REJOIN_ADVICE, CorruptionError, DiskFull
from zkv.storage.open_engine import stored_kind
from zkv.storage.segment_file import SUFFIX, add_room_for_end_marks

FORMAT = 11
SALVAGED_ROWS: Final = "rows.new"
Migration = Callable[[Path], None]


def _no_change(path: Path) -> None:
    """Migrate a directory by changing nothing, because the files of each format are valid in the next one.

    Format 2 adds splits and merges to the log, and ranges in several spaces. Format 3 adds atomic batches to the log,
    and shard metadata beside the sessions. Format 4 adds the versions of dropped tables (rule 37), and rows of the
    gateways. Format 5 adds closed shards and tables, the first step of a drop (rule 38). Format 6 adds stored counts
    and an index of expiry times, which a node derives from older rows while it serves. Format 7 adds kinds of log
    entries and the rows of apps, and replaces that index by hints in the same way.
    """


def _to_format_8(path: Path) -> None:
    """Make room for the end marks of the log's segments. `Log.open` writes the marks."""
    add_room_for_end_marks(Disk(), path / "log")


# Each migration is listed under its source format and upgrades the files by one format. `identity.json` is updated
# after the migration returned. An interrupted migration therefore runs again, and its partial output must still be
# readable as the old format: it only adds files, or zeros at the end of a segment.
MIGRATIONS: Final[dict[int, Migration]] = dict.fromkeys(range(1, FORMAT), _no_change) | {7: _to_format_8}
_IDENTITY, _LOCK, _PID, _FAILED, _STARTS = "identity.json", "lock", "pid", "failed", "starts"
_SPARE, _SPARE_BYTES = "spare", 4 * 1024 * 1024
_IDENTITY_TMP = _IDENTITY + ".new"
_FURTHER_NODE = re.compile(r"\+[0-9]+")
_IGNORED_NAMES = frozenset({_LOCK, _PID, _IDENTITY_TMP, "lost+found"})  # in a directory without an owner


class DataDirIdentity(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The owner of a directory. `incarnation` is random, so a new directory is never mistaken for the old one (rule 1).

    `cluster` is 0 until the process has joined a cluster. Before that, it has acknowledged nothing.
    """

    format: int
    role: str
    name: str
    incarnation: int
    cluster: int


class _Format(msgspec.Struct, frozen=True):
    format: int


class DirOwner(NamedTuple):
    """The process that opens a directory."""

    role: str
    name: str


class DataDir:
    """A data directory in use by this process, until `close`.

    Invariants:

    - One process at a time holds its lock, and only under the role and name in `identity.json`.
    - Once it belongs to a cluster, it never belongs to another. A missing log or engine then counts as lost data.
    """

    def __init__(self, path: Path, identity: DataDirIdentity, lock: int) -> None:
        self.path = path
        self._identity = identity
        self._lock = lock

    @classmethod
    def open(cls, path: Path, *, name: str, role: str, audit_log: Path | None = None) -> "DataDir":
        """Lock the directory at `path`. An empty or missing one is initialized for `name`.

        A directory of an older format is upgraded to that of the last release, and other users lose their permissions
        on it. One that has only the `audit_log` of this process counts as empty.

        Raises StorageError if it is in use, foreign, unreadable or of a format that this release cannot read. Raises
        CorruptionError if files are missing or a flush failed here before. Nothing is written to a refused directory,
        not even the lock.
        """
        owner = DirOwner(role, name)
        try:
            path.mkdir(mode=0o700, parents=True, exist_ok=True)
            _check_owner(path, owner, audit_log)
            lock = _acquire_lock(path)
        except OSError as error:
            raise _unusable_error(path, error) from error
        try:
            existing = _check_owner(path, owner, audit_log)  # again: under the lock, no other process can change it
            identity = _initialize(path, owner) if existing is None else _migrate(path, existing, FORMAT - 1)
        except BaseException:
            os.close(lock)
            raise
        make_private(path)
        return cls(path, identity, lock)

    @property
    def incarnation(self) -> int:
        """The random number that tells this directory from an earlier one of the same node, 1 to 2**63 - 1."""
        return self._identity.incarnation

    @property
    def cluster(self) -> int:
        """The id of its cluster, or 0 before it joined one."""
        return self._identity.cluster

    @property
    def is_new(self) -> bool:
        """Whether it never belonged to a cluster, so no acknowledged data can be missing."""
        return self._identity.cluster == 0

    @property
    def log_path(self) -> Path:
        """The directory of the log."""
        return self.path / "log"

    @property
    def rows_path(self) -> Path:
        """The directory of the engine."""
        return self.path / "rows"

    def set_cluster(self, cluster: int) -> None:
        """Bind the directory to `cluster` for good. Returns when that is on disk.

        The log and the engine must exist already. From then on, a directory without them counts as a lost disk. Raises
        StorageError.
        """
        assert cluster > 0, "0 means no cluster"
        assert not _missing_part(self.path), "the log and the engine are created before the node joins"
        if self._identity.cluster not in (0, cluster):
            raise StorageError(f"{self.path} belongs to cluster {self._identity.cluster:x}, not {cluster:x}")
        identity = msgspec.structs.replace(self._identity, cluster=cluster)
        _store_identity(self.path, identity)
        self._identity = identity

    def follow_finished(self, finished: int) -> None:
        """Give the directory this release's format, if the cluster's `finished` protocol allows that.

        On a full disk, the format stays until a later call. Raises StorageError.
        """
        if self._identity.format < FORMAT and DATA_DIRECTORIES.is_allowed(finished):
            with contextlib.suppress(DiskFull):
                self._identity = _migrate(self.path, self._identity, FORMAT)

    def free_bytes(self) -> int:
        """Free bytes on its disk that this process may use. Raises StorageError if the directory is lost."""
        return self._space()[1]

    def total_bytes(self) -> int:
        """Size of its disk. Raises StorageError if the directory is lost."""
        return self._space()[0]

    def check_present(self) -> None:
        """Raise StorageError if the directory was deleted, emptied, moved or unmounted since `open`."""
        try:
            os.stat(self.path / _IDENTITY)
        except (FileNotFoundError, NotADirectoryError) as error:
            raise _lost_error(self.path, error) from error
        except OSError:
            return  # such an error can pass, and does not show that anything is lost

    def _space(self) -> tuple[int, int]:
        """The total and the free bytes of its disk."""
        self.check_present()
        try:
            usage = shutil.disk_usage(self.path)
        except (FileNotFoundError, NotADirectoryError) as error:
            raise _lost_error(self.path, error) from error
        return usage.total, usage.free

    def count_start(self) -> int:
        """Count a start of the process in the file `starts`. Returns the number of earlier ones. Best effort."""
        file = self.path / _STARTS
        try:
            earlier = int(file.read_text())
        except OSError, ValueError:  # the first start, or one that was interrupted here
            earlier = 0
        with contextlib.suppress(OSError):  # a full disk must not prevent a start
            file.write_text(f"{earlier + 1}\n")
        return earlier

    def keep_spare(self) -> None:
        """Allocate the file `spare`, whose space a later start can free if the disk is full. Raises DiskFull."""
        disk, path = Disk(), self.path / _SPARE
        file = disk.open(path) if path.exists() else disk.create(path)
        try:
            disk.allocate(file, _SPARE_BYTES)
        finally:
            disk.close(file)

    def write_pid(self) -> None:
        """Write the id of this process to the file `pid`, unless the disk is full. Raises StorageError."""
        temporary = self.path / f"{_PID}.new"  # renamed when complete, so that a reader never sees a partial file
        try:
            temporary.write_text(f"{os.getpid()}\n")
            temporary.replace(self.path / _PID)
        except OSError as error:
            if error.errno not in FULL:
                raise _unusable_error(self.path, error) from error
            (self.path / _PID).unlink(missing_ok=True)  # it names an earlier process

    def mark_failed(self, reason: str) -> None:
        """Record a failed flush or other lost data, so that `open` refuses these files from now on (rule 4).

        If the record cannot be written, nothing is raised.
        """
        try:
            (self.path / _FAILED).write_text(reason + "\n")
            Disk().sync_directory(self.path)
        except OSError, StorageError:
            return  # the disk is failing; the exit status tells the restarter the same

    def close(self) -> None:
        """Delete the file `pid`, and release the directory's lock."""
        (self.path / _PID).unlink(missing_ok=True)
        os.close(self._lock)


def further_directories(path: Path) -> dict[int, Path]:
    """Return the data directories of further nodes within this one, by the numbers of the nodes."""
    try:
        found = [file.parent for file in path.glob(f"+*/{_IDENTITY}")]
    except OSError:  # `DataDir.open` reports it
        return {}
    return {int(one.name): one for one in found if _FURTHER_NODE.fullmatch(one.name)}


def descriptions_below(path: Path) -> list[dict[str, object]]:
    """Describe the data directories in `path`, or that one, without the content of any row. They may be in use."""
    files = [file for pattern in ("", "*/", "*/+*/") for file in sorted(path.glob(pattern + _IDENTITY))]
    return [{"directory": str(file.parent.relative_to(path)), **_description(file.parent)} for file in files]


def _description(path: Path) -> dict[str, object]:
    found: dict[str, object] = {}
    try:
        found |= {"free_bytes": shutil.disk_usage(path).free, "has_failed": (path / _FAILED).exists()}
        found |= {"lacks": _missing_part(path) or None, "engine": stored_kind(path / "rows")}
        found["bytes"] = {part: _size(path / part) for part in ("log", "rows", SALVAGED_ROWS, "damage.log")}
        found |= msgspec.structs.asdict(_read_identity(path / _IDENTITY))
    except (OSError, StorageError) as error:
        found["error"] = type(error).__name__
    return found


def _size(path: Path) -> int:
    total = 0
    for file in [path, *path.rglob("*")]:
        with contextlib.suppress(FileNotFoundError):  # a running process deletes files
            total += file.stat().st_size if file.is_file() else 0
    return total


def release_spare(path: Path) -> bool:
    """Free the space that a data directory keeps for a start, by deleting `spare`. Return whether it did."""
    try:
        (path / _SPARE).unlink()
    except OSError:
        return False
    return True


def _unusable_error(path: Path, error: OSError) -> StorageError:
    found = storage_error(error, f"cannot use the data directory {path}", otherwise=StorageError)
    if type(found) is StorageError:
        found.advice = "choose another directory"
    return found


def _lost_error(path: Path, error: OSError) -> StorageError:
    return StorageError(
        f"the data directory {path} was lost while this process used it: {error.strerror}",
        advice="mount it or move it back, and restart; if it is gone for good, see docs/operate/emergencies.md",
    )


def _acquire_lock(path: Path) -> int:
    lock = os.open(path / _LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o644)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        holder = os.read(lock, 32).decode(errors="replace").strip()
        os.close(lock)
        raise StorageError(
            f"the data directory {path} is in use by process {holder or 'unknown'}",
            advice="stop that process, or choose another directory",
        ) from None
    os.ftruncate(lock, 0)
    with contextlib.suppress(OSError):  # a full disk must not prevent a start
        os.pwrite(lock, f"{os.getpid()}\n".encode(), 0)
    return lock


def make_private(path: Path) -> None:
    """Remove all permissions of other users from a directory, because its files have the secrets of logins.

    If that is not possible, or the directory is shared, log a warning.
    """
    try:
        status = path.stat()
        if not status.st_mode & (stat.S_IRWXG | stat.S_IRWXO):
            return
        if status.st_uid == os.geteuid() and not status.st_mode & stat.S_ISVTX:
            path.chmod(stat.S_IMODE(status.st_mode) & ~(stat.S_IRWXG | stat.S_IRWXO))
            return
        reason = "it is shared, or belongs to another user"
    except OSError as error:
        reason = error.strerror or str(error)
    what = "other users may be able to read the data in %s, whose mode stays (%s): use `chown` and `chmod 700`"
    logging.getLogger("zkv").warning(what, path, reason)


def _check_owner(path: Path, owner: DirOwner, audit_log: Path | None) -> DataDirIdentity | None:
    """Return the directory's stored identity, or None if it is empty. This only reads.

    Raises StorageError if it has foreign files or another owner, and CorruptionError after a failed flush or if its log
    or rows are lost.
    """
    file = path / _IDENTITY
    if not file.exists():
        _refuse_foreign_files(path, audit_log)
        return None
    identity = _read_identity(file)
    if identity.role != owner.role or identity.name != owner.name:
        raise StorageError(
            f"the data directory {path} belongs to {identity.role} {identity.name}, not to {owner.role} {owner.name}",
            advice="start it under that name, or choose another directory",
        )
    failed = path / _FAILED
    if failed.exists():
        raise CorruptionError(f"{path} may lack acknowledged data ({_first_line(failed)})")
    missing = _missing_part(path)
    # The log is created before the engine. A coordinator votes before it knows its cluster.
    if missing and (identity.cluster or stored_kind(path / "rows")):
        raise CorruptionError(
            f"the data directory {path} has lost its {missing}",
            advice=f"if the files were only moved, put them back; otherwise {REJOIN_ADVICE}",
        )
    return identity


def _refuse_foreign_files(path: Path, audit_log: Path | None) -> None:
    names = {file.name for file in path.iterdir()} - _IGNORED_NAMES
    if audit_log is not None and audit_log.parent.resolve() == path.resolve():
        names.discard(audit_log.name)
    foreign_files = sorted([name for name in names if not _FURTHER_NODE.fullmatch(name)])
    if foreign_files:
        raise StorageError(
            f"the data directory {path} is not empty and has no {_IDENTITY}: it holds {', '.join(foreign_files[:3])}",
            advice=f"choose an empty directory; if it belonged to zkv, {REJOIN_ADVICE}",
        )


def _initialize(path: Path, owner: DirOwner) -> DataDirIdentity:
    identity = DataDirIdentity(FORMAT - 1, owner.role, owner.name, secrets.randbelow(2**63 - 1) + 1, 0)
    _store_identity(path, identity)
    Disk().sync_directory(path.absolute().parent)
    return identity


def _migrate(path: Path, identity: DataDirIdentity, wanted: int) -> DataDirIdentity:
    """Upgrade a directory to the `wanted` format, one step at a time. Each step is on disk before the next begins."""
    while identity.format < wanted:
        MIGRATIONS[identity.format](path)
        identity = msgspec.structs.replace(identity, format=identity.format + 1)
        _store_identity(path, identity)
    return identity


def _refuse_format(file: Path, stored: int) -> None:
    if stored > FORMAT:
        raise StorageError(
            f"{file} is of format {stored}, written by a newer zkv; this version reads up to {FORMAT}",
            advice="start it with the version that wrote it, or a later one; the directory is unchanged",
        )
    if stored < _oldest_readable():
        raise StorageError(
            f"{file} is of format {stored}; this version of zkv reads {_oldest_readable()} to {FORMAT}",
            advice=f"upgrade it with a version in between; or, for a node, {REJOIN_ADVICE}",
        )


def _oldest_readable() -> int:
    """The oldest format that the migrations upgrade to the current one without a gap."""
    oldest = FORMAT
    while oldest - 1 in MIGRATIONS:
        oldest -= 1
    return oldest


def _read_identity(file: Path) -> DataDirIdentity:
    try:
        content = file.read_bytes()
        _refuse_format(file, msgspec.json.decode(content, type=_Format).format)
        return msgspec.json.decode(content, type=DataDirIdentity)
    except ValueError as error:  # also a UnicodeDecodeError, which is no MsgspecError
        raise CorruptionError(f"{file} cannot be read: {error}") from error
    except OSError as error:
        raise storage_error(error, f"cannot read {file}", otherwise=StorageError) from error


def _store_identity(path: Path, identity: DataDirIdentity) -> None:
    """Replace the identity atomically. Raises DiskFull, after which the old one is intact, or FlushFailed."""
    disk = Disk()
    temporary = path / _IDENTITY_TMP
    temporary.unlink(missing_ok=True)
    content = msgspec.json.encode(identity) + b"\n"
    file = disk.create(temporary)
    try:
        disk.allocate(file, len(content))  # so that a full disk is detected here, and not by the flush
        disk.write(file, [content], 0)
        disk.flush(file)
        disk.rename(temporary, path / _IDENTITY)
    except DiskFull:
        disk.delete(temporary)
        raise
    finally:
        disk.close(file)
    disk.sync_directory(path)


def _missing_part(path: Path) -> str:
    """Return the name of the part that the directory lacks, its log or its rows, or "" if it has both."""
    if not any((path / "log").glob(f"*{SUFFIX}")):
        return "log (log/)"
    return "" if stored_kind(path / "rows") or stored_kind(path / SALVAGED_ROWS) else "state rows (rows/)"


def _first_line(file: Path) -> str:
    return " ".join(file.read_text(errors="replace").split())[:200]
