"""A gateway reads the setting of keyspace events only while it has Redis clients, and a short time longer."""

import asyncio

import pytest

from tests.gateway.simulated import Redis, two_gateways
from zkv.gateway.redis.cluster.events.stored_setting import StoredSetting

pytestmark = pytest.mark.slow


def test_a_gateway_without_clients_reads_no_setting_and_misses_no_change(monkeypatch):
    readers, read = [], StoredSetting.read

    async def counted(setting):
        readers.append(setting)
        return await read(setting)

    def reads_within(seconds):
        readers.clear()
        simulation.run(asyncio.sleep(seconds))
        return len(readers)

    monkeypatch.setattr(StoredSetting, "read", counted)
    with two_gateways() as simulation:
        first = Redis(simulation, 0)
        assert first("SET a 1") == "OK"
        assert reads_within(5) == 10
        setting = readers[0]
        first.close()
        reads_within(31)
        assert reads_within(5) == 0
        assert Redis(simulation, 1)("CONFIG SET notify-keyspace-events E$") == "OK"
        assert Redis(simulation, 0)("SET a 2") == "OK"
        assert setting.known.flags == "$E"
