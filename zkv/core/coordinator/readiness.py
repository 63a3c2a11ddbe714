"""Finds the reasons why a coordinator does not report itself as ready to its supervisor (rule 68)."""

from zkv.core.coordinator.coordinator import GROUP, Coordinator
from zkv.core.multiraft.readiness import Problems, is_caught_up, is_sole_voter


def coordinator_problems(coordinator: Coordinator, since_ms: int | None) -> Problems:
    """Return why the coordinator group cannot count on this coordinator. Empty: it is ready. See `Readiness`."""
    hosted, me = coordinator.hosted, coordinator.peers.info.name
    if hosted is None or not is_sole_voter(hosted, me):
        return {GROUP: "this coordinator is not a voter of its group, or replaces one with a lost data directory"}
    if not is_caught_up(hosted, since_ms):
        return {GROUP: "no coordinator leads, or this one has not caught up"}
    if not coordinator.state.map.cluster:
        return {GROUP: "the coordinators have no shard map and wait for nodes"}
    return {}
