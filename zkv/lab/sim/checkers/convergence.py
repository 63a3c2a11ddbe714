"""Checks at the end of a run: replicas and maps are equal, and all cluster changes are complete."""

from collections.abc import Iterable, Iterator, Mapping

from zkv.core.multiraft.interfaces import uncovered_ranges
from zkv.core.multiraft.multiraft import LocalReplica
from zkv.core.node.readiness import node_problems
from zkv.core.raft.replica import Role
from zkv.core.shard.derived.layout import with_derived
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shard.key_layout import numbered_range
from zkv.core.shard.space_map import scan
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shardmap.messages import NodeAdminState
from zkv.core.shardmap.shard_map import ShardMap
from zkv.ids import NodeId, ShardId
from zkv.lab.sim.checkers.derived_data import derived_errors
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.processes.node import SimNode


def unconverged(cluster: Cluster) -> list[str]:
    """Describe each unfinished cluster change and each leftover replica or row; without any, each unready node.

    An empty list means that the cluster has converged.
    """
    state = cluster.coordinator.core.state
    errors = [f"operator {plan.id} of shard {plan.shard} is not complete" for plan in state.operators.values()]
    errors += [f"the split of shard {plan.shard} is not complete" for plan in state.splits.values()]
    errors += [f"the merge into shard {plan.merge.target} is not complete" for plan in state.merges.values()]
    uncreatable = cluster.uncreatable_shards()
    for info in state.map.shards.values():
        errors += _shard_errors(state.map, info) if info.shard not in uncreatable else ()
    for node in state.map.nodes.values():
        if node.admin_state == NodeAdminState.REMOVED:
            errors.append(f"{node.node} was removed, but is still in the map")
        elif (
            node.admin_state == NodeAdminState.DRAINING
            and _has_replicas(state.map, node.node)
            and _can_be_empty(state.map)
        ):
            errors.append(f"{node.node} was drained, but still has replicas")
    for process in cluster.alive():
        errors += _leftovers(process, state.map)
    return errors or _unready_nodes(cluster)


def _unready_nodes(cluster: Cluster) -> list[str]:
    """Describe the nodes that are not ready after all faults. They would block a rolling restart for ever (rule 68)."""
    found = [(process.name, node_problems(process.node, None)) for process in cluster.alive()]
    return [f"{name} is not ready: {problems[min(problems)]}" for name, problems in found if problems]


def leaked_bytes(nodes: Iterable[SimNode]) -> Iterator[str]:
    """Describe the nodes that still count bytes of pending writes. Call it only when no request is open.

    Such a leak would in the end make a node reject all writes.
    """
    for process in nodes:
        waiting = process.node.pending.waiting_bytes
        if waiting:
            yield f"{process.name} still counts {waiting} bytes of pending writes, but no request is open"


def replica_errors(nodes: Iterable[SimNode]) -> list[str]:
    """Describe voters on lost disks, open transactions, and differences between replicas.

    If the replicas are equal, it also describes expired rows that were not deleted.
    """
    derived = [error for process in nodes for error in derived_errors(process.node)]
    rows = replica_differences(nodes) or undeleted_rows(nodes) or derived
    return _unreplaced_voters(nodes) + _open_transactions(nodes) + rows


def _unreplaced_voters(nodes: Iterable[SimNode]) -> list[str]:
    """Describe the voters whose data directories are lost, and which have not been replaced."""
    now = {node.name: node.machine.data_dir.incarnation for node in nodes}
    return [
        f"shard {hosted.shard}: replica {voter.replica} of {voter.node}'s lost disk is still a voter"
        for node in nodes
        for hosted in node.node.host.hosted.values()
        if hosted.replica.role is Role.LEADER
        for voter in hosted.replica.membership.voters
        if now.get(voter.node) != voter.incarnation
    ]


def _open_transactions(nodes: Iterable[SimNode]) -> list[str]:
    """Describe the replicas with leftover locks or commit records. Transactions must end without clients (rule 26)."""
    return [
        f"shard {hosted.shard}: {process.name} still has transactions"
        for process in nodes
        for hosted in process.node.host.hosted.values()
        if hosted.machine is not None and not hosted.machine.transactions.is_empty
    ]


def undeleted_rows(nodes: Iterable[SimNode]) -> list[str]:
    """Describe the expired rows that a leader has not deleted (rule 34)."""
    return [
        f"shard {hosted.shard}: {process.name} has not deleted the expired row {key!r}"
        for process in nodes
        for hosted in process.node.host.hosted.values()
        if hosted.replica.role is Role.LEADER and hosted.machine is not None and hosted.machine.expirations.in_rows
        for key, stored in hosted.machine.rows.in_range(
            {}, hosted.machine.descriptor.start, hosted.machine.descriptor.end
        )
        if hosted.machine.rows.is_gone(key, stored)
    ]


def _shard_errors(shard_map: ShardMap, info: ShardDescriptor) -> Iterator[str]:
    replicas = shard_map.tables[info.table].replicas
    nodes = {voter.node for voter in info.membership.voters}
    if info.state != ShardState.ACTIVE:
        yield f"shard {info.shard} is still {info.state.name}"
    if len(nodes) != replicas or len(info.membership.voters) != replicas or info.membership.learners:
        yield f"shard {info.shard} has members {info.membership} instead of {replicas} voters"


def _has_replicas(shard_map: ShardMap, node: NodeId) -> bool:
    return any(voter.node == node for info in shard_map.shards.values() for voter in info.membership.voters)


def _can_be_empty(shard_map: ShardMap) -> bool:
    replicas_max = max(table.replicas for table in shard_map.tables.values())
    return sum(node.accepts_replicas for node in shard_map.nodes.values()) >= replicas_max


def _leftovers(process: SimNode, shard_map: ShardMap) -> Iterator[str]:
    """Describe the node's replicas that are not voters of their shards, and the first row that no replica owns.

    The rows of a partly received snapshot are allowed.
    """
    for hosted in process.node.host.hosted.values():
        info = shard_map.shards.get(hosted.shard)
        voters = info.membership.voters if info is not None else ()
        if all(voter.replica != hosted.replica.id for voter in voters):
            yield f"{process.name} still has replica {hosted.replica.id} of shard {hosted.shard}, which is not a member"
    machines = [hosted.machine for hosted in process.node.host.hosted.values() if hosted.machine is not None]
    ranges = [owned for machine in machines for owned in machine.owned_ranges()]
    for _, partial in process.node.host.lifecycle.partial_snapshots.items():  # they may be resumed
        ranges += [numbered_range(kind, partial.space) for kind in (b"r", b"s")]
    for start, end in with_derived(uncovered_ranges(ranges, b"r", b"t")):
        for key, _ in process.store.engine.scan(start, end):
            yield f"{process.name} still has row {key!r}, which is in no replica's range"
            return


def contents(hosted: LocalReplica[ShardStateMachine], process: SimNode) -> dict[bytes, bytes]:
    """Return the rows, sessions, kept changes and counters of a replica, in a form that can be compared.

    The keys omit the numbers of the engine's spaces, because those differ between nodes.
    """
    machine = hosted.machine
    assert machine is not None
    engine = process.store.engine
    found = {b"r" + key[9:]: value for key, value in scan(engine, machine.row_ranges())}
    found |= {b"s" + key[9:]: value for key, value in engine.scan(*numbered_range(b"s", machine.session_space))}
    found |= {b"p" + key[9:]: value for key, value in machine.kept_changes()}
    found[b"counters"] = repr(machine.counters()).encode()
    return found


def replica_differences(nodes: Iterable[SimNode]) -> list[str]:
    """Describe each replica without state, or whose applied index or contents differ from its shard's first replica."""
    first: dict[ShardId, tuple[str, int, dict[bytes, bytes]]] = {}
    found = []
    for process in nodes:
        for hosted in process.node.host.hosted.values():
            if hosted.machine is None:
                found.append(f"shard {hosted.shard}: {process.name} has no state yet")
                continue
            applied, own = hosted.replica.applied, contents(hosted, process)
            name, index, other = first.setdefault(hosted.shard, (process.name, applied, own))
            if index != applied:
                found.append(f"shard {hosted.shard}: {name} has applied {index}, {process.name} {applied}")
            elif own != other:
                keys = [key for key in sorted(own.keys() | other.keys()) if own.get(key) != other.get(key)]
                found.append(f"shard {hosted.shard}: {name} and {process.name} differ in {keys[:3]}")
    return found


def map_differences(expected: ShardMap, held: Mapping[str, ShardMap | None]) -> list[str]:
    """Describe the processes whose shard map differs from the coordinator's: they have missed a change (rule 25)."""
    snapshot = expected.snapshot()
    found = []
    for name, shard_map in held.items():
        if shard_map is None:
            found.append(f"{name} has no map")
        elif shard_map.version != snapshot.version:
            found.append(f"{name}'s map is at version {shard_map.version}, the coordinator's at {snapshot.version}")
        elif shard_map.snapshot() != snapshot:
            own = shard_map.snapshot()
            parts = [part for part in ("tables", "nodes", "shards") if getattr(own, part) != getattr(snapshot, part)]
            found.append(f"{name}'s map of version {snapshot.version} has other {' and '.join(parts)}")
    return found
