"""The renewal of a gateway's rows, in a simulated cluster."""

import asyncio

import pytest

from tests.gateway.simulated import two_gateways
from zkv.gateway.presence import Presence, Renewal
from zkv.gateway.service import SETTINGS_TABLE as TABLE
from zkv.lab.sim.environment.world import SECOND

pytestmark = pytest.mark.slow

ROWS = {b"some/a": b"1", b"some/b": b"2"}
CLAIM = b"some/claim"
RENEWAL = Renewal(ttl_s=1, every_s=0.25, timeout_s=1)


def test_a_claim_is_renewed_with_the_rows_and_the_loss_of_one_does_not_affect_the_others():
    async def steps(client):
        async def after_two_ttls():
            await asyncio.sleep(RENEWAL.ttl_s * 2.1)  # of simulated time
            return {row.key: row.value for row in await presence.read(b"some/")}

        presence = Presence(client, "test", ROWS.copy, RENEWAL)
        await presence.announce()
        presence.claims[CLAIM] = await client.put(CLAIM, b"ours", table=TABLE, ttl_s=1)
        presence.run(presence.keep)
        await client.delete(b"some/a", table=TABLE)
        assert await after_two_ttls() == ROWS | {CLAIM: b"ours"}
        await client.put(CLAIM, b"theirs", table=TABLE, ttl_s=1)
        assert await after_two_ttls() == ROWS
        assert presence.claims == {}
        await presence.stop()
        assert await after_two_ttls() == {}

    with two_gateways() as simulation:
        gateway = simulation.gateways[0]
        task = gateway.loop.create_task(steps(gateway.client))
        simulation.world.run(simulation.world.now_us + 10 * SECOND)
        task.result()
