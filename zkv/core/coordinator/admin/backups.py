"""Requests that record the time of a successful or failed backup."""

from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.protocol.backups import FAILURES, RecordBackup
from zkv.core.protocol.features import older_coordinator
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.shard.commands import EFFECT_NONE


class BackupRequests(PendingRequests[RecordBackup]):
    """Pending requests to record the time of a backup in the replicated state."""

    limit = 100
    kind = "records of backups"

    def apply_to(self, changeset: Changeset) -> None:
        """Write the oldest pending request's backup time into the changeset."""
        request = next((pending.request for pending in self._pending.values()), None)
        if request is not None and not self._needs_upgrade(request):
            changeset.put_backup_time(request.kind, request.time_s)

    def _result(self, pending: PendingRequest[RecordBackup], now_ms: int) -> AdminReply | None:
        request = pending.request
        if self._state.backups.get(request.kind) == request.time_s:
            return AdminOk(request.id, self._state.map.version)
        if self._needs_upgrade(request):
            return AdminError(request.id, "NotPossible", older_coordinator(FAILURES[request.kind]), EFFECT_NONE)
        return None

    def _needs_upgrade(self, request: RecordBackup) -> bool:
        """Whether an older coordinator could become leader, and show this failure as a success."""
        return request.kind in FAILURES and self._state.protocol < FAILURES[request.kind].since
