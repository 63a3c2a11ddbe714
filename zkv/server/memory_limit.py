"""Reads how much memory the machine has, and how much of it the control groups of this process allow."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkv.server.cpu_meter import control_groups

# The last is of control groups of version 1. Above `memory.high`, the system slows a process down severely.
_LIMIT_FILES: Final = ("memory.high", "memory.max", "memory.limit_in_bytes")


def machine_bytes() -> int:
    """Return the size of the machine's memory."""
    return os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")


def allowed_bytes(root: Path = Path("/")) -> int:
    """Return the lowest limit of this process and its children together. `root` has /proc and /sys."""
    sizes = [machine_bytes()]
    for path in [group / name for group in control_groups(root, "memory") for name in _LIMIT_FILES]:
        with suppress(OSError, ValueError):  # the file is missing, or says "max"
            sizes.append(int(path.read_text()))
    return min(sizes)
