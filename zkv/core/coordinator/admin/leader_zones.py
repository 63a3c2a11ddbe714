"""Requests that set the zone which a table prefers for its leaders.

The zone belongs to the table's name, so it outlasts a restore or a FLUSHDB, which replace the table. It is not in the
shard map, because only the coordinators need it.
"""

from typing import Final

from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.protocol.leaders import SetLeaderZone
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.shard.commands import EFFECT_NONE

_DROPPED_MAX: Final = 256  # names without a table that keep their zones


class LeaderZoneRequests(PendingRequests[SetLeaderZone]):
    """Pending changes of preferred zones."""

    limit = 100
    kind = "changes of preferred zones"

    def apply_to(self, changeset: Changeset) -> None:
        """Write the zone of the oldest pending request into the changeset, if it is allowed."""
        request, state = next((pending.request for pending in self._pending.values()), None), self._state
        if request is None or self._refusal(request) is not None:
            return
        zones = (state.leader_zones or {}) | {request.name: request.zone}
        forgotten = [name for name in zones if state.map.table(name) is None][:-_DROPPED_MAX]
        changeset.put_leader_zones({name: zone for name, zone in zones.items() if zone and name not in forgotten})

    def _refusal(self, request: SetLeaderZone) -> AdminError | None:
        if not request.zone:
            return None
        if self._state.map.table(request.name) is None:
            return AdminError(request.id, "NoSuchTable", f"there is no table {request.name!r}", EFFECT_NONE)
        if all(node.zone != request.zone for node in self._state.map.nodes.values()):
            what = f"no node is in zone {request.zone!r}: `zkv nodes` lists the zones"
            return AdminError(request.id, "NotPossible", what, EFFECT_NONE)
        return None

    def _result(self, pending: PendingRequest[SetLeaderZone], now_ms: int) -> AdminReply | None:
        request, state = pending.request, self._state
        if (state.leader_zones or {}).get(request.name, "") == request.zone:
            return AdminOk(request.id, state.map.version)
        return self._refusal(request)
