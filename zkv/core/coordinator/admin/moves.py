"""Requests to move one replica of a shard, or its leadership, to a named node."""

from collections.abc import Callable, Iterator
from typing import Final

from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.nodes.node_eligibility import NodeEligibility
from zkv.core.coordinator.schedulers.leaders import LeaderScheduler
from zkv.core.coordinator.schedulers.replicas import ReplicaScheduler
from zkv.core.coordinator.schedulers.requested_moves import (
    has_moved,
    is_planned,
    leadership_reject_reason,
    move_reject_reason,
    plan_move,
    voter_on,
)
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.messages import AdminError, AdminOk, MoveLeadership, MoveReplica, TransferLeader
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN
from zkv.ids import NodeId

MOVE_WAIT_MS: Final = 10_000  # then the reply is Timeout
LEADERSHIP_WAIT_MS: Final = 3_000


class MoveRequests(PendingRequests[MoveReplica | MoveLeadership]):
    """Pending requests to move one replica of a shard, or its leadership, to a named node."""

    limit = 100
    kind = "move requests"

    def __init__(
        self,
        state: CoordinatorState,
        replica_scheduler: ReplicaScheduler,
        leader_scheduler: LeaderScheduler,
        eligibility: Callable[[Changeset], NodeEligibility],
    ) -> None:
        super().__init__(state)
        self._replica_scheduler = replica_scheduler
        self._leader_scheduler = leader_scheduler
        self._eligibility = eligibility

    def apply_to(self, changeset: Changeset) -> None:
        """Plan the requested replica moves that are possible, and pin their shards against balancing."""
        for pending in self._pending.values():
            request = pending.request
            if not isinstance(request, MoveReplica):
                continue
            if is_planned(changeset, request) or move_reject_reason(self._eligibility(changeset), request):
                continue
            plan_move(changeset, request)
            pending.plan = self._state.map.version + 1
            self._replica_scheduler.pin(request.shard)

    def orders(self) -> Iterator[tuple[NodeId, TransferLeader]]:
        """Yield the command for each requested transfer of leadership, with the node of the leader.

        Call `replies` before this method, because it ends the requests that are done or refused.
        """
        for pending in self._pending.values():
            request = pending.request
            info = self._state.map.shards.get(request.shard)
            leader, target = info.leader_member() if info is not None else None, voter_on(info, request.target)
            if isinstance(request, MoveLeadership) and leader is not None and target is not None and leader != target:
                yield leader.node, TransferLeader(request.shard, target.replica)

    def _result(self, pending: PendingRequest[MoveReplica | MoveLeadership], now_ms: int) -> AdminReply | None:
        request, waited_ms = pending.request, now_ms - pending.since_ms
        if self._is_done(request):
            self._pin_leader(request, now_ms)
            return AdminOk(request.id, self._state.map.version)
        reason = self._reject_reason(request)
        if reason:
            return AdminError(request.id, "NotPossible", reason, EFFECT_UNKNOWN if pending.plan else EFFECT_NONE)
        if isinstance(request, MoveReplica):
            late = "the move is not committed yet" if waited_ms >= MOVE_WAIT_MS else ""
        else:
            pending.plan = self._state.map.version  # from now on, `orders` has the command
            self._pin_leader(request, now_ms)
            what = f"{request.target} does not lead shard {request.shard} yet: its replica may be lagging"
            late = what if waited_ms >= LEADERSHIP_WAIT_MS else ""
        return AdminError(request.id, "Timeout", late, EFFECT_UNKNOWN) if late else None

    def _pin_leader(self, request: MoveReplica | MoveLeadership, now_ms: int) -> None:
        if isinstance(request, MoveLeadership):
            self._leader_scheduler.pin(request.shard, now_ms)
            self._replica_scheduler.range_balance.leader_moved(request.shard, now_ms)

    def _is_done(self, request: MoveReplica | MoveLeadership) -> bool:
        """Whether the committed state shows the replica move as planned or done, or the target as the leader."""
        info = self._state.map.shards.get(request.shard)
        if isinstance(request, MoveReplica):
            return has_moved(info, request) or is_planned(Changeset(self._state), request)
        leader = info.leader_member() if info is not None else None
        return leader is not None and leader.node == request.target

    def _reject_reason(self, request: MoveReplica | MoveLeadership) -> str:
        eligibility = self._eligibility(Changeset(self._state))
        if isinstance(request, MoveLeadership):
            return leadership_reject_reason(eligibility, request)
        return move_reject_reason(eligibility, request)
