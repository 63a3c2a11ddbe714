"""Finds the shards that lack a leader or copies. Shards with the same fault share one problem."""

from collections.abc import Iterator

from zkv.core.coordinator.operators.recovery import recovery_advice
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.lost_disks import needs_recovery
from zkv.ids import NodeId, ShardId
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.problem_kinds import Kind, Problem, listed


def shard_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield the problems of shards and tables. A shard that is being dropped gives at most a warning."""
    if not state.map.shards and all(state.live.state(node) != "up" for node in state.map.nodes):
        yield Problem(Kind.NO_LEADER, "no node is up", "start the nodes")
    leaderless = [shard for _, shard in sorted(state.map.shards.items()) if state.live.leader(shard) is None]
    if needed := [shard for shard in leaderless if state.live.wanted(shard)]:
        yield _no_leader(state, needed)
    if dropped := [shard.shard for shard in leaderless if not state.live.wanted(shard)]:
        yield Problem(Kind.DROP_WAITS, f"the drop of {listed('shard', dropped)} has not finished")
    for shard in needed:
        if needs_recovery(state.map, shard):
            yield Problem(Kind.NO_LEADER, recovery_advice(state.map, shard), "see docs/operate/emergencies.md")
    for line in absent_node_lines(state):
        yield Problem(Kind.FEW_COPIES, line)
    if others := set(state.under_replicated).difference(*shards_of_absent_nodes(state).values()):
        yield Problem(Kind.FEW_COPIES, f"too few copies: {listed('shard', sorted(others))}")
    for name, reason in sorted(state.coordinator.waiting_drops.items()):
        advice = f"if the nodes cannot return, see `zkv recover drop {name}`"
        yield Problem(Kind.DROP_WAITS, f"the drop of table {name} waits: {reason}", advice)
    names = sorted(table.name for table in state.map.tables.values() if table.replicas < 3)
    if names and len(state.map.nodes) > 1:
        what = f"these tables have fewer than three replicas, so they need each of their nodes: {', '.join(names)}"
        yield Problem(Kind.FEW_REPLICAS, what)


def shards_of_absent_nodes(state: ClusterState) -> dict[NodeId, list[ShardId]]:
    """Return, for each node that is not up, its shards that have too few copies but still have a leader."""
    found: dict[NodeId, list[ShardId]] = {}
    for shard in map(state.map.shards.__getitem__, state.under_replicated):
        if state.live.leader(shard) is not None:
            for node in _absent_nodes(state, shard):
                found.setdefault(node, []).append(shard.shard)
    return found


def absent_node_lines(state: ClusterState) -> Iterator[str]:
    """Yield one line for each node of `shards_of_absent_nodes`, which sums up its shards."""
    for node, shards in sorted(shards_of_absent_nodes(state).items()):
        yield f"too few copies: {listed('shard', shards)}; not up: {node}"


def _no_leader(state: ClusterState, shards: list[ShardDescriptor]) -> Problem:
    numbers = [shard.shard for shard in shards]
    tables = sorted({state.map.tables[shard.table].name for shard in shards})
    what = f"no leader: {listed('shard', numbers)} of {listed('table', tables)}"
    advice = []
    if absent := sorted({node for shard in shards for node in _absent_nodes(state, shard)}):
        what += f"; not up: {', '.join(absent)}"
        advice.append(Kind.NO_LEADER.remedy)
    if damaged := {shard for status in state.statuses.values() for shard in status.damaged_shards} & {*numbers}:
        advice.append(f"if no sound copy of {listed('shard', sorted(damaged))} is left, run `zkv recover cluster`")
    return Problem(Kind.NO_LEADER, what, "; ".join(advice) or f"if that lasts, see `zkv explain shard {numbers[0]}`")


def _absent_nodes(state: ClusterState, shard: ShardDescriptor) -> list[NodeId]:
    return [voter.node for voter in shard.membership.voters if state.live.state(voter.node) != "up"]
