"""Work that no client asks for. The primary does it, so that the gateways do not repeat each other."""

import asyncio
import logging
from collections.abc import Callable

from zkv.documents.store.authority import ALL_RIGHTS
from zkv.documents.store.requests import Steps
from zkv.errors import ZkvError
from zkv.gateway.mongo import limits
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.steps import Allowance, run_steps

log = logging.getLogger("zkv")


async def keep_tidy(gateway: Gateway) -> None:
    """Repeat each kind of work on its own, so that a long or failing one does not delay the others."""
    store = gateway.store.acting_for(ALL_RIGHTS)
    await asyncio.gather(
        _end_idle(gateway),
        _repeat(gateway, store.expire, "delete expired documents"),
        _repeat(gateway, store.finish_builds, "finish an index build"),
        _repeat(gateway, store.collect_garbage, "delete what was dropped"),
    )


async def _end_idle(gateway: Gateway) -> None:
    """Free the memory of expired cursors and transactions. Each gateway has its own."""
    while True:
        await asyncio.sleep(limits.HOUSEKEEPING_S)
        gateway.cursors.delete_idle()
        gateway.transactions.abort_idle()


async def _repeat(gateway: Gateway, work: Callable[[], Steps[object]], what: str) -> None:
    while True:
        await asyncio.sleep(limits.HOUSEKEEPING_S)
        if not gateway.replica_set.is_primary:
            continue
        (outcome,) = await asyncio.gather(run_steps(gateway.client, work(), Allowance()), return_exceptions=True)
        if isinstance(outcome, ZkvError):
            log.warning("mongo: cannot %s: %s", what, outcome)
        elif isinstance(outcome, BaseException):  # a bug must not end the work for the life of the process
            log.error("mongo: cannot %s", what, exc_info=outcome)
