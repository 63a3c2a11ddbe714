"""The exit statuses of long-running processes, and which of them a restarter treats as final."""

from enum import IntEnum


class Exit(IntEnum):
    """Why a process ended. The CLI defines further statuses for its commands (3: no such key, 4: unavailable)."""

    OK = 0
    FAILED = 1  # a crash, or an error that may be temporary: a disk quota, an address not yet assigned
    USAGE = 2
    STORAGE = 70  # the data directory is damaged, lost or of another process, or a flush failed (rule 4)
    START = 78  # a port is in use, or the settings are invalid


FINAL = frozenset({Exit.OK, Exit.USAGE, Exit.STORAGE, Exit.START})


def may_restart(status: int) -> bool:
    """Whether a restarter may restart the process. `status` is negative for a signal, as in `Popen.returncode`."""
    return status not in FINAL
