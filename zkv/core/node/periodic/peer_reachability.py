"""Reports which peers this node cannot reach, such as a peer with a wrong `--advertise` address."""

from collections.abc import Callable, Mapping
from typing import Final

from zkv.core.message import Message
from zkv.core.multiraft.link_monitor import SILENT_MS, LinkMonitor
from zkv.core.multiraft.multiraft import MultiRaft
from zkv.core.protocol.frames import Forward
from zkv.core.protocol.messages import UnreachablePeers
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.ids import NodeId

INTERVAL_MS: Final = 2_000
PROBE: Final = Forward(b"", 0, ())  # has no effect, but its receiver acknowledges it


class PeerReachability:
    """Reports the peers that acknowledge nothing, and probes them: a peer without shared shards gets no other frame."""

    def __init__(self, node: NodeId, host: MultiRaft[ShardStateMachine], links: LinkMonitor) -> None:
        self._node = node
        self._host = host
        self._links = links
        self._due_ms = 0

    def tick(self, addresses: Callable[[], Mapping[NodeId, tuple[str, int]]], *, was_registered: bool) -> list[Message]:
        """Send the probes that are due, and return the report for the coordinator.

        `addresses` returns the address and incarnation of each other node.
        """
        now_ms = self._host.now_ms
        if now_ms < self._due_ms:
            return []
        self._due_ms = now_ms + INTERVAL_MS
        peers = addresses()
        lost = [peer for peer in self._links.unacknowledged_peers() if peer in peers]
        for peer in lost:
            self._host.effects.messages.setdefault((peer, peers[peer][1]), []).append(PROBE)
        if not lost or not was_registered:
            return []
        hears = bool(self._links.received_since(now_ms - SILENT_MS))
        return [UnreachablePeers(self._node, tuple(lost), hears)]
