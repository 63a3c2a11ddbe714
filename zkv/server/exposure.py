"""Reads the keys of a server process, and warns if other hosts can reach it without keys."""

import logging
from collections.abc import Iterable
from pathlib import Path

from zkv.core.protocol.addresses import is_loopback
from zkv.errors import StartError
from zkv.net.keys import NODE_FILE, PROCESS_KEYS

log = logging.getLogger("zkv")


def use_keys(path: Path | None, *listening: str) -> None:
    """Use the key file at `path` for all sockets of this process. Raises StartError, as for a client's file.

    Without keys, it logs a warning if other hosts can reach one of the `listening` addresses.
    """
    PROCESS_KEYS.use(path)
    keys = PROCESS_KEYS.current
    if keys is not None and not keys.accepts:
        raise StartError(f"{path} is the key file of a client", advice=f"give {NODE_FILE} to coordinators and nodes")
    if keys is None and (problem := open_access(listening)):
        log.warning("%s", problem)


def open_access(listening: Iterable[str]) -> str:
    """Return the warning for a process without keys that listens at these addresses. "": all are loopback."""
    addresses = [address for address in listening if not is_loopback(address)]
    if not addresses:
        return ""
    return (
        f"no keys: every host that reaches {', '.join(addresses)} can read, change and delete all data; "
        "`zkv keys init DIR` makes keys for all processes (docs/operate/security.md)"
    )
