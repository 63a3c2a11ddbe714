"""Each recovery of the shard map begins a new block of ids and versions. So a number shows which map it comes from."""

from typing import Final

IDS_PER_RECOVERY: Final = 2**32  # more than a cluster assigns between two recoveries of its map


def is_from_before_recovery(number: int, counter: int) -> bool:
    """Whether an id or a version is from before the map's last recovery. `counter`: a present number of that kind."""
    return number // IDS_PER_RECOVERY < counter // IDS_PER_RECOVERY
