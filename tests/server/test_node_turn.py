"""A node's turn: the clock is read after the last message was received (rule 8), and active clients are counted."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import zmq

from tests.polling import is_readable
from zkv.core.message import Message
from zkv.core.protocol.frames import ForwardReply, PeerFrame, RequestFrame
from zkv.core.protocol.messages import StatsRequest
from zkv.core.shard.commands import Values
from zkv.ids import NodeId
from zkv.net import socket_io
from zkv.net.clock import now_ms
from zkv.server import node as node_module
from zkv.server.node import NodeProcess
from zkv.server.settings import NodeSettings
from zkv.testing.ports import ClaimedPorts
from zkv.wire import codec

pytestmark = pytest.mark.rule(8)


@pytest.fixture
def process(tmp_path: Path) -> Iterator[NodeProcess]:
    """An unregistered node, whose turns the test runs."""
    claimed = ClaimedPorts(2)
    listen, coordinator = (f"127.0.0.1:{port}" for port in claimed.ports)
    process = NodeProcess(NodeSettings(id="n1", data=tmp_path / "n1", listen=listen, join=(coordinator,)))
    yield process
    process.close()
    claimed.release()


def watch_receives(monkeypatch: pytest.MonkeyPatch, seen) -> None:
    """After each receive, call `seen` with the socket, the number of frames, and whether all were taken."""
    for name in ("receive_all_from_router", "receive_one_from_router"):

        def receive(socket, *more, original=getattr(socket_io, name), name=name):  # noqa: B008
            frames = original(socket, *more)
            seen(socket, len(frames), "all" in name)
            return frames

        monkeypatch.setattr(socket_io, name, receive)


@pytest.mark.interpreted
def test_clock_is_read_after_last_message_is_received(process: NodeProcess, monkeypatch: pytest.MonkeyPatch) -> None:
    steps: list[str] = []

    def read_clock() -> int:
        steps.append("clock")
        return now_ms()

    watch_receives(monkeypatch, lambda socket, count, has_emptied: steps.append(f"received {count}"))
    monkeypatch.setattr(node_module, "now_ms", read_clock)
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    client = context.socket(zmq.DEALER)
    client.connect(f"tcp://{process.settings.listen}")
    client.send(codec.encode(StatsRequest(1)))
    while "received 1" not in steps:  # polling the router here would consume the event that wakes the node
        steps.clear()
        process.turn()
    assert steps == ["received 1", "clock"]
    assert client.poll(5_000), "the reply was sent in that turn"
    client.close(linger=0)
    context.term()


@pytest.mark.parametrize(
    ("other", "frames", "shared"),
    [(StatsRequest(1), 50, False), (RequestFrame(0, 0, ()), 49, False), (RequestFrame(0, 0, ()), 50, True)],
)
@pytest.mark.interpreted
def test_flusher_knows_whether_several_clients_are_active(
    process: NodeProcess, monkeypatch: pytest.MonkeyPatch, other: Message, frames: int, shared: bool
) -> None:
    clock = [now_ms()]
    monkeypatch.setattr(node_module, "now_ms", lambda: clock[0])
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    clients = [context.socket(zmq.DEALER) for _ in range(2)]
    process.turn()
    for client, messages in zip(clients, ([RequestFrame(0, 0, ())] * 50, [other] * frames), strict=True):
        client.connect(f"tcp://{process.settings.listen}")
        for message in messages:
            client.send(codec.encode(message))
    while process.gauges.received < 50 + frames:
        process.turn()
    clock[0] += 1_000
    process.turn()
    assert process.store.flusher.has_other_clients is shared
    for client in clients:
        client.close(linger=0)
    context.term()


@pytest.mark.interpreted
def test_message_that_arrives_during_a_turn_is_received_next(
    process: NodeProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    context: zmq.Context[zmq.Socket[bytes]] = zmq.Context()
    client = context.socket(zmq.DEALER)
    client.connect(f"tcp://{process.settings.listen}")
    large, received = (
        PeerFrame(1, NodeId("n2"), 0, (ForwardReply(b"client", (Values(1, (bytes(2_000),)),)),)),
        list[int](),
    )

    def after_receive(socket: zmq.Socket[bytes], count: int, has_emptied: bool) -> None:
        received.append(count)
        if count and sum(received) == 1:
            client.send(codec.encode(StatsRequest(1)))
            # The descriptor signals a message only if the socket was found empty before.
            assert is_readable(socket.getsockopt(zmq.FD), 10) if has_emptied else socket.poll(10_000)

    watch_receives(monkeypatch, after_receive)
    client.send(codec.encode(large))
    for _ in range(100):
        process.turn()
        if sum(received) == 2:
            break
    assert sum(received) == 2
    client.close(linger=0)
    context.term()
