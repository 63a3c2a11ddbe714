"""Combines the shard map with the status of every process, for the commands and pages that inspect a cluster."""

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Final

import msgspec

from zkv.core.client.steps import Steps
from zkv.core.cluster_clock import Reading, median_s, readings_in
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shard.roles import RoleKind
from zkv.core.shardmap.messages import MapSnapshot, NodeAdminState, NodeInfo, Partitioner, TableInfo
from zkv.core.shardmap.partitioner import HASH_SLOTS
from zkv.core.shardmap.shard_map import ShardMap
from zkv.core.shardmap.slots import slots_of
from zkv.core.slow_nodes import NodeSpeed, Slowness, find_slow_nodes
from zkv.errors import ZkvError
from zkv.ids import NodeId, ShardId
from zkv.monitoring.coordinators import Coordinator, coordinators_of
from zkv.monitoring.gateways import TABLE, Gateway, read_gateways
from zkv.monitoring.live_nodes import LiveNodes
from zkv.monitoring.process_status import CoordinatorStatus, NodeLoad, NodeStatus, Operator, ReplicaStatus, ShardLoad
from zkv.monitoring.task_problems import TaskProblem

Row = dict[str, object]
GATEWAYS_S: Final = 2.0  # the timeout of the steps of `with_gateways`


@dataclass(frozen=True)
class ClusterState:
    """What was known about a cluster when its shard map and the statuses of its processes were read.

    The object never changes and sends no requests. Any process may have failed to answer, including all coordinators,
    so the methods return None for what is unknown. The methods named `*_rows` return the lines of the tables that
    commands such as `zkv nodes` print.
    """

    map: ShardMap
    statuses: dict[str, NodeStatus]  # of the nodes that answered
    coordinators: list[str]  # that answered, the leader first
    unreachable: list[str]  # processes that did not answer
    coordinator: CoordinatorStatus  # of the leading coordinator; empty if it did not answer
    heartbeat_ages_ms: Mapping[str, int] = field(default_factory=dict)  # time since the last message, by node
    members: list[Coordinator] = field(default_factory=list)  # of the coordinator group
    gateways: list[Gateway] | None = None  # None: not read
    clocks: list[Reading] = field(default_factory=list)  # of the nodes and coordinators
    goals: Mapping[ShardId, int] = field(default_factory=dict)  # see `lagging_copies`
    unserved_ttl: list[str] = field(default_factory=list)  # names of collections: see `ttl_problems`
    tasks: list[TaskProblem] = field(default_factory=list)  # see `task_search`
    tasks_error: str = ""  # why not all tasks were checked; then `tasks` can be from an earlier search
    has_only_own_gateway: bool = False  # the reader is a gateway, and could not read the reports of the others

    @cached_property
    def live(self) -> LiveNodes:
        """Which nodes are up, and which shards therefore have a leader and all their copies."""
        return LiveNodes(self.map, self.statuses, self.has_coordinator)

    @cached_property
    def wall_s(self) -> float | None:
        """The cluster's time of day, in seconds since 1970. The reader's own clock may be wrong."""
        return median_s(self.clocks) if self.clocks else None

    @cached_property
    def answers(self) -> dict[str, NodeStatus | CoordinatorStatus]:
        """The status of each node and coordinator that has answered, by the name that messages use for it."""
        group = {f"coordinator {member.name}": member.status for member in self.members if member.status is not None}
        return {**dict(sorted(self.statuses.items())), **group}

    @cached_property
    def slow_nodes(self) -> dict[str, Slowness]:
        """The nodes whose CPU, disk or network is slower than that of the others, each with the measured reason."""
        avoided = self.coordinator.slow_nodes.items()
        found = find_slow_nodes({name: _speed(status) for name, status in self.statuses.items()})
        return found | {
            name: Slowness(one.reason, one.node_ms, one.others_ms) for name, one in avoided if name in self.statuses
        }

    @cached_property
    def under_replicated(self) -> list[ShardId]:
        """The shards with fewer live voters than the replica count of their table."""
        return [
            shard for shard, info in sorted(self.map.shards.items()) if self.live.copies(info) < self.live.wanted(info)
        ]

    @cached_property
    def lag_entries(self) -> dict[str, int]:
        """For each node that has answered, by how many log entries its slowest replica lags."""
        found = dict.fromkeys(self.statuses, 0)
        for shard in self.map.shards.values():
            for node, entries in self.live.lags(shard):
                found[node] = max(found[node], entries)
        return found

    def coordinator_rows(self) -> list[Row]:
        """Return a row for each member of the coordinator group."""
        return [member.row() for member in self.members]

    def gateway_rows(self) -> list[Row]:
        """Return a row for each known gateway, or no rows if the reports of the gateways were not read."""
        return [gateway.row() for gateway in self.gateways or ()]

    def node_rows(self) -> list[Row]:
        """Return the output row of each node in the shard map, by name: its state, replicas, load and latencies."""
        shards = self.map.shards.values()
        leaders = Counter(map(self.live.leader, shards))
        replicas = Counter(
            member.node for shard in shards for member in (*shard.membership.voters, *shard.membership.learners)
        )
        return [self._node_row(node, leaders[name], replicas[name]) for name, node in sorted(self.map.nodes.items())]

    def shard_rows(self, table: str | None = None) -> list[Row]:
        """Return an output row for each shard of `table`, or of all tables, in the order of tables and ranges."""
        tables = [info for _, info in sorted(self.map.tables.items()) if table is None or info.name == table]
        return [self._shard_row(info, shard) for info in tables for shard in self.map.shards_of(info.table)]

    def table_rows(self) -> list[Row]:
        """Return the output row of each table, by name: its options, its counts of shards and keys, and its quota."""
        return [self._table_row(info) for _, info in sorted(self.map.tables_by_name.items())]

    def key_count(self, shard: ShardDescriptor) -> int | None:
        """Return the row count of the shard's leader, or None if no leader has answered or it has not counted yet."""
        replica = self._leader_status(shard)
        return replica.rows if replica is not None and replica.rows >= 0 else None

    def _is_estimated(self, shards: Iterable[ShardDescriptor]) -> bool:
        return any(one is not None and one.estimated and one.rows >= 0 for one in map(self._leader_status, shards))

    def _leader_status(self, shard: ShardDescriptor) -> ReplicaStatus | None:
        leader = self.live.leader(shard)
        status = self.statuses.get(leader) if leader is not None else None
        return status.shards.get(str(shard.shard)) if status is not None else None

    def shard_bytes(self, shard: ShardId) -> int | None:
        """Return the largest size in bytes that a replica of the shard reports, or None if none has reported one."""
        sizes = [status.shards[str(shard)].bytes for status in self.statuses.values() if str(shard) in status.shards]
        return max(sizes) if sizes and max(sizes) >= 0 else None

    @property
    def serves(self) -> bool:
        """Whether the role of the cluster lets gateways and workers write."""
        return self.map.role.kind is RoleKind.SERVING

    @property
    def has_coordinator(self) -> bool:
        """Whether the leading coordinator has answered. No other process knows the running operators."""
        return self.coordinator.leading

    def operator_rows(self) -> list[Row]:
        """Return a row for each running operator; none if the leading coordinator has not answered."""
        return [self._operator_row(operator) for operator in self.coordinator.operators]

    def node_load(self, node: str) -> NodeLoad | None:
        """Return the node's load at the balancer's last run, or None if no leading coordinator has reported it."""
        return self.coordinator.node_loads.get(node)

    def shard_load(self, shard: ShardId) -> ShardLoad | None:
        """Return the request rates of a shard, or None if no leading coordinator has reported them."""
        return self.coordinator.shard_loads.get(str(shard))

    def threshold(self, name: str) -> int | None:
        """Return a setting by its name in the leading coordinator's status, or None if it was not reported.

        Most are thresholds of splits and merges. A switch, such as `gathers`, gives a bool.
        """
        value = self.coordinator.tuning.get(name)
        return value if isinstance(value, int) else None

    def heartbeat_age_ms(self, node: str) -> int | None:
        """Return the time since the last message of the node to another process, or None if there was none."""
        return self.heartbeat_ages_ms.get(node)

    def unreachable_by(self, node: str) -> list[str]:
        """Return the nodes that cannot reach the node, although it sends heartbeats to the coordinator."""
        reporters = next((row.get("unreachable_by") for row in self.coordinator.nodes if row.get("node") == node), None)
        return [str(reporter) for reporter in reporters] if isinstance(reporters, list) else []

    def _operator_row(self, operator: Operator) -> Row:
        streams = [
            stream
            for status in self.statuses.values()
            for stream in status.transfers
            if stream.sent and (stream.shard, stream.to) == (operator.shard, operator.on)
        ]
        stream = streams[0] if streams else None
        return {
            "id": operator.id,
            "kind": operator.kind,
            "shard": operator.shard,
            "from": operator.source,
            "to": operator.on,
            "step": operator.step,
            "bytes": stream.bytes if stream else None,
            "of": stream.of if stream else None,
            "bytes_per_s": stream.bytes_per_s if stream else None,
            "left_s": math.ceil((stream.of - stream.bytes) / stream.bytes_per_s)
            if stream and stream.bytes_per_s
            else None,
            "why": operator.why,
        }

    def totals(self) -> Row:
        """Return the cluster's summary: counts of nodes, tables, shards and keys, and sums of space and requests.

        It also lists the shards that lack a leader or copies, the nodes with full disks, and the silent processes.
        """
        shards, statuses = self.map.shards.values(), self.statuses.values()
        states = Counter(map(self.live.state, self.map.nodes))
        counts = [self.key_count(shard) for shard in shards]
        return {
            "cluster": f"{self.map.cluster:x}",
            "map_version": self.map.version,
            "coordinators": list(self.map.coordinators),
            "coordinators_heard": self.coordinators,
            "nodes_up": states["up"],
            "nodes_down": len(self.map.nodes) - states["up"],
            "tables": len(self.map.tables),
            "shards": len(self.map.shards),
            "shards_without_leader": [shard.shard for shard in shards if self.live.leader(shard) is None],
            "shards_below_replicas": self.under_replicated,
            "keys": sum(count or 0 for count in counts),
            "keys_estimated": self._is_estimated(shards),
            "shards_not_counted": counts.count(None),
            "disk_bytes": sum(status.log_bytes + status.engine_bytes for status in statuses),
            "memory_bytes": sum(status.memory_bytes for status in statuses),
            "reads_per_s": sum(status.reads_per_s for status in statuses),
            "writes_per_s": sum(status.writes_per_s for status in statuses),
            "disks_full": sorted(name for name, status in self.statuses.items() if status.disk_full),
            "silent": self.unreachable,
        }

    def _node_row(self, node: NodeInfo, leaders: int, replicas: int) -> Row:
        status = self.statuses.get(node.node)
        return {
            "id": node.node,
            "state": self.live.state(node.node),
            "duty": "drained"
            if node.admin_state == NodeAdminState.DRAINING and not replicas
            else node.admin_state.name.lower(),
            "address": node.address,
            "zone": node.zone,
            "weight": node.weight,
            "leaders": leaders,
            "shards": replicas,
            "bytes": sum(max(replica.bytes, 0) for replica in status.shards.values()) if status else None,
            "reads_per_s": status.reads_per_s if status else None,
            "writes_per_s": status.writes_per_s if status else None,
            "disk_bytes": status.log_bytes + status.engine_bytes if status else None,
            "memory_bytes": status.memory_bytes if status else None,
            "disk_full": status.disk_full if status else None,
            "unreachable_by": self.unreachable_by(node.node),
            **self._process_columns(node.node, status or NodeStatus()),
        }

    def _process_columns(self, node: str, status: NodeStatus) -> Row:
        latencies = {
            f"{name}_{quantile}_ms": getattr(status.latencies.get(name), f"{quantile}_ms", None)
            for name in ("read", "write", "flush", "loop_delay")
            for quantile in ("p50", "p99")
        }
        slow = self.slow_nodes.get(node)
        return {
            "slow": slow.reason if slow is not None else None,
            "heartbeat_age_ms": self.heartbeat_age_ms(node),
            "answers": node in self.statuses,
            **latencies,
            "round_trips_ms": {
                peer: trips.p50_ms
                for peer, trips in sorted(status.round_trips.items())
                if self.live.state(NodeId(peer)) == "up"
            },
            "disk_free_bytes": status.disk_free_bytes,
            "disk_total_bytes": status.disk_total_bytes,
            "uptime_s": status.uptime_s,
            "restarts": status.restarts,
            "version": status.version,
            "lag_entries": self.lag_entries.get(node),
        }

    def _shard_row(self, table: TableInfo, shard: ShardDescriptor) -> Row:
        return {
            "shard": shard.shard,
            "table": table.name,
            "range": range_text(table.partitioner, shard),
            "leader": self.live.leader(shard),
            "replicas": [voter.node for voter in shard.membership.voters],
            "learners": [learner.node for learner in shard.membership.learners],
            "live": self.live.copies(shard),
            "wanted": table.replicas,
            "term": shard.term,
            "epoch": [shard.range_version, shard.membership.version],
            "state": shard.state.name.lower(),
            "keys": self.key_count(shard),
            "keys_estimated": self._is_estimated([shard]),
            "one_group": shard.shard in self.coordinator.one_group,
        }

    def _table_row(self, table: TableInfo) -> Row:
        shards = self.map.shards_of(table.table)
        counts = [self.key_count(shard) for shard in shards]
        return {
            "table": table.name,
            "partitioner": table.partitioner.name.lower(),
            "delimiter": table.delimiter.decode(errors="backslashreplace") or None,
            "replicas": table.replicas,
            "shards": len(shards),
            "led": sum(self.live.leader(shard) is not None for shard in shards),
            "below_replicas": sum(shard.shard in self.under_replicated for shard in shards),
            "keys": None if None in counts else sum(count or 0 for count in counts),
            "keys_estimated": self._is_estimated(shards),
            **({"leader_zone": zone} if (zone := self.coordinator.leader_zones.get(table.name)) else {}),
            **self.coordinator.quotas.get(table.name, {}),
        }


def state_of(answers: Mapping[str, Mapping[str, object] | None], snapshot: MapSnapshot) -> ClusterState:
    """Combine the shard map with the status of each process. `answers` has None for a process that did not answer."""
    shard_map = ShardMap(snapshot)
    statuses = {
        name: msgspec.convert(status, NodeStatus)
        for name, status in answers.items()
        if status and name in shard_map.nodes
    }
    group = {name: status for name, status in answers.items() if status and status.get("role") == "coordinator"}
    coordinators = sorted(group, key=lambda name: (not group[name].get("leading"), name))  # the leader first
    known = {name: msgspec.convert(status, CoordinatorStatus) for name, status in group.items()}
    coordinator = next((status for status in known.values() if status.leading), CoordinatorStatus())
    by_name = {str(group[name].get("coordinator", name)): status for name, status in known.items()}
    members = coordinators_of(by_name, shard_map.coordinators)
    unreachable = [name for name, status in answers.items() if status is None and name in shard_map.nodes]
    unreachable += [member.name for member in members if member.status is None]
    ages_ms = heartbeat_ages(known.values(), statuses.values())
    return ClusterState(
        shard_map,
        statuses,
        coordinators,
        sorted(unreachable),
        coordinator,
        ages_ms,
        members,
        clocks=readings_in(answers.values()),
    )


def with_gateways(state: ClusterState) -> Steps[ClusterState]:
    """Read the reports of the gateways, and return the state with them.

    The gateways stay unknown if their table cannot be read. They also stay unknown if it accepts no writes, because
    running gateways could not report then, and would seem to be down.
    """
    table = state.map.table(TABLE)
    if not state.serves:
        return state
    if table is None:
        return replace(state, gateways=[])
    if not all(map(state.live.takes_writes, state.map.shards_of(table.table))):
        return state
    try:
        return replace(state, gateways=(yield from read_gateways(state.map.cluster)))
    except ZkvError:
        return state


def heartbeat_ages(coordinators: Iterable[CoordinatorStatus], nodes: Iterable[NodeStatus] = ()) -> dict[str, int]:
    """Return the time since the last message of each node to any of the coordinators or other nodes."""
    rows = [row for status in coordinators for row in status.nodes]
    ages = [(str(row["node"]), age) for row in rows if isinstance(age := row.get("heard_ms_ago"), int)]
    ages += [
        (peer, trips.heard_ms_ago)
        for node in nodes
        for peer, trips in node.round_trips.items()
        if trips.heard_ms_ago is not None
    ]
    return dict(sorted(ages, reverse=True))  # the last entry of a node is its lowest


def range_text(partitioner: Partitioner, shard: ShardDescriptor) -> str:
    """Return the shard's range as text: `slots FIRST-LAST` for a hash table, or `START .. END` for a range table.

    The key END is not in the range. A side without a bound is empty.
    """
    if partitioner == Partitioner.HASH:
        slots = slots_of(shard)
        return f"slots {slots.start}-{slots.stop - 1}"
    return f"{_bound(shard.start)} .. {_bound(shard.end)}"


def short_range(text: str, characters: int) -> str:
    """Shorten a result of `range_text`: a bound longer than `characters` is cut there, and gets an ellipsis."""
    return " .. ".join(bound if len(bound) <= characters else f"{bound[:characters]}…" for bound in text.split(" .. "))


def ring_share(partitioner: Partitioner, shard: ShardDescriptor) -> float | None:
    """Return the fraction of its hash table's 65,536 slots that the shard owns, or None for a range table."""
    if partitioner != Partitioner.HASH:
        return None
    return len(slots_of(shard)) / HASH_SLOTS


def _speed(status: NodeStatus) -> NodeSpeed:
    """Return the delays of a node that show whether it is slow.

    Only the round trip to its nearest peer counts, so that a slow peer does not make this node look slow.
    """
    latest = {name: latencies.latest_p50_ms for name, latencies in status.latencies.items()}
    trips = [trips.latest_p50_ms for trips in status.round_trips.values() if trips.latest_p50_ms is not None]
    return NodeSpeed(latest.get("loop_delay"), latest.get("flush"), min(trips, default=None))


def _bound(key: bytes) -> str:
    return repr(key.decode(errors="backslashreplace")) if key else ""
