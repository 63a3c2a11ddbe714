"""Finds the shards that have a majority of their voters in one zone or on one machine, and so stop with it."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from zkv.core.coordinator.nodes.node_eligibility import zone_of_node
from zkv.core.raft.quorum import majority
from zkv.core.shardmap.messages import NodeAdminState, NodeInfo
from zkv.ids import NodeId, ShardId, machine_of
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.problem_kinds import Kind, Problem, listed


class _Level(NamedTuple):
    """Zones or machines. `domain` is equal for the nodes that fail together; `name` is "" if it has no name."""

    kind: Kind
    noun: str
    domain: Callable[[NodeInfo], str]
    name: Callable[[NodeInfo], str]


def _machine(node: NodeInfo) -> str:
    return machine_of(node.node)


_LEVELS: Final = (
    _Level(Kind.ZONE_MAJORITY, "zone", zone_of_node, lambda node: node.zone),
    _Level(Kind.MACHINE_MAJORITY, "machine", _machine, _machine),
)


def majority_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield a problem for each zone and machine with majorities that the serving nodes could avoid.

    It is a failure only if the balancer ends it, which needs a zone or machine for each replica, and equal releases:
    an older coordinator moves no replica to an older node. Otherwise `zkv health --wait` would wait in vain.
    """
    voters = _voters(state)
    is_mixed = len({status.version for status in state.answers.values() if status.version}) > 1
    yield from _after_lost_machine(state, voters)
    for level in _LEVELS:
        sizes = Counter(level.domain(node) for node in state.map.nodes.values() if node.accepts_replicas)
        found: dict[tuple[str, bool], list[ShardId]] = {}
        for shard, name in _majorities(state, level, voters).items():
            replicas = state.live.wanted(state.map.shards[shard])
            if sum(min(size, majority(replicas) - 1) for size in sizes.values()) >= replicas:
                will_end = state.map.tuning.balance and len(sizes) >= replicas and not is_mixed
                found.setdefault((name, will_end), []).append(shard)
        for (name, will_end), shards in sorted(found.items()):
            what = f"{level.noun} {name} has a majority of the copies of {listed('shard', shards)}"
            if is_mixed:
                yield Problem(Kind.LASTING_MAJORITY, what, "keep it running, and upgrade the other processes")
            else:
                yield Problem(level.kind if will_end else Kind.LASTING_MAJORITY, what)


def _after_lost_machine(state: ClusterState, voters: Mapping[ShardId, Sequence[NodeId]]) -> Iterator[Problem]:
    """Yield a failure for each machine that has majorities because too few other machines are up.

    The repair has left no copy missing. But the nodes of a machine restart together, so a rolling restart must wait.
    """
    serving = [node for node in state.map.nodes.values() if node.admin_state == NodeAdminState.SERVING]
    machines, up = set(map(_machine, serving)), {_machine(node) for node in serving if node.accepts_replicas}
    if not len(up) < 3 <= len(machines):
        return
    majorities = _majorities(state, _LEVELS[1], voters)
    advice = f"keep it running, and start or remove the nodes of {', '.join(sorted(machines - up))}"
    for name in sorted(up.intersection(majorities.values())):
        shards = [shard for shard, machine in majorities.items() if machine == name]
        what = f"machine {name} has a majority of the copies of {listed('shard', shards)}"
        yield Problem(Kind.MACHINE_MAJORITY, what, advice)


def majority_risks(state: ClusterState, moves: Iterable[tuple[ShardId, NodeId, NodeId]]) -> Iterator[str]:
    """Yield a line for each zone and machine that these moves give new majorities. A move is shard, source, target."""
    before = _voters(state)
    after = dict(before)
    for shard, source, target in moves:
        if shard in after:
            after[shard] = [target if node == source else node for node in after[shard]]
    for level in _LEVELS:
        known = _majorities(state, level, before)
        found: dict[str, list[ShardId]] = {}
        for shard, name in _majorities(state, level, after).items():
            if shard not in known:
                found.setdefault(name, []).append(shard)
        for name, shards in sorted(found.items()):
            yield (
                f"{level.noun} {name} gets a majority of the copies of {listed('shard', shards)}, "
                f"so its failure would stop their reads and writes; first add a node of another {level.noun}"
            )


def _voters(state: ClusterState) -> dict[ShardId, list[NodeId]]:
    """Return the nodes of each shard that has all its voters, and enough of them to outlast a failure."""
    return {
        number: [voter.node for voter in shard.membership.voters]
        for number, shard in sorted(state.map.shards.items())
        if 3 <= state.live.wanted(shard) <= len(shard.membership.voters)
    }


def _majorities(state: ClusterState, level: _Level, voters: Mapping[ShardId, Sequence[NodeId]]) -> dict[ShardId, str]:
    """Return the zone or machine with a majority of the voters, for each shard that has one."""
    names = {node.node: name for node in state.map.nodes.values() if (name := level.name(node))}
    if len(set(names.values())) == len(names):
        return {}
    found = {}
    for shard, nodes in voters.items():
        for name, count in Counter(names[node] for node in set(nodes) if node in names).items():
            if count >= majority(len(nodes)):
                found[shard] = name
    return found
