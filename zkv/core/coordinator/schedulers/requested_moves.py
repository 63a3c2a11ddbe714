"""Decides whether one replica, or the leadership of a shard, can move to the node that an administrator names."""

from zkv.core.coordinator.nodes.node_eligibility import NodeEligibility, zone_of_node
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.merge_plan import shards_in_merge
from zkv.core.coordinator.state.replace_plan import Cause, ReplacePlan
from zkv.core.placement.machines import crowds_a_machine
from zkv.core.protocol.messages import MoveLeadership, MoveReplica
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.messages import NodeAdminState, NodeState
from zkv.ids import NodeId, machine_of

_WHY = "requested by an administrator"


def voter_on(info: ShardDescriptor | None, node: NodeId) -> Member | None:
    """Return the shard's voter on the node. None: it has none there, or `info` is None."""
    voters = info.membership.voters if info is not None else ()
    return next((voter for voter in voters if voter.node == node), None)


def has_moved(info: ShardDescriptor | None, request: MoveReplica) -> bool:
    """Whether the target has a voter of the shard, and the source has none."""
    return voter_on(info, request.target) is not None and voter_on(info, request.source) is None


def is_planned(changeset: Changeset, request: MoveReplica) -> bool:
    """Whether the changeset has a plan for this move that is not being rolled back."""
    return any(
        (plan.source.node, plan.target.node, plan.rolling_back) == (request.source, request.target, False)
        for plan in changeset.operators_of(request.shard)
    )


def plan_move(changeset: Changeset, request: MoveReplica) -> None:
    """Add the operator that moves the replica. The move must be possible."""
    source, node = voter_on(changeset.shard(request.shard), request.source), changeset.node(request.target)
    assert source is not None, "a move is checked before it is planned"
    assert node is not None, "a move is checked before it is planned"
    number, new_replica = changeset.new_operator(), changeset.new_member(node)
    changeset.put_operator(ReplacePlan(number, request.shard, (source,), new_replica, _WHY, Cause.REQUESTED))


def move_reject_reason(eligibility: NodeEligibility, request: MoveReplica) -> str:
    """Return why the replica cannot move. Empty: it can."""
    info = eligibility.changeset.shard(request.shard)
    if info is None:
        return f"there is no shard {request.shard}"
    if reason := _source_reason(eligibility, info, request.source) or _target_reason(eligibility, request.target):
        return reason
    if voter_on(info, request.target) is not None:
        return f"{request.target} already has a replica of shard {info.shard}"
    return (
        _busy_reason(eligibility.changeset, info)
        or _voters_reason(eligibility, info)
        or _zone_reason(eligibility, info, request)
    )


def leadership_reject_reason(eligibility: NodeEligibility, request: MoveLeadership) -> str:
    """Return why the node cannot get the leadership of the shard. Empty: it can."""
    info = eligibility.changeset.shard(request.shard)
    if info is None:
        return f"there is no shard {request.shard}"
    return (
        _source_reason(eligibility, info, request.target)
        or _target_reason(eligibility, request.target)
        or _busy_reason(eligibility.changeset, info)
    )


def _source_reason(eligibility: NodeEligibility, info: ShardDescriptor, node: NodeId) -> str:
    """Return the refusal if the node does not exist or has no voter of the shard. Empty: it has one."""
    if eligibility.changeset.node(node) is None:
        return f"there is no node {node}"
    if voter_on(info, node) is None:
        names = ", ".join(sorted(voter.node for voter in info.membership.voters))
        return f"{node} has no replica of shard {info.shard}; these nodes have one: {names}"
    return ""


def _target_reason(eligibility: NodeEligibility, name: NodeId) -> str:
    node = eligibility.changeset.node(name)
    if node is None:
        return f"there is no node {name}"
    if node.admin_state == NodeAdminState.REMOVED:
        return f"{name} was removed from the cluster"
    if node.admin_state == NodeAdminState.DRAINING:
        return f"{name} is being drained: run `zkv nodes undrain {name}` first"
    if node.state != NodeState.UP:
        return f"{name} is down: start it first"
    return "" if eligibility.receives(name) else f"{name} runs an older version than other nodes: upgrade it first"


def _busy_reason(changeset: Changeset, info: ShardDescriptor) -> str:
    """Return the refusal if the shard is being created, dropped, moved, split or merged. Empty: it is not."""
    if info.state != ShardState.ACTIVE:
        return f"shard {info.shard} is being {'created' if info.state == ShardState.CREATING else 'dropped'}"
    operators = [plan.id for plan in changeset.operators_of(info.shard)]
    operators += [plan.id for plan in changeset.splits() if info.shard in (plan.shard, plan.split.shard)]
    operators += [plan.id for plan in changeset.merges() if info.shard in shards_in_merge([plan])]
    if operators:
        return f"operator {operators[0]} is changing shard {info.shard}: wait until it is done, or cancel it"
    return ""


def _voters_reason(eligibility: NodeEligibility, info: ShardDescriptor) -> str:
    """Return the refusal if a voter of the shard is down or lost. Empty: all are up.

    A move needs all voters, because it removes a healthy one.
    """
    voters = info.membership.voters
    missing = [voter.node for voter in voters if not eligibility.is_up(voter.node) or _is_failed(eligibility, voter)]
    return f"the replica of shard {info.shard} on {missing[0]} is down: a move needs all of them" if missing else ""


def _zone_reason(eligibility: NodeEligibility, info: ShardDescriptor, request: MoveReplica) -> str:
    """Return why the move is refused if it would leave the shard in fewer zones or machines, or else ""."""
    if crowds_a_machine([voter.node for voter in info.membership.voters], request.source, request.target):
        return f"{request.target} is on the same machine as another replica of shard {info.shard}"
    if machine_of(request.source) == machine_of(request.target):
        return ""
    zones = {node.node: zone_of_node(node) for node in eligibility.changeset.nodes()}
    others = {zones[voter.node]: voter.node for voter in info.membership.voters if voter.node != request.source}
    zone = zones[request.target]
    if zone not in others or zones[request.source] in others:
        return ""
    return f"{request.target} is in zone {zone}, like the replica of shard {info.shard} on {others[zone]}"


def _is_failed(eligibility: NodeEligibility, voter: Member) -> bool:
    """Whether the voter is lost, or its node was removed or declared dead, so that it needs a repair."""
    removal = eligibility.removal_cause(voter)
    return removal is not None and removal.cause.is_repair
