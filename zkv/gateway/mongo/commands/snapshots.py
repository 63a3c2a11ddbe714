"""Runs the commands that have `readConcern: snapshot` outside a transaction."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from zkv.core.access.rules import Right
from zkv.documents.store.catalogue.access_rights import ALL_DOCUMENTS
from zkv.gateway.mongo.call import Call, Reply
from zkv.gateway.mongo.handlers import HANDLERS, Handler
from zkv.gateway.mongo.read_concern import no_snapshot
from zkv.gateway.mongo.snapshots import KeptSnapshot
from zkv.gateway.mongo.time_limits import Allowance, run_steps


async def run_on_snapshot(call: Call, handler: Handler) -> Reply:
    """Run a read on the snapshot that its `atClusterTime` names, or on a new one.

    The reply has the snapshot's `atClusterTime`, with which the client can read it again.
    """
    if call.name in ("getMore", "killCursors"):  # a cursor knows its snapshot
        return await handler(call)
    if handler is not HANDLERS[call.name]:
        raise no_snapshot("documents that the gateway computes")
    if not call.is_read:
        raise no_snapshot("$out and $merge")
    gateway, time = call.gateway, call.document("readConcern").get("atClusterTime")
    if time is not None:
        kept = gateway.snapshots.find(time, call.owner)
    else:
        if not call.authority.may_some(Right.READ):  # a new snapshot pauses the writes of all users
            call.authority.require(Right.READ, ALL_DOCUMENTS)
        name = await call.run(gateway.times.name_snapshot())
        while (replaced := gateway.snapshots.make_room(call.owner)) is not None:
            await run_steps(gateway.client, replaced.documents.close(), Allowance())
        kept = gateway.snapshots.begin(call.owner, gateway.store, name)
    async with on_snapshot(call, kept):
        reply = await handler(call)
        kept.cursors += [call.cursor_id] if call.cursor_id else []
    return reply if "cursor" in reply else reply | {"atClusterTime": kept.time}


@asynccontextmanager
async def on_snapshot(call: Call, kept: KeptSnapshot) -> AsyncIterator[None]:
    """Within the block, the operations of the command read the snapshot."""
    await call.gateway.snapshots.enter(kept)
    call.snapshot = kept
    try:
        yield
    finally:
        call.gateway.snapshots.leave(kept)
