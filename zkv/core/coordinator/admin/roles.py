"""Requests that change the role of the cluster, and what each role refuses at the coordinator (rule 120)."""

from collections.abc import Callable
from itertools import islice
from typing import Final

from msgspec.structs import replace

from zkv.core.coordinator.admin.pending import PendingRequest, PendingRequests
from zkv.core.coordinator.admin.tables import dropping_tables
from zkv.core.coordinator.incoming_messages import PendingMessage
from zkv.core.coordinator.operators.role_spread import RoleSpread
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.access_messages import PolicyChange
from zkv.core.protocol.messages import AdminError, CreateTable, DropTable
from zkv.core.protocol.new_forms import FINISH_ADVICE, ROLES
from zkv.core.protocol.quotas import SetQuota
from zkv.core.protocol.roles import (
    ChangeRole,
    Progress,
    ReportProgress,
    RoleAnswer,
    RoleMessage,
    RoleNotes,
)
from zkv.core.protocol.staging import RenewStaging, SwitchTables
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN
from zkv.core.shard.roles import IS_SUPERSEDED, RoleKind, ShardRole

_CHANGES_DATA: Final = CreateTable | DropTable | RenewStaging | SwitchTables | SetQuota | PolicyChange
_REPORTED_WAIT_MS: Final = 800  # then the reply says what the request waits for, and the client asks again
_NAMED_MAX: Final = 5


def role_refusal(state: CoordinatorState, request: PendingMessage) -> AdminError | None:
    """Return the error for a change of tables, users or quotas that the role does not admit."""
    refusal = state.map.role.refusal(request.id, writes=True) if isinstance(request, _CHANGES_DATA) else ""
    return AdminError(request.id, "AccessDeniedError", refusal, EFFECT_NONE) if refusal else None


class RoleRequests(PendingRequests[RoleMessage]):
    """Pending changes of the role, and pending requests of the follower."""

    limit = 100
    kind = "requests about the role"

    def __init__(self, state: CoordinatorState, spread: RoleSpread) -> None:
        super().__init__(state)
        self._spread = spread

    def answer(self, request_id: int) -> RoleAnswer:
        """Return the committed role."""
        return RoleAnswer(request_id, self._state.map.version, self._state.map.role, self._state.role_notes)

    def apply_to(self, changeset: Changeset, wall_ms: Callable[[], int]) -> None:
        """Write the change of the oldest request that is neither done nor refused."""
        role, notes = self._state.map.role, self._state.role_notes
        if self._spread.newest > role:
            changeset.put_role(self._spread.newest, RoleNotes())
            return
        for pending in self._pending.values():
            request = pending.request
            if self._refusal(request) is not None or self._is_stored(pending):
                continue
            if isinstance(request, ChangeRole):
                changeset.put_role(*_changed(role, notes, request, wall_ms()))
            else:
                changeset.put_role(role, replace(notes, progress=request.progress, contact_ms=wall_ms()))
                pending.plan = self._state.map.version + 1
            return

    def _is_stored(self, pending: PendingRequest[RoleMessage]) -> bool:
        request, state = pending.request, self._state
        if isinstance(request, ChangeRole):
            only_waits = request.kind is state.map.role.kind is not RoleKind.STANDBY
            return only_waits or request.nonce == state.role_notes.nonce
        return 0 < pending.plan <= state.map.version and request.progress == state.role_notes.progress

    def _refusal(self, request: RoleMessage) -> AdminError | None:
        role = self._state.map.role
        if not isinstance(request, ChangeRole):
            refusal = role.refusal(request.id, writes=True) or ("" if role.is_standby else IS_SUPERSEDED)
            return AdminError(request.id, "AccessDeniedError", refusal, EFFECT_NONE) if refusal else None
        if request.nonce == self._state.role_notes.nonce:
            return None
        if not ROLES.is_allowed(self._state.map.finished):
            what = f"{ROLES.text} is new in protocol {ROLES.since}: {FINISH_ADVICE}"
        elif request.expected != role.epoch:
            what = f"another command has changed the role of the cluster meanwhile, to {role.kind.name.lower()}"
        elif role.is_standby and request.kind is RoleKind.SWITCHED:
            what = "a standby cannot be switched"
        else:
            return None
        return AdminError(request.id, "NotPossible", what, EFFECT_NONE)

    def _result(self, pending: PendingRequest[RoleMessage], now_ms: int) -> RoleAnswer | AdminError | None:
        request = pending.request
        if (refusal := self._refusal(request)) is not None:
            return refusal
        if not self._is_stored(pending) or self._spread.newest > self._state.map.role:
            return None
        reason = "" if isinstance(request, ReportProgress) else self._wait_reason(request)
        if not reason:
            return self.answer(request.id)
        is_long = now_ms - pending.since_ms >= _REPORTED_WAIT_MS
        return AdminError(request.id, "Timeout", reason, EFFECT_UNKNOWN) if is_long else None

    def _wait_reason(self, request: ChangeRole) -> str:
        """Return why a stored change is not in force yet, or "". A drop or a switch of tables goes on in each role."""
        state = self._state
        if awaited := self._spread.awaited():
            named = ", ".join(map(str, islice(awaited, _NAMED_MAX))) + (", ..." if len(awaited) > _NAMED_MAX else "")
            return f"the role is stored, but these shards have not applied it yet: {named}"
        if request.kind is not RoleKind.SERVING:
            is_switching = any(one.is_complete for one in state.map.staged.values())
            if is_switching or state.closed_tables or dropping_tables(state.map):
                return "the role is stored, but a table is still being dropped or replaced"
        return ""


def _changed(role: ShardRole, notes: RoleNotes, request: ChangeRole, wall_ms: int) -> tuple[ShardRole, RoleNotes]:
    """Return the next role. A promotion and a new follower of the same source keep the progress."""
    source = request.source if request.kind is RoleKind.STANDBY else role.source
    progress = notes.progress if role.is_standby and source == role.source else Progress()
    return ShardRole(role.epoch + 1, request.kind, source), RoleNotes(request.nonce, progress, wall_ms)
