"""Decides whether a host's coordinator, nodes or gateway may stop without taking a majority away.

This is narrower than `zkv health`, because a restart is the remedy for some problems, such as an expired certificate.
"""

from collections.abc import Iterator
from typing import Final, NamedTuple

from zkv.core.multiraft.readiness import hung_disk
from zkv.core.raft.quorum import majority
from zkv.ids import machine_of
from zkv.monitoring.cluster_state import ClusterState
from zkv.monitoring.lagging_copies import lagging_coordinators, lagging_nodes
from zkv.monitoring.problem_kinds import listed
from zkv.monitoring.process_status import CoordinatorStatus, NodeStatus

_REDUNDANT: Final = 3  # with fewer replicas or machines, a majority needs a particular machine


class _Group(NamedTuple):
    """A Raft group. Its `sound` voters have answered, have caught up and can write."""

    voters: set[str]
    answering: set[str]
    sound: set[str]
    is_redundant: bool

    def needs(self, machine: str, *, is_ready: bool) -> bool:
        """Whether the machine's voters must keep running for now."""
        others = {voter for voter in self.voters if machine_of(voter) != machine}
        needed = majority(len(self.voters))
        if others == self.voters:
            return False
        if not is_ready and (len(self.answering) < needed or self.answering <= others):
            return False  # the group is down, or serves without this machine
        if not self.is_redundant:  # waiting cannot avoid the pause
            return not others <= self.sound
        return len(others & self.sound) < needed


def reason_to_wait(state: ClusterState, role: str, name: str, *, is_ready: bool) -> str:
    """Return why the processes of this role and `--id` must not stop now, or "".

    `is_ready` says that one of them passes its probe. Then silence of the others does not prove that they are down.
    """
    if is_ready and not state.has_coordinator:
        return "no leading coordinator answers"
    if role == "coordinator" and _coordinators(state).needs(name, is_ready=is_ready):
        return "the coordinators would lose their majority"
    if role == "node" and (shards := [one for one, group in _shards(state) if group.needs(name, is_ready=is_ready)]):
        return f"{listed('shard', shards)} would be left without a majority"
    return ""


def _coordinators(state: ClusterState) -> _Group:
    voters = [one for one in state.members if one.role != "learner" or one.state == "lost"]
    answering = {one.name for one in voters if one.status is not None}
    sound = {one.name for one in voters if one.state == "up" and one.status is not None and _can_write(one.status)}
    sound -= {name for name, _ in lagging_coordinators(state)}
    return _Group({one.name for one in voters}, answering, sound, len(state.members) >= _REDUNDANT)


def _shards(state: ClusterState) -> Iterator[tuple[int, _Group]]:
    machines = len(set(map(machine_of, state.map.nodes)))
    unsound = {(str(node), int(lag.shard)) for node, lags in lagging_nodes(state).items() for lag in lags}
    unsound |= {(node, shard) for node, status in state.statuses.items() for shard in status.damaged_shards}
    usable = {node for node, status in state.statuses.items() if _can_write(status) and not state.unreachable_by(node)}
    for number, shard in sorted(state.map.shards.items()):
        if replicas := state.live.wanted(shard):
            voters = shard.membership.voters
            answering = {str(one.node) for one in voters if one.node in state.statuses and state.live.is_up(one)}
            sound = {node for node in answering & usable if (node, number) not in unsound}
            yield number, _Group({one.node for one in voters}, answering, sound, min(replicas, machines) >= _REDUNDANT)


def _can_write(status: NodeStatus | CoordinatorStatus) -> bool:
    return not status.disk_full and not hung_disk("", status.flush_wait_ms)
