"""The protocol versions that nodes and coordinators have stated to the leading coordinator.

A process with a protocol before `features.OLDEST_PROTOCOL` is refused when it states that protocol. So each version
here is either an accepted one or 0, which means that the process has not reached this leader yet.
"""

from collections.abc import Mapping

from zkv.core.coordinator.nodes.liveness import NodeConnection
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.coordinator_group import CoordinatorHello
from zkv.ids import NodeId


def stated_protocols(
    state: CoordinatorState, nodes: Mapping[NodeId, NodeConnection], others: Mapping[NodeId, CoordinatorHello], me: str
) -> dict[str, int]:
    """Return the protocol version of each node and each other coordinator. 0: it has not stated one yet."""
    protocols = {f"node {name}": nodes[name].protocol if name in nodes else 0 for name in state.map.nodes}
    for name in state.coordinators:
        if name != me:
            protocols[f"coordinator {name}"] = others[name].protocol if name in others else 0
    return protocols
