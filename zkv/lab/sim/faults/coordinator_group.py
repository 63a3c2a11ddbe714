"""Faults of a coordinator group, in addition to those of single coordinators.

A run uses them only if its plan has several coordinators. They have their own random generators, so a seed keeps the
same other faults with and without them.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace
from random import Random

from zkv.core.client.admin import add_coordinator, remove_coordinator
from zkv.core.client.request import AdminRequest
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.lab.sim.faults.swarm import Swarm
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.processes.coordinator import SimCoordinator

COORDINATOR_GROUP_FAULTS = ("lost coordinator", "swap coordinator")
_COORDINATORS_MAX = 6  # maximum number of coordinators, including removed ones
_EVERY_US = 3 * SECOND  # mean time between faults of each kind
_SHARE = 0.5  # the share of the seeds that use each kind


def coordinator_group_errors(cluster: Cluster) -> list[str]:
    """Describe what is wrong with the coordinator group after the recovery.

    Each configured coordinator must be a voter exactly once, and have the latest map. A removed one must have no
    replica.
    """
    return [error for coordinator in cluster.coordinators for error in _member_errors(coordinator, cluster)]


def _member_errors(coordinator: SimCoordinator, cluster: Cluster) -> Iterator[str]:
    hosted = coordinator.core.hosted
    if coordinator not in cluster.members():
        if hosted is not None:
            yield f"{coordinator.name} was removed from the coordinator group, but still has a replica of it"
        return
    if hosted is None or hosted.machine is None:
        yield f"{coordinator.name} is not a member of the coordinator group"
        return
    group = hosted.replica.membership
    wanted = sorted((other.name, other.machine.data_dir.incarnation) for other in cluster.members())
    if group.learners or sorted((voter.node, voter.incarnation) for voter in group.voters) != wanted:
        yield f"{coordinator.name} has the wrong coordinator group: {group}"
    leader = cluster.coordinator
    if coordinator.map_version != leader.map_version:
        versions = f"{coordinator.map_version}, but {leader.name} has {leader.map_version}"
        yield f"{coordinator.name} has map version {versions}"


class CoordinatorReplacement:
    """Adds and removes coordinators. `order` sends an admin request through a client."""

    def __init__(
        self,
        cluster: Cluster,
        order: Callable[[AdminRequest[None]], None],
        later: Callable[[int, Callable[[], object]], None],
    ) -> None:
        self._cluster = cluster
        self._order = order
        self._later = later

    def replace(self, rng: Random) -> str:
        """Add a coordinator, and later remove another if the new one has become a member. Return a description.

        It does nothing and returns "" if there are already six coordinators, or while the shard map is lost, because
        all coordinators must then start with the same members.
        """
        members = self._cluster.members()
        if len(self._cluster.coordinators) >= _COORDINATORS_MAX or not members or not self._cluster.has_map:
            return ""
        added, removed = self._cluster.add_coordinator(), rng.choice(members).name
        added.start()
        self._order(add_coordinator(added.name, added.address, added.address))

        def remove() -> None:
            if added in self._cluster.members():
                self._order(remove_coordinator(removed))

        delay_ms = rng.choice([300, 1_500, 3_000])
        self._later(delay_ms * MS, remove)
        return f"{added.name} is added, and {removed} is removed {delay_ms} ms later"


def with_coordinator_group(rng: Callable[[str], Random], swarm: Swarm, without: tuple[str, ...]) -> Swarm:
    """Add the coordinator group faults that the seed draws."""
    kinds = tuple(
        kind for kind in COORDINATOR_GROUP_FAULTS if rng(f"swarm {kind}").random() < _SHARE and kind not in without
    )
    return replace(
        swarm,
        kinds=(*swarm.kinds, *kinds),
        every_us=swarm.every_us | dict.fromkeys(COORDINATOR_GROUP_FAULTS, _EVERY_US),
    )
