"""Requests that change the settings of the scrub."""

from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.admin.stated_protocols import STATED_MS
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.protocol.features import SCRUB_SETTINGS
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.protocol.scrubbing import ScrubSettings, SetScrub
from zkv.core.shard.commands import EFFECT_NONE


class ScrubRequests(PendingRequests[SetScrub]):
    """Pending requests to change the settings of the scrub, which only coordinators of protocol 6 can store."""

    limit = 100
    kind = "changes of settings"

    def apply_to(self, changeset: Changeset) -> None:
        """If all processes can read them, write the oldest pending request's settings into the changeset."""
        request = next((pending.request for pending in self._pending.values()), None)
        if request is not None and self._state.protocol >= SCRUB_SETTINGS.since:
            changeset.put_scrub(self._wanted(request))

    def _wanted(self, request: SetScrub) -> ScrubSettings:
        old = self._state.scrub or ScrubSettings()
        return ScrubSettings(
            old.bytes_per_s if request.bytes_per_s is None else request.bytes_per_s,
            old.every_s if request.every_s is None else request.every_s,
        )

    def _result(self, pending: PendingRequest[SetScrub], now_ms: int) -> AdminReply | None:
        request = pending.request
        if self._wanted(request) == self._state.scrub:
            return AdminOk(request.id, self._state.map.version)
        if self._state.protocol >= SCRUB_SETTINGS.since or now_ms - pending.since_ms < STATED_MS:
            return None
        what = f"{SCRUB_SETTINGS.text} needs protocol {SCRUB_SETTINGS.since}: upgrade all nodes and coordinators first"
        return AdminError(request.id, "NotPossible", what, EFFECT_NONE)
