"""Statistics of the coordinator: the reply to a `StatsRequest`."""

from collections.abc import Iterable, Mapping

from msgspec.structs import asdict

from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.nodes.reachability import Reachability
from zkv.core.coordinator.nodes.replica_reports import ReplicaReports
from zkv.core.coordinator.operators.recovery import recovery_advice
from zkv.core.coordinator.operators.step_limits import runnable_plans
from zkv.core.coordinator.state.indexed_map import IndexedMap
from zkv.core.coordinator.state.replace_plan import OperatorRow, merge_row, operator_row, shard_state_row, split_row
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.placement.sliced_work import Steps, in_slices
from zkv.core.protocol.backups import FAILED, FAILURES, JOB_FAILED
from zkv.core.protocol.settings import SETTINGS
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.lost_disks import needs_recovery
from zkv.core.shardmap.messages import NodeInfo, NodeState
from zkv.core.shardmap.shard_map import ShardMap, live_voters
from zkv.ids import NodeId, ShardId

Figure = int | float | str | bool | None | Mapping[str, "Figure"] | Iterable["Figure"]


def below_replica_count(shard_map: ShardMap, among: Iterable[ShardId] | None = None) -> list[ShardId]:
    """Return the shards with fewer live voters than their table's replica count, except those being dropped.

    With `among`, only these shards are checked.
    """
    shards = (shard_map.shards[shard] for shard in sorted(shard_map.shards if among is None else among))
    return [
        info.shard
        for info in shards
        if info.state != ShardState.DROPPING and live_voters(shard_map, info) < shard_map.tables[info.table].replicas
    ]


def _without_majority(shard_map: ShardMap, among: Iterable[ShardId]) -> list[ShardId]:
    """Return the shards of `among` that have no live majority.

    The map can still name a leader for such a shard, because no successor is elected.
    """
    shards = (shard_map.shards[shard] for shard in sorted(among))
    return [info.shard for info in shards if live_voters(shard_map, info) < majority(len(info.membership.voters))]


def _may_lack_voters(shard_map: IndexedMap) -> set[ShardId]:
    down = [node.node for node in shard_map.nodes.values() if node.state != NodeState.UP]
    return (
        shard_map.irregular
        | shard_map.on_lost_disks()
        | {info.shard for node in down for info in shard_map.shards_on(node)}
    )


def operator_rows(state: CoordinatorState, reports: ReplicaReports) -> list[OperatorRow]:
    """Return all work in progress: replica, split and merge plans, creations, drops, and removed replicas to delete."""
    running = {plan.id for plan in runnable_plans(state)}
    rows = [
        operator_row(plan, state.map.shards.get(plan.shard), waits=plan.id not in running)
        for _, plan in sorted(state.operators.items())
    ]
    blocked = {
        info.shard: recovery_advice(state.map, info)
        for info in state.map.descriptors({row.shard for row in rows})
        if needs_recovery(state.map, info)
    }
    rows = [row._replace(step="blocked", why=blocked[row.shard]) if row.shard in blocked else row for row in rows]
    rows += [
        split_row(plan, state.map.shards.get(plan.split.shard), reports.has) for _, plan in sorted(state.splits.items())
    ]
    rows += [merge_row(plan) for _, plan in sorted(state.merges.items())]
    for member, info in reports.removed_members(state.map):
        why = f"replica {member.replica} was removed from its group"
        rows.append(OperatorRow("delete-replica", info.shard, "delete", member.node, why))
    for info in state.map.descriptors(state.map.inactive):
        waited = next((voter.node for voter in info.membership.voters if not reports.has(voter)), None)
        row = shard_state_row(info, waited)
        if row is not None:
            rows.append(row)
    return rows


def coordinator_stats(
    state: CoordinatorState,
    reports: ReplicaReports,
    liveness: Liveness,
    reachability: Reachability,
    *,
    leading: bool,
    received: Mapping[str, int],
) -> dict[str, Figure]:
    """Return the statistics by name. `messages` counts received messages by type since the start of the process."""
    shard_map = state.map
    reporters = reachability.reporters_by_node()
    backups = {} if shard_map.role.is_standby else state.backups  # its source makes them
    doubtful = _may_lack_voters(shard_map)
    below, leaderless = set(below_replica_count(shard_map, doubtful)), set(_without_majority(shard_map, doubtful))
    for damaged in reports.damaged_shards(shard_map):
        sound = reports.copies(shard_map, damaged).sound
        if sound < shard_map.tables[damaged.table].replicas:
            below.add(damaged.shard)
        if not sound:
            leaderless.add(damaged.shard)
    tuning = {name: state.setting(setting) for name, setting in SETTINGS.items()}
    tuning["early_split_bytes"] = state.early_size
    return {
        "role": "coordinator",
        "leading": leading,
        "cluster": shard_map.cluster,
        "incarnation": shard_map.incarnation,
        "map_version": shard_map.version,
        "cluster_protocol": state.protocol,
        "tables": len(shard_map.tables),
        "tables_made": state.counters.table - 1,
        "nodes": [_node(info, shard_map, liveness, reporters) for _, info in sorted(shard_map.nodes.items())],
        "below_replicas": sorted(below),
        "without_majority": sorted(leaderless),
        "operators": [row._asdict() for row in operator_rows(state, reports)],
        "tuning": tuning,
        "backups": {kind: time_s for kind, time_s in backups.items() if kind not in FAILURES},
        "backup_failed_s": state.backups.get(FAILED),
        "backup_job_failed_s": state.backups.get(JOB_FAILED),
        "progress": asdict(state.role_notes.progress),
        "follower_contact_ms": state.role_notes.contact_ms,
        "leader_zones": state.leader_zones or {},
        "messages": dict(received),
        "map_requests": received.get("MapRequest", 0),
    }


def shard_stats(shard_map: IndexedMap, reports: ReplicaReports) -> Steps[dict[str, Figure]]:
    """Return the statistics of each shard by its number."""
    shards = shard_map.descriptors(shard_map.shards)
    return dict(
        (yield from in_slices(shards, lambda part: [(str(info.shard), _shard(info, reports)) for info in part]))
    )


def _node(
    info: NodeInfo, shard_map: IndexedMap, liveness: Liveness, reporters: Mapping[NodeId, list[NodeId]]
) -> dict[str, Figure]:
    return {
        "node": info.node,
        "state": info.state.name.lower(),
        "duty": info.admin_state.name.lower(),
        "address": info.address,
        "zone": info.zone,
        "weight": info.weight,
        "incarnation": info.incarnation,
        "heard_ms_ago": _heard_ago(info.node, liveness),
        "unreachable_by": reporters.get(info.node, []),
        "replicas": shard_map.voter_counts[info.node],
        "leaders": shard_map.leader_counts[info.node],
    }


def _heard_ago(node: NodeId, liveness: Liveness) -> int | None:
    session = liveness.connections.get(node)
    return liveness.now_ms - session.last_heard_ms if session is not None else None


def _shard(info: ShardDescriptor, reports: ReplicaReports) -> dict[str, Figure]:
    report = reports.leading.get(info.shard)
    leader = info.leader_member()
    return {
        "table": info.table,
        "state": info.state.name.lower(),
        "leader": leader.node if leader is not None else None,
        "rows": report.rows if report is not None else -1,
        "bytes": report.bytes if report is not None else -1,
        "applied": report.applied if report is not None else -1,
    }
