"""Requests that turn the gathering of leaders on or off."""

from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.protocol.gathering import SetGathering
from zkv.core.protocol.messages import AdminOk


class GatheringRequests(PendingRequests[SetGathering]):
    """Pending requests to turn the gathering of leaders on or off."""

    limit = 100
    kind = "changes of settings"

    def apply_to(self, changeset: Changeset) -> None:
        """Write the oldest pending request's setting into the changeset."""
        request = next((pending.request for pending in self._pending.values()), None)
        if request is not None:
            changeset.put_gathers(is_on=request.is_on)

    def _result(self, pending: PendingRequest[SetGathering], now_ms: int) -> AdminReply | None:
        request = pending.request
        if request.is_on == self._state.gathers:
            return AdminOk(request.id, self._state.map.version)
        return None
