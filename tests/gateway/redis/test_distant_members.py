"""A gateway stays a member of the Redis Cluster while all hosts are 300 ms apart, in a simulated cluster."""

import asyncio

import pytest

from tests.gateway.simulated import two_gateways
from zkv.gateway.redis.protocol import limits
from zkv.gateway.redis.server.topology.members import Members
from zkv.gateway.redis.server.topology.modes import Address
from zkv.lab.sim.environment.world import SECOND
from zkv.testing.links.host_links import HostLink

pytestmark = pytest.mark.slow


def test_membership_has_no_gap() -> None:
    with two_gateways() as simulation:
        world, gateway, address = simulation.world, simulation.gateways[0], Address("gateway", 1)
        simulation.cluster.network.shape(HostLink(300))
        for node in simulation.cluster.nodes:
            node.host.loads.inline_keys = 1_000  # a simulated load of cold rows can stall for longer than a renewal
        members, samples = Members(gateway.client, "far", limits.CLUSTER_NODE_TTL_S), []
        members.add(address, address, id)

        async def watch() -> None:
            await members.start()
            for _ in range(500):
                await asyncio.sleep(0.03)
                samples.append(members.is_current())
            await members.stop()

        gateway.loop.create_task(watch())
        world.run(world.now_us + 20 * SECOND)
        assert samples[100:] == [True] * 400
