"""Schedules the background jobs of the MongoDB gateway, and decides which of them run only on the primary."""

import asyncio
import logging
from collections.abc import Callable
from functools import partial

from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.catalogue.rotation import Rotation
from zkv.documents.store.layout import limits
from zkv.documents.store.layout.requests import Steps
from zkv.documents.store.operations.expiry_schedule import ExpirySchedule
from zkv.errors import ZkvError
from zkv.gateway import client_log
from zkv.gateway.background import keep_running
from zkv.gateway.mongo import limits as mongo_limits
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.time_limits import Allowance, run_steps

log = logging.getLogger("zkv")


async def keep_tidy(gateway: Gateway) -> None:
    """Run the background work: expiry, index builds, spreading of collections and garbage collection.

    Only the primary does these, so that gateways do not duplicate them. Every gateway frees its own idle cursors. Each
    job has its own loop, so that a slow or failing job does not delay the others.
    """
    store = gateway.store.acting_for(ALL_RIGHTS)
    builds, outputs = Rotation(limits.TIDIED_COLLECTIONS), Rotation(limits.TIDIED_COLLECTIONS)
    await asyncio.gather(
        keep_running("mongo", lambda: _end_idle(gateway)),
        _repeat(gateway, partial(store.expire, ExpirySchedule()), "delete expired documents"),
        _repeat(gateway, partial(store.finish_builds, rotation=builds), "finish an index build"),
        _repeat(gateway, store.cut_oversized, "cut a large collection"),
        _repeat(gateway, partial(store.collect_garbage, outputs), "delete what was dropped"),
    )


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


async def _repeat(gateway: Gateway, work: Callable[[], Steps[object]], what: str) -> None:
    """Run `work` periodically while this gateway is the primary."""
    while True:
        await asyncio.sleep(mongo_limits.HOUSEKEEPING_S)
        if gateway.replica_set.is_primary:
            await _run(gateway, work, what)


async def _run(gateway: Gateway, work: Callable[[], Steps[object]], what: str) -> None:
    """Run `work` once, and log its error."""
    (outcome,) = await asyncio.gather(run_steps(gateway.client, work(), Allowance()), return_exceptions=True)
    if isinstance(outcome, ZkvError):
        log.warning("mongo: cannot %s: %s", what, outcome)
    elif isinstance(outcome, BaseException):  # a bug must not end the work for the life of the process
        client_log.unexpected(f"mongo: cannot {what}", outcome)
