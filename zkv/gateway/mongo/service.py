"""Starts and stops the MongoDB gateway, and schedules its background work."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import Final

from zkv.client.aio import AsyncClient
from zkv.documents.store.catalogue.access_rights import ALL_RIGHTS
from zkv.documents.store.layout.requests import Steps
from zkv.errors import StartError, ZkvError
from zkv.gateway import client_log, limits
from zkv.gateway.access.access import Access
from zkv.gateway.background import keep_running
from zkv.gateway.listeners import ANY_ADDRESS
from zkv.gateway.mongo import limits as mongo_limits
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.connection import Connection
from zkv.gateway.mongo.fail_points import FailPoints
from zkv.gateway.mongo.replica_set import ReplicaSet
from zkv.gateway.mongo.steps import Allowance, run_steps
from zkv.gateway.mongo.temporary_files import TemporaryFiles
from zkv.gateway.service import Listener

_REPLY_S: Final = 1.0  # for the replies to interrupted commands

log = logging.getLogger("zkv")


class MongoService:
    """Accepts MongoDB connections on the given listeners, which share one `Gateway`.

    The options are:

    - `advertised`: for each listener, the address at which drivers reach it. The default is the listener's own. Drivers
      switch to these addresses, even if their URI has others.
    - `mongos`: the listeners that answer as `mongos` routers instead of as members of the replica set.
    - `has_test_commands`: allows `configureFailPoint`.
    - `temporary_bytes`: the limit of all temporary files together.
    """

    def __init__(
        self,
        client: AsyncClient,
        listeners: Sequence[Listener],
        *,
        access: Access | None = None,
        advertised: Sequence[Listener] = (),
        mongos: Sequence[Listener] = (),
        has_test_commands: bool = False,
        temporary_bytes: int | None = None,
    ) -> None:
        listeners = [listener for listener in listeners if listener not in mongos]
        names = advertised or listeners
        if len(names) != len(listeners):
            raise StartError(
                f"{len(names)} advertised addresses for {len(listeners)} of --mongo",
                advice="give one --advertise for each address",
            )
        if any(name.host in ANY_ADDRESS for name in names):
            raise StartError(
                "drivers cannot connect to an address that means all interfaces",
                advice="give --advertise HOST:PORT, as clients reach this gateway",
            )
        self._addresses = dict(zip(listeners, map(str, names), strict=True))
        replica_set = ReplicaSet(client, list(self._addresses.values()), list(map(str, mongos)))
        fail_points = FailPoints() if has_test_commands else None
        files = TemporaryFiles() if temporary_bytes is None else TemporaryFiles(temporary_bytes)
        self._gateway = Gateway(
            client, replica_set, access=access or Access(), fail_points=fail_points, temporary_files=files
        )
        self._connections = self._gateway.access.connections.of("mongo")
        self._housekeeping: asyncio.Task[None]

    async def start(self) -> None:
        """Join the replica set of the gateways, and start the background work of `keep_tidy`."""
        await self._gateway.replica_set.start()
        self._housekeeping = asyncio.create_task(keep_tidy(self._gateway))

    def connection(self, listener: Listener) -> asyncio.Protocol:
        """Return the protocol object of a new connection."""
        if listener not in self._addresses:
            return Connection(self._gateway, str(listener), is_mongos=True)
        return Connection(self._gateway, self._addresses[listener])

    async def stop(self) -> None:
        """Refuse further commands, finish or interrupt those in progress, and close the connections."""
        self._gateway.is_stopping = True
        self._housekeeping.cancel()
        await self._gateway.replica_set.stop()
        await self._connections.drain(limits.STOP_S_MAX)
        self._gateway.is_stopped = True
        await self._connections.drain(_REPLY_S)
        self._connections.abort()


async def keep_tidy(gateway: Gateway) -> None:
    """Run the background work: expiry, index builds, spreading of collections and garbage collection.

    Only the primary does these, so that gateways do not duplicate them. Every gateway frees its own idle cursors. Each
    job has its own loop, so that a slow or failing job does not delay the others.
    """
    store = gateway.store.acting_for(ALL_RIGHTS)
    await asyncio.gather(
        keep_running("mongo", lambda: _end_idle(gateway)),
        _repeat(gateway, store.expire, "delete expired documents"),
        _repeat(gateway, store.finish_builds, "finish an index build"),
        _repeat(gateway, store.cut_oversized, "cut a large collection"),
        _repeat(gateway, store.collect_garbage, "delete what was dropped"),
        _repeat(gateway, store.learn_of_streams, "read whether change streams run", is_own=True),
    )


async def _end_idle(gateway: Gateway) -> None:
    """Periodically end this gateway's expired cursors, transactions and snapshots, and beat for `Stalls`."""
    while True:
        gateway.stalls.beat()
        await asyncio.sleep(mongo_limits.HOUSEKEEPING_S)
        gateway.cursors.delete_idle()
        gateway.transactions.abort_idle()
        for expired in gateway.snapshots.delete_idle():
            await run_steps(gateway.client, expired.documents.close(), Allowance())


async def _repeat(gateway: Gateway, work: Callable[[], Steps[object]], what: str, *, is_own: bool = False) -> None:
    """Run `work` periodically and log its errors. It runs only on the primary, or with `is_own` on every gateway."""
    while True:
        await asyncio.sleep(mongo_limits.HOUSEKEEPING_S)
        if not (is_own or gateway.replica_set.is_primary):
            continue
        (outcome,) = await asyncio.gather(run_steps(gateway.client, work(), Allowance()), return_exceptions=True)
        if isinstance(outcome, ZkvError):
            log.warning("mongo: cannot %s: %s", what, outcome)
        elif isinstance(outcome, BaseException):  # a bug must not end the work for the life of the process
            client_log.unexpected(f"mongo: cannot {what}", outcome)
