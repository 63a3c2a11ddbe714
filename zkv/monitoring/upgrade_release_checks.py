"""How far the upgrade of a cluster has come: the reminder of `zkv status`, and the checks of `zkv upgrade finish`."""

import re

from zkv.core.protocol import versions
from zkv.errors import NotPossible, Unavailable
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.gateways import TABLE

_WAY_BACK = "each process can return to the last release until `zkv upgrade finish`"


def reminder(state: ClusterState) -> str | None:
    """Return a line of advice during an upgrade, and otherwise None. The cluster is healthy even so."""
    releases = _releases(state)
    newest = max(releases.values(), key=_number, default="")
    is_open = state.map.finished < versions.PROTOCOL_VERSION
    if older := _older(releases, newest):
        return f"the releases are mixed: upgrade {older} to {newest}" + (f"; {_WAY_BACK}" if is_open else "")
    if is_open and state.coordinator.cluster_protocol >= versions.PROTOCOL_VERSION:
        return f"it is not finished: {_WAY_BACK}"
    return None


def mixed_for_s(state: ClusterState) -> int:
    """Return for how long processes of two releases have run side by side at least, or 0 if there is one release."""
    running = [(status.version, status.uptime_s) for status in state.answers.values()]
    running += [(gateway.report.version, gateway.report.uptime_s) for gateway in state.gateways or () if gateway.is_up]
    longest_s: dict[str, int] = {}
    for release, uptime_s in running:
        if release is not None:
            longest_s[release] = max(longest_s.get(release, 0), uptime_s or 0)
    return sorted(longest_s.values())[-2] if len(longest_s) > 1 else 0


def require_release(state: ClusterState, release: str) -> None:
    """Raise NotPossible if a known process is older than `release` or than another process.

    Only the major and minor numbers count. Raises Unavailable if no coordinator leads, or if the release of a process
    cannot be found out.
    """
    if not state.has_coordinator:
        raise Unavailable("no leading coordinator has answered", advice="see `zkv coordinators`")
    releases = _releases(state)
    newest = max([release, *releases.values()], key=_number)
    if older := _older(releases, newest):
        has_failed_gateway = any(not gateway.is_up for gateway in state.gateways or ())
        forget = "; `zkv gateways forget NAME` removes a gateway that is gone" if has_failed_gateway else ""
        raise NotPossible(f"not all processes run {newest}", advice=f"upgrade {older} first{forget}")
    if state.unreachable and state.coordinator.cluster_protocol < versions.PROTOCOL_VERSION:
        silent = ", ".join(state.unreachable)
        raise Unavailable(f"the release of {silent} is unknown", advice="start or remove it first")
    if state.gateways is None:
        advice = "use a login with the right `read` on that table, or see `zkv status` for its shards"
        raise Unavailable(f"the gateways are unknown: the table {TABLE} cannot be read", advice=advice)


def _releases(state: ClusterState) -> dict[str, str]:
    """Return the release of each node and coordinator that has answered, and of each listed gateway."""
    found = {f"node {name}": status.version for name, status in sorted(state.statuses.items())}
    found |= {f"coordinator {member.name}": member.status.version for member in state.members if member.status}
    found |= {f"gateway {gateway.report.name}": gateway.report.version for gateway in state.gateways or ()}
    return {name: release for name, release in found.items() if release is not None}


def _older(releases: dict[str, str], newest: str) -> str:
    """Return a text that lists the processes older than `newest`, each with its release, or "" if there are none."""
    return ", ".join(f"{name} ({release})" for name, release in releases.items() if _number(release) < _number(newest))


def _number(release: str) -> tuple[int, ...]:
    """Return the major and minor number. Releases that differ only in the third number speak the same protocol."""
    match = re.match(r"([0-9]{1,9})\.([0-9]{1,9})", release)
    return tuple(map(int, match.groups())) if match else ()
