"""Opens instances of DuckDB that reach no file, connection or variable of Python, and spill to a private folder.

The destructor of an instance deletes its files and joins its threads. So a forked child keeps the inherited ones for
ever, also while its interpreter ends.
"""

import atexit
import ctypes
import fcntl
import os
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import count
from pathlib import Path
from threading import RLock
from typing import Any, Final

from zkv.client.reports.generated_values import macro_of
from zkv.errors import InvalidRequest
from zkv.net.own_descriptors import kept_from_forks

try:
    import duckdb as duckdb
except ImportError as error:
    raise InvalidRequest("a report needs DuckDB", advice='install it with `pip install "zkv[sql]"`') from error

_PREFIX: Final = "zkv-reports-"
_CLOSE_S: Final = 2  # at its exit, the process waits so long for a statement of another thread
_CONFIG: Final[dict[str, Any]] = {
    "autoinstall_known_extensions": False,
    "autoload_known_extensions": False,
    "threads": 1,
    "async_threads": 0,
}
_SETTINGS: Final = """
    SET enable_external_access = false;
    SET GLOBAL TimeZone = 'UTC'; SET GLOBAL Calendar = 'gregorian'; SET enable_progress_bar = false;
    SET allowed_configs = ['memory_limit', 'threads', 'max_execution_time']; SET lock_configuration = true
"""


class Instance:
    """One database in memory, whose user holds `lock`. It can write the `files`, and without `spills` no others."""

    def __init__(self, memory_bytes: int, *, spills: bool = True, files: Sequence[str] = ()) -> None:
        self._owner = _own
        self.lock = RLock()
        self._folder = self._owner.new_folder() if spills else ""
        self._macros: list[str] = []
        config = {"temp_directory": self._folder, "memory_limit": f"{memory_bytes}B"}
        self.connection = duckdb.connect(":memory:", config=config | _CONFIG)
        self._owner.open.add(self)
        if files:
            self.connection.execute("SET allowed_paths = ?", [list(files)])
        self.connection.execute(_SETTINGS)
        self._settings: dict[str, object] = {"memory_limit": config["memory_limit"], "threads": 1}

    def set(self, name: str, value: int | str) -> None:
        """Change one of the settings that are not locked."""
        if self._settings.get(name, 0) != value:
            self.connection.execute(f"SET {name} = {value!r}")
            self._settings[name] = value

    def check_sizes(self, function: str) -> None:
        """Put the macro of `generated_values` before a function. All of them would double the time to open."""
        if function not in self._macros:
            self.connection.execute(macro_of(function))
            self._macros.append(function)

    def bound_sizes(self, bounds: Mapping[str, int]) -> None:
        """Let each of these functions build at most so many bytes."""
        for function, most in bounds.items():
            self.check_sizes(function)
            self.set(f'VARIABLE "{function}"', most)

    def can_spill(self) -> bool:
        """Whether its folder is still there. A cleaner can remove it, and DuckDB would not create it again."""
        return _is_own(self._folder)

    def used_bytes(self) -> int:
        """Measure the data of the instance, in memory and in its folder."""
        query = "SELECT sum(memory_usage_bytes + temporary_storage_bytes) FROM duckdb_memory()"
        return int(self.connection.execute(query).fetchall()[0][0])

    def close(self) -> None:
        """Free its memory, threads and files."""
        with self.lock:
            self.connection.close()
            self._owner.open.discard(self)
            if self.can_spill():
                shutil.rmtree(self._folder, ignore_errors=True)


def _is_own(folder: str | Path) -> bool:
    """Another user could create a folder with the name of a removed one."""
    try:
        return os.stat(folder).st_uid == os.geteuid()  # each report asks, and a Path is slow
    except OSError:
        return False


class _LockedFolder:
    """A new folder that only this user can read. Its lock ends with the process, which a kill can end at any time."""

    def __init__(self) -> None:
        for left in Path(tempfile.gettempdir()).glob(f"{_PREFIX}*.locked"):
            with suppress(OSError):  # it is in use, or belongs to another user
                _remove_unless_locked(left)
        path = tempfile.mkdtemp(prefix=_PREFIX)
        self._descriptor = os.open(path, os.O_RDONLY)
        fcntl.flock(kept_from_forks(self), fcntl.LOCK_EX)
        self.path = Path(path).rename(f"{path}.locked")

    def fileno(self) -> int:
        return self._descriptor


def _remove_unless_locked(folder: Path) -> None:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if os.fstat(descriptor).st_uid == os.geteuid():
            shutil.rmtree(folder)
    finally:
        os.close(descriptor)


class _OfProcess:
    """The open instances of one process, and the folder in which each has one of its own."""

    def __init__(self) -> None:
        self.open: set[Instance] = set()
        self._folder: _LockedFolder | None = None
        self._numbers, self._lock = count(), RLock()

    def new_folder(self) -> str:
        """Create the folder of an instance."""
        with self._lock:
            if self._folder is not None and not _is_own(self._folder.path):
                os.close(self._folder.fileno())
                self._folder = None
            self._folder = self._folder or _LockedFolder()
            (folder := self._folder.path / str(next(self._numbers))).mkdir()
            return str(folder)

    def close(self) -> None:
        for instance in list(self.open):
            with suppress(duckdb.Error):
                instance.connection.interrupt()
            if instance.lock.acquire(timeout=_CLOSE_S):
                instance.close()
                instance.lock.release()
        if self._folder is not None:
            shutil.rmtree(self._folder.path, ignore_errors=True)


def _keep_inherited() -> None:
    global _own
    ctypes.pythonapi.Py_IncRef(ctypes.py_object(_own))
    _own = _OfProcess()


_own = _OfProcess()
atexit.register(lambda: _own.close())
os.register_at_fork(after_in_child=_keep_inherited)
