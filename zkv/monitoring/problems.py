"""What is wrong with a cluster, in one line for each problem."""

from collections.abc import Iterator
from typing import Final

from zkv.core.coordinator.nodes.reachability import describe_unreachable
from zkv.core.coordinator.operators.recovery import needs_recovery, recovery_advice
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.core.slow_nodes import Slowness
from zkv.errors import DISK_FULL_ADVICE
from zkv.ids import NodeId, ShardId
from zkv.monitoring.cluster_view import ClusterView
from zkv.monitoring.durations import human_duration
from zkv.monitoring.process_status import NodeStatus

_LISTED_MAX: Final = 10  # shards in one line of `problems`
_SLOW: Final = {
    "cpu": "its process waits {0} for the CPU",
    "disk": "a log flush takes {0}",
    "network": "a round trip to the nearest node takes {0}",
}


def all_missing(view: ClusterView) -> list[str]:
    """Return why the cluster is not healthy: full disks, and missing leaders, copies, coordinators and gateways."""
    parts = [*missing_parts(view), *_silent_nodes(view), *_missing_coordinators(view), *_missing_gateways(view)]
    return [_full_disk(name) for name, status in sorted(view.statuses.items()) if status.disk_full] + parts


def warnings(view: ClusterView) -> list[str]:
    """Return a line for each disk that will soon be full."""
    statuses = sorted(view.statuses.items())
    return [_low_disk(name, status) for name, status in statuses if status.disk_low and not status.disk_full]


def missing_parts(view: ClusterView) -> Iterator[str]:
    """Yield a line for each shard without a leader, and for each with too few or lagging copies."""
    if not view.map.shards and all(view.live.state(node) != "up" for node in view.map.nodes):
        yield "no node is up"
    for _, shard in sorted(view.map.shards.items()):
        wanted = view.live.wanted(shard)
        if not wanted:
            continue
        name = f"shard {shard.shard} of table {view.map.tables[shard.table].name}"
        if view.live.leader(shard) is None:
            yield f"{name} has no leader"
        if (copies := view.live.copies(shard)) < wanted:
            yield f"{name} has {copies} of {wanted} copies{_absent(view, shard)}"
        for node, entries in view.live.lagging(shard):
            yield f"{name}: the copy on {node} is {entries:,} log entries behind"


def problems(view: ClusterView) -> Iterator[str]:
    """Yield a line for each fault in the cluster, the most severe first."""
    leaderless = [id for id, shard in sorted(view.map.shards.items()) if view.live.leader(shard) is None]
    if leaderless:
        yield f"no leader: {_shards(leaderless)}"
    if view.under_replicated:
        yield f"too few copies: {_shards(view.under_replicated)}"
    yield from (
        recovery_advice(view.map, shard)
        for _, shard in sorted(view.map.shards.items())
        if needs_recovery(view.map, shard)
    )
    for table, reason in sorted(view.coordinator.waiting_drops.items()):
        yield f"the drop of table {table} waits: {reason}; after a loss for good, see `zkv recover drop {table}`"
    yield from _missing_coordinators(view)
    for name in sorted(view.map.nodes):
        yield from _node_problems(view, name)
    yield from _missing_gateways(view)


def _missing_coordinators(view: ClusterView) -> Iterator[str]:
    if not view.has_coordinator:
        yield "no coordinator leads: tables and nodes cannot be changed, and failed replicas are not rebuilt"
    for member in view.members:
        if member.state == "lost":
            yield f"coordinator {member.name} has a new data directory, and is not a voter again yet"
        elif member.state == "down":
            yield f"coordinator {member.name} {'is down' if view.has_coordinator else 'does not answer'}"
        elif member.status is None:
            yield f"coordinator {member.name} does not answer"


def _silent_nodes(view: ClusterView) -> Iterator[str]:
    """A node that has just stopped is still up in the map. The next one must not be restarted yet."""
    voters = {voter.node for shard in view.map.shards.values() for voter in shard.membership.voters}
    for name in sorted(voters):
        if view.live.state(name) == "up" and name not in view.statuses:
            yield f"{name} does not answer"


def _missing_gateways(view: ClusterView) -> Iterator[str]:
    for gateway in view.gateways or ():
        if not gateway.is_up:
            name, age = gateway.report.name, human_duration(gateway.silent_s)
            yield f"gateway {name} is down; its last report came {age} ago; start it, or `zkv gateways forget {name}`"


def _node_problems(view: ClusterView, name: NodeId) -> Iterator[str]:
    status, state = view.statuses.get(name), view.live.state(name)
    if reporters := view.unreachable_by(name):
        yield describe_unreachable(name, view.map.nodes[name].address, reporters)
    elif state == "down":
        yield f"{name} is down{_last_heartbeat(view, name)}"
    elif status is None:
        yield f"{name} does not answer{_last_heartbeat(view, name)}"
    if status is not None and status.disk_full:
        yield _full_disk(name)
    elif status is not None and status.disk_low:
        yield _low_disk(name, status)
    if name in view.slow_nodes:
        yield f"{name} is slow: {_slowness_text(view.slow_nodes[name])}"


def _full_disk(name: str) -> str:
    return f"{name} has a full disk and accepts no writes except deletes; {DISK_FULL_ADVICE}"


def _low_disk(name: str, status: NodeStatus) -> str:
    free_mib, reserve_mib = (status.disk_free_bytes or 0) >> 20, (status.disk_reserve_bytes or 0) >> 20
    return (
        f"the disk of {name} fills up: {free_mib:,} MiB are free, and writes end at {reserve_mib:,} MiB; "
        "delete rows, enlarge the disk or add a node"
    )


def _last_heartbeat(view: ClusterView, name: str) -> str:
    age_ms = view.heartbeat_age_ms(name)
    return "" if age_ms is None else f"; its last message came {human_duration(age_ms / 1_000)} ago"


def _slowness_text(slow: Slowness) -> str:
    return f"{_SLOW[slow.reason].format(f'{slow.node_ms:.3g} ms')}, on the other nodes {slow.others_ms:.3g} ms"


def _absent(view: ClusterView, shard: ShardDescriptor) -> str:
    nodes = [voter.node for voter in shard.membership.voters if view.live.state(voter.node) != "up"]
    return f"; not up: {', '.join(nodes)}" if nodes else ""


def _shards(ids: list[ShardId]) -> str:
    listed = " ".join(map(str, ids[:_LISTED_MAX]))
    more = f" and {len(ids) - _LISTED_MAX} more" if len(ids) > _LISTED_MAX else ""
    return f"shard{'s' if len(ids) > 1 else ''} {listed}{more}"
