"""Chooses the default size of a node's block cache from the memory of its machine or container.

The share is small for two reasons. Several nodes often run on one machine. And the system's page cache uses the rest
well, because it keeps the same blocks compressed.
"""

from pathlib import Path
from typing import Final

from zkv.server.memory_limit import allowed_bytes, machine_bytes
from zkv.storage.engine import BLOCK_CACHE_BYTES

_MACHINE_SHARE: Final = 64
_CONTAINER_SHARE: Final = 8


def default_cache_bytes(root: Path = Path("/"), nodes: int = 1) -> int:
    """Return the size of the block cache of each of so many nodes without that setting. `root` has /proc and /sys."""
    total = min(machine_bytes() // _MACHINE_SHARE, allowed_bytes(root) // _CONTAINER_SHARE)
    return max(total // nodes, BLOCK_CACHE_BYTES)
