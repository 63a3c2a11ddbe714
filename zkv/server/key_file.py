"""Reads the key file of a coordinator or node."""

from pathlib import Path

from zkv.errors import StartError
from zkv.net.keys import NODE_FILE, PROCESS_KEYS


def use_keys(path: Path | None) -> None:
    """Use the key file at `path` for all sockets of this process. Raises StartError, as for a client's file."""
    PROCESS_KEYS.use(path)
    keys = PROCESS_KEYS.current
    if keys is not None and not keys.accepts:
        raise StartError(f"{path} is the key file of a client", advice=f"give {NODE_FILE} to coordinators and nodes")
