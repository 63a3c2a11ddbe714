"""A simulated cluster with two MongoDB gateways, in which only the test causes faults."""

from collections.abc import Callable, Container
from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from zkv.core.formats.documents import DOCUMENTS
from zkv.core.raft.ready import Timing
from zkv.core.shard.descriptor import ShardDescriptor
from zkv.lab.bench.peers.zkv_builds import is_compiled
from zkv.lab.loads.driver import Document
from zkv.lab.sim.environment.network import CALM
from zkv.lab.sim.environment.storage import DiskSpeed
from zkv.lab.sim.environment.world import SECOND, World
from zkv.lab.sim.faults.swarm import draw
from zkv.lab.sim.gateways.processes import GatewayProcesses
from zkv.lab.sim.report import Report
from zkv.lab.sim.testbed import Testbed
from zkv.testing.links.host_links import HostLink


class CalmCluster:
    def __init__(self, seed: int = 1, gateways: int = 2, link: HostLink | None = None) -> None:
        """`link` is that of `client`."""
        self.world = world = World(seed)
        swarm = replace(draw(world.rng, ()), kinds=(), weather=CALM, disk=DiskSpeed(), drift=0, timing=Timing())
        testbed = Testbed(world, swarm, nodes=3, coordinators=1)
        self.cluster = testbed.cluster
        self.cluster.start()
        assert world.run(30 * SECOND, testbed.all_led)
        if link is not None:
            self.cluster.network.shape(link, "loads")
        self.processes = GatewayProcesses(world, Report(1), testbed.new_program, gateways, ["mongo"])
        self.processes.wait_until_serving()
        self.client = self.processes.driver.client
        self.complete = self.processes.complete
        self.sessions = [
            self.complete(self.processes.driver.mongo(number, is_hasty=False)) for number in range(gateways)
        ]

    def pass_s(self, seconds: float) -> None:
        self.world.run(self.world.now_us + int(seconds * SECOND))

    def command(self, gateway: int = 0, **command: Any) -> Document:
        return self.complete(self.sessions[gateway].command(command))

    def insert(self, collection: str, *ids: int) -> Document:
        return self.command(insert=collection, documents=[{"_id": one} for one in ids])

    def watch(self, collection: str | int, gateway: int = 0, **options: Any) -> Document:
        """Open a stream, and return its cursor without events. The collection 1 means the whole database."""
        stages = [{"$changeStream": options}]
        return dict(self.command(gateway, aggregate=collection, pipeline=stages, cursor={"batchSize": 0})["cursor"])

    def changed_ids(self, cursor: Document, gateway: int = 0) -> list[int]:
        """Read a stream until it has no event for half a second."""
        more = {"getMore": cursor["id"], "collection": cursor["ns"].partition(".")[2], "maxTimeMS": 500}
        ids = []
        while events := self.command(gateway, **more)["cursor"]["nextBatch"]:
            ids += [event["documentKey"]["_id"] for event in events]
        return ids

    def fill_disks(self) -> None:
        for node in self.cluster.nodes:
            node.machine.data_dir.is_below_reserve = True
            node.wake()
        self.pass_s(2)

    def log_ends(self) -> dict[int, int]:
        """Return the last index in the log of each shard."""
        replicas = [one for node in self.cluster.alive() for one in node.node.host.hosted.values()]
        return dict(sorted((one.shard, one.replica.log.last_index) for one in replicas))

    def shards_of(self, table: str) -> list[ShardDescriptor]:
        shard_map = self.cluster.coordinator.core.state.map
        return list(shard_map.shards_of(shard_map.tables_by_name[table].table))

    def unwatched_shards(self) -> list[ShardDescriptor]:
        hosted = self.cluster.nodes[0].node.host.hosted.values()
        self.pass_s(1)  # until the followers know it
        watched = {one.shard for one in hosted if one.machine and one.machine.history.keep_ms}
        return [one for one in self.shards_of(DOCUMENTS) if one.shard not in watched]

    def separate_replicas(self, shards: Container[int], wait_s: float = 3) -> None:
        """Drop all Raft messages of these shards, so that they have no majority."""
        if is_compiled():
            pytest.skip("needs the interpreted build")
        for node in self.cluster.nodes:
            for name in ("step", "append_by_shortcut"):
                setattr(node.node.host, name, partial(_unless_of, shards, getattr(node.node.host, name)))
        self.pass_s(wait_s)


def _unless_of(shards: Container[int], receive: Callable[..., object], message: Any, sender: str) -> object:
    return None if message.shard in shards else receive(message, sender)
