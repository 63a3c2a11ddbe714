"""The process of a coordinator without sockets and disk. It runs the server's turn, with all encoding and decoding."""

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from random import Random

import msgspec

from zkv import limits
from zkv.core.coordinator.coordinator import Coordinator
from zkv.core.coordinator.incoming_messages import IncomingMessage
from zkv.core.coordinator.state.state import MapCommand
from zkv.core.message import Message
from zkv.core.multiraft.turn_state import Effects, PeerAddress
from zkv.core.protocol.coordinator_group import CoordinatorInfo, GroupMessage
from zkv.core.protocol.frames import PeerFrame, PeerMessage
from zkv.core.raft.messages import LogBatch
from zkv.core.raft.ready import Timing
from zkv.core.shard.key_layout import row_key
from zkv.ids import NodeId
from zkv.lab.sim.environment.world import InvariantViolation
from zkv.net.sockets import DRAIN_MAX
from zkv.storage.memory import MemoryEngine
from zkv.storage.replay import Replay
from zkv.wire import codec

_ME = CoordinatorInfo(NodeId("c1"), "c1:7400", "c1:7401")


class MemoryCoordinator:
    """Runs the only coordinator of a cluster in memory, and serves as its `CoordinatorIo`.

    `inbox` and `outbox` hold the received and the sent frames, each with the id of its peer.
    """

    def __init__(self, rng: Random) -> None:
        self.clock_ms = 1_000_000
        self.inbox: deque[tuple[bytes, bytes]] = deque()
        self.outbox: list[tuple[bytes, bytes]] = []
        self.is_flushing = False
        self._rng = rng
        self._rows = MemoryEngine()
        self._log: list[bytes] = []
        self.start()

    def start(self) -> None:
        """Create the coordinator anew from the stored log and rows: it has the map, but no connections or reports."""
        replay = Replay()
        for batch in self._log:
            replay.apply(msgspec.msgpack.decode(batch, type=LogBatch))
        self.core = Coordinator(_ME.name, 1, self._rows, self._rng, Timing(), given=(_ME,))
        self.core.load(replay.replicas, self.clock_ms)
        self.is_flushing = False

    def restart_after(self, command: MapCommand) -> None:
        """Write the changes of the command directly into the stored rows, and start the coordinator again."""
        hosted = self.core.hosted
        assert hosted is not None
        assert hosted.machine is not None
        changes = self.core.state.changes(command)
        self._rows.apply({row_key(hosted.machine.space, key): value for key, value in changes.items()})
        self.start()

    @property
    def store(self) -> "MemoryCoordinator":
        """The coordinator's storage, which this object also provides."""
        return self

    def write(self, effects: Effects, now_ms: int) -> None:
        """Append to the log. The flush ends before the next turn."""
        del now_ms
        if effects.log is not None:
            self._log.append(codec.encode(effects.log))
            self.is_flushing = True

    def apply(self, effects: Effects) -> None:
        """Write a turn's row changes to the engine in memory, and flush them at once. Range deletions are ignored."""
        self._rows.apply(effects.changes)
        self._rows.flush()
        if effects.flush_engine:
            self.core.host.engine_flush_begins()
            self.core.host.engine_flushed()

    def flushed(self) -> bool:
        """Whether a flush has ended since the last call."""
        has_ended, self.is_flushing = self.is_flushing, False
        return has_ended

    def receive(self) -> tuple[Iterator[tuple[bytes, IncomingMessage | PeerFrame | GroupMessage]], bool]:
        """Take and decode as many frames from `inbox` as a server takes in one turn. The flag is always False."""
        taken: list[tuple[bytes, bytes]] = []
        size = 0
        while self.inbox and len(taken) < DRAIN_MAX and size <= limits.DRAIN_BYTES_MAX:
            taken.append(self.inbox.popleft())
            size += len(taken[-1][1])
        return ((peer, codec.decode_to_coordinator(body)) for peer, body in taken), False

    def now_ms(self) -> int:
        """Return the simulated time."""
        return self.clock_ms

    def reply(self, peer: bytes, message: Message) -> None:
        """Encode a message for `peer` into `outbox`. Raises InvariantViolation if it is too large for a frame."""
        body = codec.encode(message)
        if len(body) > limits.FRAME_BYTES_MAX:
            raise InvariantViolation(f"a {type(message).__name__} of {len(body)} bytes does not fit into a frame")
        self.outbox.append((peer, body))

    def broadcast(self, messages: Sequence[Message]) -> None:
        """Encode the map changes for their CPU cost, and drop them, because the modelled nodes keep no map."""
        for message in messages:
            codec.encode(message)

    def send_to_peers(self, messages: Mapping[PeerAddress, list[PeerMessage]], link: int) -> None:
        """Send nothing, because the cluster has no other coordinator."""

    def send_to_group(self, messages: Sequence[tuple[NodeId, GroupMessage]]) -> None:
        """Send nothing, because the cluster has no other coordinator."""

    def log(self, events: Sequence[str]) -> None:
        """Drop the log lines."""

    def run_background_work(self, now_ms: int) -> None:
        """Do nothing, because the disk in memory needs no background work."""
