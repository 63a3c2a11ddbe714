"""What a turn needs from its process: network, disk and clock. The server and the simulator each provide them."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol

from zkv.core.message import Message
from zkv.core.multiraft.turn_state import EffectsStore, PeerAddress
from zkv.core.node.node import ClientMessage, CoordinatorMessage
from zkv.core.node.turn_contract import NodeConditions
from zkv.core.protocol.frames import PeerFrame, PeerMessage
from zkv.core.shardmap.messages import CoordinatorAddresses, MapDelta, MapVersion

# All messages that a turn handles: requests, the coordinator's messages, and its broadcasts. They may be decoded while
# the turn iterates over them. A part without messages is `()`. A shortcut turn needs its single request in a list.
Received = tuple[
    Iterable[tuple[bytes, ClientMessage | PeerFrame]],  # with the routing id of the sender
    Iterable[CoordinatorMessage],
    Iterable[MapDelta | MapVersion | CoordinatorAddresses],
]


class NodeStore(EffectsStore, Protocol):
    """The disk of a node."""

    @property
    def holds_back(self) -> bool:
        """Whether the last batch waits for a checkpoint. The background work of this turn must start both."""
        ...

    def writes_at_once(self, now_ms: int) -> bool:
        """Whether `write` would start the flush of a batch now, and not hold it back."""
        ...


class NodeIo(Protocol):
    """The network, disk and clock of a node's process. No method waits for a peer, a client or a flush."""

    @property
    def store(self) -> NodeStore: ...

    def receive(self) -> Received:
        """Take all messages that have arrived from clients, peers and the coordinator, without waiting."""
        ...

    def has_more(self) -> bool:
        """Whether more messages wait that this turn must handle too. It must become False soon: clients wait."""
        ...

    def now_ms(self) -> int:
        """Read the clock."""
        ...

    def conditions(self) -> NodeConditions:
        """Return the conditions that limit the work of a turn with timers, such as a backlog of the engine."""
        ...

    def reply(self, client: bytes, message: Message) -> None:
        """Send a message to a client of this node."""
        ...

    def send_to_peers(self, messages: Mapping[PeerAddress, list[PeerMessage]], link: int) -> None:
        """Send each of these nodes its messages in one frame. `link` is RAFT_LINK or BULK_LINK."""
        ...

    def send_to_coordinator(self, messages: Sequence[Message]) -> None:
        """Send messages to the coordinator that leads."""
        ...

    def log(self, events: Sequence[str]) -> None:
        """Write log lines."""
        ...

    def refused(self, reason: str) -> None:
        """End the process, because the coordinator refuses this node for good."""
        ...

    def follow_map(self) -> None:
        """Connect to the nodes and coordinators of the node's shard map. It is called whenever they may be new."""
        ...

    def replies_sent(self) -> None:
        """Tell the process that the turn has sent all its replies."""
        ...

    def run_background_work(self, now_ms: int) -> None:
        """Let the store flush its engine, shorten the log and check the free space."""
        ...

    def disk_state(self, now_ms: int) -> tuple[bool, bool]:
        """Whether the disk is full, and whether a flush takes too long."""
        ...
