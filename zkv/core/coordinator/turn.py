"""One turn of a coordinator's process. The server and the simulator both run `run_turn`, each with its own io."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol

from zkv.core.coordinator.coordinator import Coordinator
from zkv.core.coordinator.incoming_messages import IncomingMessage
from zkv.core.message import Message
from zkv.core.multiraft.bulk.transfers import send_bulk
from zkv.core.multiraft.link_monitor import RAFT_LINK
from zkv.core.multiraft.turn_state import EffectsStore, PeerAddress
from zkv.core.protocol.coordinator_group import GroupMessage
from zkv.core.protocol.frames import PeerFrame, PeerMessage
from zkv.core.shardmap.messages import CoordinatorAddresses, MapDelta, MapVersion
from zkv.ids import NodeId


class CoordinatorIo(Protocol):
    """The network, disk and clock of a coordinator's process. No method waits for a peer, a client or a flush."""

    @property
    def store(self) -> EffectsStore: ...

    def receive(self) -> tuple[Iterable[tuple[bytes, IncomingMessage | PeerFrame | GroupMessage]], bool]:
        """All messages that have arrived, each with its sender; and whether the broadcast has a new subscriber."""
        ...

    def now_ms(self) -> int:
        """Read the clock."""
        ...

    def reply(self, peer: bytes, message: Message) -> None:
        """Send a message to a node or client."""
        ...

    def send_to_peers(self, messages: Mapping[PeerAddress, list[PeerMessage]], link: int) -> None:
        """Send one frame to each of these coordinators."""
        ...

    def send_to_group(self, messages: Sequence[tuple[NodeId, GroupMessage]]) -> None:
        """Send messages about the coordinator group to other coordinators."""
        ...

    def broadcast(self, messages: Sequence[MapDelta | MapVersion | CoordinatorAddresses]) -> None:
        """Publish changes of the shard map."""
        ...

    def log(self, events: Sequence[str]) -> None:
        """Write log lines."""
        ...

    def run_background_work(self, now_ms: int) -> None:
        """Let the store flush its engine, shorten the log and check the free space."""
        ...


def run_turn(coordinator: Coordinator, io: CoordinatorIo, *, stopping: bool = False) -> bool:
    """Run one turn of the coordinator: receive messages, decide, and then write and send.

    With `stopping`, it also transfers leadership away, and returns True once the process may stop. Otherwise it returns
    False.
    """
    received, is_subscribed = io.receive()
    now_ms = io.now_ms()  # after the last message was received (rule 8)
    coordinator.tick(now_ms)
    if io.store.flushed():
        coordinator.host.persisted()
    for sender, message in received:
        coordinator.receive(sender, message)
    if is_subscribed:
        coordinator.driver.broadcast_version()
    transferred = stopping and coordinator.drain_leaders()
    turn = coordinator.turn()
    coordinator.transfers.tick(coordinator.host.now_ms)
    coordinator.transfers.route(turn.effects.messages, turn.effects.bulk, coordinator.host.now_ms)
    io.send_to_peers(turn.effects.messages, RAFT_LINK)  # only messages that need no flush (rule 7)
    send_bulk(turn.effects.bulk, io.send_to_peers)
    io.send_to_group(turn.group_messages)
    io.store.write(turn.effects, now_ms)
    io.store.apply(turn.effects)
    for peer, reply in turn.answers:
        io.reply(peer, reply)
    io.broadcast(turn.broadcasts)
    io.log(coordinator.events())
    io.run_background_work(now_ms)
    return transferred
