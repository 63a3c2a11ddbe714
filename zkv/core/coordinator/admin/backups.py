"""Requests that record the time of a successful backup."""

from collections.abc import Callable, Mapping

from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.admin.stated_protocols import all_support, of_coordinators, unsupported_reason
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import features
from zkv.core.protocol.backups import RecordBackup
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.shard.commands import EFFECT_NONE


class BackupRequests(PendingRequests[RecordBackup]):
    """Pending requests to record the time of a successful backup in the replicated state.

    Only a state with a version floor can have the times: then all coordinators can read them. `protocols` returns the
    protocol version of each process, see `stated_protocols`.
    """

    limit = 100
    kind = "records of backups"

    def __init__(self, state: CoordinatorState) -> None:
        super().__init__(state)
        self.protocols: Callable[[], Mapping[str, int]] = dict

    def apply_to(self, changeset: Changeset) -> None:
        """If the state has a version floor, write the oldest pending request's backup time into the changeset."""
        request = next((pending.request for pending in self._pending.values()), None)
        if request is not None and self._state.version_floor is not None:
            changeset.put_backup_time(request.kind, request.time_s)

    def _result(self, pending: PendingRequest[RecordBackup], now_ms: int) -> AdminReply | None:
        request = pending.request
        if self._state.backups.get(request.kind) == request.time_s:
            return AdminOk(request.id, self._state.map.version)
        protocols = of_coordinators(self.protocols())
        if self._state.version_floor is not None or all_support(protocols, features.BACKUP_TIMES):
            return None
        reason = unsupported_reason(protocols, now_ms - pending.since_ms, features.BACKUP_TIMES)
        return AdminError(request.id, "NotPossible", reason, EFFECT_NONE) if reason else None
