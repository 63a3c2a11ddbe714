"""Runs the turns of three nodes one by one, with shortcut turns, and tells the kind of each."""

from collections.abc import Mapping, Sequence

from tests.core.node.recording_io import RecordingIo
from tests.core.node.three_nodes import CLIENT, CLUSTER, SHARD, Trio
from zkv import limits
from zkv.core.message import Message
from zkv.core.multiraft.turn_state import Effects, PeerAddress
from zkv.core.node.node_io import Received
from zkv.core.node.shortcuts import NodeShortcuts
from zkv.core.node.turn import run_turn
from zkv.core.protocol.frames import PeerFrame, PeerMessage, ReplyFrame
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.shard.commands import MAJORITY, Put, ReadGroup, WriteGroup
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.ids import NodeId
from zkv.wire import codec

READ = ReadGroup(9, SHARD, 1, 1_000, False, (b"a",))


def put(number: int, value: bytes, copies: int = MAJORITY) -> WriteGroup:
    client = (1).to_bytes(6, "big") + bytes(10)
    return WriteGroup(number, SHARD, 1, 1_000, client, number, number, copies, False, (Put(b"a", value),))


class TrioIo(RecordingIo):
    """Runs `run_turn` on one machine of a trio. A flush ends in its turn, unless the machine has a slow disk."""

    def __init__(self, trio: Trio, name: str) -> None:
        super().__init__()
        self.trio, self.machine = trio, trio.machines[name]
        self.node = self.machine.node
        self.replica = self.node.host.hosted[SHARD].replica
        self.shortcuts = NodeShortcuts(self.node, self)
        self.replies: list[GroupReply] = []
        self.sent: list[PeerMessage] = []
        self.decodes_late = False

    def turn(self, *groups: Group) -> str:
        """Run one turn, and return its kind: "shortcut", "full", or "timers" for a full one with timers."""
        if groups:
            self.trio.queue(self.machine.name, *groups)
        self.steps, self.replies, self.sent = [], [], []
        self.shortcuts.count = 0
        run_turn(self.node, self, self.shortcuts)
        return "shortcut" if self.shortcuts.count else "timers" if self.node.mode.has_timers else "full"

    def deliver(self, message: Message) -> None:
        """The message waits for the next turn."""
        self.machine.inbox.append(codec.encode(message))

    def receive(self) -> Received:
        requests = [(CLIENT, codec.decode_to_node(body)) for body in self.machine.inbox]
        self.machine.inbox.clear()
        return iter(requests) if self.decodes_late else requests, (), ()

    def now_ms(self) -> int:
        return self.trio.now_ms

    def write(self, effects: Effects, now_ms: int) -> None:
        if effects.log is not None:
            self.machine.in_flight = codec.encode(effects.log)

    def flushed(self) -> bool:
        if self.machine.in_flight is None or self.machine.slow_disk:
            return False
        self.machine.flushed.append(self.machine.in_flight)
        self.machine.in_flight = None
        return True

    def apply(self, effects: Effects) -> None:
        self.machine.rows.apply(effects.changes)

    def reply(self, client: bytes, message: Message) -> None:
        if isinstance(message, ReplyFrame):
            self.replies += message.replies

    def send_to_peers(self, messages: Mapping[PeerAddress, Sequence[PeerMessage]], link: int) -> None:
        for (target, incarnation), batch in messages.items():
            self.sent += batch
            frame = PeerFrame(CLUSTER, NodeId(self.machine.name), incarnation, tuple(batch), protocol=PROTOCOL_VERSION)
            self.trio.machines[target].inbox.append(codec.encode(frame))


def settled(*, lease_reads: bool = True) -> tuple[Trio, TrioIo, TrioIo, TrioIo]:
    """The leader, the follower that gets appends first, and the other one. Each has just run its timers."""
    return at_rest(Trio(gather_ms=10, lease_reads=lease_reads))


def at_rest(trio: Trio) -> tuple[Trio, TrioIo, TrioIo, TrioIo]:
    """As `settled`, for a trio with a history."""
    leader = trio.leader()
    trio.pass_ms(200)
    trio.run(lambda: trio.now_ms % limits.HEARTBEAT_MS == 50, step_ms=1)
    names = [leader, *sorted(trio.others(leader), key=lambda name: (name < leader, name))]
    first, second, third = (TrioIo(trio, name) for name in names)
    assert [io.turn() for io in (first, second, third)] == ["timers"] * 3
    for io in (first, second, third):
        io.node.mode.end_full_turn(leaves_work=False)  # this store has no background work
    return trio, first, second, third
