"""Requests that allow spreading. Nothing forbids it again, because the stored forms stay."""

from collections.abc import Callable, Mapping

from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.admin.table_options import unsupported_reason
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.protocol.spreading import AllowSpreading
from zkv.core.protocol.versions import SPREADING_SINCE
from zkv.core.shard.commands import EFFECT_NONE


class UpgradeRequests(PendingRequests[AllowSpreading]):
    """Pending changes of the setting. `protocols`: the protocol version of each process, see `stated_protocols`."""

    limit = 100
    kind = "changes of settings"

    def __init__(self, state: CoordinatorState) -> None:
        super().__init__(state)
        self.protocols: Callable[[], Mapping[str, int]] = dict

    def apply_to(self, changeset: Changeset) -> None:
        """Allow spreading on request, or together with the first table of a new cluster."""
        is_wanted = bool(self._pending) or (changeset.never_had_tables and bool(changeset.tables()))
        if is_wanted and changeset.version_floor is not None and self._is_supported():
            changeset.mark_upgraded()

    def _is_supported(self) -> bool:
        return all(one >= SPREADING_SINCE for one in self.protocols().values())

    def _result(self, pending: PendingRequest[AllowSpreading], now_ms: int) -> AdminReply | None:
        if self._state.is_upgraded:
            return AdminOk(pending.request.id, self._state.map.version)
        if self._is_supported():
            return None
        reason = unsupported_reason(self.protocols(), now_ms - pending.since_ms, "spreading", SPREADING_SINCE)
        return AdminError(pending.request.id, "NotPossible", reason, EFFECT_NONE) if reason else None
