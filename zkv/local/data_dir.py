"""Locks the directory of a local cluster, so that only one `zkv up` runs in it."""

import fcntl
import os
import tempfile
from pathlib import Path
from typing import TextIO

from zkv.errors import StartError
from zkv.local.cluster_log import LOG_FILE, OLDER_LOG_FILE
from zkv.storage.data_dir import make_private


def lock_data_dir(data: Path) -> TextIO:
    """Create and lock the directory, and return the open lock file. Closing that file releases the lock.

    A directory with only the cluster's files is made private. Raises StartError if the directory is not writable, or
    another `zkv up` has locked it.
    """
    try:
        data.mkdir(mode=0o700, parents=True, exist_ok=True)
        with tempfile.TemporaryFile(dir=data):
            lock = (data / "up.lock").open("w")
        if all(map(_is_of_cluster, data.iterdir())):  # else only the directories of the processes become private
            make_private(data)
    except OSError as error:
        advice = "make it writable for this user, or choose another --data"
        raise StartError(f"cannot write in {data}: {error.strerror}", advice=advice) from error
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        lock.close()
        raise StartError(
            f"{data} is in use by another `zkv up`", advice="stop that cluster, or choose another --data and --port"
        ) from None
    return lock


def is_locked(data: Path) -> bool:
    """Whether a `zkv up` runs in the directory."""
    try:
        with (data / "up.lock").open() as lock:
            fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except FileNotFoundError, NotADirectoryError:
        pass
    return False


def _is_of_cluster(path: Path) -> bool:
    """Whether the name or contents of `path` show that it belongs to `zkv up` or one of its processes."""
    marks = ("identity.json", "up.lock")
    is_own = path.name in ("up.lock", "up.nodes", LOG_FILE, OLDER_LOG_FILE) or path.suffix == ".keys"
    return is_own or any(os.access(path / name, os.F_OK) for name in marks)
