"""Which protocol the servers of the cluster speak, also those that are down, and the end of an upgrade (rule 28).

A process states its protocol to the leading coordinator only. A new leader therefore does not know the protocol of a
process that is down. So the replicated state records the oldest protocol that a process has stated last. That record
falls again if a process returns to the last release.

FinishUpgrade makes the record the map's *finished protocol*, which never falls. Older servers are refused from then on.
"""

from collections.abc import Callable, Collection, Mapping

from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import versions
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.protocol.settings import OLD_CLIENTS
from zkv.core.protocol.upgrades import FinishUpgrade, RequireNewClients
from zkv.core.shard.commands import EFFECT_NONE
from zkv.ids import NodeId


class ClusterProtocol(PendingRequests[FinishUpgrade]):
    """Records in `CoordinatorState.protocol` the oldest protocol of all nodes and coordinators, and finishes upgrades.

    `stated` returns the protocol that each other coordinator has stated to this one, or 0.
    """

    limit = 100
    kind = "requests to finish the upgrade"

    def __init__(self, state: CoordinatorState, liveness: Liveness) -> None:
        super().__init__(state)
        self.stated: Callable[[], Mapping[NodeId, int]] = dict
        self._liveness = liveness
        self._is_finishing = False  # the last changeset has finished the upgrade

    @property
    def is_outdated(self) -> bool:
        """Whether an upgrade is unfinished, and the processes have stated another protocol than the state records."""
        state = self._state
        is_open = min(state.map.finished, state.protocol) < versions.PROTOCOL_VERSION
        return is_open and state.protocol != self._oldest(state.map.nodes)

    def apply_to(self, changeset: Changeset) -> None:
        """Record the oldest stated protocol in the changeset. Finish the upgrade if that is requested and possible."""
        protocol = self._oldest([info.node for info in changeset.nodes()])
        changeset.put_protocol(protocol)
        self._is_finishing = bool(self._pending) and self._state.map.finished < protocol == versions.PROTOCOL_VERSION
        if self._is_finishing:
            changeset.finish_upgrade(protocol)
            if changeset.setting(OLD_CLIENTS):
                changeset.choose(OLD_CLIENTS, False)

    def answer(self, request: RequireNewClients) -> AdminReply:
        """Tell a client of the last release whether the upgrade to that release was finished."""
        if self._state.setting(OLD_CLIENTS):
            return AdminError(request.id, "NotPossible", "the upgrade is not finished", EFFECT_NONE)
        return AdminOk(request.id, self._state.map.version)

    def _result(self, pending: PendingRequest[FinishUpgrade], now_ms: int) -> AdminReply | None:
        shard_map, number, own = self._state.map, pending.request.id, versions.PROTOCOL_VERSION
        if shard_map.finished >= own:
            return AdminOk(number, shard_map.version)
        older = [name for name, protocol in self._last_stated(shard_map.nodes).items() if protocol < own]
        if self._is_finishing or not older:
            return None
        what = f"{', '.join(older)} has not stated protocol {own}: start it with this release, or remove it"
        return AdminError(number, "NotPossible", what, EFFECT_NONE)

    def _last_stated(self, nodes: Collection[NodeId]) -> dict[str, int]:
        """Return the protocol of these nodes and of each other coordinator.

        One that has stated none to this leader gets the protocol that is recorded for the cluster, or 0 if none is.
        """
        recorded = self._state.protocol
        found = {f"node {node}": self._liveness.protocol_of(node, recorded) for node in nodes}
        return found | {f"coordinator {name}": protocol or recorded for name, protocol in self.stated().items()}

    def _oldest(self, nodes: Collection[NodeId]) -> int:
        return min([versions.PROTOCOL_VERSION, *self._last_stated(nodes).values()]) if nodes else self._state.protocol
