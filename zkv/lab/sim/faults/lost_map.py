"""The loss of the shard map: all coordinators lose their disks at once, and restart with empty data directories.

A single coordinator recovers the map from the nodes by itself. A coordinator group waits for an administrator, because
a coordinator that is missing could still have the map. The administrator runs `zkv recover map` when all nodes have
registered.
"""

from collections.abc import Callable
from random import Random
from typing import Final

from zkv.core.protocol.messages import RecoverMap
from zkv.lab.sim.environment.network import ReceivedFrame
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.processes.coordinator import SimCoordinator
from zkv.lab.sim.processes.process import ROUTER
from zkv.wire import codec

_OPERATOR: Final = "operator"
_CHECK_US: Final = SECOND
_CHECKS_MAX: Final = 12  # checks with all nodes up, before the operator accepts that something is missing


class MapLoss:
    """Makes all coordinators lose their disks. `start` restarts a coordinator, `later` schedules it."""

    def __init__(
        self,
        cluster: Cluster,
        start: Callable[[SimCoordinator], None],
        later: Callable[[int, Callable[[], object]], None],
    ) -> None:
        self._cluster = cluster
        self._start = start
        self._later = later
        self._checks = 0
        cluster.network.connect(_OPERATOR, lambda frame: None)

    def inject(self, rng: Random) -> str:
        """Kill all coordinators, empty their disks, and schedule their restarts. Return a description.

        If the map is lost already or a node has not stored the cluster's id, nothing happens and the result is "".
        While the map is lost, no node is added.
        """
        cluster = self._cluster
        if not cluster.can_lose_map:
            return ""
        cluster.lose_map()
        for coordinator in cluster.coordinators:
            delay_us = rng.choice([10, 300, 2_000]) * MS
            self._later(delay_us, lambda coordinator=coordinator: self._start(coordinator))  # type: ignore[misc]  # binds the variable
        self._checks = 0
        cluster.world.after(_CHECK_US, self._check)
        return "all coordinators lose their disks"

    def _check(self) -> None:
        """Act as the administrator: check once a second while the map is lost, and order its recovery when it can.

        A coordinator must lead and all nodes must run. After twelve such checks, it gives the order even if the
        coordinator reports that something is missing.
        """
        cluster = self._cluster
        if cluster.has_map:
            return
        cluster.world.after(_CHECK_US, self._check)
        leader = cluster.coordinator
        if not leader.leads[0] or not all(node.alive and not node.paused for node in cluster.nodes):
            return
        self._checks += 1
        known = max(node.node.cluster for node in cluster.nodes)
        problems = leader.core.driver.search.problems(known, leader.core.host.now_ms)
        is_complete = problems and all("had coordinators" in problem for problem in problems)
        if is_complete or self._checks > _CHECKS_MAX:
            cluster.world.log(f"the operator recovers the map: {'; '.join(problems)}")
            leader.deliver(ReceivedFrame(ROUTER, _OPERATOR.encode(), codec.encode(RecoverMap(1, known))))
