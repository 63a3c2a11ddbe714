"""Chooses the cluster of a client that has neither an address nor ZKV_ADDRESS: that of `zkv up` or of `start_local`."""

import logging
import socket
from functools import cached_property
from typing import Final

from zkv.client.arguments import LOCAL_ADDRESS

_PROBE_S: Final = 1.0


class _StartedNode:
    def __init__(self, address: str) -> None:
        self.address = address

    @cached_property
    def is_default(self) -> bool:
        """Whether `zkv up` is not running. A program can use both, for example to copy its app's data to this node.

        This is decided once, so that all clients of the process agree.
        """
        host, _, port = LOCAL_ADDRESS.rpartition(":")
        try:
            socket.create_connection((host, int(port)), _PROBE_S).close()
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
        warning = "clients without an address use the cluster at %s; for the node of start_local, set ZKV_ADDRESS=%s"
        logging.getLogger("zkv.client").warning(warning, LOCAL_ADDRESS, self.address)
        return False


_started: _StartedNode | None = None


def started_address() -> str | None:
    """Return the address of the node of `start_local` if that is the default, and otherwise None."""
    node = _started
    return node.address if node is not None and node.is_default else None


def set_started(address: str | None) -> set[str]:
    """Record the node of the latest `start_local`. Returns the addresses that can have been the default before."""
    global _started
    earlier = _started
    if earlier is None or earlier.address != address:  # a cell that runs again keeps its cluster
        _started = None if address is None else _StartedNode(address)
    return {LOCAL_ADDRESS} if earlier is None else {LOCAL_ADDRESS, earlier.address}
