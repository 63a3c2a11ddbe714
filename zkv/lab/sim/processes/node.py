"""Nodes of a simulated cluster: `core.node.turn`, with the simulator's network, disk and clock."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from copy import copy
from random import Random

from zkv.core.message import Message
from zkv.core.multiraft.interfaces import RecoveredReplica
from zkv.core.multiraft.multiraft import LostStateError, MultiRaft, PeerAddress
from zkv.core.node.given_up_directories import GivenUpError
from zkv.core.node.node import CoordinatorMessage, Node
from zkv.core.node.node_io import NodeIo, Received
from zkv.core.node.registration import NodeIdentity
from zkv.core.node.shortcuts import NodeShortcuts
from zkv.core.node.stats.cpu_reporter import CpuTimes
from zkv.core.node.stats.speed_reporter import SpeedReporter
from zkv.core.node.turn import run_turn
from zkv.core.node.turn_contract import NodeConditions
from zkv.core.protocol import versions
from zkv.core.protocol.cluster_recovery import RecoveryNotice
from zkv.core.protocol.coordinator_group import NotLeader
from zkv.core.protocol.coordinator_selector import CoordinatorSelector
from zkv.core.protocol.frames import BulkPiece, Forward, ForwardReply, PeerFrame, PeerMessage
from zkv.core.protocol.messages import HeartbeatAck
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.slow_nodes import NodeSpeed
from zkv.ids import NodeId, ReplicaId
from zkv.lab.sim.environment.flipped_blocks import FlippedBlocks
from zkv.lab.sim.environment.network import Network, ReceivedFrame
from zkv.lab.sim.environment.old_format import index_as_format_6, remove_derived_data
from zkv.lab.sim.environment.row_loader import SimulatedRowLoader
from zkv.lab.sim.environment.world import Clock, World
from zkv.lab.sim.processes.client import target_of
from zkv.lab.sim.processes.durability import check_durable
from zkv.lab.sim.processes.heartbeats import idle_frame
from zkv.lab.sim.processes.process import (
    BROADCAST,
    CHANNEL_OF_LINK,
    REPLIES,
    ROUTER,
    HostMachine,
    StatefulProcess,
    open_store,
    rng_of,
)
from zkv.lab.sim.processes.twin import Twin
from zkv.storage.errors import CorruptionError, DiskFull, FlushFailed
from zkv.storage.memory import MemoryEngine
from zkv.wire import codec

SAMPLED_EVERY = 1  # sample the key of each operation, since a run has few
RATES_KNOWN_MS = 1_500  # request rates count as known after this time, since runs are short
_TRANSFER_TIMEOUT_MS = 3_000
_STOPPING_MS = 20
_CONTINUING = 0.4  # the share of the runs in which a turn can continue with further messages
_CONTINUED = 0.2  # the probability, in such a run, that a turn with writes or messages of peers continues
_CONTINUATIONS_MAX = 2
_COLD_ROWS = 0.3  # the share of the runs in which rows can be cold


class SimNode(StatefulProcess):
    """Runs the product's node core in a simulated process, and serves as its `NodeIo`.

    Each start builds a new `node` from the data directory, so only stored data survives a kill. Each message to a peer
    is checked: a vote or acknowledgement in it must already be on disk.

    `join` returns the addresses of the coordinators at a start. With `has_twin`, a second node repeats each turn
    without shortcuts (`twin.py`). `steady_turns` counts the turns that took a shortcut.
    """

    node: Node
    shortcuts: NodeShortcuts
    _speed_reporter: SpeedReporter
    choice: CoordinatorSelector

    def __init__(
        self,
        world: World,
        network: Network,
        name: str,
        clock: Clock,
        machine: HostMachine,
        *,
        zone: str,
        join: Callable[[], list[str]],
        has_twin: bool = False,
    ) -> None:
        super().__init__(world, network, name, clock, machine)
        self.zone = zone
        self.cpu_times: Callable[[], CpuTimes | None] = lambda: None  # see `zkv.lab.sim.machines`
        self._join = join
        self.address = f"{name}:1"
        self._coordinators: tuple[str, ...] = ()  # from the last shard map
        self.may_be_refused = False  # the node was or will be removed from the cluster
        self.old_format_share = 0.2  # of the starts: they find no derived data; as many find the old expiry index
        self.steady_turns = 0
        self.flipped_blocks: FlippedBlocks | None = None
        self.observe: Callable[[bytes, object], None] | None = None  # gets each received frame, and each reply
        self._has_twin = has_twin
        self._twin: Twin | None = None
        self._io: NodeIo = self
        self._continues_turns = world.rng("continued turns").random() < _CONTINUING  # in this run
        self._has_cold_rows = world.rng("cold rows").random() < _COLD_ROWS
        self._speed_rng = world.rng(f"speed {name}")
        self._more_rng = world.rng(f"continued turns {name}")
        self._continuations = 0  # how often the present turn has continued
        self._has_more = False

    def start(self) -> None:
        """Build a new node core from the data directory and run it.

        The node stays down if its disk is full. If the directory is damaged, it stays down until that is replaced.
        """
        if self.broken:
            return
        data_dir = self.machine.data_dir
        rng = self.world.rng(f"core {self.name} {self.starts}")
        draw = self.world.rng(f"old format {self.name} {self.starts}").random()
        if draw < self.old_format_share:
            remove_derived_data(data_dir.engine)
        elif draw < 2 * self.old_format_share:
            index_as_format_6(data_dir.engine)
        try:
            self.store = open_store(self, self.machine, rng_of(rng), self._disk_failed)
            twins_rng = copy(rng)
            self.node = self._load(self.store.engine, self.store.recovered, rng)
        except DiskFull as error:
            self._refuse(str(error), permanent=False)
            return
        except FlushFailed:
            self._disk_failed()
            return
        except (CorruptionError, LostStateError) as error:
            self._refuse(str(error), permanent=True)
            return
        if self._has_twin:
            engine, recovered = data_dir.copies()
            self._twin = twin = Twin(self, self.store, self.node, self._load(engine, recovered, twins_rng), engine)
            self._io = twin.recorder
        self._speed_reporter = SpeedReporter(self.node, self._speed)
        self.shortcuts = NodeShortcuts(self.node, self._io)
        self._stopping_ms = None
        self.choice, self._coordinators = CoordinatorSelector(self._join()), ()
        self.began()

    def _load(self, engine: MemoryEngine, recovered: Mapping[ReplicaId, RecoveredReplica], rng: Random) -> Node:
        data_dir = self.machine.data_dir
        identity = NodeIdentity(NodeId(self.name), data_dir.incarnation, self.address, self.zone, 1.0)
        node = Node(identity, data_dir.cluster, engine, rng, self.machine.timing)
        node.load(recovered, self.clock.now_ms())
        node.host.log_cache.kept.load(self.store.kept.found, self.store.kept.bytes_max)
        node.request_sampler.every, node.sizes.rates.known_ms = SAMPLED_EVERY, RATES_KNOWN_MS
        node.registration.cpu.read_times = self.cpu_times
        node.read_clock = self.read_clock
        if self._has_cold_rows:
            SimulatedRowLoader(node.host, Random(rng.random()))
        return node

    @property
    def host(self) -> MultiRaft[ShardStateMachine]:
        """The host of this node's replicas."""
        return self.node.host

    def _speed(self) -> NodeSpeed:
        """Return one drawn flush time and the distance to the nearest node, in place of measurements."""
        trips_ms = [self.network.round_trip_us(self.name, peer) / 1_000 for peer in self.node.addresses()]
        return NodeSpeed(0.0, self.machine.speed.draw_us(self._speed_rng) / 1_000, min(trips_ms, default=None))

    def _disk_failed(self) -> None:
        """End the process after a failed flush, and record that in the data directory (rule 4)."""
        self.ended()
        self.machine.data_dir.was_damaged = True
        self._refuse("a flush failed", permanent=True)

    def turn(self) -> None:
        """Run the same turn as `server/node.py`, and let a twin repeat it. End the process after a clean stop."""
        stopping = self._stopping_ms is not None
        try:
            transferred = run_turn(self.node, self._io, self.shortcuts, stopping=stopping)
        except GivenUpError as error:
            self.refused(str(error))
            self.kill()
            return
        if self._twin is not None:
            self._twin.repeat_turn(stopping=stopping, took_shortcut=self.shortcuts.count > 0)
        self.send_to_coordinator(self._speed_reporter.due())
        if self._twin is not None:
            self._twin.node.host.distance_ms = self.node.host.distance_ms
        if self.store.has_flushed:  # the second flush of the turn has ended in it too
            self.wake()
        self.steady_turns += self.shortcuts.count
        self.shortcuts.count = 0
        if self._stopping_ms is not None and (
            transferred or self.clock.now_ms() - self._stopping_ms > _TRANSFER_TIMEOUT_MS
        ):
            self.store.stop()
            if self.alive:  # unless a flush failed
                self.ended()

    def handle_idle_frames(self, arrivals: list[ReceivedFrame], now_ms: int) -> bool:
        """Handle frames without a turn and return True if all are idle; otherwise change nothing and return False.

        Idle frames are heartbeats of other nodes, heartbeat replies of the coordinator, and known map versions.
        """
        messages = [
            message for arrival in arrivals if (message := idle_frame(arrival, self.node.follower.map)) is not None
        ]
        if len(messages) < len(arrivals):
            return False
        peers = [
            (one.sender, frame) for one, frame in zip(arrivals, messages, strict=True) if isinstance(frame, PeerFrame)
        ]
        if any(self.node.notices.is_due(sender, self.host.now_ms) for sender, _ in peers):
            return False
        for node in (self.node,) if self._twin is None else (self.node, self._twin.node):
            node.host.tick(now_ms)
            node.mode.forbid_shortcut()
            for message in messages:
                if isinstance(message, PeerFrame):
                    node.from_peer(message)
                elif isinstance(message, HeartbeatAck):
                    node.from_coordinator(message)
        for arrival, message in zip(arrivals, messages, strict=True):
            if isinstance(message, HeartbeatAck):
                self.choice.reply_received(arrival.sender.decode())
        return True

    def next_ms(self) -> int:
        """Return the next deadline of the core or the disk. While the node stops, its next check."""
        if self._stopping_ms is not None:
            return self.clock.now_ms() + _STOPPING_MS
        next_ms = self.node.next_ms()
        if self._twin is not None:
            self._twin.check_next_ms(next_ms)
        if isinstance(loader := self.node.host.loads.loader, SimulatedRowLoader):
            next_ms = min(next_ms, loader.next_ms())
        return min(next_ms, self.store.next_ms())

    # For `run_turn` --------------------------------------------------------------------------------------------------

    def receive(self) -> Received:
        """Receive all frames, sorted by socket.

        A simulated turn takes no time, so a random draw decides here whether more frames arrive during it.
        """
        may_continue = self._continues_turns and self._continuations < _CONTINUATIONS_MAX
        self._has_more = may_continue and self._more_rng.random() < _CONTINUED
        requests: list[ReceivedFrame] = []
        replies: list[ReceivedFrame] = []
        broadcasts: list[ReceivedFrame] = []
        by_channel = {REPLIES: replies, BROADCAST: broadcasts}
        for arrival in self.drain():
            by_channel.get(arrival.channel, requests).append(arrival)
        decoded = [(arrival.sender, codec.decode_to_node(arrival.body)) for arrival in requests]
        if self.observe is not None:
            for sender, frame in decoded:
                self.observe(sender, frame)
        return (
            tuple(decoded) if self._has_more else decoded,  # a tuple gets no shortcut turn, which would not continue
            self._decode_replies(replies) if replies else (),
            (codec.decode_broadcast(arrival.body) for arrival in broadcasts) if broadcasts else (),
        )

    def _decode_replies(self, arrivals: list[ReceivedFrame]) -> Iterator[CoordinatorMessage]:
        for arrival in arrivals:
            coordinator, message = arrival.sender.decode(), codec.decode_from_coordinator(arrival.body)
            if not isinstance(message, RecoveryNotice):  # which a node may have sent
                self.choice.reply_received(coordinator)
            if isinstance(message, NotLeader):
                self.choice.redirected(coordinator, message.leader)
            else:
                yield message

    def has_more(self) -> bool:
        """Whether the turn continues with more frames, which `receive` decides at random. If so, wake the process."""
        if not self._has_more:
            self._continuations = 0
            return False
        self._continuations += 1
        self.wake()
        return True

    def conditions(self) -> NodeConditions:
        """Return the conditions of the process that the core must know. Half of all disks count as low."""
        return NodeConditions(
            engine_backlogged=self.store.backlogged,
            refuses_snapshots=self.machine.data_dir.disk.full,
            is_disk_low=self.machine.data_dir.incarnation % 2 == 0,
        )

    def reply(self, client: bytes, message: Message) -> None:
        """Send a message to a client."""
        if self.observe is not None:
            self.observe(client, message)
        answer = ReceivedFrame(REPLIES, self.address.encode(), codec.encode(message))
        self.network.send(self.name, client.decode().partition("#")[0], answer, doubled=False)

    def send_to_peers(self, messages: Mapping[PeerAddress, list[PeerMessage]], link: int) -> None:
        """Send each node its messages in one frame. Messages to nodes that are not in the map are dropped.

        Raises InvariantViolation if a vote or acknowledgement among them is not on disk yet.
        """
        shard_map = self.node.follower.map
        nodes = shard_map.nodes if shard_map is not None else {}
        for (node, incarnation), batch in messages.items():
            check_durable(batch, self.machine.data_dir)
            known = nodes.get(node) if node != self.name else None
            if known is not None:
                frame = PeerFrame(
                    self.node.cluster,
                    NodeId(self.name),
                    incarnation or known.incarnation,
                    tuple(batch if self.flipped_blocks is None else map(self.flipped_blocks.pass_on, batch)),
                    link,
                    self.host.now_ms,
                    self.node.links.echo_timestamps(node),
                    versions.PROTOCOL_VERSION,
                )
                requests = any(isinstance(message, Forward | ForwardReply | BulkPiece) for message in batch)
                arrival = ReceivedFrame(
                    CHANNEL_OF_LINK[link], f"{self.name}#{self.starts}".encode(), codec.encode(frame)
                )
                self.network.send(self.name, node, arrival, doubled=not requests)

    def send_to_coordinator(self, messages: Sequence[Message]) -> None:
        """Send messages to the coordinator that leads, as far as this node knows."""
        me = f"{self.name}#{self.starts}".encode()
        for message in messages:
            coordinator = self.choice.select(self.clock.now_ms())
            self.network.send(self.name, target_of(coordinator), ReceivedFrame(ROUTER, me, codec.encode(message)))

    def log(self, events: Sequence[str]) -> None:
        """Add log lines to the trace."""
        for event in events:
            self.world.log(f"{self.name}: {event}")

    def refused(self, reason: str) -> None:
        """Stop the node: the coordinator refuses it permanently. It does not start with this data directory again."""
        assert self.may_be_refused, f"{self.name} was refused: {reason}"
        self.machine.data_dir.start_error = reason
        self.stop()

    def follow_map(self) -> None:
        """Learn the coordinators of the shard map. Store the cluster's id in the data directory."""
        shard_map = self.node.follower.map
        if shard_map is not None and shard_map.coordinators is not self._coordinators:
            self._coordinators = shard_map.coordinators
            self.choice.set_coordinators(shard_map.coordinators)
        if self.node.cluster:
            self.machine.data_dir.cluster = self.node.cluster

    def replies_sent(self) -> None:
        """Nothing to do: latencies are not measured."""

    def run_background_work(self, now_ms: int) -> None:
        """Let the simulated store do its work between turns, such as engine flushes and log checkpoints."""
        self.store.run_background_work(self.node.host, self.node.host.log_cache.kept.exchange, now_ms)

    def disk_state(self, now_ms: int) -> tuple[bool, bool]:
        """Whether the disk is full, and whether a flush takes too long."""
        return self.store.full, self.store.is_stalled(now_ms)
