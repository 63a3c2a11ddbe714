"""Shortens or deletes a file of one node or coordinator, when its vote decides whether writes survive (rule 4)."""

from collections.abc import Callable, Sequence
from functools import partial
from random import Random

from zkv.lab.sim.environment.network import both_ways
from zkv.lab.sim.environment.world import MS
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.processes.coordinator import SimCoordinator
from zkv.lab.sim.processes.node import SimNode

Server = SimNode | SimCoordinator


class CutFiles:
    """Lets one server lag, kills all of its kind, and cuts a file of another. These two start before the others."""

    def __init__(
        self, cluster: Cluster, start: Callable[[Server], None], later: Callable[[int, Callable[[], object]], None]
    ) -> None:
        self._cluster = cluster
        self._start = start
        self._later = later

    def inject(self, rng: Random) -> str:
        """Begin the fault, and return a description. Return "" if the cluster cannot lose a disk now."""
        cluster = self._cluster
        hits_coordinator = cluster.can_lose_coordinator() and rng.random() < 0.3
        servers: list[Server] = [*cluster.members()] if hits_coordinator else [*cluster.nodes]
        can_lose = cluster.can_lose_coordinator if hits_coordinator else cluster.can_lose_disk
        if len(servers) < 3 or not can_lose():
            return ""
        rng.shuffle(servers)
        lagging = servers[0].name
        links = both_ways(lagging, [server.name for server in servers[1:]])
        cluster.network.cut(links, "drop")

        def end_lag() -> None:
            cluster.network.repair(links)
            if can_lose():
                self._cut(servers, rng)

        self._later(rng.choice([20, 100, 300]) * MS, end_lag)
        return f"{lagging} lags"

    def _cut(self, servers: Sequence[Server], rng: Random) -> None:
        lagging, damaged = servers[:2]
        for server in servers:
            server.kill(power=rng.random() < 0.5)
            down_ms = 10 if server in (lagging, damaged) else rng.choice([500, 3_000])
            self._later(down_ms * MS, partial(self._start, server))
        self._cluster.world.log(f"{damaged.name}: {damaged.machine.data_dir.cut_file()}")
