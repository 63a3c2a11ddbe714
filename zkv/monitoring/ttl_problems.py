"""Reports TTL indexes that no process serves. A MongoDB gateway or a worker of their app would."""

from collections.abc import Iterator

from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.problem_kinds import Kind, Problem, listed


def lacks_mongo_gateway(state: ClusterState) -> bool:
    """Whether the gateways are known, and none that is up serves the MongoDB protocol."""
    if state.gateways is None:
        return False
    return not any(one.is_up and "mongo" in one.report.addresses for one in state.gateways)


def ttl_problems(state: ClusterState) -> Iterator[Problem]:
    """Name the collections whose expired documents stay."""
    if state.unserved_ttl:
        yield Problem(
            Kind.TTL_UNSERVED, f"no process serves the TTL indexes of {listed('collection', state.unserved_ttl)}"
        )
