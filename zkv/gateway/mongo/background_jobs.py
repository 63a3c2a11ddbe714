"""Schedules the background jobs of the MongoDB gateway, and decides which of them run only on the primary."""

import asyncio
import logging
from functools import partial

from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.copies.pool import SWEEP_S
from zkv.documents.store.operations.upkeep_duties import Duty
from zkv.errors import ZkvError
from zkv.gateway import client_log
from zkv.gateway.background import keep_running
from zkv.gateway.mongo import limits as mongo_limits
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.time_limits import Allowance, run_steps

log = logging.getLogger("zkv")


async def keep_tidy(gateway: Gateway) -> None:
    """Run the background work: expiry, index builds, spreading of collections and garbage collection.

    Only the primary does these, so that gateways do not duplicate them. Every gateway frees its own idle cursors and
    copies. Each job has its own loop, so that a slow or failing job does not delay the others.
    """
    store = gateway.store.acting_for(ALL_RIGHTS)
    duties = [*store.upkeep().duties, Duty("cut a large collection", store.cut_oversized)]
    own = [keep_running("mongo", partial(work, gateway)) for work in (_end_idle, _free_idle_copies)]
    await asyncio.gather(*own, *[_repeat(gateway, one) for one in duties])


async def _free_idle_copies(gateway: Gateway) -> None:
    while gateway.copies is not None:
        await asyncio.sleep(SWEEP_S)
        gateway.copies.sweep()


async def _end_idle(gateway: Gateway) -> None:
    """Periodically end this gateway's expired cursors, transactions and snapshots.

    Each round also tells `Stalls` that the process is running.
    """
    while True:
        gateway.stalls.beat()
        await asyncio.sleep(mongo_limits.HOUSEKEEPING_S)
        gateway.cursors.delete_idle()
        gateway.transactions.abort_idle()
        for expired in gateway.snapshots.delete_idle():
            await run_steps(gateway.client, expired.documents.close(), Allowance())


async def _repeat(gateway: Gateway, duty: Duty) -> None:
    """Run a duty periodically while this gateway is the primary."""
    while True:
        await asyncio.sleep(mongo_limits.HOUSEKEEPING_S)
        while gateway.replica_set.is_primary and await _run(gateway, duty):
            pass


async def _run(gateway: Gateway, duty: Duty) -> bool:
    """Run one round, and log its error. Returns whether more is due."""
    (outcome,) = await asyncio.gather(run_steps(gateway.client, duty.run(), Allowance()), return_exceptions=True)
    if isinstance(outcome, ZkvError):
        log.warning("mongo: cannot %s: %s", duty.what, outcome)
    elif isinstance(outcome, BaseException):  # a bug must not end the work for the life of the process
        client_log.unexpected(f"mongo: cannot {duty.what}", outcome)
    return outcome is True
