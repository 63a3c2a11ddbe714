"""Finds the reasons why a node does not report itself as ready to its supervisor (rule 68)."""

from zkv.core.multiraft.readiness import Problems, is_caught_up, is_sole_voter
from zkv.core.node.node import Node
from zkv.core.protocol.coordinator_group import GROUP
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.messages import NodeState


def node_problems(node: Node, since_ms: int | None) -> Problems:
    """Return why this node is not ready: a text for each shard that needs it and cannot count on it.

    An empty result means ready. A replica must have all entries that were committed at `since_ms`; see `Readiness`.

    Only a coordinator knows which shards the node got while it was down, so one must have accepted the node since its
    start, and the shard map must show its return. Later, readiness needs no coordinator.
    """
    shard_map, me = node.follower.map, node.identity.node
    if shard_map is None or not node.registration.was_accepted:
        return {GROUP: "no coordinator has accepted this node yet"}
    if since_ms is None and me in shard_map.nodes and shard_map.nodes[me].state == NodeState.DOWN:
        return {GROUP: "the shard map still shows this node as down"}
    receivers = [info.node for info in shard_map.nodes.values() if info.accepts_replicas]
    possible_copies = len(receivers) if me in receivers else 0
    problems = {}
    for info in shard_map.shards.values():
        if info.state != ShardState.DROPPING:
            copies = min(shard_map.tables[info.table].replicas, possible_copies)
            if problem := _shard_problem(node, info, copies, since_ms):
                problems[info.shard] = f"shard {info.shard} {problem}"
    return problems


def _shard_problem(node: Node, info: ShardDescriptor, copies: int, since_ms: int | None) -> str:
    """Return why this shard keeps the node from being ready, or "".

    If the shard has a voter on this node, that replica must run here and be caught up. Otherwise the shard is a problem
    only if it has fewer voters than `copies`: it then waits for a replica that this node could get.
    """
    me, voters = node.identity, info.membership.voters
    own = [voter for voter in voters if voter.node == me.node]
    if not own:
        return f"has {len(voters)} of {copies} copies" if len(voters) < copies else ""
    if any(voter.incarnation != me.incarnation for voter in own):
        return "has a replica in a lost data directory of this node"
    hosted = node.host.hosted.get(info.shard)
    if hosted is None or not is_sole_voter(hosted, me.node) or own[0].replica != hosted.replica.id:
        return "has no voter on this node yet"
    return "" if is_caught_up(hosted, since_ms) else "has no leader, or this node has not caught up"
