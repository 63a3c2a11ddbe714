"""Links to peers with invalid, unreachable or shared addresses."""

import os
import resource
from collections.abc import Iterator

import pytest
import zmq

from zkv import limits
from zkv.core.multiraft.link_monitor import RAFT_LINK, SILENT_MS, LinkMonitor
from zkv.core.protocol.cluster_recovery import RecoveryNotice
from zkv.core.protocol.frames import PeerFrame
from zkv.core.raft.messages import AppendRequest, Entry
from zkv.ids import NodeId
from zkv.net import socket_io, sockets
from zkv.net.clock import now_ms
from zkv.server import connector
from zkv.server.peer_links import PeerLinks
from zkv.testing.ports import ClaimedPorts
from zkv.wire import codec

pytestmark = pytest.mark.timing

ONE, TWO, THREE = NodeId("n1"), NodeId("n2"), NodeId("n3")
WITHIN_MS = 10_000


@pytest.fixture
def peer(context: zmq.Context[zmq.Socket[bytes]]) -> Iterator[tuple[str, zmq.Socket[bytes]]]:
    """An address, and the socket that listens on it."""
    claimed = ClaimedPorts(1)
    address = f"127.0.0.1:{claimed.ports[0]}"
    with sockets.router(context, address) as router:
        yield address, router
    claimed.release()


def reach(links: PeerLinks, router: zmq.Socket[bytes], node: NodeId = TWO) -> bytes:
    """Send until a frame arrives. Returns the identity of its connection."""
    end_ms = now_ms() + WITHIN_MS
    while not router.poll(20):
        assert now_ms() < end_ms, "no frame has arrived"
        links.send(1, (node, 5), (), now_ms())
    ((connection, body), *_) = socket_io.receive_all_from_router(router)
    assert isinstance(codec.decode_to_node(body), PeerFrame)
    return connection


def test_peer_with_invalid_address_is_reached_after_correction(
    context: zmq.Context[zmq.Socket[bytes]], peer: tuple[str, zmq.Socket[bytes]]
) -> None:
    address, router = peer
    links = PeerLinks(context, ONE, LinkMonitor())
    links.learn({TWO: ("tcp://" + address, 5)})
    lines = []
    for turn in range(5):
        links.send(1, (TWO, 5), (), turn * 1_000)
        links.send_group_message(TWO, b"hello")
        lines += links.maintain(1, turn * 1_000)
    (line,) = lines
    assert line.startswith(f"cannot connect to tcp://{address}, retrying: ")
    assert "it has no host" in line
    links.learn({TWO: (address, 5)})
    reach(links, router)
    links.close(clean=False)


def test_link_without_free_descriptor_connects_later(
    context: zmq.Context[zmq.Socket[bytes]], peer: tuple[str, zmq.Socket[bytes]], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connector, "RETRY_MS", 50)
    address, router = peer
    links = PeerLinks(context, ONE, LinkMonitor())
    links.learn({TWO: (address, 5)})
    next_free = os.dup(0)
    os.close(next_free)
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (next_free, before[1]))
    try:
        links.send(1, (TWO, 5), (), 0)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
    (line,) = links.maintain(1, 0)
    assert line.startswith(f"cannot connect to {address}, retrying: ")
    assert line.endswith(": Too many open files")
    reach(links, router)
    links.close(clean=False)


def test_dead_node_does_not_close_link_to_its_replacement(
    context: zmq.Context[zmq.Socket[bytes]], peer: tuple[str, zmq.Socket[bytes]]
) -> None:
    address, router = peer
    monitor = LinkMonitor()
    links = PeerLinks(context, ONE, monitor)
    links.learn({TWO: (address, 5), THREE: (address, 5)})
    connection = reach(links, router, THREE)
    monitor.sent(TWO, RAFT_LINK, 0, empty=False)  # never acknowledged
    links.maintain(1, SILENT_MS)
    assert reach(links, router, THREE) == connection
    links.close(clean=False)


def test_follower_that_catches_up_gets_one_large_append_in_each_turn(
    context: zmq.Context[zmq.Socket[bytes]], peer: tuple[str, zmq.Socket[bytes]]
) -> None:
    address, router = peer
    links = PeerLinks(context, ONE, LinkMonitor())
    links.learn({TWO: (address, 5)})
    reach(links, router)
    entries = (Entry(1, 1, 0, bytes(limits.APPEND_BYTES_MAX)),)
    links.send(1, (TWO, 5), [AppendRequest(1, 1, 2, 1, 0, 0, 0, 0, 0, entries)] * 4, now_ms())
    turns: list[int] = []
    while sum(turns) < 4:
        assert router.poll(WITHIN_MS)
        frames = [codec.decode_to_node(body) for _, body in socket_io.receive_all_from_router(router)]
        turns.append(sum(len(frame.messages) for frame in frames))
    assert max(turns) == 1
    links.close(clean=False)


def test_links_are_checked_for_notices_only_now_and_then(
    context: zmq.Context[zmq.Socket[bytes]], peer: tuple[str, zmq.Socket[bytes]]
) -> None:
    address, router = peer
    links, notice = PeerLinks(context, ONE, LinkMonitor()), RecoveryNotice(1, 2, 5, {})
    links.learn({TWO: (address, 5)})
    connection = reach(links, router)
    assert links.recovery_notices(1, 1_000) == []
    socket_io.send_to_peer(router, connection, codec.encode(notice))
    assert links._links[TWO, RAFT_LINK].socket.poll(WITHIN_MS)
    assert [links.recovery_notices(1, at_ms) for at_ms in (1_099, 1_100)] == [[], [notice]]
    links.close(clean=False)
