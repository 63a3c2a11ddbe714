"""One turn of a node's process. The server and the simulator both run `run_turn`, each with its own `NodeIo`.

A full turn does everything that is due. The turns of the next 20 ms are short: they handle their messages by the same
functions, and leave to the next full turn what no sender waits for. That is timers, periodic and background work, and
the committed entries of followers.
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple, Protocol

from zkv.core.message import Message
from zkv.core.multiraft.link_monitor import BULK_LANE, RAFT_LANE
from zkv.core.multiraft.turn_state import EffectsStore, PeerAddress
from zkv.core.node.conditions import NodeConditions
from zkv.core.node.node import ClientMessage, CoordinatorMessage, Node
from zkv.core.protocol.frames import PeerFrame, PeerMessage
from zkv.core.shardmap.messages import CoordinatorAddresses, MapDelta, MapVersion


class Received(NamedTuple):
    """All messages that a turn handles. They may be decoded while the turn iterates over them. None: `()`."""

    requests: Iterable[tuple[bytes, ClientMessage | PeerFrame]]  # with the routing id of the sender
    coordinator: Iterable[CoordinatorMessage]
    broadcasts: Iterable[MapDelta | MapVersion | CoordinatorAddresses]


class NodeStore(EffectsStore, Protocol):
    """The disk of a node."""

    @property
    def holds_back(self) -> bool:
        """Whether the last batch waits for a checkpoint. The background work of this turn must start both."""
        ...


class NodeIo(Protocol):
    """The network, disk and clock of a node's process. No method waits for a peer, a client or a flush."""

    @property
    def store(self) -> NodeStore: ...

    def receive(self) -> Received:
        """Everything that has arrived by now."""
        ...

    def has_more(self) -> bool:
        """Whether more messages wait that this turn must handle too. Not for ever: clients wait for its end."""
        ...

    def now_ms(self) -> int:
        """Read the clock."""
        ...

    def conditions(self) -> NodeConditions:
        """The state of the process, for this turn."""
        ...

    def reply(self, client: bytes, message: Message) -> None:
        """Send a message to a client of this node."""
        ...

    def send_to_peers(self, messages: Mapping[PeerAddress, list[PeerMessage]], lane: int) -> None:
        """Send one frame to each of these nodes."""
        ...

    def send_to_coordinator(self, messages: Sequence[Message]) -> None:
        """Send messages to the coordinator that leads."""
        ...

    def log(self, events: Sequence[str]) -> None:
        """Write log lines."""
        ...

    def refused(self, reason: str) -> None:
        """The coordinator refuses this node for good: the process must end."""
        ...

    def follow_map(self) -> None:
        """Connect to the nodes and coordinators of the shard map that the node has now. Called after a change."""
        ...

    def replies_sent(self) -> None:
        """All replies of the turn are sent."""
        ...

    def run_background_work(self, now_ms: int) -> None:
        """Let the store flush its engine, shorten the log and check the free space."""
        ...

    def disk_state(self, now_ms: int) -> tuple[bool, bool]:
        """Whether the disk is full, and whether a flush takes too long."""
        ...


def run_turn(node: Node, io: NodeIo, *, stopping: bool = False) -> bool:
    """Run one turn. `stopping`: transfer leadership away; returns whether that is done.

    If more messages have arrived meanwhile, the next call continues the turn: one flush then covers all of them.
    """
    received = io.receive()
    now_ms = io.now_ms()  # after the last message was received (rule 8)
    requests, commands, broadcasts = received
    is_flushed = node.host.pipeline.running and io.store.flushed()
    if stopping or commands or broadcasts or not (requests or is_flushed) or not node.begin_short_turn(now_ms):
        node.tick(now_ms, io.conditions())
    if is_flushed:
        node.host.persisted()
    for sender, message in requests:
        if isinstance(message, PeerFrame):
            node.from_peer(message)
        else:
            node.from_client(sender, message)
        if node.pending.answers:
            for client, reply in node.take_ready_replies():
                io.reply(client, reply)
    if not node.is_short:
        for command in commands:
            node.from_coordinator(command)
        for broadcast in broadcasts:
            node.broadcast(broadcast)
    elif not (node.must_end_turn() or is_flushed):
        io.replies_sent()
        return False
    if not stopping and io.has_more():
        node.continue_turn()
        return False
    transferred = stopping and node.drain_leaders()
    _end_turn(node, io, now_ms)
    if io.store.flushed() and node.host.persisted():  # the flush was short: send what waited for it now
        if node.is_short:
            _send_ready(node, io)
        if not node.is_short or node.host.has_work:
            _end_turn(node, io, now_ms)
    io.replies_sent()
    if not node.is_short or io.store.holds_back:
        io.run_background_work(now_ms)
        full, hangs = io.disk_state(now_ms)
        if full or hangs or node.service.disk_full:
            node.set_disk_state(full=full, hangs=hangs)
    return transferred


def _send_ready(node: Node, io: NodeIo) -> None:
    """Send messages and replies before the turn ends. Those that wait for a flush are not among them (rule 7)."""
    messages = node.host.effects.messages
    if messages:
        io.send_to_peers(messages, RAFT_LANE)
        messages.clear()
    if node.pending.answers:
        for client, reply in node.take_ready_replies():
            io.reply(client, reply)


def _end_turn(node: Node, io: NodeIo, now_ms: int) -> None:
    """Do what the turn has led to. Only messages that need no flush are among its effects (rule 7)."""
    if node.is_short:
        node.advance()
        _send_ready(node, io)
    turn = node.turn()
    effects = turn.effects
    if effects.messages:
        io.send_to_peers(effects.messages, RAFT_LANE)
    io.store.write(effects, now_ms)
    for client, reply in turn.answers:
        io.reply(client, reply)
    if effects.bulk:
        io.send_to_peers(effects.bulk, BULK_LANE)
    io.store.apply(effects)
    if turn.coordinator:
        io.send_to_coordinator(turn.coordinator)
    if turn.events:
        io.log(turn.events)
    if turn.stop:
        io.refused(turn.stop)
    if turn.is_map_new:
        io.follow_map()
