"""The protocol versions that nodes and coordinators have stated to the leading coordinator.

A process with a protocol before `features.OLDEST_PROTOCOL` is refused when it states that protocol. So each version
here is either an accepted one or 0, which means that the process has not reached this leader yet.
"""

from collections.abc import Mapping
from typing import Final

from zkv.core.coordinator.nodes.liveness import NodeConnection
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import features
from zkv.core.protocol.coordinator_group import CoordinatorHello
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


def all_support(protocols: Mapping[str, int], feature: features.Feature) -> bool:
    """Whether each of these processes has stated a protocol with the feature."""
    return all(protocol >= feature.since for protocol in protocols.values())


def unsupported_reason(protocols: Mapping[str, int], waited_ms: int, feature: features.Feature) -> str:
    """Return the refusal of a request for the feature, which names the processes with an unknown version.

    Empty: the request has waited for less than STATED_MS, and goes on waiting. The caller has checked that
    `all_support` is False.
    """
    unknown = sorted(name for name, protocol in protocols.items() if not protocol)
    return features.unknown_version(feature, unknown) if waited_ms >= STATED_MS else ""
