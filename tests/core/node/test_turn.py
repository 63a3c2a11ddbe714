"""The order of steps in a node's turn, which the server and the simulator share (rules 7 and 8)."""

import random

import pytest

from tests.core.node.recording_io import RecordingIo
from zkv.core.node.node import Node
from zkv.core.node.registration import NodeIdentity
from zkv.core.node.turn import run_turn
from zkv.core.protocol.frames import BulkReceipt
from zkv.core.raft.ready import Timing
from zkv.ids import NodeId
from zkv.storage.memory import MemoryEngine


def new_node() -> Node:
    identity = NodeIdentity(NodeId("n1"), 1, "n1:1", "", 1.0)
    node = Node(identity, 7, MemoryEngine(), random.Random(1), Timing())
    node.load({}, 0)
    return node


@pytest.mark.rule(8)
def test_clock_is_read_after_receive_and_sends_precede_write() -> None:
    node, io, peer = new_node(), RecordingIo(), (NodeId("n2"), 1)
    node.host.effects.messages[peer] = node.host.effects.bulk[peer] = [BulkReceipt(1, 1)]
    assert not run_turn(node, io)
    assert io.steps == [
        "receive",
        "clock",
        "send messages",
        "send snapshots",
        "write",
        "reply",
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
