"""Many TLS connections to a gateway process, of which some begin while it is paused."""

import asyncio

import pytest

from tests.gateway.access.certificates import client_context, write_certificate
from zkv.server.process_tuning import raise_open_files_limit
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@pytest.mark.release
@pytest.mark.timing  # all handshakes must end within HANDSHAKE_S_MAX
def test_no_handshake_of_1000_hangs(tmp_path):
    chain, key = write_certificate(tmp_path)
    raise_open_files_limit()

    async def ping(port, context, connected):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        connected.append(writer)
        await writer.start_tls(context, server_hostname="localhost")
        writer.write(b"PING\r\n")
        return await reader.readline()

    async def run(gateway):
        context, connected = client_context(), []
        pings = [asyncio.create_task(ping(gateway.redis_port, context, connected)) for _ in range(500)]
        await asyncio.wait(pings, return_when=asyncio.FIRST_COMPLETED)
        cluster.pause(gateway.name)
        try:
            pings += [asyncio.create_task(ping(gateway.redis_port, context, connected)) for _ in range(500)]
            while len(connected) < 1_000:
                await asyncio.sleep(0.01)
            await asyncio.sleep(0.01)
        finally:
            cluster.resume(gateway.name)
        replies = await asyncio.gather(*pings, return_exceptions=True)
        for writer in connected:
            writer.close()
        await asyncio.gather(*[writer.wait_closed() for writer in connected], return_exceptions=True)
        return replies

    with Cluster(
        nodes=1, gateways=1, options={"gateway1": ["--tls-cert", str(chain), "--tls-key", str(key)]}
    ) as cluster:
        assert asyncio.run(asyncio.wait_for(run(cluster.gateways[0]), 120)) == [b"+PONG\r\n"] * 1_000
