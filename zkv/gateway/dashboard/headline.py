"""The first line of each page of the console, which says whether the cluster serves. Each user may read it."""

from typing import Literal, NamedTuple

from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.live_nodes import LiveNodes
from zkv.monitoring.standby import role_problems, role_text


class Headline(NamedTuple):
    """The `text` names no table and no process. Only a cluster that takes all reads and writes is "good"."""

    text: str
    level: Literal["good", "notable", "bad"]


def headline_of(state: ClusterState) -> Headline:
    """Describe the role of the cluster and what it cannot do.

    Only the nodes that have answered count as up, because the shard map learns of a failure some seconds later.
    """
    live = LiveNodes(state.map, state.statuses, is_map_current=False)
    shards = [shard for shard in state.map.shards.values() if live.wanted(shard)]
    leaderless = sum(live.leader(shard) is None for shard in shards)
    if not state.statuses:
        fault = "does not serve: no node answers"
    elif shards and leaderless == len(shards):
        fault = "does not serve: no shard has a leader"
    elif leaderless:
        fault = f"serves in part: no leader in {leaderless} of {len(shards)} shards"
    elif full := sum(not live.takes_writes(shard) for shard in shards):
        fault = f"serves in part: full disks stop writes to {full} of {len(shards)} shards"
    else:
        fault = ""
    role = role_text(state).capitalize()
    if fault:
        return Headline(". ".join(filter(None, [f"The cluster {fault}", role])), "bad")
    if role:
        return Headline(role, "bad" if any(role_problems(state)) else "notable")
    return Headline("The cluster serves", "good")
