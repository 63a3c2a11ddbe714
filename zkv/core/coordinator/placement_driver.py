"""Decides the changes of the shard map on the leading coordinator, and publishes committed ones.

Each decision is based on the committed state only, and at most one map command is in progress. Everything else, such as
connections, reports and pending requests, may be lost at any time: nodes and clients send it again.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Final

import msgspec

from zkv.core.coordinator.admin.access import CoordinatorAccess
from zkv.core.coordinator.admin.requests import AdminRequests
from zkv.core.coordinator.admin.sliced_replies import SlowReplies
from zkv.core.coordinator.admin.tables import DefaultTable, update_tables
from zkv.core.coordinator.event_log import EventLog
from zkv.core.coordinator.incoming_messages import (
    AccessMessage,
    AdminMessage,
    AdmittedMessage,
    IncomingMessage,
    NodeMessage,
)
from zkv.core.coordinator.nodes.liveness import Liveness
from zkv.core.coordinator.nodes.map_sender import MapSender
from zkv.core.coordinator.nodes.node_eligibility import NodeEligibility
from zkv.core.coordinator.nodes.reachability import Reachability
from zkv.core.coordinator.nodes.registry import NodeRegistry
from zkv.core.coordinator.nodes.replica_reports import ReplicaReports, has_unfinished_changes
from zkv.core.coordinator.nodes.speeds import NodeSpeeds
from zkv.core.coordinator.nodes.table_sizes import TableSizes
from zkv.core.coordinator.operators.dispatcher import OrderDispatcher
from zkv.core.coordinator.operators.merge import MergeTimeouts
from zkv.core.coordinator.operators.recovery import recovery_messages
from zkv.core.coordinator.operators.replace import update_creating_shards
from zkv.core.coordinator.operators.split import update_descriptors, update_split_plans
from zkv.core.coordinator.recovery.cluster_search import ClusterSearch
from zkv.core.coordinator.recovery.kept_settings import SettingsPublisher
from zkv.core.coordinator.recovery.unplanned_changes import complete_unplanned_changes
from zkv.core.coordinator.schedulers.leader_gathering import Gathering
from zkv.core.coordinator.schedulers.leader_preferences import LeaderPreferences, nodes_outside_zones
from zkv.core.coordinator.schedulers.leaders import LeaderScheduler
from zkv.core.coordinator.schedulers.merges import MergeScheduler
from zkv.core.coordinator.schedulers.preferred_transfers import PreferredTransfers
from zkv.core.coordinator.schedulers.replicas import ReplicaScheduler
from zkv.core.coordinator.schedulers.splits import SplitScheduler
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.merge_plan import shards_in_merge
from zkv.core.coordinator.state.state import CoordinatorState, MapCommand, encode
from zkv.core.coordinator.status import Figure, coordinator_stats, shard_stats
from zkv.core.message import Message
from zkv.core.placement.sliced_work import Steps
from zkv.core.protocol import messages as m
from zkv.core.protocol import versions
from zkv.core.protocol.access_messages import PolicyAnswer
from zkv.core.protocol.cluster_recovery import RecoverCluster, SettingsCopy, SurveyRequest
from zkv.core.protocol.coordinator_group import CoordinatorInfo, NotLeader
from zkv.core.protocol.drops import ClosedShards
from zkv.core.protocol.gathering import CpuReport
from zkv.core.protocol.leaders import SpeedReport
from zkv.core.protocol.quotas import KnownQuotas, QuotaAnswer, QuotaRequest, UseReport
from zkv.core.protocol.roles import RoleApplied, RoleRequest
from zkv.core.protocol.spreading import SpreadAnswer, SpreadRequest
from zkv.core.protocol.upgrades import RequireNewClients
from zkv.core.raft.ready import Rng
from zkv.core.shard.commands import EFFECT_NONE
from zkv.core.shard.recovery import COUNTER_STEP
from zkv.core.shardmap.messages import CoordinatorAddresses, MapDelta, MapVersion, role_in
from zkv.ids import NodeId

BEACON_MS: Final = 1_000  # without changes, the map version is broadcast this often
CHECK_MS: Final = 100  # interval of the checks for work that depends on time
_ACTIVE_MS: Final = 2 * CHECK_MS  # after work; pending work is found again within that time
DEFAULT_TABLE: Final = "default"


class PlacementDriver:
    """Makes the decisions of the leading coordinator, and turns them into map commands.

    Invariants:

    - the driver never changes the replicated state: the caller applies committed commands to `state`
    - at most one command is proposed and not yet applied
    - all else that the driver keeps may be lost with its leadership

    `node_registry`, `liveness` and `reports` know the nodes. `requests` has the pending requests of administrators. The
    schedulers plan changes, and `dispatcher` sends the commands that carry them out. `search` runs only while there is
    no map.

    In each turn the caller calls `tick`, passes every message to `receive`, and puts the result of `propose` into the
    log of the coordinator group. It calls `applied` after each applied command, sends `outbox` and publishes
    `broadcasts`. A command is published only after it was applied (rule 24).
    """

    def __init__(
        self,
        state: CoordinatorState,
        *,
        rng: Rng,
        now_ms: int,
        coordinators: tuple[str, ...],
        publishers: tuple[str, ...],
        name: str = "coordinator",
        given: tuple[CoordinatorInfo, ...] = (),
        gauges: Callable[[], Mapping[str, Figure]] = dict,
    ) -> None:
        state.map.coordinators = coordinators
        state.map.publishers = publishers
        self.state = state
        self.name = name
        self.configured_group = given  # from the command line; after the first command, `state` has the wanted ones
        self.known_addresses = {info.name: info for info in given}  # latest known addresses of each coordinator
        self.leader = ""  # address of the leader if known; the caller keeps it up to date
        self.default_table = DefaultTable(DEFAULT_TABLE)
        self.liveness = Liveness(now_ms, now_ms)
        self.reachability = Reachability(self.liveness)
        self.reports = ReplicaReports()
        self.table_sizes = TableSizes(state, self.liveness)
        self.maps = MapSender(state)
        self.node_registry = NodeRegistry(state, self.liveness, self.reports, self.maps)
        self.dispatcher = OrderDispatcher(state, self.reports, self.liveness, self.node_registry.lost_replicas)
        self.leader_scheduler = LeaderScheduler()
        self.gathering = Gathering(state)
        self.speeds = NodeSpeeds()
        self._preferred_transfers = PreferredTransfers(self.liveness, self.gathering.can_lead)
        self._preferences_basis: tuple[object, ...] = ()
        self.split_scheduler = SplitScheduler()
        self.merge_scheduler = MergeScheduler()
        self.replica_scheduler = ReplicaScheduler(state, self.liveness)
        self.merge_timeouts = MergeTimeouts()
        schedulers = (self.replica_scheduler, self.leader_scheduler)
        self.requests = AdminRequests(
            state, *schedulers, self.liveness, self._eligibility, dispatcher=self.dispatcher, rng=rng
        )
        self.first_versions = self.requests.tables.first_versions
        self.dispatcher.requested_transfers = self.requests.moves.orders
        self.access = CoordinatorAccess(state, self.liveness, self.requests.users, rng)
        self.received: dict[str, int] = {}  # number of received messages by type
        self.search = ClusterSearch(name, given, rng)
        self.answer_recovery: Callable[[SurveyRequest | RecoverCluster], Message] | None = None  # see `NewGroup`
        self._settings = SettingsPublisher(state, self.liveness)
        self._gauges = gauges
        self.read_clock: Callable[[], dict[str, object]] = dict  # returns the metric `clock`
        self.node_registry.read_clock = lambda: self.read_clock()
        self._statuses = SlowReplies()
        self._plans = SlowReplies()
        self._leading = False
        self._proposed: MapCommand | None = None
        self._has_changes = True  # an event may require a map command, a reply or a command to a node
        self._beacon_at_ms = 0
        self._check_at_ms = 0
        self._active_until_ms = 0
        self._outbox: list[tuple[bytes, Message]] = []
        self._broadcasts: list[MapDelta | MapVersion | CoordinatorAddresses] = []
        self._last_deltas: list[MapDelta] = []  # the last applied delta
        self._event_log = EventLog(state, self.reachability.describe)

    def state_replaced(self) -> None:
        """Reset the event log's copy of the nodes and plans, because the state was loaded or replaced."""
        self._event_log.reset(self.state)
        self._settings.clear()

    @property
    def is_single_coordinator(self) -> bool:
        """Whether this is the only coordinator of the cluster."""
        return set(self.state.coordinators or self.known_addresses) <= {self.name}

    @property
    def is_resting(self) -> bool:
        """Whether no change, leader transfer or reply is in progress."""
        if self._has_changes or self._proposed is not None or self.liveness.now_ms < self._active_until_ms:
            return False
        return not (self.maps.is_busy or self._statuses.is_busy or self._plans.is_busy)

    @property
    def _answers_clients(self) -> bool:
        """Whether this coordinator answers requests itself. Otherwise it only names the leader."""
        return self._leading or self.is_single_coordinator

    def start_leading(self) -> None:
        """Begin to act as the leader. The caller has applied the first entry of its own term.

        Every node must register again, and none counts as silent before `down_ms` have passed. The last delta is
        published again: the previous leader may have failed before it did so.
        """
        self._leading = True
        self._broadcasts += [delta for delta in self._last_deltas if delta.version == self.state.map.version]
        if not self.is_single_coordinator:
            self.broadcast_version()
        self._proposed = None
        self._has_changes = True
        self.search.start(self.liveness.now_ms)
        self.liveness.start(len(self.state.map.shards))
        self.reachability.clear()
        self.replica_scheduler.clear()
        self.leader_scheduler.nodes_changed(self.liveness.now_ms)

    def stop_leading(self) -> None:
        """Leadership ended: fail the pending requests and forget what the nodes reported.

        Unsent messages are dropped, because the new leader may have a newer state.
        """
        self._leading = False
        self._proposed = None
        self._outbox.clear()
        self._broadcasts.clear()
        self._outbox.extend(self.requests.fail_all(f"coordinator {self.name} no longer leads"))
        self.liveness.start()
        self.reachability.clear()
        self.reports.clear()
        self.gathering.clear()
        self.speeds = NodeSpeeds()
        self.split_scheduler.clear()
        self.merge_scheduler.clear()
        self.table_sizes.clear()
        self.dispatcher.clear()
        self.requests.switches.clear()
        self.node_registry.clear()
        self.maps.clear()
        self._plans.clear()

    def receive(self, source: bytes, message: IncomingMessage) -> None:
        """Handle a message of a node or client, and queue the replies for `outbox`. `source` is its routing id."""
        name = type(message).__name__
        self.received[name] = self.received.get(name, 0) + 1
        user = ""
        if isinstance(message, AccessMessage):
            replies, request, user = self.access.receive(
                source, message, None if self._answers_clients else self.leader
            )
            self._outbox += [(source, reply) for reply in replies]
            if request is None:
                return
            message = request
        if self._answers_clients or isinstance(message, RecoverCluster):
            self.access.commands.received(source, message, user, self.liveness.now_ms)
        if isinstance(message, SurveyRequest | RecoverCluster) and self.answer_recovery is not None:
            reply = self.answer_recovery(message)  # this can end the leadership, and empty the outbox
            self._outbox.append((source, reply))
            return
        is_waiting = self.state.map.version == 0 and (self._leading or self.is_single_coordinator)
        if is_waiting and (self.search.is_over or not isinstance(message, m.Hello | m.StatsRequest)):
            self._outbox += self.search.receive(source, message, self.liveness.now_ms)
        else:
            self._handle(source, message)

    def tick(self, now_ms: int) -> None:
        """Begin a turn: set the clock, continue the delayed replies, and broadcast the map version when it is due.

        A leader also resends the access policy and the quotas, orders leader transfers, and checks whether silent
        nodes, retries or deadlines need a new decision in `propose`.
        """
        self.liveness.down_ms = self.state.node_down_ms
        self.liveness.tick(now_ms)
        self._outbox += self.maps.begin_turn() + self._statuses.advance() + self._plans.advance()
        if self.state.map.version and now_ms >= self._beacon_at_ms:
            self.broadcast_version()
        if not self._leading:
            return
        self._outbox += self.access.publisher.due(self.state.access)
        self._outbox += self.table_sizes.due() + self._settings.due()
        self.reachability.update(self.state.map.shards_on)
        is_changed = self._has_changes or self.liveness.differs(self.state.map.nodes.values())
        self._has_changes = is_changed or self._has_pending_work()
        self.gathering.update(now_ms)
        self._transfer_leaders(now_ms)

    def _update_preferences(self) -> None:
        """Tell the schedulers which nodes should lead, if that has changed."""
        slow, homes = self.speeds.slow, self.gathering.homes
        if (basis := (slow, homes, self.state.map.version)) == self._preferences_basis:
            return
        self._preferences_basis = basis
        preferences = LeaderPreferences(slow["disk"], nodes_outside_zones(self.state), slow["network"], homes)
        if preferences != self.leader_scheduler.preferences:
            self.leader_scheduler.preferences = self.replica_scheduler.range_balance.preferences = preferences
            self.split_scheduler.homes, self.gathering.slow_nodes = homes, slow["disk"] | slow["network"]

    def _transfer_leaders(self, now_ms: int) -> None:
        """Queue the commands that balance leaders or transfer them to preferred nodes, if any are due."""
        self._update_preferences()
        scheduler, balance = self.leader_scheduler, self.replica_scheduler.range_balance
        preferences = scheduler.preferences
        is_round_due = self._preferred_transfers.is_due(preferences)
        if not is_round_due and not scheduler.is_due(now_ms):
            return
        busy = {plan.shard for plan in self.state.operators.values()} | shards_in_merge(self.state.merges.values())
        busy |= {plan.shard for plan in self.state.splits.values()}
        order = scheduler.next_order(self.state.map, now_ms, busy, balance.leader_transfers, balance.busy_hash_shards)
        orders = [order] if order is not None else []
        if is_round_due:
            orders += self._preferred_transfers.orders(self.state.map, preferences, busy | scheduler.pinned(now_ms))
        if orders:
            self._active_until_ms = now_ms + _ACTIVE_MS
        connections = self.liveness.connections
        self._outbox += [(connections[node].source, command) for node, command in orders if node in connections]

    def propose(self) -> list[bytes]:
        """Decide the next map command, and return it encoded for the coordinator group's log.

        The list is empty if this coordinator does not lead, nothing changes, or the last command is not applied yet.
        Before a decision, the replies and node commands that are due are queued for `outbox`.
        """
        if not self._leading or self._proposed is not None or not self._has_changes:
            return []
        self._send_due()
        now_ms = self.liveness.now_ms
        self._active_until_ms = now_ms + _ACTIVE_MS
        self._proposed = self._next_command() if self.state.map.version else self.search.first_command(now_ms)
        return [encode(self._proposed)] if self._proposed is not None else []

    def applied(self, command: MapCommand, took_effect: bool) -> None:
        """Publish a command that was applied to `state`, and queue the replies and node commands that it allows.

        If `took_effect` is False, nothing is published, and the driver decides again.
        """
        if command == self._proposed:
            self._proposed = None
        self._has_changes = True
        if not took_effect:
            return
        if command.cluster:
            self.liveness.start()  # while there was no map, no node was connected
        for node in command.delta.dropped_nodes:
            self.node_registry.forget(node)
            self.speeds.forget(node)
        self.table_sizes.map_changed(command.delta)
        if role_in(command.delta).epoch:
            self._outbox += self.requests.role_changed()
        self._settings.applied(command)
        self._last_deltas = [command.delta]
        self._broadcasts += self._last_deltas
        self._beacon_at_ms = self.liveness.now_ms + BEACON_MS
        if command.coordinators:
            self._broadcast_addresses()  # at once: the next leader may be one that no subscriber knows yet
        self._event_log.record(command)
        if command.delta.nodes or command.delta.tables:
            self.leader_scheduler.nodes_changed(self.liveness.now_ms)
        for source, message in self.search.take_requests():
            self._handle(source, message)
        self._send_due()

    def broadcast_version(self) -> None:
        """Queue the map version for `broadcasts`, with the coordinators' addresses if there are several.

        Without a map, it does nothing.
        """
        if self.state.map.version:
            current = self.state.map
            self._broadcasts.append(MapVersion(current.incarnation, current.version))
            self._broadcast_addresses()
            now_ms = self.liveness.now_ms
            self._beacon_at_ms = now_ms - now_ms % BEACON_MS + BEACON_MS  # together with the heartbeats of the nodes

    def _broadcast_addresses(self) -> None:
        if not self.is_single_coordinator:
            current = self.state.map
            addresses = (current.coordinators, current.publishers)
            self._broadcasts.append(CoordinatorAddresses(current.incarnation, current.version, *addresses))

    def outbox(self) -> list[tuple[bytes, Message]]:
        """Return the replies and commands since the last call, with their routing ids."""
        if self._has_changes and self._proposed is None:
            self._send_due()
        sent, self._outbox = self._outbox, []
        if self.access.commands.waiting:
            self.access.commands.sent(sent, self.liveness.now_ms)
        return sent

    def broadcasts(self) -> list[MapDelta | MapVersion | CoordinatorAddresses]:
        """Return the committed deltas and announcements of the map version since the last call, in order.

        A follower publishes only the addresses of the coordinators. A subscriber that has never heard of the leader
        learns its address that way.
        """
        sent, self._broadcasts = self._broadcasts, []
        if self._answers_clients:
            return sent
        return [message for message in sent if isinstance(message, CoordinatorAddresses)]

    def events(self) -> list[str]:
        """Return the log lines since the last call."""
        events = self.search.events() + self._event_log.drain()
        return events + self.node_registry.drain_events() + self.gathering.drain_events() + self.speeds.drain_events()

    def _handle(self, source: bytes, message: AdmittedMessage) -> None:
        match message:
            case m.Hello():
                self._outbox.append((source, self._welcome(message)))
            case m.ClockRequest():
                self._outbox.append((source, m.StatusAnswer(message.id, msgspec.msgpack.encode(self.read_clock()))))
            case m.StatsRequest():
                self._outbox += self._statuses.submit(source, message.id, partial(self._status, message))
            case m.MapRequest() if not self._answers_clients:
                self._outbox += [(source, reply) for reply in self.access.redirect(message, self.leader)]
            case _ if not self._answers_clients:
                number = 0 if isinstance(message, NodeMessage | KnownQuotas) else message.id
                self._outbox.append((source, NotLeader(number, self.leader)))
            case m.MapRequest():
                self._outbox += self.maps.send(source, partial(m.answer_with_map, message.id))
            case m.ShardStatsReport():
                self._handle_stats(message)
            case QuotaRequest():
                self._outbox.append((source, QuotaAnswer(message.id, self.table_sizes.quotas())))
            case SpreadRequest():
                sizes = self.split_scheduler.sizes_of(message.name, self.state)
                self._outbox.append((source, SpreadAnswer(message.id, True, sizes)))
            case RequireNewClients():
                self._outbox.append((source, self.requests.cluster_protocol.answer(message)))
            case RoleRequest():
                self._outbox.append((source, self.requests.roles.answer(message.id)))
            case UseReport() | ClosedShards() | RoleApplied() if not self.liveness.is_registered(source):
                pass  # these lead to deletions, and the shards of another cluster have the same ids; nodes repeat them
            case UseReport():
                self._outbox += [(source, self.table_sizes.record(source, message))] if self._leading else []
            case CpuReport():
                self.gathering.record(message, self.liveness.now_ms)
            case SpeedReport():
                if self.liveness.is_registered(source):
                    self.speeds.record(message, self.liveness.now_ms)
            case ClosedShards():
                self._has_changes |= self._leading and self.dispatcher.closings.record(message)
            case RoleApplied():
                self.dispatcher.roles.record(message)
                self._has_changes = True
            case SettingsCopy():
                self._settings.nodes.confirmed(source, message.version)
            case RecoverCluster():
                pass  # `receive` answers it
            case m.UnreachablePeers():
                self.reachability.record(message)
            case m.Register() | m.NodeHeartbeat() | m.ReplicaDeleted():
                if self._leading:
                    self._handle_node_message(source, message)
            case m.MapAnswer() | m.RecoverMap() | PolicyAnswer() | KnownQuotas():
                self._outbox.extend(self.search.late_replies(source, message, self.state.map))
            case _:
                self._handle_admin_request(source, message)

    def _handle_stats(self, report: m.ShardStatsReport) -> None:
        self.replica_scheduler.range_balance.record_stats(report.sizes)
        if self._leading:
            too_fast = report.too_fast if isinstance(report, m.StatsWithFastWrites) else ()
            self._has_changes |= self.split_scheduler.record_stats(
                report.sizes, self.state, self.liveness.now_ms, too_fast
            )

    def _handle_node_message(self, source: bytes, message: m.Register | m.NodeHeartbeat | m.ReplicaDeleted) -> None:
        match message:
            case m.Register():
                self._outbox.extend(self.node_registry.register(source, message))
                self.table_sizes.node_registered(source)
                self.gathering.node_registered(message.node)
            case m.NodeHeartbeat():
                self._outbox.extend(self.node_registry.heartbeat(source, message))
                self.first_versions.record(message)
            case m.ReplicaDeleted():
                self.dispatcher.drops.record(message)
                self.first_versions.record(message)
                self.reports.replica_deleted(message.node, message.replica)
                self._has_changes = True
        # Most heartbeats contain no change. They must stay cheap with any number of shards.
        self._has_changes, self.node_registry.has_changes = self._has_changes or self.node_registry.has_changes, False

    def _handle_admin_request(self, source: bytes, message: AdminMessage) -> None:
        if not self._leading:
            what = f"coordinator {self.name} is not the leader"
            self._outbox.append((source, m.AdminError(message.id, "Unavailable", what, EFFECT_NONE)))
            return
        self._has_changes = True
        now_ms = self.liveness.now_ms
        reply: Message | None = None
        match message:
            case m.RecoverShard():
                self._outbox += recovery_messages(source, message, self.state.map, self.liveness.connections)
            case m.PlanRequest():
                self._outbox += self._plans.submit(source, message.id, partial(self._plan, message))
            case _:
                reply = self.requests.submit(source, message, now_ms)
        if reply is not None:
            self._outbox.append((source, reply))

    def _welcome(self, hello: m.Hello) -> m.Welcome:
        shard_map = self.state.map
        protocol = versions.PROTOCOL_VERSION
        return m.Welcome(hello.id, protocol, shard_map.cluster, self.name, "coordinator", shard_map.version)

    def _plan(self, request: m.PlanRequest) -> Steps[Message]:
        return self.requests.nodes.plan(request, lambda: self._eligibility(Changeset(self.state)))

    def _status(self, request: m.StatsRequest) -> Steps[Message]:
        shards = yield from shard_stats(self.state.map, self.reports)
        loads = yield from self.replica_scheduler.range_balance.statistics()
        yield len(shards)
        statistics = {
            **coordinator_stats(
                self.state,
                self.reports,
                self.liveness,
                self.reachability,
                leading=self._leading,
                received=self.received,
            ),
            "shards": shards,
            "waiting_drops": self.requests.drops.waiting(),
            **loads,
            **self.split_scheduler.statistics(self.state),
            **(self.search.findings(self.liveness.now_ms) if not self.state.map.version else {}),
            **self.table_sizes.statistics(),
            **self.gathering.statistics(),
            "slow_nodes": self.speeds.statistics(),
            **self._gauges(),
        }
        yield len(shards)
        return m.StatusAnswer(request.id, msgspec.msgpack.encode({**statistics, **self.read_clock()}))

    def _next_command(self) -> MapCommand | None:
        """Collect the changes of all schedulers and pending requests in one map command. None: there are none.

        Later parts see the changes of earlier ones, so the order matters.
        """
        self._has_changes = False
        changeset = Changeset(self.state)
        self.node_registry.apply_to(changeset)
        if self._current_addresses() != self.state.coordinators:
            changeset.put_coordinators(self._current_addresses().values())
        self.requests.coordinators.apply_to(changeset)
        newer = self.reports.newer_descriptors(self.state.map)
        update_descriptors(changeset, newer)
        complete_unplanned_changes(changeset, self.state, newer, self.reports.unknown_shards(self.state.map))
        update_split_plans(changeset, self.reports.has)
        self.merge_timeouts.apply_to(changeset, self.liveness.now_ms)
        self.requests.nodes.apply_to(changeset)
        self.requests.settings.apply_to(changeset)
        eligibility = self._eligibility(changeset)
        update_creating_shards(changeset, self.state.map, eligibility, self.reports.has, COUNTER_STEP)
        self.replica_scheduler.schedule(changeset, eligibility)
        self.requests.users.apply_to(changeset)
        self.requests.moves.apply_to(changeset)
        self.requests.splits.apply_to(changeset)
        self.requests.merges.apply_to(changeset)
        if not self.state.map.role.is_standby:
            self.merge_scheduler.schedule(changeset, self.state.map.version, self.replica_scheduler.is_excluded)
        self.split_scheduler.schedule(changeset, self.replica_scheduler.is_excluded)
        self.first_versions.begin(changeset)
        self.requests.cluster_protocol.apply_to(changeset)
        self.requests.drops.apply_to(changeset)
        without_quota = self.requests.switches.apply_to(changeset, self.liveness.now_ms)
        update_tables(changeset, self.requests.tables, self.default_table, self.liveness.now_ms)
        self.requests.quotas.apply_to(changeset, without_quota)
        self.requests.leader_zones.apply_to(changeset)
        self.requests.backups.apply_to(changeset)
        self.requests.roles.apply_to(changeset, self.node_registry.wall_ms)
        return changeset.command()

    def _eligibility(self, changeset: Changeset) -> NodeEligibility:
        lost, dead = self.node_registry.lost_replicas, self.replica_scheduler.dead
        return NodeEligibility(changeset, lost, dead)

    def _current_addresses(self) -> dict[NodeId, CoordinatorInfo]:
        """Return the wanted coordinators with their latest known addresses."""
        wanted = self.state.coordinators or {info.name: info for info in self.configured_group}
        return {name: self.known_addresses.get(name, info) for name, info in wanted.items()}

    def _has_pending_work(self) -> bool:
        """Whether time calls for a new decision, as for a retry, a deadline or a wait for more nodes.

        It checks every CHECK_MS, and is False in between. A check also updates the merge and replica schedulers.
        """
        now_ms, state = self.liveness.now_ms, self.state
        if now_ms < self._check_at_ms:
            return False
        self._check_at_ms = now_ms + CHECK_MS
        is_merge_due = not state.map.role.is_standby and self.merge_scheduler.check(
            state, self.split_scheduler.latest, now_ms
        )
        if self.replica_scheduler.update_nodes(state.map.nodes, state.map.tuning.grace_ms) or is_merge_due:
            return True
        if self.requests or self._current_addresses() != self.state.coordinators:
            return True
        if self.requests.switches.has_expired(now_ms) or self.dispatcher.roles.awaited():
            return True
        return self.requests.cluster_protocol.is_outdated or has_unfinished_changes(state, self.reports)

    def _send_due(self) -> None:
        """Queue the replies and the commands to nodes that follow from the committed state."""
        if not self._leading or not self.state.map.version:
            return
        self._outbox.extend(self.node_registry.replies())
        self._outbox.extend(self.requests.replies(self.liveness.now_ms))
        self._outbox.extend(self.dispatcher.due())
