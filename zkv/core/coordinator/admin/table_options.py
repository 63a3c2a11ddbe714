"""Checks whether all coordinators and nodes support the options of a new table, or a requested move.

A coordinator of an older version would split the key groups of a table with a delimiter, and could not read a requested
move.
"""

from collections.abc import Mapping
from typing import Final

from zkv.core.coordinator.nodes.liveness import NodeConnection
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.coordinator_group import CoordinatorHello
from zkv.core.protocol.messages import CreateTable
from zkv.core.protocol.versions import DELIMITERS_SINCE
from zkv.ids import NodeId

STATED_MS: Final = 3_000  # a new leader waits this long for the versions of all processes


def stated_protocols(
    state: CoordinatorState, nodes: Mapping[NodeId, NodeConnection], others: Mapping[NodeId, CoordinatorHello], me: str
) -> dict[str, int]:
    """Return the protocol version of each node and each other coordinator. 0: it has not stated one yet."""
    protocols = {f"node {name}": nodes[name].protocol if name in nodes else 0 for name in state.map.nodes}
    for name in state.coordinators:
        if name != me:
            protocols[f"coordinator {name}"] = others[name].protocol if name in others else 0
    return protocols


def of_coordinators(protocols: Mapping[str, int]) -> dict[str, int]:
    """Return the versions of the coordinators among the `stated_protocols`."""
    return {name: protocol for name, protocol in protocols.items() if name.startswith("coordinator ")}


def is_supported(request: CreateTable, protocols: Mapping[str, int]) -> bool:
    """Whether all processes support the options of the table.

    One that is down does: with an older protocol, it could not join this coordinator.
    """
    return not request.delimiter or not any(0 < protocol < DELIMITERS_SINCE for protocol in protocols.values())


def unsupported_reason(
    protocols: Mapping[str, int], waited_ms: int, what: str = "a delimiter", since: int = DELIMITERS_SINCE
) -> str:
    """Return why `what` is not possible in this cluster. Empty: wait for the versions of all processes."""
    outdated = sorted(name for name, protocol in protocols.items() if 0 < protocol < since)
    if outdated:
        return f"{what} needs protocol {since} everywhere: upgrade {', '.join(outdated)} first"
    silent = sorted(name for name, protocol in protocols.items() if not protocol)
    if waited_ms < STATED_MS:
        return ""
    return (
        f"{what} needs protocol {since} everywhere, and the version of {', '.join(silent)} is unknown: "
        "start or remove it first"
    )
