"""A simulated cluster without faults or checkers, whose work is counted."""

import asyncio
from collections import Counter
from collections.abc import Coroutine
from typing import Any

from tests.growth.meters import CountingEngine, count_frames, retained_bytes
from zkv.core.raft.ready import Timing
from zkv.lab.sim.environment.storage import DiskSpeed
from zkv.lab.sim.environment.world import World
from zkv.lab.sim.gateways.processes import GatewayProcesses
from zkv.lab.sim.processes.client import SimClient
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.report import Report
from zkv.testing.checkers.history import Recorder
from zkv.testing.links.host_links import HostLink


class CountedCluster(Cluster):
    """Three nodes, a coordinator, two gateways, and a program with a `client` and a `driver` for the gateways."""

    def __init__(self, protocols: tuple[str, ...] = ("redis", "mongo"), link: HostLink | None = None) -> None:
        super().__init__(World(1), nodes=3, disk=DiskSpeed(), drift=0, timing=Timing())
        self.counts: Counter[str] = Counter()
        count_frames(self.network, self.counts)
        for server in self.servers():
            server.machine.data_dir.engine = CountingEngine(self.counts)
        for node in self.nodes:
            node.old_format_share = 0
        self.start()
        assert self.world.run(10**7, lambda: len(self.serving()) == len(self.nodes))
        if link is not None:
            self.network.shape(link)
        self._report = Report(1)
        self._programs = GatewayProcesses(self.world, self._report, self.new_client, 2, protocols)
        self._programs.wait_until_serving()
        self.gateways, self.driver = self._programs.gateways, self._programs.driver
        self.client = self.driver.client

    def new_client(self, name: str) -> SimClient:
        """Start a process with a client."""
        servers = {server.name: server for server in self.servers()}
        self.clients.append(name)
        client = SimClient(
            self.world,
            self.network,
            name,
            self.clock(name),
            addresses=tuple(self.coordinator_addresses()),
            direct=True,
            process_at=servers.__getitem__,
            recorder=Recorder(),
        )
        for server in servers.values():
            server.on_lifecycle_change(client.wake)
        return client

    def run(self, work: Coroutine[Any, Any, object]) -> Counter[str]:
        """Run a coroutine in the program, and return what all processes have done from its start to its end."""

        async def counted() -> Counter[str]:
            self.counts.clear()
            await work
            return self.counts.copy()

        return self._programs.complete(counted())

    def memory(self) -> int:
        """Return the bytes that the nodes and the coordinator keep in memory."""
        return retained_bytes([self.coordinator.core, *[node.node for node in self.nodes]])

    def close(self) -> None:
        """End the programs, which must have handled all their errors."""
        self._programs.report_unhandled_errors()
        self._programs.end([])
        assert self._report.passed, self._report.result


async def pass_time(seconds: float) -> None:
    """In the program of a CountedCluster, let simulated time pass. This does not wait for a real clock."""
    await asyncio.sleep(seconds)
