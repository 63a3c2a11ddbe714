"""Starts and stops the MongoDB gateway."""

import asyncio
from collections.abc import Sequence
from functools import partial
from typing import Final

from zkv.client.aio import AsyncClient, seen_time
from zkv.gateway import limits
from zkv.gateway.access.access import Access
from zkv.gateway.listeners import advertised_names
from zkv.gateway.mongo.background_jobs import keep_tidy
from zkv.gateway.mongo.call import Gateway
from zkv.gateway.mongo.computed_collections import documents_for_worker
from zkv.gateway.mongo.connection import Connection
from zkv.gateway.mongo.copies import new_pool
from zkv.gateway.mongo.fail_points import FailPoints
from zkv.gateway.mongo.limits import TEMPORARY_BYTES_MAX
from zkv.gateway.mongo.replica_set import ReplicaSet
from zkv.gateway.mongo.temporary_files import TemporaryFiles
from zkv.gateway.mongo.worker_routing import PassedCommands, WorkerConnection
from zkv.gateway.service import Listener
from zkv.gateway.stopping import finish_commands

_REPLY_S: Final = 1.0  # for the replies to interrupted commands


class MongoService:
    """Accepts MongoDB connections on the given listeners, which share one `Gateway`.

    The options are:

    - `advertised`: for each listener that is not in `mongos`, the address at which drivers reach it. The default is the
      listener's own. Drivers switch to these addresses, even if their URI has others.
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
        self._addresses = advertised_names(listeners, mongos, advertised)
        replica_set = ReplicaSet(client, list(self._addresses.values()), list(map(str, mongos)))
        fail_points = FailPoints() if has_test_commands else None
        access = access or Access()
        workers = access.workers
        replica_set.may_lead = workers.number == 1
        files = TemporaryFiles((TEMPORARY_BYTES_MAX if temporary_bytes is None else temporary_bytes) // workers.total)
        self._gateway = Gateway(
            client,
            replica_set,
            access=access,
            fail_points=fail_points,
            temporary_files=files,
            seen=seen_time(client),
            copies=new_pool(),
        )
        self._connections = self._gateway.access.connections.of("mongo")
        self._new_connection = WorkerConnection if workers.others else Connection
        self._passed = PassedCommands(self._gateway)
        workers.handlers["mongo documents"] = partial(documents_for_worker, self._gateway)
        self._housekeeping: asyncio.Task[None]

    async def start(self) -> None:
        """Join the replica set of the gateways, and start the background work of `keep_tidy`."""
        await self._gateway.replica_set.start()
        self._housekeeping = asyncio.create_task(keep_tidy(self._gateway))

    def connection(self, listener: Listener) -> asyncio.Protocol:
        """Return the protocol object of a new connection."""
        if listener not in self._addresses:
            return self._new_connection(self._gateway, str(listener), is_mongos=True)
        return self._new_connection(self._gateway, self._addresses[listener])

    async def stop(self) -> None:
        """Refuse further commands, finish or interrupt those in progress, and close the connections."""
        self._gateway.is_stopping = True
        self._housekeeping.cancel()
        await self._gateway.replica_set.stop()
        await finish_commands(self._connections, limits.STOP_S_MAX)
        await self._passed.finish(limits.STOP_S_MAX)
        self._gateway.is_stopped = True
        await finish_commands(self._connections, _REPLY_S)
        self._connections.abort()
        self._gateway.store.free_copies()
