"""Which protocol the processes of the cluster speak, also those that are down.

A process states its protocol to the leading coordinator only. A new leader therefore does not know the protocol of a
process that is down. So the replicated state records the protocol once all processes have stated it. An upgraded
process never goes back, because the older release refuses its data directory.

No process knows the protocols of all clients. So a rise of the record turns the setting OLD_CLIENTS on, and only
`zkv upgrade finish` turns it off.
"""

from collections.abc import Callable, Collection, Mapping

from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import versions
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.protocol.settings import OLD_CLIENTS
from zkv.core.protocol.upgrades import RequireNewClients
from zkv.core.shard.commands import EFFECT_NONE
from zkv.ids import NodeId


class ClusterProtocol:
    """Records in `CoordinatorState.protocol` the oldest protocol of all nodes and coordinators.

    `stated` returns the protocol of each process, see `stated_protocols`.
    """

    def __init__(self, state: CoordinatorState, liveness: Liveness) -> None:
        self.stated: Callable[[], Mapping[str, int]] = dict
        self._state = state
        self._liveness = liveness

    @property
    def can_begin(self) -> bool:
        """Whether all nodes and coordinators have stated a later protocol than the state records."""
        nodes = self._state.map.nodes
        return self._state.protocol < versions.PROTOCOL_VERSION and self._state.protocol < self._wanted(nodes)

    def apply_to(self, changeset: Changeset) -> None:
        """Record a protocol in the changeset once all nodes and coordinators have stated it or a later one.

        If an older node joins, the record is lowered until that node is upgraded.
        """
        protocol = self._wanted([info.node for info in changeset.nodes()])
        changeset.put_protocol(protocol)
        if self._is_mixed and protocol == versions.PROTOCOL_VERSION:
            changeset.choose(OLD_CLIENTS, True)

    def answer(self, request: RequireNewClients) -> AdminOk | AdminError:
        """Say whether all clients that may write have this protocol. That is so in a new cluster."""
        if self._is_mixed or self._state.setting(OLD_CLIENTS):
            return AdminError(request.id, "NotPossible", "the upgrade is not finished", EFFECT_NONE)
        return AdminOk(request.id, self._state.map.version)

    @property
    def _is_mixed(self) -> bool:
        return bool(self._state.protocol) and self._state.protocol < versions.PROTOCOL_VERSION

    def _of_coordinators(self) -> dict[str, int]:
        """Return the protocol that each other coordinator has stated.

        One that has stated none gets the protocol that is recorded for the whole cluster, or 0 if none is recorded.
        """
        stated = self.stated()
        return {name: stated[name] or self._state.protocol for name in stated if name.startswith("coordinator ")}

    def _wanted(self, nodes: Collection[NodeId]) -> int:
        if not nodes or not all(self._of_coordinators().values()):
            return self._state.protocol
        oldest = min([self._liveness.protocol_of(node, self._state.protocol) for node in nodes])
        return min([oldest, versions.PROTOCOL_VERSION, *self._of_coordinators().values()])
