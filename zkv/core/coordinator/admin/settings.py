"""Requests that change the settings of the cluster."""

from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.schedulers.replicas import ReplicaScheduler
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.protocol.new_forms import FINISH_ADVICE
from zkv.core.protocol.settings import MAP_ROW, SETTINGS, SetSettings
from zkv.core.shard.commands import EFFECT_NONE


class SettingRequests(PendingRequests[SetSettings]):
    """Pending requests to change settings. A request changes all of its settings, or none."""

    limit = 100
    kind = "changes of settings"

    def __init__(self, state: CoordinatorState, replica_scheduler: ReplicaScheduler) -> None:
        super().__init__(state)
        self._replica_scheduler = replica_scheduler

    def apply_to(self, changeset: Changeset) -> None:
        """Write the settings of the oldest request that is neither done nor refused."""
        for pending in self._pending.values():
            wanted = pending.request.settings
            if self._is_done(wanted) or self._reject_reason(wanted):
                continue
            for name, value in wanted.items():
                changeset.choose(SETTINGS[name], value)
            if any(SETTINGS[name].row == MAP_ROW for name in wanted):
                self._replica_scheduler.clear_exclusions()
            return

    def _result(self, pending: PendingRequest[SetSettings], now_ms: int) -> AdminReply | None:
        request = pending.request
        if self._is_done(request.settings):
            return AdminOk(request.id, self._state.map.version)
        reason = self._reject_reason(request.settings)
        return AdminError(request.id, "NotPossible", reason, EFFECT_NONE) if reason else None

    def _is_done(self, wanted: dict[str, int]) -> bool:
        return wanted.items() <= self._state.stored_settings().items()

    def _reject_reason(self, wanted: dict[str, int]) -> str:
        for name, value in wanted.items():
            setting = SETTINGS.get(name)
            if setting is None:
                return f"the coordinator knows no setting {name!r}"
            if setting.since > self._state.map.finished:
                return f"{setting.text} is new in protocol {setting.since}: {FINISH_ADVICE}"
            if reason := setting.reject_reason(value):
                return reason
        return ""
