"""The order of steps in a node's turn, which the server and the simulator share (rules 7 and 8)."""

import random
from collections.abc import Mapping, Sequence

import pytest

from zkv.core.message import Message
from zkv.core.multiraft.link_monitor import BULK_LANE
from zkv.core.multiraft.turn_state import Effects, PeerAddress
from zkv.core.node.conditions import NodeConditions
from zkv.core.node.node import Node
from zkv.core.node.registration import NodeIdentity
from zkv.core.node.turn import Received, run_turn
from zkv.core.protocol.frames import PeerMessage
from zkv.core.protocol.messages import StatsRequest
from zkv.core.raft.ready import Timing
from zkv.ids import NodeId
from zkv.storage.memory import MemoryEngine

CLIENT = b"client"


class RecordingIo:
    """Records the steps of a turn. It is the store, too. `flushes`: the results of `flushed`."""

    def __init__(self, *flushes: bool) -> None:
        self.steps: list[str] = []
        self.more = 0  # calls of `receive` that return further messages
        self.holds_back = False
        self._flushes = list(flushes)

    @property
    def store(self) -> "RecordingIo":
        return self

    def receive(self) -> Received:
        self.steps.append("receive")
        self.more -= 1
        return Received([(CLIENT, StatsRequest(1))], [], [])

    def has_more(self) -> bool:
        return self.more > 0

    def now_ms(self) -> int:
        self.steps.append("clock")
        return 10

    def conditions(self) -> NodeConditions:
        return NodeConditions()

    def flushed(self) -> bool:
        return bool(self._flushes) and self._flushes.pop(0)

    def write(self, effects: Effects, now_ms: int) -> None:
        self.steps.append("write")

    def apply(self, effects: Effects) -> None:
        self.steps.append("apply")

    def reply(self, client: bytes, message: Message) -> None:
        self.steps.append("reply")

    def send_to_peers(self, messages: Mapping[PeerAddress, list[PeerMessage]], lane: int) -> None:
        self.steps.append("send snapshots" if lane == BULK_LANE else "send messages")

    def send_to_coordinator(self, messages: Sequence[Message]) -> None:
        self.steps.append("report")

    def log(self, events: Sequence[str]) -> None:
        pass

    def refused(self, reason: str) -> None:
        raise AssertionError(reason)

    def follow_map(self) -> None:
        self.steps.append("follow map")

    def replies_sent(self) -> None:
        pass

    def run_background_work(self, now_ms: int) -> None:
        self.steps.append("background work")

    def disk_state(self, now_ms: int) -> tuple[bool, bool]:
        return False, False


def new_node() -> Node:
    identity = NodeIdentity(NodeId("n1"), 1, "n1:1", "", 1.0)
    node = Node(identity, 7, MemoryEngine(), random.Random(1), Timing())
    node.load({}, 0)
    return node


def test_clock_is_read_after_receive_and_sends_precede_write() -> None:
    node, io, peer = new_node(), RecordingIo(), (NodeId("n2"), 1)
    node.host.effects.messages[peer] = node.host.effects.bulk[peer] = []
    assert not run_turn(node, io)
    assert io.steps == [
        "receive",
        "clock",
        "send messages",
        "write",
        "reply",
        "send snapshots",
        "apply",
        "report",
        "follow map",
        "background work",
    ]


@pytest.mark.interpreted
def test_flush_that_ends_in_its_turn_is_handled_in_that_turn() -> None:
    node, io = new_node(), RecordingIo(True)
    persisted: list[int] = []

    def end_flush() -> bool:
        persisted.append(io.steps.count("write"))
        return True

    node.host.persisted = end_flush  # type: ignore[method-assign]
    run_turn(node, io)
    assert persisted == [1]
    assert io.steps.count("write") == 2


def test_turn_continues_while_messages_wait() -> None:
    node, io = new_node(), RecordingIo()
    io.more = 3
    for _ in range(3):
        run_turn(node, io)
    assert [step for step in io.steps if step in ("receive", "write")] == ["receive"] * 3 + ["write"]


def test_stopping_node_without_leaders_is_done_at_once() -> None:
    assert run_turn(new_node(), RecordingIo(), stopping=True)
