"""Protocol versions. Processes work together if their versions are equal or one apart.

This allows upgrades of one process at a time while the others serve. Each process states its version in its first
message: Hello, Welcome, Register, Registered, and each PeerFrame. A receiver with an incompatible version refuses it
with a reason. `features` lists what depends on the versions of other processes.
"""

from typing import Final

PROTOCOL_VERSION = 11
APART_MAX: Final = 1


def is_compatible(protocol: int) -> bool:
    """Whether a peer's protocol version is at most APART_MAX from this process's, so that they work together."""
    return abs(protocol - PROTOCOL_VERSION) <= APART_MAX


def version_mismatch(peer: str, protocol: int, receiver: str) -> str:
    """Return the error text with which `receiver` refuses `peer`."""
    return (
        f"{peer} speaks protocol {protocol}, {receiver} {PROTOCOL_VERSION}: more than one version apart they do not "
        "work together, so upgrade one version at a time"
    )


def server_refusal(peer: str, protocol: int, receiver: str, finished: int) -> str:
    """Return why `receiver` refuses a node or coordinator, or "". `finished` is the cluster's finished protocol."""
    if not is_compatible(protocol):
        return version_mismatch(peer, protocol, receiver)
    if protocol < finished:
        return (
            f"{peer} speaks protocol {protocol}, but the upgrade of the cluster to protocol {finished} is finished: "
            "start it with the new release"
        )
    return ""
