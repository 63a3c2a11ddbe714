"""Sets `CoordinatorState.is_upgraded`, which enables the features in `features.ENABLED_BY_FINISH`.

`CoordinatorState.protocol` is a different record: the coordinator keeps it by itself, and it covers only nodes and
coordinators. Gateways and document clients do not register, so an operator states with `zkv upgrade finish` that none
of release 0.2.0 is left. A new cluster needs no such statement. No request clears the switch, because the data that
the features have stored stays.
"""

from collections.abc import Callable, Mapping

from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.admin.stated_protocols import all_support, unsupported_reason
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import features
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.protocol.spreading import AllowSpreading
from zkv.core.shard.commands import EFFECT_NONE


class UpgradeRequests(PendingRequests[AllowSpreading]):
    """Pending requests of `zkv upgrade finish`, which set `CoordinatorState.is_upgraded`.

    `protocols` returns the protocol version of each process, see `stated_protocols`.
    """

    limit = 100
    kind = "changes of settings"

    def __init__(self, state: CoordinatorState) -> None:
        super().__init__(state)
        self.protocols: Callable[[], Mapping[str, int]] = dict

    def apply_to(self, changeset: Changeset) -> None:
        """Mark the cluster as upgraded on request or with its first table, if all processes support that."""
        is_wanted = bool(self._pending) or (changeset.never_had_tables and bool(changeset.tables()))
        if is_wanted and changeset.version_floor is not None and self._is_supported():
            changeset.mark_upgraded()

    def _is_supported(self) -> bool:
        return self._state.protocol >= features.FINISH.since or all_support(self.protocols(), features.FINISH)

    def _result(self, pending: PendingRequest[AllowSpreading], now_ms: int) -> AdminReply | None:
        if self._state.is_upgraded:
            return AdminOk(pending.request.id, self._state.map.version)
        if self._is_supported():
            return None
        reason = unsupported_reason(self.protocols(), now_ms - pending.since_ms, features.FINISH)
        return AdminError(pending.request.id, "NotPossible", reason, EFFECT_NONE) if reason else None
