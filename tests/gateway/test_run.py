import asyncio
import resource
import socket
from contextlib import closing

import pytest
import uvloop

from zkv.errors import StartError
from zkv.gateway.run import listen_on_all, run
from zkv.gateway.service import Listener


class Silent:
    """A service without replies."""

    def connection(self, listener):
        return asyncio.Protocol()


def test_addresses_in_use_are_skipped_and_reported(caplog):
    async def listen(addresses):
        servers = await listen_on_all(Silent(), "redis", addresses, only_free=True)
        for server in servers:
            server.close()
        return len(servers)

    with socket.create_server(("127.0.0.1", 0)) as other:
        taken = Listener("127.0.0.1", other.getsockname()[1])
        assert asyncio.run(listen([taken, Listener("127.0.0.1", 0)])) == 1
    (warning,) = [record.getMessage() for record in caplog.records if record.levelname == "WARNING"]
    assert warning == f"redis: not at {taken}: in use; `zkv gateway --redis HOST:PORT` serves another port"


@pytest.mark.parametrize("run_loop", [asyncio.run, uvloop.run])
def test_accepted_connections_send_keepalives(run_loop):
    async def options():
        accepted = asyncio.get_running_loop().create_future()

        class Accepted(asyncio.Protocol):
            connection_made = accepted.set_result

        addresses = [Listener("127.0.0.1", 0)]
        (server,) = await listen_on_all(Silent(), "redis", addresses, accept=lambda *_: Accepted(), only_free=False)
        with closing(server), socket.create_connection(server.sockets[0].getsockname()), closing(await accepted) as one:
            read = one.get_extra_info("socket").getsockopt
            return read(socket.SOL_SOCKET, socket.SO_KEEPALIVE), read(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE)

    assert run_loop(options()) == (1, 60)


def test_address_in_use_is_refused_without_only_free():
    with socket.create_server(("127.0.0.1", 0)) as other:
        taken = Listener("127.0.0.1", other.getsockname()[1])
        with pytest.raises(StartError) as refused:
            asyncio.run(listen_on_all(Silent(), "redis", [taken], only_free=False))
    assert refused.value.what == f"cannot listen on {taken}: Address already in use"


def test_a_gateway_can_have_as_many_connections_as_the_system_permits():
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (256, hard))

    async def serving():
        assert resource.getrlimit(resource.RLIMIT_NOFILE) == (hard, hard)

    run(serving())


def test_the_event_loop_is_uvloop():
    used = []

    async def serving():
        used.append(type(asyncio.get_running_loop()).__module__.partition(".")[0])

    run(serving())
    assert used == ["uvloop"]
