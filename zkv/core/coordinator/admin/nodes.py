"""Requests of administrators: drain, remove, replace or configure nodes, and cancel plans.

A request for a plan (`PlanRequest`) gets its reply at once: the change is applied to a changeset that is then
discarded.
"""

from collections.abc import Callable
from hashlib import blake2b
from math import isfinite
from typing import Final

from msgspec import msgpack, structs

from zkv import limits
from zkv.core.coordinator.admin.pending import AdminReply, PendingRequest, PendingRequests
from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.nodes.node_eligibility import NodeEligibility
from zkv.core.coordinator.nodes.registry import NODE_NAME_CHARACTERS_MAX, WEIGHT_MAX
from zkv.core.coordinator.nodes.replica_reports import ReplicaReports
from zkv.core.coordinator.schedulers.replica_targets import Move
from zkv.core.coordinator.schedulers.replicas import ReplicaScheduler, cancel_reject_reason
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.split_plan import SplitPlan
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.placement.sliced_work import Steps
from zkv.core.protocol.messages import (
    AdminError,
    AdminOk,
    CancelOperator,
    ChangeNode,
    PlanAnswer,
    PlannedMove,
    PlanRequest,
)
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN
from zkv.core.shard.descriptor import ShardState
from zkv.core.shardmap.messages import NodeAdminState, NodeInfo, NodeState
from zkv.ids import NodeId, ShardId, machine_of

CHANGE_WAIT_MS: Final = 10_000  # then the reply is Timeout
_FINGERPRINT_BYTES: Final = 7

Change = ChangeNode | CancelOperator


def fingerprint(state: CoordinatorState) -> int:
    """Return a hash of everything that moves are computed from. With an equal fingerprint, a plan is still valid."""
    shard_map = state.map
    shards = [
        (info.shard, info.start, info.range_version, info.membership, info.state)
        for info in shard_map.descriptors(shard_map.shards)
    ]
    nodes = [info for _, info in sorted(shard_map.nodes.items())]
    plans = [plan for _, plan in sorted(state.operators.items())]
    parts = msgpack.encode((sorted(shard_map.tables), nodes, shards, plans))
    return int.from_bytes(blake2b(parts, digest_size=_FINGERPRINT_BYTES).digest(), "big") + 1


class NodeRequests(PendingRequests[Change]):
    """Pending requests to change a node or cancel a plan.

    The `plan` of a request is the map version that first contains the change.
    """

    limit = 100
    kind = "cluster changes"

    def __init__(
        self, state: CoordinatorState, replica_scheduler: ReplicaScheduler, liveness: Liveness, reports: ReplicaReports
    ) -> None:
        super().__init__(state)
        self._replica_scheduler = replica_scheduler
        self._liveness = liveness
        self._reports = reports

    def apply_to(self, changeset: Changeset) -> None:
        """Write the requested changes that are possible and not done yet."""
        for pending in self._pending.values():
            if self._is_done(pending) or self._reject_reason(pending) or self._must_wait(changeset, pending.request):
                continue
            pending.plan = self._state.map.version + 1
            if not isinstance(pending.request, CancelOperator):
                self._replica_scheduler.clear_exclusions()
            match pending.request:
                case ChangeNode():
                    _write_change(changeset, pending.request)
                case CancelOperator() as cancel:
                    self._cancel(changeset, cancel.operator)

    def _must_wait(self, changeset: Changeset, change: Change) -> bool:
        """Whether the request must wait for the next map command.

        That is so if `changeset` changes a state of nodes on which the checks of the request depend.
        """
        if not isinstance(change, ChangeNode) or change.action not in ("drain", "replace", "remove"):
            return False
        if change.action == "remove":  # a node that is up again may hold replicas
            node = changeset.node(change.node)
            return node is not None and node.state == NodeState.UP and bool(self._shards_on(node.node))
        current = self._state.map.nodes  # other nodes may start to leave in the same command
        return any(
            node.admin_state != current[node.node].admin_state for node in changeset.nodes() if node.node in current
        )

    def _cancel(self, changeset: Changeset, number: int) -> None:
        """Cancel the plan with this number, and exclude its shards from new plans for a while.

        A replica move is rolled back, or ends if it has not begun. A split or merge is marked as abandoned, because
        only its shard can abort it. A split that is applied already stays as it is.
        """
        merge = next((plan for plan in changeset.merges() if plan.id == number), None)
        split = next((plan for plan in changeset.splits() if plan.id == number), None)
        move = next((plan for plan in changeset.operators() if plan.id == number), None)
        if merge is not None:
            changeset.put_merge(structs.replace(merge, abandon=True))
            self._replica_scheduler.exclude(merge.merge.target, merge.merge.source)
        elif split is not None and not split.is_applied:
            changeset.put_split(structs.replace(split, abandon=True))
            self._replica_scheduler.exclude(split.shard)
        elif move is not None:
            self._replica_scheduler.cancel(changeset, move)

    def plan(
        self, request: PlanRequest, new_eligibility: Callable[[], NodeEligibility]
    ) -> Steps[PlanAnswer | AdminError]:
        """Return the additional replica moves that the change of a node would cause, without making the change.

        An impossible change gives an AdminError. Each call of `new_eligibility` must return an empty changeset.
        """
        change = request.change
        reason = self._node_reject_reason(change)
        if reason is not None:
            return AdminError(request.id, "NotPossible", reason, EFFECT_NONE)
        version, basis = self._state.map.version, fingerprint(self._state)
        balance = change.action in ("undrain", "set") and self._state.map.tuning.balance
        yield len(self._state.map.shards)

        def changed_eligibility() -> NodeEligibility:
            eligibility = new_eligibility()
            if eligibility.changeset.node(change.node) is not None:  # it may leave during the turns of a large cluster
                _write_change(eligibility.changeset, change)
            return eligibility

        before = {
            move[:3] for move in (yield from self._moves(new_eligibility, balance=balance))
        }  # shard, source and target
        after = yield from self._moves(changed_eligibility, balance=balance)
        return PlanAnswer(request.id, version, basis, tuple(_planned(move) for move in after if move[:3] not in before))

    def _moves(self, new_eligibility: Callable[[], NodeEligibility], *, balance: bool) -> Steps[list[Move]]:
        moves = yield from self._replica_scheduler.preview(new_eligibility, balance=balance)
        eligibility = new_eligibility()
        return moves + (
            (yield from self._replica_scheduler.range_balance.preview(eligibility.changeset, eligibility))
            if balance
            else []
        )

    def _result(self, pending: PendingRequest[Change], now_ms: int) -> AdminReply | None:
        number = pending.request.id
        if self._is_done(pending):
            return AdminOk(number, self._state.map.version)
        detection_ms = self._liveness.down_ms + 2 * limits.REGISTER_MS  # a stopped node is marked down by then
        reason = self._reject_reason(pending)
        if reason is not None and not (self._may_have_stopped(pending) and now_ms - pending.since_ms < detection_ms):
            effect = EFFECT_UNKNOWN if pending.plan else EFFECT_NONE
            return AdminError(number, "NotPossible", reason, effect)
        if now_ms - pending.since_ms >= CHANGE_WAIT_MS:
            return AdminError(number, "Timeout", "the change is not committed yet", EFFECT_UNKNOWN)
        return None

    def _may_have_stopped(self, pending: PendingRequest[Change]) -> bool:
        """Whether the request removes a node that may have stopped, although it is not marked down yet.

        If the node has sent a heartbeat since the request arrived, it is alive: refuse the removal now. Later the
        client would repeat the request, and its outcome would be unknown.
        """
        change = pending.request
        if not isinstance(change, ChangeNode) or change.action != "remove":
            return False
        node, connection = self._state.map.nodes.get(change.node), self._liveness.connections.get(change.node)
        has_heartbeat = connection is not None and connection.last_heard_ms > pending.since_ms
        return node is not None and node.state == NodeState.UP and not has_heartbeat

    def _is_done(self, pending: PendingRequest[Change]) -> bool:
        """Whether the committed state matches the request."""
        match pending.request:
            case ChangeNode() as change:
                node = self._state.map.nodes.get(change.node)
                if node is None:
                    return change.action == "remove" and pending.plan > 0
                is_as_wanted = node == changed_node(node, change)
                return is_as_wanted and (pending.plan > 0 or not change.plan)
            case CancelOperator() as cancel:
                plan = self._state.operators.get(cancel.operator)
                merge, split = self._state.merges.get(cancel.operator), self._state.splits.get(cancel.operator)
                is_off = (merge is None or merge.abandon) and (split is None or split.abandon)
                return pending.plan > 0 and is_off and (plan is None or plan.rolling_back)

    def _reject_reason(self, pending: PendingRequest[Change]) -> str | None:
        """Return why the request cannot be done. None: it can, or it is in progress."""
        if pending.plan:
            return self._overtaken_reason(pending.request)
        match pending.request:
            case ChangeNode() as change:
                if change.plan and change.plan != fingerprint(self._state):
                    return "the shard map has changed since the plan was made: make a new plan"
                return self._node_reject_reason(change)
            case CancelOperator() as cancel if cancel.operator in self._state.merges:
                return None
            case CancelOperator() as cancel if cancel.operator in self._state.splits:
                return _split_reject_reason(self._state.splits[cancel.operator])
            case CancelOperator() as cancel:
                plan = self._state.operators.get(cancel.operator)
                return cancel_reject_reason(plan) if plan is not None else f"there is no operator {cancel.operator}"

    def _overtaken_reason(self, change: Change) -> str | None:
        """Return why a change in progress can no longer succeed: its split is done, or its node was removed.

        None: it can still succeed.
        """
        if isinstance(change, CancelOperator) and change.operator in self._state.splits:
            return _split_reject_reason(self._state.splits[change.operator])
        if not isinstance(change, ChangeNode) or change.node in self._state.map.nodes:
            return None
        return f"{change.node} was removed meanwhile"

    def _node_reject_reason(self, change: ChangeNode) -> str | None:
        node = self._state.map.nodes.get(change.node)
        if node is None:
            return f"there is no node {change.node}"
        match change.action:
            case "drain":
                return self._drain_reject_reason(node)
            case "replace":
                replacement = self._state.map.nodes.get(change.replacement)
                if replacement is None or not replacement.accepts_replicas or replacement.node == node.node:
                    return f"{change.replacement} cannot be the replacement: choose a node that is up and not drained"
                reason = self._removal_reject_reason(node) if node.state == NodeState.DOWN else None
                # The replicas of a removed node are rebuilt in any case, so this check is not needed.
                return reason or (
                    None if node.admin_state == NodeAdminState.REMOVED else self._drain_reject_reason(node)
                )
            case "remove":
                if node.state == NodeState.UP and self._shards_on(node.node):
                    return f"{node.node} is up and holds replicas: drain it first, or stop it if it will not return"
                return self._removal_reject_reason(node)
            case "set":
                return _settings_reject_reason(change)
        return None

    def _drain_reject_reason(self, node: NodeInfo) -> str | None:
        """Return why the node cannot be drained, usually because too few nodes would remain. None: it can."""
        if node.admin_state == NodeAdminState.REMOVED:
            return f"{node.node} was removed"
        rest = [
            info
            for info in self._state.map.nodes.values()
            if info.admin_state == NodeAdminState.SERVING and info.node != node.node
        ]
        for shard in self._shards_on(node.node):
            # The table's replica count: during a move, the shard has an extra voter.
            wanted = self._state.map.tables[self._state.map.shards[shard].table].replicas
            if len(rest) < wanted:
                return (
                    f"{node.node} holds one of {wanted} replicas of shard {shard}, and without it there would be "
                    f"{len(rest)} nodes: add a node first"
                )
            copies = self._reports.copies(self._state.map, self._state.map.shards[shard])
            if copies.damaged and not copies.sound:
                advice = "start a node that has one, or see `zkv recover cluster`"
                return f"shard {shard} is {copies.damage_text}, and has no sound copy to move: {advice}"
        return None

    def _removal_reject_reason(self, node: NodeInfo) -> str | None:
        """Return why the node cannot be removed: a shard would lose its majority, and so its rows. None: it can."""
        for shard in self._shards_on(node.node):
            info = self._state.map.shards[shard]
            if info.state == ShardState.DROPPING:
                continue  # the drop may wait for this removal (rule 38)
            copies = self._reports.copies(self._state.map, info, without=node.node)
            if copies.has_majority:
                continue
            reason = f"shard {shard} has no live majority without {node.node}"
            if info.table not in self._state.closed_tables:
                if copies.damaged:
                    advice = f"wait for the repair, start {node.node}, or see `zkv recover cluster`"
                    return f"{reason}, because it is {copies.damage_text}: {advice}"
                return f"{reason}: its rows would be lost"
            name = self._state.map.tables[info.table].name
            return f"{reason}, and the drop of its table waits for it: see `zkv recover drop {name}`"
        return None

    def _shards_on(self, node: NodeId) -> list[ShardId]:
        return [
            info.shard
            for info in self._state.map.shards_on(node)
            if any(voter.node == node for voter in info.membership.voters)
        ]


def _write_change(changeset: Changeset, change: ChangeNode) -> None:
    """Apply the change to its node, which must exist. A zone applies to all nodes of its machine."""
    node = changeset.node(change.node)
    assert node is not None, "a change is checked before it is applied"
    changeset.put_node(changed_node(node, change))
    for other in list(changeset.nodes()) if change.action == "set" and change.zone is not None else ():
        if other.node != node.node and machine_of(other.node) == machine_of(node.node):
            changeset.put_node(changed_node(other, structs.replace(change, weight=0.0)))


def changed_node(node: NodeInfo, change: ChangeNode) -> NodeInfo:
    """Return the node with the change applied."""
    match change.action:
        case "drain":
            return structs.replace(node, admin_state=NodeAdminState.DRAINING, replacement=NodeId(""))
        case "undrain":
            return structs.replace(node, admin_state=NodeAdminState.SERVING, replacement=NodeId(""))
        case "remove":
            return structs.replace(node, admin_state=NodeAdminState.REMOVED)
        case "replace":
            duty = NodeAdminState.DRAINING if node.admin_state == NodeAdminState.SERVING else node.admin_state
            return structs.replace(node, admin_state=duty, replacement=change.replacement)
        case _:
            if change.weight:
                node = structs.replace(node, weight=change.weight, fixed_weight=True)
            if change.zone is not None:
                node = structs.replace(node, zone=change.zone, fixed_zone=True)
            return node


def _split_reject_reason(plan: SplitPlan) -> str | None:
    """Return why the split cannot be cancelled. None: it can."""
    return f"operator {plan.id} has already split its shard: undo it with zkv table merge" if plan.is_applied else None


def _planned(move: Move) -> PlannedMove:
    return PlannedMove(move.shard, move.source.node, move.target or NodeId(""), move.why)


def _settings_reject_reason(change: ChangeNode) -> str | None:
    if change.weight and not (isfinite(change.weight) and 0 < change.weight <= WEIGHT_MAX):
        return f"the weight of a node is above 0 and at most {WEIGHT_MAX:g}, not {change.weight}"
    if change.zone is not None and len(change.zone) > NODE_NAME_CHARACTERS_MAX:
        return f"a zone has at most {NODE_NAME_CHARACTERS_MAX} characters"
    return None
