"""The first step of stopping a gateway after SIGTERM or SIGINT: the time of `--drain`."""

import asyncio
import logging
from contextlib import suppress

from zkv.gateway.access.access import Access

log = logging.getLogger("zkv")


async def drain(access: Access, signalled: asyncio.Event, drain_s: float) -> None:
    """Fail the readiness probe, and keep serving for `drain_s` so that load balancers can notice it.

    A further signal, which sets `signalled` again, ends the wait early.
    """
    access.connections.is_draining = True
    if drain_s:
        log.info("draining for %g s", drain_s)
        signalled.clear()
        with suppress(TimeoutError):
            async with asyncio.timeout(drain_s):
                await signalled.wait()
