"""Requests to add or remove a coordinator."""

from typing import Final

from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.group.membership import is_complete
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.addresses import invalid_advertise_address
from zkv.core.protocol.coordinator_group import GROUP_MAX, ChangeCoordinators
from zkv.core.protocol.messages import AdminError, AdminOk
from zkv.core.raft.messages import Membership
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN

WAIT_MS: Final = 10_000  # then the reply is Timeout


class CoordinatorRequests(PendingRequests[ChangeCoordinators]):
    """Pending requests to add or remove one coordinator. The reply is sent once the decision is committed."""

    limit = 10
    kind = "changes of the coordinators"

    def __init__(self, state: CoordinatorState) -> None:
        super().__init__(state)
        self.members = Membership(0, ())  # current membership of the coordinator group; the caller keeps it up to date

    def apply_to(self, changeset: Changeset) -> None:
        """Write the first change that is possible: the coordinator group changes one member at a time."""
        for pending in self._pending.values():
            change = pending.request
            if not self._is_done(change) and self._reject_reason(change) is None:
                wanted = dict(self._state.coordinators)
                if change.action == "add":
                    wanted[change.info.name] = change.info
                else:
                    wanted.pop(change.info.name)
                changeset.put_coordinators(wanted.values())
                return

    def _result(self, pending: PendingRequest[ChangeCoordinators], now_ms: int) -> AdminReply | None:
        change = pending.request
        if self._is_done(change):
            return AdminOk(change.id, self._state.map.version)
        reason = self._reject_reason(change)
        if reason is not None:
            return AdminError(change.id, "NotPossible", reason, EFFECT_NONE)
        if now_ms - pending.since_ms >= WAIT_MS:
            return AdminError(change.id, "Timeout", "the change is not committed yet", EFFECT_UNKNOWN)
        return None

    def _is_done(self, change: ChangeCoordinators) -> bool:
        current = self._state.coordinators.get(change.info.name)
        return current == change.info if change.action == "add" else current is None

    def _reject_reason(self, change: ChangeCoordinators) -> str | None:
        name, wanted = change.info.name, self._state.coordinators
        if change.action == "add":
            reason = self._add_reject_reason(change)
            if reason is not None:
                return reason
        if change.action == "remove" and len(wanted) == 1:
            return f"{name} is the only coordinator"
        if is_complete(self.members, wanted):
            return None
        voters = {voter.node for voter in self.members.voters}
        absent = [other for other in sorted(wanted) if voters and other not in voters]
        if change.action == "remove" and name in absent:
            return None  # a coordinator that never started must be removable
        detail = f": start {absent[0]}, or remove it" if absent else ""
        return f"another change of the coordinators is in progress{detail}"

    def _add_reject_reason(self, change: ChangeCoordinators) -> str | None:
        name, wanted = change.info.name, self._state.coordinators
        invalid = {
            address: invalid_advertise_address(address) for address in (change.info.address, change.info.publish)
        }
        reasons = [f"the address {address!r} {why}" for address, why in invalid.items() if why is not None]
        if reasons:
            return "; ".join(reasons)
        if name in wanted:
            return f"coordinator {name} already exists, at {wanted[name].address}"
        if any(change.info.address == other.address for other in wanted.values()):
            return f"another coordinator listens at {change.info.address}"
        if len(wanted) >= GROUP_MAX:
            return f"a group has at most {GROUP_MAX} coordinators"
        return None
