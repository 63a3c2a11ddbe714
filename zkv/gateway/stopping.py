"""The two steps in which a gateway stops after SIGTERM or SIGINT.

First `drain` keeps it serving for the time of `--drain`. Then `run` closes the addresses, and each service gives the
running commands of its connections a limited time to finish.
"""

import asyncio
import logging
from contextlib import suppress
from typing import Final

from zkv.gateway import limits
from zkv.gateway.connections.connection_limits import Connections, ConnectionSet

log = logging.getLogger("zkv")
_POLL_S: Final = 0.02


async def drain(connections: Connections, signalled: asyncio.Event, drain_s: float) -> None:
    """Fail the readiness probe, and keep serving for `drain_s` so that load balancers can notice it.

    A further signal, which sets `signalled` again, ends the wait early.
    """
    connections.is_draining = True
    if drain_s:
        log.info("draining for %g s", drain_s)
        signalled.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(drain_s):
                await signalled.wait()


async def finish_commands(connections: ConnectionSet, timeout_s: float) -> None:
    """Let each connection finish its running commands and close. Returns after `timeout_s` at the latest."""
    loop = asyncio.get_running_loop()
    end_s = loop.time() + timeout_s
    connections.process.load.set_rates({})  # the commands that wait for a rate limit must end too
    while connections.members and loop.time() < end_s:
        for connection in [*connections.members]:  # each time, because a handshake can have ended since
            connection.finish()
        await asyncio.sleep(_POLL_S)


async def close_connections(connections: ConnectionSet) -> None:
    """Give running commands up to STOP_S_MAX to finish, and then abort the connections that remain."""
    await finish_commands(connections, limits.STOP_S_MAX)
    connections.abort()
