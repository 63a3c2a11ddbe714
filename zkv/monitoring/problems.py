"""What is wrong with a cluster, in one line for each problem."""

from collections.abc import Collection, Iterator
from typing import Final

from zkv.core.coordinator.nodes.reachability import describe_unreachable
from zkv.core.coordinator.operators.recovery import recovery_advice
from zkv.core.multiraft.readiness import hung_disk
from zkv.core.protocol.cluster_recovery import RECOVERY_ADVICE
from zkv.core.protocol.election_time import ELECTION_MS_MAX, election_ms_for
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.shardmap.lost_disks import needs_recovery
from zkv.core.slow_nodes import Slowness
from zkv.errors import DISK_FULL_ADVICE
from zkv.ids import NodeId, ShardId
from zkv.monitoring.clocks import wrong_clocks
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.durations import human_duration
from zkv.monitoring.lagging_copies import Lag, lagging_coordinators, lagging_nodes
from zkv.monitoring.process_status import NodeStatus, SlowNode

_LISTED_MAX: Final = 10  # shards in one line of `problems`
_SLOW: Final = {
    "cpu": "its process waits {0} for the CPU",
    "disk": "a log flush takes {0}",
    "network": "a round trip to the nearest node takes {0}",
}


def all_missing(state: ClusterState) -> list[str]:
    """Return a line for each reason why the cluster is not healthy, or an empty list if it is healthy.

    The reasons are faults of running processes, missing leaders and copies, silent nodes, and missing coordinators and
    gateways.
    """
    parts = [*missing_parts(state), *_silent_nodes(state), *_missing_coordinators(state), *_missing_gateways(state)]
    return [*_process_faults(state), *parts]


def warnings(state: ClusterState) -> list[str]:
    """Return a line for each filling disk, wrong clock, node that leaders avoid, and for few replicas."""
    statuses = sorted(state.statuses.items())
    disks = [_low_disk(name, status) for name, status in statuses if status.disk_low and not status.disk_full]
    return [
        *disks,
        *avoided_nodes(state, state.statuses),
        *wrong_clocks(state.clocks, state.gateways or ()),
        *_few_replicas(state),
    ]


def avoided_nodes(state: ClusterState, among: Collection[str]) -> list[str]:
    """Return a line for each of these nodes that is so slow that leaders avoid it."""
    return [
        f"{name} is slow: {_slowness_text(slow)}; leaders avoid it until it has been fast for "
        f"{human_duration(slow.recovery_ms / 1_000)}"
        for name, slow in sorted(state.coordinator.slow_nodes.items())
        if name in among
    ]


def _few_replicas(state: ClusterState) -> Iterator[str]:
    names = sorted(table.name for table in state.map.tables.values() if table.replicas < 3)
    if names and len(state.map.nodes) > 1:
        yield f"these tables have fewer than three replicas, so they need each of their nodes: {', '.join(names)}"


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
        yield f"too few copies: {_shards(shards)}; not up: {node}"


def missing_parts(state: ClusterState) -> Iterator[str]:
    """Yield a line for each shard without a leader, and for each with too few copies.

    Shards that only lack the copy on a node that is not up share one line for that node. Shards that are being dropped
    give no line. A cluster without shards gives one line if no node is up.
    """
    if not state.map.shards and all(state.live.state(node) != "up" for node in state.map.nodes):
        yield "no node is up"
    yield from absent_node_lines(state)
    for _, shard in sorted(state.map.shards.items()):
        wanted = state.live.wanted(shard)
        if not wanted:
            continue
        name = f"shard {shard.shard} of table {state.map.tables[shard.table].name}"
        copies, absent = state.live.copies(shard), _absent_nodes(state, shard)
        if state.live.leader(shard) is None:
            not_up = f"; not up: {', '.join(absent)}" if absent else ""
            yield f"{name} has no leader" + (f", and {copies} of {wanted} copies{not_up}" if copies < wanted else "")
        elif copies < wanted and not absent:
            yield f"{name} has {copies} of {wanted} copies"


def problems(state: ClusterState) -> Iterator[str]:
    """Yield lines that name the cluster's faults: first of shards, then of coordinators, nodes and gateways.

    Shards with the same fault share a line. Unlike `all_missing`, this names slow nodes and disks that fill up.
    """
    leaderless = [id for id, shard in sorted(state.map.shards.items()) if state.live.leader(shard) is None]
    if leaderless:
        yield f"no leader: {_shards(leaderless)}"
    yield from absent_node_lines(state)
    if others := set(state.under_replicated).difference(*shards_of_absent_nodes(state).values()):
        yield f"too few copies: {_shards(sorted(others))}"
    yield from (
        recovery_advice(state.map, shard)
        for _, shard in sorted(state.map.shards.items())
        if needs_recovery(state.map, shard)
    )
    if not state.has_coordinator or any(_absent_nodes(state, state.map.shards[shard]) for shard in leaderless):
        yield f"start the processes that are down; {RECOVERY_ADVICE}"
    if stopped := {shard for status in state.statuses.values() for shard in status.damaged_shards} & {*leaderless}:
        yield f"if no sound copy of {_shards(sorted(map(ShardId, stopped)))} is left, run `zkv recover cluster`"
    for table, reason in sorted(state.coordinator.waiting_drops.items()):
        yield f"the drop of table {table} waits: {reason}; after a loss for good, see `zkv recover drop {table}`"
    yield from _missing_coordinators(state)
    yield from _process_faults(state)
    for name in sorted(state.map.nodes):
        yield from _node_problems(state, name)
    yield from _short_election_timeout(state)
    yield from _missing_gateways(state)
    yield from wrong_clocks(state.clocks, state.gateways or ())


def _process_faults(state: ClusterState) -> Iterator[str]:
    """Yield the reasons why a majority cannot count on a coordinator or node, although it runs."""
    lags = lagging_nodes(state)
    for name, node in sorted(state.map.nodes.items()):
        status = state.statuses.get(name, NodeStatus())
        if reporters := state.unreachable_by(name):
            yield describe_unreachable(name, node.address, reporters)
        if status.disk_full:
            yield _full_disk(name)
        if hung := hung_disk(name, status.flush_wait_ms):
            yield hung
        if status.damaged_shards:
            yield f"{name} has damaged rows in {_shards(sorted(status.damaged_shards))}; its log shows the repair"
        if name in lags:
            yield _lag_text(name, lags[name])
    for member in state.members:
        if member.status is not None and member.status.disk_full:
            yield f"coordinator {member.name} has a full disk; free space on it, or enlarge it"
        if member.status is not None and (hung := hung_disk(f"coordinator {member.name}", member.status.flush_wait_ms)):
            yield hung
    for coordinator, versions in lagging_coordinators(state):
        yield f"coordinator {coordinator} has not caught up; versions of the shard map left: {versions:,}"


def _lag_text(node: str, lags: list[Lag]) -> str:
    shards, entries = _shards([lag.shard for lag in lags]), sum(lag.entries for lag in lags)
    snapshots = [lag.snapshot_bytes for lag in lags if lag.snapshot_bytes is not None]
    rest = f"; left of running snapshots: {sum(snapshots) / 2**20:,.1f} MiB" if snapshots else ""
    return f"{node} has not caught up in {shards}; log entries left: {entries:,}{rest}"


def _missing_coordinators(state: ClusterState) -> Iterator[str]:
    if not state.has_coordinator:
        yield "no coordinator leads: tables and nodes cannot be changed, and failed replicas are not rebuilt"
    for member in state.members:
        if member.state == "lost":
            yield f"coordinator {member.name} has a new data directory, and is not a voter again yet"
        elif member.state == "down":
            yield f"coordinator {member.name} {'is down' if state.has_coordinator else 'does not answer'}"
        elif member.status is None:
            yield f"coordinator {member.name} does not answer"


def _silent_nodes(state: ClusterState) -> Iterator[str]:
    """Yield a line for each node with a voter that is up in the map but has not answered.

    A node that has just stopped is still up in the map, and the next one must not be restarted yet.
    """
    voters = {voter.node for shard in state.map.shards.values() for voter in shard.membership.voters}
    for name in sorted(voters):
        if state.live.state(name) == "up" and name not in state.statuses:
            yield f"{name} does not answer"


def _missing_gateways(state: ClusterState) -> Iterator[str]:
    for gateway in state.gateways or ():
        if not gateway.is_up:
            name, age = gateway.report.name, human_duration(gateway.silent_s)
            yield f"gateway {name} is down; its last report came {age} ago; start it, or `zkv gateways forget {name}`"


def _short_election_timeout(state: ClusterState) -> Iterator[str]:
    """Name the longest round trip that takes over half of its node's election timeout, if a higher setting helps."""
    slow = [
        (trips.p50_ms, name, peer)
        for name, status in state.statuses.items()
        for peer, trips in status.round_trips.items()
        if trips.p50_ms and status.election_ms and status.election_ms < min(2 * trips.p50_ms, ELECTION_MS_MAX)
    ]
    if slow:
        trip_ms, name, peer = max(slow)
        advice = f"run `zkv tune --election {election_ms_for(trip_ms) / 1_000:g}`"
        yield f"a round trip from {name} to {peer} takes {trip_ms:.0f} ms, too long for the election timeout; {advice}"


def _node_problems(state: ClusterState, name: NodeId) -> Iterator[str]:
    status, liveness = state.statuses.get(name), state.live.state(name)
    if (liveness == "down" or status is None) and not state.unreachable_by(name):
        yield f"{name} {'is down' if liveness == 'down' else 'does not answer'}{_last_heartbeat(state, name)}"
    if status is not None and status.disk_low and not status.disk_full:
        yield _low_disk(name, status)
    if name in state.slow_nodes:
        yield f"{name} is slow: {_slowness_text(state.slow_nodes[name])}"


def _full_disk(name: str) -> str:
    return f"{name} has a full disk and accepts no writes except deletes; {DISK_FULL_ADVICE}"


def _low_disk(name: str, status: NodeStatus) -> str:
    free_mib, reserve_mib = (status.disk_free_bytes or 0) >> 20, (status.disk_reserve_bytes or 0) >> 20
    return (
        f"the disk of {name} fills up: {free_mib:,} MiB are free, and writes end at {reserve_mib:,} MiB; "
        "delete rows, enlarge the disk or add a node"
    )


def _last_heartbeat(state: ClusterState, name: str) -> str:
    age_ms = state.heartbeat_age_ms(name)
    return "" if age_ms is None else f"; its last message came {human_duration(age_ms / 1_000)} ago"


def _slowness_text(slow: Slowness | SlowNode) -> str:
    return f"{_SLOW[slow.reason].format(f'{slow.node_ms:g} ms')}, on the other nodes {slow.others_ms:.3g} ms"


def _absent_nodes(state: ClusterState, shard: ShardDescriptor) -> list[NodeId]:
    return [voter.node for voter in shard.membership.voters if state.live.state(voter.node) != "up"]


def _shards(ids: list[ShardId]) -> str:
    listed = " ".join(map(str, ids[:_LISTED_MAX]))
    more = f" and {len(ids) - _LISTED_MAX} more" if len(ids) > _LISTED_MAX else ""
    return f"shard{'s' if len(ids) > 1 else ''} {listed}{more}"
