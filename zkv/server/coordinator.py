"""The coordinator's process: sockets, disk and clock for `core.coordinator.turn`."""

import logging
import time
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from math import inf
from random import SystemRandom

from zkv import limits
from zkv.core.coordinator.coordinator import Coordinator
from zkv.core.coordinator.incoming_messages import IncomingMessage
from zkv.core.coordinator.readiness import coordinator_problems
from zkv.core.coordinator.turn import run_turn
from zkv.core.message import Message
from zkv.core.multiraft.link_monitor import RAFT_LINK
from zkv.core.multiraft.multiraft import LostStateError, PeerAddress
from zkv.core.multiraft.readiness import Readiness
from zkv.core.protocol.coordinator_group import GroupMessage
from zkv.core.protocol.frames import PeerFrame, PeerMessage
from zkv.core.protocol.key_migration import KeyStep
from zkv.core.raft.ready import Timing
from zkv.core.shardmap.messages import CoordinatorAddresses, MapDelta, MapVersion
from zkv.errors import BadFrame, StorageError
from zkv.ids import NodeId
from zkv.net import socket_io, sockets
from zkv.net.access import access_control
from zkv.net.clock import now_ms
from zkv.net.connection_limit import Connections
from zkv.net.poller import Poller
from zkv.net.send_buffer import ClientSendBuffers
from zkv.server.audit import audit_log_of
from zkv.server.interruptions import Interruptions
from zkv.server.key_migration import KeyMigration
from zkv.server.logs import log_lines, report_left_out_lines
from zkv.server.metrics import clock_metric, process_gauges
from zkv.server.peer_links import PeerLinks
from zkv.server.probes import STOPPING, Probes
from zkv.server.process_tuning import tune_gc
from zkv.server.settings import CoordinatorSettings
from zkv.server.store import Store
from zkv.storage.errors import REJOIN_ADVICE
from zkv.wire import codec

_ACTIVE_POLL_MS = 20  # the longest wait while messages arrive or the disk is busy
_IDLE_POLL_MS = 100
_RESTING_POLL_MS = limits.REGISTER_MS + 50  # usually, the heartbeats of the nodes end the wait before
_TRANSFER_TIMEOUT_MS = 1_000

log = logging.getLogger("zkv.coordinator")


class CoordinatorProcess:
    """One running coordinator: it gives the core its messages, clock and disk, and sends what the core returns.

    One thread runs all turns. `run` returns after a clean stop, and raises ZkvError with a message for the operator.

    `core` makes all decisions, and `store` keeps its data. `router` receives from nodes, clients and other
    coordinators, and `receivers` bounds the replies. `publisher` broadcasts the shard map, and `peers` sends to the
    other coordinators.
    """

    def __init__(self, settings: CoordinatorSettings) -> None:
        self.settings = settings
        self._poller = Poller()
        self.context = sockets.context()
        self._migration = KeyMigration(
            self.context,
            settings.data,
            accept_plain=settings.accept_plain,
            listening=lambda: {self.router: settings.listen, self.publisher: settings.publish},
            reconnect=self._reconnect,
            unconnected=lambda: self.peers.unconnected(),
            plain_hosts=lambda: self._connections.plain_hosts(),
        )
        self._access = access_control(self.context, self._poller)
        self._audit = audit_log_of(settings.audit_log, settings.id, self._access)
        self.router = sockets.router(self.context, settings.listen)
        self.publisher = sockets.publisher(self.context, settings.publish)
        self._connections = Connections(self.context, self._poller)
        for listening in (self.router, self.publisher):
            self._connections.watch(listening)
        self.store = Store(
            settings.data,
            name=settings.id,
            role="coordinator",
            engine=None if settings.engine == "auto" else settings.engine,
            threaded=settings.flush == "thread",
            audit_log=settings.audit_log,
        )
        self.core = Coordinator(
            NodeId(settings.id),
            self.store.data_dir.incarnation,
            self.store.engine,
            SystemRandom(),
            Timing(),
            given=settings.members,
            gauges=self._metrics,
            new_cluster=settings.new_cluster,
        )
        self.core.driver.search.expected_nodes = settings.expect_nodes
        self.core.driver.read_clock = partial(clock_metric, f"coordinator {settings.id}")
        self._allow_users()
        if self._access is not None:
            self.core.driver.access.clients.host_of = self._access.host_of
            self._access.has_users = lambda: self.core.driver.access.clients.rules.has_users
        self.peers = PeerLinks(self.context, NodeId(settings.id), self.core.links)
        self.receivers = ClientSendBuffers(self.router)
        self.bad_frames = 0
        self._began_s = time.monotonic()
        self._restarts = 0
        self._interruptions = Interruptions()
        self._transferred = False
        self._readiness = Readiness(partial(coordinator_problems, self.core))
        self._needs_turn = False
        self._has_input = False
        self._now_ms = 0
        self._poll_ms = 0
        for source in (self.router, self.publisher, self.store.flusher, self._interruptions):
            self._poller.add(source)

    def run(self, probes: Probes) -> None:
        """Serve until SIGTERM or SIGINT. Then transfer leadership, if there is another coordinator, and stop."""
        self._interruptions.handle_signals()
        try:
            self.core.load(self.store.recovered.replicas, now_ms())
        except LostStateError as lost:
            raise StorageError(f"{self.store.data_dir.path}: {lost}", advice=REJOIN_ADVICE) from lost
        self.store.data_dir.write_pid()
        self._migration.serving()
        self._restarts = self.store.data_dir.count_start()
        self.store.watch.start()
        tune_gc()
        probes.begin(self._interruptions.wake)
        log.info("coordinator %s listens on %s and publishes on %s", *self._addresses())
        while not self._stopped():
            self._turn()
            if probes.is_asked:
                probes.answer(self._unready_reason())
        self._close()

    def _turn(self) -> None:
        stopping = self._interruptions.stopping_since_ms is not None
        self._transferred = run_turn(self.core, self, stopping=stopping)
        self.receivers.maintain(self._now_ms)
        self._poll_ms = self._poll_timeout_ms(idle=not self._has_input)

    def _poll_timeout_ms(self, *, idle: bool) -> int:
        """Return the longest wait for the next message."""
        if self._needs_turn:
            return 0
        is_resting = self.core.is_resting
        if not (idle or is_resting) or self.store.busy or self._interruptions.stopping_since_ms is not None:
            return _ACTIVE_POLL_MS
        return min(max(self.core.next_ms() - self._now_ms, 1), _RESTING_POLL_MS if is_resting else _IDLE_POLL_MS)

    # For `run_turn` --------------------------------------------------------------------------------------------------

    def receive(self) -> tuple[Iterator[tuple[bytes, IncomingMessage | PeerFrame | GroupMessage]], bool]:
        """Wait for a socket, the disk or the poll timeout, and return the waiting messages with their senders.

        The second result says whether the broadcast has a new subscriber.
        """
        self.store.flusher.signal()
        ready = self._poller.ready(self._poll_ms)
        self._has_input = bool(ready)
        if self._interruptions in ready:
            self._interruptions.clear()
        self.log(self._connections.update(ready))
        check = None
        if self._access is not None:
            self.log(self._access.answer(ready))
            check = self._access.check
        frames = socket_io.receive_all_from_router(self.router, check) if self.router in ready else []
        subscriptions = socket_io.receive_all(self.publisher) if self.publisher in ready else []
        return self._decode(frames), any(body[:1] == b"\x01" for body in subscriptions)

    def _decode(
        self, frames: list[tuple[bytes, bytes]]
    ) -> Iterator[tuple[bytes, IncomingMessage | PeerFrame | GroupMessage]]:
        for peer, body in frames:
            try:
                yield peer, codec.decode_to_coordinator(body)
            except BadFrame:
                answer = self._migration.answer(body)
                if answer is not None:
                    self.reply(peer, answer)
                else:
                    self.bad_frames += 1

    def now_ms(self) -> int:
        """Read the clock, and keep that time for the rest of the turn."""
        self._now_ms = now_ms()
        return self._now_ms

    def reply(self, peer: bytes, message: Message) -> None:
        """Send a message to a node or client. It is dropped if the receiver's send buffer is full."""
        self._poller.sent(self.router)
        self.receivers.send(peer, codec.encode(message))

    def send_to_peers(self, messages: Mapping[PeerAddress, list[PeerMessage]], link: int) -> None:
        """Send each of these coordinators its messages. For the Raft link, first update their addresses."""
        if link == RAFT_LINK:  # the first call of a turn
            if self._audit is not None:  # before a command can commit (rule 124)
                self._audit.write_events(self.core.driver.access.clients)
            self.peers.learn(self.core.addresses())
        for peer, batch in messages.items():
            self.peers.send(0, peer, batch, self.core.host.now_ms, kind=link)

    def send_to_group(self, messages: Sequence[tuple[NodeId, GroupMessage]]) -> None:
        """Send messages about the coordinator group, and maintain the links to the other coordinators."""
        for name, message in messages:
            self.peers.send_group_message(name, codec.encode(message))
        self.log(self.peers.maintain(0, self.core.host.now_ms))

    def broadcast(self, messages: Sequence[MapDelta | MapVersion | CoordinatorAddresses]) -> None:
        """Publish changes of the shard map."""
        for message in messages:
            self._poller.sent(self.publisher)
            socket_io.send_nowait(self.publisher, codec.encode(message))

    def _reconnect(self) -> None:
        self.peers.reconnect()
        self._allow_users()

    def _allow_users(self) -> None:
        """Tell the core whether it may accept users, which needs that every connection has proved a key."""
        has_keys = self._access is not None and self._migration.step is KeyStep.ENFORCED
        self.core.driver.requests.users.has_keys = has_keys

    def close_audit(self) -> None:
        """Write the last events to the audit log and close it, if there is one. It is also called after an error."""
        if self._audit is not None:
            self.core.driver.access.commands.sent((), inf)
            self._audit.write_events(self.core.driver.access.clients)
            self._audit.close()

    def log(self, events: Sequence[str]) -> None:
        """Write log lines."""
        log_lines(events)

    def run_background_work(self, now_ms: int) -> None:
        """Let the store flush its engine, shorten the log and check the free space.

        It also stores the cluster's id in the data directory once there is one, and the end of an upgrade.
        """
        report_left_out_lines()
        cluster = self.core.state.map.cluster
        if cluster and not self.store.data_dir.cluster:
            self.store.data_dir.set_cluster(cluster)
        self.store.data_dir.follow_finished(self.core.state.map.finished)
        self._needs_turn = self.store.run_background_work(self.core.host, now_ms, idle=not self._has_input)

    def _metrics(self) -> dict[str, int | float | str | dict[str, str]]:
        return {
            **process_gauges(self.store, self._began_s, self._restarts),
            "used_up_limits": self._connections.counts.used_up(),
            "bad_frames": self.bad_frames,
            "unread_bytes": self.receivers.bytes,
            "unread_dropped": self.receivers.dropped,
            "lost_audit_events": self._audit.lost if self._audit is not None else 0,
        }

    def _addresses(self) -> tuple[str, str, str]:
        return self.settings.id, self.settings.listen, self.settings.publish

    def _unready_reason(self) -> str:
        if self._interruptions.stopping_since_ms is not None:
            return STOPPING
        return self._readiness.unready_reason(self.core.host.now_ms, self.store.flush_wait_ms(self._now_ms))

    def _stopped(self) -> bool:
        """Whether a stop was requested and leadership is transferred, or the transfer timed out."""
        return self._transferred or self._interruptions.has_stopped_for(_TRANSFER_TIMEOUT_MS)

    def _close(self) -> None:
        log.info("coordinator %s is stopping", self.settings.id)
        self.peers.close(clean=True)
        self._poller.close()
        self._interruptions.close()
        self._connections.close()
        self.close_audit()
        if self._access is not None:
            self._access.close()
        sockets.close(self.router, clean=True)
        sockets.close(self.publisher, clean=True)
        self.context.term()
        self.store.close()
