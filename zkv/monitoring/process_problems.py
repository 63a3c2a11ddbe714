"""Finds the problems of single nodes, coordinators and gateways."""

from collections.abc import Collection, Iterator
from typing import Final

from zkv.core.coordinator.nodes.reachability import describe_unreachable
from zkv.core.multiraft.readiness import hung_disk
from zkv.core.protocol.election_time import ELECTION_MS_MAX, election_ms_for
from zkv.core.slow_nodes import Slowness
from zkv.monitoring.clocks import wrong_clocks
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.durations import human_duration
from zkv.monitoring.gateways import Gateway
from zkv.monitoring.lagging_copies import lagging_coordinators, lagging_nodes
from zkv.monitoring.problem_kinds import Kind, Problem, listed
from zkv.monitoring.process_status import CoordinatorStatus, NodeStatus, SlowNode

_SCRUB_S: Final = 3_600  # a failed scrub is retried several times within this
# The rules in alerts.yml have the same thresholds.
_CERTIFICATE_S: Final = 14 * 86_400
_DAMAGE_S: Final = 86_400
_FREE_SHARE: Final = 0.15
_FLUSH_MS: Final = 200
_STARTED_S: Final = 600  # the last two count only for a process that has run this long
_SLOW: Final = {
    "cpu": "its process waits {0} for the CPU",
    "disk": "a log flush takes {0}",
    "network": "a round trip to the nearest node takes {0}",
}
_ROUND_TRIPS_MIN: Final = 5  # the first ones include the time to connect


def process_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield the problems of all processes."""
    yield from _missing_nodes(state)
    yield from _missing_coordinators(state)
    for name, status in state.answers.items():
        yield from _disk_space(name, status)
        yield from _disk_speed(name, status)
        yield from _limits(name, status.used_up_limits)
    for name, status in sorted(state.statuses.items()):
        yield from _damage(name, status)
    for gateway in state.gateways or ():
        yield from _gateway(gateway, state.wall_s)
    yield from _lags(state)
    for name, slow in sorted(state.slow_nodes.items()):
        avoided = avoided_nodes(state, [name])
        yield Problem(Kind.SLOW_NODE, avoided[0] if avoided else _slow_text(name, slow))
    yield from _short_election_timeout(state)
    for line in wrong_clocks(state.clocks, state.gateways or ()):
        yield Problem(Kind.WRONG_CLOCK, line)


def avoided_nodes(state: ClusterState, among: Collection[str]) -> list[str]:
    """Return a line for each of these nodes that is so slow that leaders avoid it."""
    return [
        f"{_slow_text(name, slow)}; leaders avoid it until it has been fast for "
        f"{human_duration(slow.recovery_ms / 1_000)}"
        for name, slow in sorted(state.coordinator.slow_nodes.items())
        if name in among
    ]


def _missing_nodes(state: ClusterState) -> Iterator[Problem]:
    """Name the nodes that are down or silent. One that has just stopped is still up in the map, but counts too."""
    shards = filter(state.live.wanted, state.map.shards.values())
    needed = {voter.node for shard in shards for voter in shard.membership.voters}
    for name, node in sorted(state.map.nodes.items()):
        is_down = state.live.state(name) == "down"
        if reporters := state.unreachable_by(name):
            yield Problem(Kind.UNREACHABLE, describe_unreachable(name, node.address, reporters))
        elif is_down or name not in state.statuses:
            what = f"{name} {'is down' if is_down else 'does not answer'}"
            if (age_ms := state.heartbeat_age_ms(name)) is not None:
                what += f"; its last message came {human_duration(age_ms / 1_000)} ago"
            yield Problem(Kind.PROCESS_DOWN if name in needed else Kind.EMPTY_NODE_DOWN, what)


def _missing_coordinators(state: ClusterState) -> Iterator[Problem]:
    if not state.has_coordinator:
        what = "no coordinator leads: tables and nodes cannot be changed, and failed replicas are not rebuilt"
        yield Problem(Kind.NO_COORDINATOR, what)
    for member in state.members:
        if member.state == "lost":
            what = f"coordinator {member.name} has a new data directory, and is not a voter again yet"
            yield Problem(Kind.LAG, what)
        elif member.state == "down" and state.has_coordinator:
            yield Problem(Kind.PROCESS_DOWN, f"coordinator {member.name} is down")
        elif member.status is None:
            yield Problem(Kind.PROCESS_DOWN, f"coordinator {member.name} does not answer")


def _disk_space(name: str, status: NodeStatus | CoordinatorStatus) -> Iterator[Problem]:
    free = status.disk_free_bytes or 0
    is_low = _has_started(status) and free < _FREE_SHARE * (status.disk_total_bytes or 0)
    low = f"the disk of {name} fills up: {free >> 20:,} MiB are free"
    if isinstance(status, CoordinatorStatus):
        advice = "free space on it, or enlarge it"
        if status.disk_full:
            yield Problem(Kind.DISK_FULL, f"{name} has a full disk", advice)
        elif is_low:
            yield Problem(Kind.DISK_LOW, low, advice)
    elif status.disk_full:
        yield Problem(Kind.DISK_FULL, f"{name} has a full disk and accepts no writes except deletes")
    elif is_low or status.disk_low:
        yield Problem(Kind.DISK_LOW, f"{low}, and writes end at {(status.disk_reserve_bytes or 0) >> 20:,} MiB")


def _disk_speed(name: str, status: NodeStatus | CoordinatorStatus) -> Iterator[Problem]:
    flushes = status.latencies.get("flush")
    if hung := hung_disk(name, status.flush_wait_ms):
        yield Problem(Kind.DISK_HUNG, hung)
    elif _has_started(status) and flushes is not None and (flushes.p99_ms or 0) > _FLUSH_MS:
        yield Problem(Kind.SLOW_DISK, f"over 1% of the log flushes of {name} take more than {_FLUSH_MS} ms")


def _has_started(status: NodeStatus | CoordinatorStatus) -> bool:
    return (status.uptime_s or 0) >= _STARTED_S


def _limits(name: str, used_up: dict[str, str]) -> Iterator[Problem]:
    for limit, advice in sorted(used_up.items()):
        yield Problem(Kind.LIMIT_USED_UP, f"{name} refuses requests at its limit of {limit}", advice)


def _damage(name: str, status: NodeStatus) -> Iterator[Problem]:
    if status.damaged_shards:
        yield Problem(Kind.DAMAGE, f"{name} has damaged rows in {listed('shard', sorted(status.damaged_shards))}")
    elif status.damage_age_s is not None and status.damage_age_s < _DAMAGE_S:
        yield Problem(Kind.DAMAGE_FOUND, f"{name} has found damage within the last day")
    if status.scrub_overdue_s > _SCRUB_S:
        what = f"the scrub of {name} is due, but has not advanced for {human_duration(status.scrub_overdue_s)}"
        yield Problem(Kind.SCRUB_OVERDUE, what)


def _gateway(gateway: Gateway, wall_s: float | None) -> Iterator[Problem]:
    report = gateway.report
    name = f"gateway {report.name}"
    if not gateway.is_up:
        what = f"{name} is down; its last report came {human_duration(gateway.silent_s)} ago"
        yield Problem(Kind.PROCESS_DOWN, what, f"start it, or `zkv gateways forget {report.name}`")
        return
    yield from _limits(name, report.used_up_limits)
    if report.refused_certificate:
        yield Problem(Kind.CERTIFICATE_REFUSED, f"{name} has refused its new certificate: {report.refused_certificate}")
    if report.certificate_expiry_s is not None and wall_s is not None:
        left_s = report.certificate_expiry_s - wall_s
        if left_s < 0:
            yield Problem(Kind.CERTIFICATE_EXPIRED, f"the certificate of {name} expired {human_duration(-left_s)} ago")
        elif left_s < _CERTIFICATE_S:
            yield Problem(Kind.CERTIFICATE_EXPIRES, f"the certificate of {name} expires in {human_duration(left_s)}")


def _lags(state: ClusterState) -> Iterator[Problem]:
    for node, lags in sorted(lagging_nodes(state).items()):
        shards, entries = listed("shard", [lag.shard for lag in lags]), sum(lag.entries for lag in lags)
        snapshots = [lag.snapshot_bytes for lag in lags if lag.snapshot_bytes is not None]
        rest = f"; left of running snapshots: {sum(snapshots) / 2**20:,.1f} MiB" if snapshots else ""
        yield Problem(Kind.LAG, f"{node} has not caught up in {shards}; log entries left: {entries:,}{rest}")
    for name, versions in lagging_coordinators(state):
        yield Problem(Kind.LAG, f"coordinator {name} has not caught up; versions of the shard map left: {versions:,}")


def _short_election_timeout(state: ClusterState) -> Iterator[Problem]:
    """Name the longest round trip that takes over half of its node's election timeout, if a higher setting helps."""
    slow = [
        (trips.p50_ms, name, peer)
        for name, status in state.statuses.items()
        for peer, trips in status.round_trips.items()
        if trips.count >= _ROUND_TRIPS_MIN
        if trips.p50_ms and status.election_ms and status.election_ms < min(2 * trips.p50_ms, ELECTION_MS_MAX)
    ]
    if slow:
        trip_ms, name, peer = max(slow)
        what = f"a round trip from {name} to {peer} takes {trip_ms:.0f} ms, too long for the election timeout"
        yield Problem(Kind.SHORT_ELECTION, what, f"run `zkv tune --election {election_ms_for(trip_ms) / 1_000:g}`")


def _slow_text(name: str, slow: Slowness | SlowNode) -> str:
    delay = _SLOW[slow.reason].format(f"{slow.node_ms:g} ms")
    return f"{name} is slow: {delay}, on the other nodes {slow.others_ms:.3g} ms"
