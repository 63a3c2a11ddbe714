"""Flushes a file to stable storage on each system."""

import errno
import fcntl
import os
import sys
from typing import Final

_UNSUPPORTED: Final = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.EINVAL, errno.ENOTTY})


def flush_fully(file: int, *, data_only: bool = False, allow_fsync: bool = False) -> None:
    """Return once the file or directory with this descriptor is on stable storage. Raises OSError.

    With `data_only`, the file's timestamps may be lost. With `allow_fsync`, macOS also accepts a file system without a
    full flush, such as a network share.
    """
    if sys.platform == "darwin":
        try:
            fcntl.fcntl(file, fcntl.F_FULLFSYNC)  # there, fsync leaves the data in the cache of the drive
        except OSError as error:
            if not allow_fsync or error.errno not in _UNSUPPORTED:
                raise
            os.fsync(file)
    elif data_only:
        os.fdatasync(file)
    else:
        os.fsync(file)
