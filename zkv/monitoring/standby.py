"""The role of a cluster, and how far a standby is behind its source."""

from collections.abc import Iterator
from typing import Final

from zkv.core.shard.roles import RoleKind
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.durations import human_duration
from zkv.monitoring.problem_kinds import Kind, Problem

_SILENT_S: Final = 60
_LAG_S: Final = 60  # beside three intervals of the source


def lag_s(state: ClusterState) -> float | None:
    """Return the age of a standby's last whole point. None: it has none, it is unknown, or this is no standby."""
    point_ms = state.coordinator.progress.point_ms
    if not (state.map.role.is_standby and point_ms) or state.wall_s is None:
        return None
    return max(state.wall_s - point_ms / 1_000, 0)


def role_text(state: ClusterState) -> str:
    """Describe the role, with the lag of a standby. It is "" for a cluster that serves."""
    role, lag = state.map.role, lag_s(state)
    if not role.is_standby:
        return "switched, so it refuses all writes" if role.kind is RoleKind.SWITCHED else ""
    behind = "no point is known" if lag is None else f"{human_duration(lag)} behind"
    return f"standby of cluster {role.source:x}, {behind}"


def role_problems(state: ClusterState) -> Iterator[Problem]:
    """Yield why a standby does not follow, or that the cluster is switched."""
    if state.map.role.kind is RoleKind.SWITCHED:
        yield Problem(Kind.SWITCHED, "the cluster refuses all writes, because it is being switched to its standby")
    elif state.map.role.is_standby and state.has_coordinator and (why := _why_stalled(state)):
        yield Problem(Kind.STANDBY_STALLS, f"{role_text(state)}: {why}")


def _why_stalled(state: ClusterState) -> str:
    progress, lag = state.coordinator.progress, lag_s(state)
    silent_s = (state.wall_s or 0) - state.coordinator.follower_contact_ms / 1_000
    if silent_s > _SILENT_S:
        return f"its follower has been silent for {human_duration(silent_s)}"
    if progress.problem:
        return progress.problem
    if lag is None:
        return "its follower is still loading"
    return "the source saves no points, or the follower is too slow" if lag > _LAG_S + 3e-3 * progress.every_ms else ""
