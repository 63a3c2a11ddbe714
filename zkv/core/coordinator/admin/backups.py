"""Requests that record the time of a successful or failed backup."""

from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.protocol.backups import RecordBackup
from zkv.core.protocol.messages import AdminOk


class BackupRequests(PendingRequests[RecordBackup]):
    """Pending requests to record the time of a backup in the replicated state."""

    limit = 100
    kind = "records of backups"

    def apply_to(self, changeset: Changeset) -> None:
        """Write the oldest pending request's backup time into the changeset."""
        request = next((pending.request for pending in self._pending.values()), None)
        if request is not None:
            changeset.put_backup_time(request.kind, request.time_s)

    def _result(self, pending: PendingRequest[RecordBackup], now_ms: int) -> AdminReply | None:
        request = pending.request
        if self._state.backups.get(request.kind) == request.time_s:
            return AdminOk(request.id, self._state.map.version)
        return None
