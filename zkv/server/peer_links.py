"""The links to the peers: one DEALER socket for Raft messages, and one for large data, which so delays no heartbeat.

The sockets receive only a `RecoveryNotice`; other messages from peers arrive at this process's ROUTER socket. Sending
never blocks. A message that cannot be queued is dropped, and Raft or the client sends it again. Each peer acknowledges
what it has received (`LinkMonitor`).
"""

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

import zmq

from zkv import limits
from zkv.core.link_waits import connect_ms
from zkv.core.multiraft.link_monitor import LINK_KINDS, RAFT_LINK, LinkMonitor
from zkv.core.multiraft.multiraft import PeerAddress
from zkv.core.multiraft.round_trips import RoundTrips
from zkv.core.protocol import versions
from zkv.core.protocol.cluster_recovery import RecoveryNotice
from zkv.core.protocol.frames import BulkPiece, PeerFrame, PeerMessage
from zkv.errors import BadFrame
from zkv.ids import NodeId
from zkv.net import socket_io, sockets
from zkv.net.poller import has_message
from zkv.net.send_buffer import SendBuffer
from zkv.server.connector import Connector
from zkv.wire import codec

# A turn applies all that its frames commit. So a follower that catches up gets about one append in each frame.
_SHARED_FRAME_BYTES_MAX = limits.APPEND_BYTES_MAX + 64 * 1024
_MAINTAIN_MS = 100
_CONNECT_MS = connect_ms(0)  # a link that accepts no frame for this long is replaced


class _Link(NamedTuple):
    address: str
    socket: zmq.Socket[bytes]
    unread: SendBuffer


class PeerLinks:
    """The links of one process to its peers. Their addresses come from the shard map.

    Two peers can have the same address: a dead node and its replacement. Each has its own links, so that the silence of
    the dead node does not close the link to its replacement.
    """

    def __init__(self, context: zmq.Context[zmq.Socket[bytes]], me: NodeId, monitor: LinkMonitor) -> None:
        self.round_trips = RoundTrips()
        self._monitor = monitor
        self._maintain_at_ms = self._notices_at_ms = 0
        self._connector = Connector(context)
        self._me = me
        self._greeted: set[NodeId] = set()
        self._addresses: Mapping[NodeId, tuple[str, int]] = {}
        self._links: dict[tuple[NodeId, int], _Link] = {}
        self._blocked_ms: dict[tuple[NodeId, int], int] = {}  # since when the link has accepted no frame

    def learn(self, addresses: Mapping[NodeId, tuple[str, int]]) -> None:
        """Set the address and incarnation of each peer. Close the links to former addresses."""
        self._addresses = addresses
        self.round_trips.retain(addresses)
        for (node, kind), link in list(self._links.items()):
            if node not in addresses or addresses[node][0] != link.address:
                sockets.close(self._links.pop((node, kind)).socket, clean=False)

    def connect_all(self) -> None:
        """Open all links, unless the cluster is large. A handshake with a far peer takes longer than an election."""
        if len(self._addresses) < limits.CONNECTED_NODES_MAX:
            for node, (address, _) in self._addresses.items():
                for kind in LINK_KINDS:
                    self._link(node, address, kind)

    def send(
        self, cluster: int, peer: PeerAddress, messages: Sequence[PeerMessage], now_ms: int, *, kind: int = RAFT_LINK
    ) -> None:
        """Send the messages to a peer over the link `kind`, in one frame or in several if it would be too large.

        Messages for an unknown peer, or that the link cannot take now, are dropped.
        """
        node, incarnation = peer
        known = self._addresses.get(node)
        if known is None:
            return
        address, latest = known
        echo_ms, protocol = self._monitor.echo_timestamps(node), versions.PROTOCOL_VERSION
        frame = PeerFrame(cluster, self._me, incarnation or latest, tuple(messages), kind, now_ms, echo_ms, protocol)
        body = codec.encode(frame)
        if len(body) > _SHARED_FRAME_BYTES_MAX and len(messages) > 1:
            middle = len(messages) // 2
            self.send(cluster, peer, messages[:middle], now_ms, kind=kind)
            self.send(cluster, peer, messages[middle:], now_ms, kind=kind)
            return
        link = self._links.get((node, kind)) or self._link(node, address, kind)
        if link is None:
            return
        unread = link.unread
        if unread.send(link.socket, body):
            if self._blocked_ms:
                self._blocked_ms.pop((node, kind), None)
            self._monitor.sent(node, kind, now_ms, empty=not messages)
            if kind == RAFT_LINK:
                self.round_trips.sent(node, now_ms, time.perf_counter())
        else:
            self._monitor.blocked(node, kind, now_ms)
            if kind != RAFT_LINK and any(isinstance(message, BulkPiece) for message in messages):
                self.send(cluster, peer, messages, now_ms)  # the bulk link may still be connecting
            if not unread.has_unsent():  # so it is not slow, but has no connection
                self._replace_if_blocked(node, kind, now_ms)

    def send_group_message(self, node: NodeId, body: bytes) -> None:
        """Send a message about the coordinator group over the Raft link, without a PeerFrame or an acknowledgement.

        It is lost if the peer's address is unknown, or the link cannot take it now.
        """
        known = self._addresses.get(node)
        link = self._link(node, known[0], RAFT_LINK) if known is not None else None
        if link is not None:
            socket_io.send_nowait(link.socket, body)

    def answer(self, cluster: int, now_ms: int) -> None:
        """Send an empty frame, which echoes their timestamps, to the peers that wait to measure a round trip."""
        for node in self.round_trips.take_peers_to_answer():
            self.send(cluster, (node, 0), (), now_ms)

    def recovery_notices(self, cluster: int, now_ms: int) -> list[RecoveryNotice]:
        """Return the notices with which peers have replied (rule 84).

        Each peer gets one empty frame when it is first connected, so that its notice need not wait for an election.
        The check costs system calls for each link, so it runs at most every _MAINTAIN_MS.
        """
        if now_ms < self._notices_at_ms:
            return []
        self._notices_at_ms = now_ms + _MAINTAIN_MS
        replies: list[codec.FromCoordinator] = []
        for (node, kind), link in list(self._links.items()):
            for body in socket_io.receive_all(link.socket) if has_message(link.socket) else ():
                with suppress(BadFrame):
                    replies.append(codec.decode_from_coordinator(body))
            if kind == RAFT_LINK and node not in self._greeted and sockets.is_connected(link.socket):
                self._greeted.add(node)
                self.send(cluster, (node, 0), (), now_ms)
        return [reply for reply in replies if isinstance(reply, RecoveryNotice)]

    def maintain(self, cluster: int, now_ms: int) -> list[str]:
        """Close silent links, which then reconnect, send outstanding acknowledgements, and return log lines.

        It also lets each link follow a changed address of its host name. It acts at most every _MAINTAIN_MS.
        """
        if now_ms < self._maintain_at_ms:
            return []
        self._maintain_at_ms = now_ms + _MAINTAIN_MS
        for node, kind in self._monitor.silent(now_ms):
            silent = self._links.pop((node, kind), None)
            if silent is not None:
                sockets.close(silent.socket, clean=False)
        for link in self._links.values():
            sockets.update_address(link.socket)
        for node in self._monitor.peers_awaiting_ack(now_ms):
            self.send(cluster, (node, 0), (), now_ms)
        return self._monitor.drain_events() + self._connector.drain_events()

    def reconnect(self) -> None:
        """Replace all links, after the way in which this process connects has changed."""
        replaced = {key: link.address for key, link in self._links.items()}
        self.close(clean=True)
        for (node, kind), address in replaced.items():
            self._link(node, address, kind)

    def unconnected(self) -> list[str]:
        """Return the address of each open link that has no connection. A peer without a link is not listed."""
        return [link.address for link in self._links.values() if not sockets.is_connected(link.socket)]

    def close(self, *, clean: bool) -> None:
        """Close all links."""
        for link in self._links.values():
            sockets.close(link.socket, clean=clean)
        self._links.clear()

    def _replace_if_blocked(self, node: NodeId, kind: int, now_ms: int) -> None:
        """Close a link that has long accepted no frame. libzmq does not reconnect after a peer has refused the keys."""
        if now_ms - self._blocked_ms.setdefault((node, kind), now_ms) >= _CONNECT_MS:
            del self._blocked_ms[node, kind]
            sockets.close(self._links.pop((node, kind)).socket, clean=False)

    def _link(self, node: NodeId, address: str, kind: int) -> _Link | None:
        link = self._links.get((node, kind))
        if link is None:
            socket = self._connector.connect(sockets.dealer, address)
            if socket is None:
                return None
            link = self._links[node, kind] = _Link(address, socket, SendBuffer(limits.SEND_BUFFER_BYTES_PER_PEER_MAX))
        return link
