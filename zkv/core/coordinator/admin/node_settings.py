"""Requests that change the settings which nodes get after each heartbeat: the scrub and the election timeout."""

from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.protocol.election_time import ElectionSetting, SetElectionTime
from zkv.core.protocol.messages import AdminOk
from zkv.core.protocol.scrubbing import ScrubSettings, SetScrub

_Request = SetScrub | SetElectionTime


class NodeSettingRequests(PendingRequests[_Request]):
    """Pending requests to change these settings."""

    limit = 100
    kind = "changes of settings"

    def apply_to(self, changeset: Changeset) -> None:
        """Write the oldest pending request's settings into the changeset."""
        request = next((pending.request for pending in self._pending.values()), None)
        if request is not None:
            changeset.put_node_setting(self._wanted(request))

    def _wanted(self, request: _Request) -> ScrubSettings | ElectionSetting:
        if isinstance(request, SetElectionTime):
            longest_ms = (self._state.election or ElectionSetting()).longest_ms
            return ElectionSetting(request.election_ms, max(request.election_ms, longest_ms))
        old = self._state.scrub or ScrubSettings()
        return ScrubSettings(
            old.bytes_per_s if request.bytes_per_s is None else request.bytes_per_s,
            old.every_s if request.every_s is None else request.every_s,
        )

    def _result(self, pending: PendingRequest[_Request], now_ms: int) -> AdminReply | None:
        request = pending.request
        if self._wanted(request) in (self._state.scrub, self._state.election):
            return AdminOk(request.id, self._state.map.version)
        return None
