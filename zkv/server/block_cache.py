"""Chooses the default size of a node's block cache from the memory of its machine or container.

The share is small for two reasons. Several nodes often run on one machine. And the system's page cache uses the rest
well, because it keeps the same blocks compressed.
"""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from zkv.server.cpu_meter import control_groups
from zkv.storage.engine import BLOCK_CACHE_BYTES

_MACHINE_SHARE: Final = 64
_CONTAINER_SHARE: Final = 8
_LIMIT_FILES: Final = ("memory.max", "memory.limit_in_bytes")  # of control groups of versions 2 and 1


def default_cache_bytes(root: Path = Path("/")) -> int:
    """Return the size of the block cache of a node without that setting. `root` has /proc and /sys."""
    sizes = [os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") // _MACHINE_SHARE]
    for path in [group / name for group in control_groups(root, "memory") for name in _LIMIT_FILES]:
        with suppress(OSError, ValueError):  # the file is missing, or says "max"
            sizes.append(int(path.read_text()) // _CONTAINER_SHARE)
    return max(min(sizes), BLOCK_CACHE_BYTES)
