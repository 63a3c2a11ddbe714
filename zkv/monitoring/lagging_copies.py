"""Finds the voters that lag (rule 68).

A number of entries says nothing about time, and under load the replicas always differ. So the first reading of the
statuses sets a goal for each Raft group, and a voter lags if it has not reached that goal in a later reading.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import NamedTuple

from zkv import limits
from zkv.core.protocol.coordinator_group import GROUP
from zkv.ids import NodeId, ShardId
from zkv.monitoring.cluster_state import ClusterState

_PAUSE_S = 0.2
_READINGS_APART_S = 1.0  # so that RecentCommits keeps only a few


class Lag(NamedTuple):
    """What a voter lacks. `snapshot_bytes` is the estimated rest of its running snapshot, or None without one."""

    shard: ShardId
    entries: int
    snapshot_bytes: int | None


def read_until_caught_up(
    read: Callable[[], ClusterState], clock_s: Callable[[], float], pause: Callable[[float], None]
) -> ClusterState:
    """Read the state until all voters have what was committed at the first reading, or have had LAG_MS_MAX for it.

    A process that answers for the first time may know of later entries, so that reading sets all goals anew.
    """
    state = read()
    state = replace(state, goals=_committed(state))
    answered = {*state.statuses, *state.coordinators}
    read_s = first_s = clock_s()
    while (lagging_nodes(state) or list(lagging_coordinators(state))) and read_s - first_s < limits.LAG_MS_MAX / 1_000:
        pause(_PAUSE_S)
        read_s = clock_s()
        goals, state = state.goals, read()
        if new := {*state.statuses, *state.coordinators} - answered:
            goals, answered, first_s = {}, answered | new, clock_s()
        state = replace(state, goals={**_committed(state), **goals})
    return state


class RecentCommits:
    """Sets the goals for a reader that comes regularly and cannot wait, such as the metrics or the console.

    A goal is what was committed LAG_MS_MAX ago. It is interpolated between the two readings around that time.
    """

    def __init__(self) -> None:
        self._readings: list[tuple[float, dict[ShardId, int]]] = []

    def with_goals(self, state: ClusterState, now_s: float) -> ClusterState:
        """Record the state's commit indexes, and return it with goals. Without a reading of that age, it gets none."""
        committed, then_s = _committed(state), now_s - limits.LAG_MS_MAX / 1_000
        readings = self._readings
        if not readings or now_s - readings[-1][0] >= _READINGS_APART_S:
            readings.append((now_s, committed))
        while len(readings) > 1 and readings[1][0] <= then_s:
            del readings[0]
        if readings[0][0] > then_s:
            return state
        (before_s, before), (after_s, after) = readings[:2]
        share = (then_s - before_s) / (after_s - before_s)
        goals = {}
        for shard in before.keys() & after.keys() & committed.keys():
            goal = before[shard] + int(share * (after[shard] - before[shard]))
            goals[shard] = min(goal, committed[shard])  # a recovery can lower an index
        return replace(state, goals=goals)


def lagging_nodes(state: ClusterState) -> dict[NodeId, list[Lag]]:
    """Return the voters that get a snapshot or have not reached their goal, for each node that has answered."""
    committed = _committed(state)
    snapshots = {
        (stream.shard, stream.to): stream.of - stream.bytes
        for status in state.statuses.values()
        for stream in status.transfers
        if stream.sent
    }
    found: dict[NodeId, list[Lag]] = {}
    for shard, info in sorted(state.map.shards.items()):
        for node in sorted({voter.node for voter in info.membership.voters if voter.node in state.statuses}):
            replica, rest = state.statuses[node].shards.get(str(shard)), snapshots.get((shard, node))
            applied, goal = replica.applied if replica is not None else 0, state.goals.get(shard, 0)
            if state.live.wanted(info) and (applied < goal or rest is not None):
                found.setdefault(node, []).append(Lag(shard, max(committed.get(shard, 0), goal) - applied, rest))
    return found


def lagging_coordinators(state: ClusterState) -> Iterator[tuple[str, int]]:
    """Yield each coordinator that has not reached its goal, and how many versions of the shard map it lacks."""
    for member in state.members:
        if member.status is not None and (versions := state.goals.get(GROUP, 0) - member.status.map_version) > 0:
            yield member.name, versions


def _committed(state: ClusterState) -> dict[ShardId, int]:
    """Return the highest known commit index of each shard, and for GROUP the highest map version."""
    found = {GROUP: max((one.status.map_version for one in state.members if one.status is not None), default=0)}
    for status in state.statuses.values():
        for number, replica in status.shards.items():
            shard = ShardId(int(number))
            found[shard] = max(found.get(shard, 0), replica.committed, replica.applied)
    return found
