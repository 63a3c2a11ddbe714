"""Decides whether a client without an address uses the node of `start_local`."""

import os
import socket
from functools import cached_property
from typing import Final

from zkv.client.arguments import LOCAL_ADDRESS
from zkv.client.io import allowed_addresses
from zkv.errors import InvalidRequest

_PROBE_S: Final = 1.0


class _StartedNode:
    def __init__(self, address: str, earlier_setting: str | None) -> None:
        self.address = address
        self.earlier_setting = earlier_setting  # ZKV_ADDRESS before the first of the open nodes

    @cached_property
    def is_alone(self) -> bool:
        """Whether `zkv up` is not running. This is decided once, so that all clients of the process agree."""
        host, _, port = LOCAL_ADDRESS.rpartition(":")
        try:
            socket.create_connection((host, int(port)), _PROBE_S).close()
        except OSError as error:
            return isinstance(error, ConnectionRefusedError)
        return False


_started: _StartedNode | None = None


def started_address() -> str | None:
    """Return the address of the node of `start_local` if that is the default, and otherwise None.

    Raises InvalidRequest if the program could also mean another cluster, for example to copy its data to this node. A
    ZKV_ADDRESS that the program has set after the start decides, and so do the fixtures of a test.
    """
    if (node := _started) is None:
        return None
    setting = os.environ.get("ZKV_ADDRESS")
    if not setting and node.is_alone:
        return node.address
    if setting and (setting != node.earlier_setting or setting == node.address or allowed_addresses.are_restricted()):
        return None
    other = "ZKV_ADDRESS" if setting else "`zkv up`"
    what = f"a client or app without an address could mean the node of `start_local`, or the cluster of {other}"
    raise InvalidRequest(what, advice='give it an address, or set `os.environ["ZKV_ADDRESS"] = client.address`')


def set_started(address: str | None) -> set[str]:
    """Record the node of the latest `start_local`. Returns the addresses that can have been the default before."""
    global _started
    earlier = _started
    if earlier is None or earlier.address != address:  # a cell that runs again keeps its cluster
        setting = os.environ.get("ZKV_ADDRESS") if earlier is None else earlier.earlier_setting
        _started = None if address is None else _StartedNode(address, setting)
    return {LOCAL_ADDRESS} if earlier is None else {LOCAL_ADDRESS, earlier.address}
