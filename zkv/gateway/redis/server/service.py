"""Builds the Redis gateway from its parts, and runs its background tasks."""

import asyncio
from collections.abc import Callable, Sequence
from functools import partial

from zkv.client.aio import AsyncClient
from zkv.gateway.access.access import Access
from zkv.gateway.background import keep_running
from zkv.gateway.redis.cluster.cluster_rows import ClusterRows
from zkv.gateway.redis.cluster.events.channel_names import databases_of
from zkv.gateway.redis.cluster.events.subscriber_feeds import EventFeeds
from zkv.gateway.redis.cluster.info_keyspace import Keyspace
from zkv.gateway.redis.cluster.maxmemory import MaxMemory
from zkv.gateway.redis.cluster.pubsub import Channels, LocalRelay, Relay
from zkv.gateway.redis.cluster.pubsub_relay import Peers
from zkv.gateway.redis.cluster.slot_cuts import keep_cutting
from zkv.gateway.redis.cluster.table_drops import TableDrops
from zkv.gateway.redis.commands.scripts.runner import Lua
from zkv.gateway.redis.commands.scripts.worker_handles import LocalWorker, Worker, WorkerProcess
from zkv.gateway.redis.engine.executor import Executor
from zkv.gateway.redis.engine.redelivery_acknowledgements import Deliveries, Redelivery
from zkv.gateway.redis.engine.rights import Rights
from zkv.gateway.redis.engine.shortcut.shortcut import Shortcut
from zkv.gateway.redis.engine.sweeper import Sweeper
from zkv.gateway.redis.engine.tracking.changes import changed_keys
from zkv.gateway.redis.model.row_store import Rows
from zkv.gateway.redis.server.connection import RedisConnection
from zkv.gateway.redis.server.server_info import ServerInfo
from zkv.gateway.redis.server.sessions import command_descriptions
from zkv.gateway.redis.server.sessions.all_workers import PassedCommands
from zkv.gateway.redis.server.sessions.session import Session, Sessions, Wire
from zkv.gateway.redis.server.topology.listeners import Listeners, Roles
from zkv.gateway.redis.server.topology.modes import STANDALONE, Mode
from zkv.gateway.redis.server.topology.sentinel_mode import SentinelMode
from zkv.gateway.service import Listener
from zkv.gateway.stopping import close_connections

COMMAND_MODULES = (command_descriptions,)  # it imports all commands


class RedisServer:
    """Holds the executor and the shortcut that all Redis connections share, and makes connections and sessions.

    It starts no background work, so tests and imports can use it without a gateway. Without a `relay`, messages reach
    only its own subscribers. Without a `client`, there is no shortcut.
    """

    def __init__(
        self,
        rows: Rows,
        port: int,
        channels: Channels,
        *,
        relay: Relay | None = None,
        access: Access | None = None,
        new_worker: Callable[[], Worker] = LocalWorker,
        client: AsyncClient | None = None,
    ) -> None:
        self._access = access or Access()
        self._access.on_change.append(self._review_rights)
        self._channels = channels
        channels.disconnect_subscribers = self._disconnect_subscribers
        channels.disconnect_from_events = self._disconnect_from_events
        self._relay = relay or LocalRelay(channels)
        self.lua = Lua(new_worker)
        self._executor = Executor(rows, self._relay, self._channels.count, self.lua)
        self.redelivery = Redelivery(self._executor)
        self.tracked = self._executor.tracked
        self._shortcut = None if client is None else Shortcut(client, self._executor)
        self.connections = self._access.connections.of("redis")
        self._sessions = Sessions(self._access.workers)
        self._passed = PassedCommands(self._access, self._sessions, self.new_session)
        self._executor.scripts.share_with(self._access.workers)
        self.info = ServerInfo(
            port, self.connections, self._executor.statistics, self._executor.blocked, MaxMemory(rows), Keyspace(rows)
        )

    def connection(self, mode: Mode = STANDALONE) -> asyncio.Protocol:
        """Return the protocol object of a new connection."""
        new_session = partial(self.new_session, mode=mode)
        deliveries = Deliveries(self.redelivery) if self.redelivery.pops else None
        return RedisConnection(self.connections, new_session, self._shortcut, deliveries)

    def has_clients(self) -> bool:
        """Whether any client has a session."""
        return bool(self._sessions.by_number)

    def close(self) -> None:
        """Close all connections at once."""
        self.connections.abort()

    def _review_rights(self) -> None:
        for session in [*self._sessions.by_number.values()]:
            session.review_rights()

    def _disconnect_subscribers(self) -> None:
        for session in [*self._sessions.by_number.values()] if self._channels.has_subscribers else ():
            if session.subscriptions.channels is self._channels and session.subscriptions.total:
                session.subscriptions.clear()
                session.wire.close()

    def _disconnect_from_events(self, database: int) -> None:
        for session in [*self._sessions.by_number.values()]:
            names = [(kind, name) for kind, some in session.subscriptions.names.items() for name in some]
            is_concerned = session.subscriptions.channels is self._channels and any(
                database in databases_of(*one) for one in names
            )
            if is_concerned and session.rights.may_read(database):
                session.subscriptions.clear()
                session.wire.close()

    def new_session(self, wire: Wire, mode: Mode = STANDALONE) -> Session:
        """Create and register the session of a new connection. At a Sentinel, it gets that Sentinel's own channels."""
        rights = Rights(self._access, wire.address.rpartition(":")[0], is_at_sentinel=isinstance(mode, SentinelMode))
        session = Session(self._executor, self._channels, self._relay, self.info, self._sessions, wire, rights)
        session.mode = mode
        if isinstance(mode, SentinelMode):
            session.subscriptions.channels, session.relay = mode.channels, mode.relay
        return session


class RedisService:
    """The Redis protocol as a service of the gateway. `new_worker` makes a worker for Lua scripts."""

    def __init__(
        self,
        client: AsyncClient,
        listeners: Sequence[Listener],
        *,
        access: Access | None = None,
        new_worker: Callable[[], Worker] = WorkerProcess,
        roles: Roles | None = None,
        job_lists: Sequence[bytes] = (),
    ) -> None:
        self._listeners = Listeners(client, listeners, roles or Roles())
        channels, rows = Channels(), ClusterRows(client)
        self._peers = Peers(client, channels)
        self._server = RedisServer(
            rows,
            listeners[0].port if listeners else 0,
            channels,
            relay=self._peers,
            access=access,
            new_worker=new_worker,
            client=client,
        )
        self._server.redelivery.use_for(job_lists)
        self._events = self._server.info.events = EventFeeds(client, rows.events, channels)
        self._server.info.client = client
        self._server.tracked.changes = partial(changed_keys, client)
        self._rows = rows
        self._sweeper = Sweeper(client, rows)
        self._drops = TableDrops(client)
        self._cut = partial(keep_cutting, client)

    async def start(self) -> None:
        """Start the background tasks, and announce the Sentinel and cluster addresses to the other gateways.

        The tasks delete abandoned rows, finish flushes, cut large slots and await the upgrade. The table of a database
        is created only with its first write.
        """
        self._tasks = [keep_running("redis", work) for work in (self._sweeper.run, self._drops.run, self._cut)]
        self._has_peers = False
        await self._listeners.start()

    def connection(self, listener: Listener) -> asyncio.Protocol:
        """Return the protocol object of a new connection, in the listener's mode. The first one starts the relay."""
        self._join_peers()
        return self._server.connection(self._listeners.mode_of(listener))

    def session(self, wire: Wire) -> Session:
        """Return a session without a socket, for a client within this process. The caller must `end` it."""
        self._join_peers()
        return self._server.new_session(wire)

    def _join_peers(self) -> None:
        """Begin to relay messages and to follow the setting of events, when the first client arrives."""
        if not self._has_peers:
            self._has_peers = True
            self._tasks.append(asyncio.create_task(self._peers.run()))
            self._tasks.append(keep_running("redis", partial(self._events.run, self._server.has_clients)))
        self._events.client_connected()

    async def stop(self) -> None:
        """Finish the commands in progress, close all connections, and end the background tasks and Lua workers."""
        await self._listeners.stop()
        await close_connections(self._server.connections)
        await asyncio.gather(self._peers.leave(), self._server.redelivery.stop())
        for task in self._tasks:
            task.cancel()
        self._server.info.keyspace.close()
        self._server.lua.pool.close()
