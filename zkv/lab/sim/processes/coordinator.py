"""Coordinators of a simulated cluster: `core.coordinator.turn`, with the simulator's network, disk and clock."""

from collections.abc import Callable, Iterable, Mapping, Sequence

from zkv.core.coordinator.coordinator import Coordinator
from zkv.core.coordinator.group.map_state_machine import MapStateMachine
from zkv.core.coordinator.group.membership import generation_of
from zkv.core.coordinator.incoming_messages import IncomingMessage
from zkv.core.coordinator.schedulers.range_balance import EVERY_MS, RangeBalanceScheduler
from zkv.core.coordinator.turn import run_turn
from zkv.core.message import Message
from zkv.core.multiraft.multiraft import MultiRaft, PeerAddress
from zkv.core.placement.range_balancer import BalancerSettings
from zkv.core.protocol import versions
from zkv.core.protocol.coordinator_group import CoordinatorHello, CoordinatorInfo, GroupMessage
from zkv.core.protocol.frames import PeerFrame, PeerMessage
from zkv.core.protocol.messages import NodeHeartbeat
from zkv.core.raft.replica import Role
from zkv.core.shardmap.messages import ClusterSettings, CoordinatorAddresses, MapDelta, MapVersion
from zkv.ids import NodeId
from zkv.lab.sim.environment.network import Network, ReceivedFrame
from zkv.lab.sim.environment.world import Clock, InvariantViolation, World
from zkv.lab.sim.processes.durability import check_durable
from zkv.lab.sim.processes.process import (
    BROADCAST,
    CHANNEL_OF_LINK,
    REPLIES,
    WORDS,
    HostMachine,
    StatefulProcess,
    open_store,
    rng_of,
)
from zkv.storage.errors import CorruptionError, DiskFull
from zkv.wire import codec

_TRANSFER_TIMEOUT_MS = 1_000
_STOPPING_MS = 20
_FAST_BALANCE_MS = 500


class SimCoordinator(StatefulProcess):
    """Runs the product's coordinator core in a simulated process.

    `given` returns the names of the configured coordinators, and `subscribers` those of the receivers of its broadcast.
    """

    core: Coordinator

    def __init__(
        self,
        world: World,
        network: Network,
        name: str,
        clock: Clock,
        machine: HostMachine,
        *,
        given: Callable[[], list[str]],
        subscribers: Callable[[], list[str]],
    ) -> None:
        super().__init__(world, network, name, clock, machine)
        self.address = info_of(name).address
        self.published: Callable[[int], None] = lambda term: None  # called with the term of each broadcast
        self._given = given
        self.initial_settings = ClusterSettings(balance=False)  # for a new cluster; some runs enable the balancer
        self.has_fast_balancing = False  # balance range tables every 500 ms
        self._subscribers = subscribers

    def start(self) -> None:
        """Build a new coordinator core from the data directory and run it. A full or damaged disk prevents that."""
        data_dir = self.machine.data_dir
        rng = self.world.rng(f"core {self.name} {self.starts}")
        try:
            self.store = open_store(self, self.machine, rng_of(rng), self._disk_failed)
        except (DiskFull, CorruptionError) as error:
            self._refuse(str(error), permanent=isinstance(error, CorruptionError))
            return
        self.core = Coordinator(
            NodeId(self.name),
            data_dir.incarnation,
            self.store.engine,
            rng,
            self.machine.timing,
            given=tuple(info_of(name) for name in self._given()),
            new_cluster=not self.machine.lost_data_dirs,
        )
        self.core.driver.search.settings = self.initial_settings
        self.core.driver.requests.users.has_keys = True  # so it accepts users
        self.core.driver.read_clock = self.read_clock
        if self.has_fast_balancing:
            _balance_fast(self.core.driver.replica_scheduler.range_balance)
        self.core.load(self.store.recovered, self.clock.now_ms())
        self._stopping_ms = None
        self.began()
        self.core.driver.broadcast_version()

    def set_fast_balancing(self, *, on: bool) -> None:
        """Switch the range balancer between a pass every 500 ms and its usual pace.

        It does nothing if the run has no fast balancing, or the coordinator is down.
        """
        if self.has_fast_balancing and self.alive:
            self.core.driver.replica_scheduler.range_balance.every_ms = _FAST_BALANCE_MS if on else EVERY_MS

    @property
    def host(self) -> MultiRaft[MapStateMachine]:
        """The host of this coordinator's replica of the coordinator group."""
        return self.core.host

    @property
    def leads(self) -> tuple[bool, int]:
        """Whether this coordinator considers itself the leader, and its term."""
        hosted = self.core.hosted if self.alive else None
        term = hosted.replica.term if hosted is not None else 0
        return (self.alive and self.core.leadership.leading, term)

    @property
    def map_version(self) -> int:
        """The version of its shard map, or of the last one before it ended."""
        return self.core.state.map.version if self.starts else 0

    def _disk_failed(self) -> None:
        raise InvariantViolation("a flush failed, although no fault affects the disk of a coordinator")

    def turn(self) -> None:
        """Run the same turn as `server/coordinator.py`. End the process after a clean stop."""
        transferred = run_turn(self.core, self, stopping=self._stopping_ms is not None)
        if self._stopping_ms is not None and (
            transferred or self.clock.now_ms() - self._stopping_ms > _TRANSFER_TIMEOUT_MS
        ):
            self.store.stop()
            self.ended()

    def handle_idle_frames(self, arrivals: list[ReceivedFrame], now_ms: int) -> bool:
        """Handle frames without a turn and return True if all are idle; otherwise change nothing and return False.

        Idle frames are heartbeats without reports during a lease, and known messages of other coordinators.
        """
        core = self.core
        messages = [codec.decode_to_coordinator(arrival.body) for arrival in arrivals]
        if not all(self._is_idle(message, now_ms) for message in messages):
            return False
        core.host.tick(now_ms)
        core.driver.liveness.tick(core.host.now_ms)
        for arrival, message in zip(arrivals, messages, strict=True):
            if isinstance(message, NodeHeartbeat):
                for peer, reply in core.driver.node_registry.heartbeat(arrival.sender, message):
                    self.reply(peer, reply)
                core.driver.first_versions.record(message)
            else:
                core.receive(arrival.sender, message)
        return True

    def _is_idle(self, message: IncomingMessage | PeerFrame | GroupMessage, now_ms: int) -> bool:
        core, hosted = self.core, self.core.hosted
        if isinstance(message, CoordinatorHello):
            is_peer = hosted is not None and generation_of(message.replica) == generation_of(hosted.replica.id)
            return is_peer and core.peers.known.get(message.name) == message
        if not isinstance(message, NodeHeartbeat) or message.reports or not core.driver.liveness.is_up(message.node):
            return False
        now_ms += core.host.clock.shift_ms
        return core.leadership.has_lease and hosted is not None and hosted.replica.holds_lease_at(now_ms)

    def next_ms(self) -> int:
        """Return the earliest deadline of the core and the disk, or the next check while the process stops.

        Of a follower's core, only its replica and its peers count.
        """
        if self._stopping_ms is not None:
            return self.clock.now_ms() + _STOPPING_MS
        core, hosted = self.core, self.core.hosted
        if (
            hosted is None
            or hosted.installing
            or hosted.replica.role is not Role.FOLLOWER
            or core.snapshot_streams.busy
        ):
            return min(core.next_ms(), self.store.next_ms())
        due_ms = min(hosted.replica.next_deadline_ms(), core.peers.next_ms()) - core.host.clock.shift_ms
        return min(due_ms, self.store.next_ms())

    # For `run_turn` --------------------------------------------------------------------------------------------------

    def receive(self) -> tuple[Iterable[tuple[bytes, IncomingMessage | PeerFrame | GroupMessage]], bool]:
        """Take and decode all frames of the inbox. The flag for new subscribers is always False, as they are fixed."""
        return [(arrival.sender, codec.decode_to_coordinator(arrival.body)) for arrival in self.drain()], False

    def reply(self, peer: bytes, message: Message) -> None:
        """Send a message to a node or client."""
        target = peer.decode().partition("#")[0]
        self.network.send(self.name, target, ReceivedFrame(REPLIES, self.address.encode(), codec.encode(message)))

    def send_to_peers(self, messages: Mapping[PeerAddress, list[PeerMessage]], link: int) -> None:
        """Send each known coordinator its messages in one frame.

        Raises InvariantViolation if a vote or acknowledgement among them is not on disk yet.
        """
        for (name, incarnation), batch in messages.items():
            check_durable(batch, self.machine.data_dir)
            known = self.core.addresses().get(name)
            if known is not None:
                header = (link, self.core.host.now_ms, self.core.links.echo_timestamps(name), versions.PROTOCOL_VERSION)
                frame = PeerFrame(0, NodeId(self.name), incarnation or known[1], tuple(batch), *header)
                self.network.send(self.name, name, ReceivedFrame(CHANNEL_OF_LINK[link], b"", codec.encode(frame)))

    def send_to_group(self, messages: Sequence[tuple[NodeId, GroupMessage]]) -> None:
        """Send messages about the coordinator group to other coordinators."""
        for name, message in messages:
            self.network.send(self.name, name.partition("#")[0], ReceivedFrame(WORDS, b"", codec.encode(message)))

    def broadcast(self, messages: Sequence[MapDelta | MapVersion | CoordinatorAddresses]) -> None:
        """Publish changes of the shard map to all nodes and clients."""
        leads, term = self.leads if messages else (False, 0)
        for message in messages:
            # A single coordinator publishes its stored map even before it leads, and followers publish addresses.
            if leads or not (self.core.driver.is_single_coordinator or isinstance(message, CoordinatorAddresses)):
                self.published(term)
            body = codec.encode(message)
            for target in self._subscribers():
                self.network.send(self.name, target, ReceivedFrame(BROADCAST, self.name.encode(), body))

    def log(self, events: Sequence[str]) -> None:
        """Add log lines to the trace."""
        for event in events:
            self.world.log(f"{self.name}: {event}")

    def run_background_work(self, now_ms: int) -> None:
        """Let the simulated store do its work between turns, such as engine flushes and log checkpoints."""
        self.store.run_background_work(self.core.host, self.core.host.log_cache.kept.exchange, now_ms)


def info_of(name: str) -> CoordinatorInfo:
    """Return the addresses of a simulated coordinator, which contain its name."""
    return CoordinatorInfo(NodeId(name), f"{name}:1", f"{name}:1")


def _balance_fast(scheduler: RangeBalanceScheduler) -> None:
    """Set intervals so short that range tables are balanced within a run."""
    scheduler.first_ms, scheduler.every_ms = 1_000, _FAST_BALANCE_MS
    scheduler.bounds = BalancerSettings(move_cooldown_ms=2_000, transfer_cooldown_ms=2_000)
