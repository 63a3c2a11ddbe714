"""Detects links to other nodes that deliver nothing, such as half-open TCP connections.

A node has two links to each peer: the Raft link for messages, and the bulk link for bulk data. A link carries frames in
one direction only, so its sender cannot detect a failure alone. Every frame has a timestamp of its sender, and returns
the last timestamp that arrived on each link from the peer. If no timestamp of a link returns for SILENT_MS, the link
must be reconnected. A node without other messages acknowledges with an empty frame. Empty frames need no
acknowledgement.
"""

from collections import defaultdict
from typing import Final

from zkv.core.link_waits import ROUND_TRIP_MS_MAX
from zkv.core.log_lines import warning
from zkv.core.protocol import versions
from zkv.core.protocol.frames import PeerFrame
from zkv.ids import NodeId

RAFT_LINK: Final = 0
BULK_LINK: Final = 1
LINK_KINDS: Final = (RAFT_LINK, BULK_LINK)
SILENT_MS: Final = 3_000  # for a peer that is only slow or paused, a reconnect is harmless
ECHO_MS: Final = 1_000  # a frame is acknowledged after this time, if no other message is sent before


class _Link:
    """One link. `waiting_ms`: when the first unacknowledged frame was sent, or None.

    `lost`: the link was reported as silent, and has delivered nothing since.
    """

    __slots__ = ("awaited_ms", "blocked_ms", "lost", "received_ms", "sent_ms", "waiting_ms")

    def __init__(self) -> None:
        self.received_ms = 0  # the peer's timestamp on the last frame that arrived on the peer's link of this kind
        self.sent_ms = 0
        self.awaited_ms = 0  # of the last frame that needs an acknowledgement
        self.lost = False
        self.waiting_ms: int | None = None
        self.blocked_ms: int | None = None  # since when the link has accepted no frame, or None

    def echoed(self, echo_ms: int, now_ms: int) -> None:
        """Note a returned timestamp: the link works if it is that of an unacknowledged frame."""
        if self.awaited_ms <= echo_ms <= self.sent_ms:
            self.waiting_ms, self.lost = None, False
        elif self.waiting_ms is not None and self.waiting_ms <= echo_ms <= self.sent_ms:
            self.waiting_ms, self.lost = now_ms, False


class _Peer:
    __slots__ = ("echoed_ms", "incompatible", "links", "protocol", "received_ms", "unacknowledged_ms")

    def __init__(self) -> None:
        self.links = (_Link(), _Link())
        self.received_ms = 0  # when its last frame arrived, by the local clock
        self.echoed_ms = (0, 0)  # the timestamps that this frame returned
        self.unacknowledged_ms: int | None = None  # when the first frame arrived that is not acknowledged yet
        self.protocol = versions.PROTOCOL_VERSION  # as last reported by the peer
        self.incompatible = False  # the protocol is incompatible with the local one


class LinkMonitor:
    """The links of one node to all its peers, two for each. The caller reconnects the links that `silent` returns."""

    def __init__(self) -> None:
        self._peers: defaultdict[NodeId, _Peer] = defaultdict(_Peer)
        self._events: dict[NodeId, str] = {}
        self._finished = 0

    def follow_finished(self, finished: int) -> None:
        """Take the cluster's finished protocol. Peers with an older one count as incompatible (rule 28)."""
        if finished != self._finished:
            self._finished = finished
            for known in self._peers.values():
                known.protocol = 0  # the peer may have been upgraded since its last frame, so its next one decides

    def echo_timestamps(self, peer: NodeId) -> tuple[int, int]:
        """The last timestamp of the peer on each of its two links. The next frame returns them."""
        known = self._peers.get(peer)
        return (0, 0) if known is None else (known.links[RAFT_LINK].received_ms, known.links[BULK_LINK].received_ms)

    def sent(self, peer: NodeId, kind: int, now_ms: int, *, empty: bool) -> None:
        """Note a frame sent at `now_ms` on the link of this `kind`. Unless `empty`, it awaits an acknowledgement.

        A frame on the Raft link also acknowledges all frames that have arrived from the peer.
        """
        known = self._peers[peer]
        link = known.links[kind]
        link.sent_ms = now_ms
        link.blocked_ms = None
        if kind == RAFT_LINK:
            known.unacknowledged_ms = None
        if not empty:
            link.awaited_ms = now_ms
            if link.waiting_ms is None:
                link.waiting_ms = now_ms

    def blocked(self, peer: NodeId, kind: int, now_ms: int) -> None:
        """Note that the link accepted no frame, as without a connection. After SILENT_MS of that it is lost."""
        link = self._peers[peer].links[kind]
        if link.blocked_ms is None:
            link.blocked_ms = now_ms
        elif now_ms - link.blocked_ms >= SILENT_MS:
            link.lost = True

    def received(self, frame: PeerFrame, now_ms: int) -> bool:
        """Record a peer's frame: its arrival, its protocol version, and the timestamps that it acknowledges.

        Return False if the version is incompatible. The frame must then be dropped, and the peer counts as silent.
        """
        known = self._peers[frame.sender]
        if frame.protocol != known.protocol:
            self._update_protocol(frame.sender, known, frame.protocol)
        if known.incompatible:
            return False
        known.received_ms, known.echoed_ms = now_ms, frame.echoed_ms
        known.links[frame.lane].received_ms = frame.sent_ms
        if frame.messages and known.unacknowledged_ms is None:
            known.unacknowledged_ms = now_ms
        messages, snapshots = known.links
        if messages.waiting_ms is not None:
            messages.echoed(frame.echoed_ms[RAFT_LINK], now_ms)
        if snapshots.waiting_ms is not None:
            snapshots.echoed(frame.echoed_ms[BULK_LINK], now_ms)
        return True

    def echoed_ms(self, peer: NodeId) -> int:
        """The timestamp of the last frame that the peer has acknowledged on the Raft link."""
        return self._peers[peer].echoed_ms[RAFT_LINK]

    def round_trip_ms(self, peer: NodeId) -> int:
        """The age of that timestamp at its return, which includes any wait at the peer; 0: none has returned."""
        known = self._peers.get(peer)
        if known is None or not 0 < known.echoed_ms[RAFT_LINK] <= known.received_ms:
            return 0
        return min(known.received_ms - known.echoed_ms[RAFT_LINK], ROUND_TRIP_MS_MAX)

    def is_blocked(self, peer: NodeId) -> bool:
        """Whether the Raft link to the peer has refused the last frame, as it does without a connection."""
        return self._peers[peer].links[RAFT_LINK].blocked_ms is not None

    def drain_events(self) -> list[str]:
        """The log lines since the last call, at most one for each peer."""
        events, self._events = list(self._events.values()), {}
        return events

    def silent(self, now_ms: int) -> list[tuple[NodeId, int]]:
        """Return the peer and kind of each link to reconnect: a frame on it is unacknowledged for SILENT_MS.

        The link is marked as lost, with a warning if it was not. It is returned again SILENT_MS after its next frame,
        if it stays silent.
        """
        silent_links = []
        for peer, kind in [(peer, kind) for peer in self._peers for kind in LINK_KINDS]:
            link = self._peers[peer].links[kind]
            if link.waiting_ms is None or now_ms - link.waiting_ms < SILENT_MS:
                continue
            link.waiting_ms = None
            silent_links.append((peer, kind))
            if not link.lost:  # logged once, because a peer may be down for weeks
                self._events[peer] = warning(f"no acknowledgement from {peer} for {SILENT_MS // 1_000} s; reconnecting")
            link.lost = True
        return silent_links

    def unacknowledged_peers(self) -> list[NodeId]:
        """Return the peers whose Raft link was silent or blocked for SILENT_MS, and has delivered nothing since."""
        return [peer for peer, known in self._peers.items() if known.links[RAFT_LINK].lost]

    def last_received_ms(self, peer: NodeId) -> int:
        """When the last frame of the peer arrived; 0: none has."""
        known = self._peers.get(peer)
        return known.received_ms if known is not None else 0

    def received_since(self, since_ms: int) -> list[NodeId]:
        """The peers with a frame that arrived after `since_ms`."""
        return [peer for peer, known in self._peers.items() if known.received_ms > since_ms]

    def peers_awaiting_ack(self, now_ms: int) -> list[NodeId]:
        """Return the peers that need an empty frame, because a frame of theirs is unacknowledged for ECHO_MS."""
        return [
            peer
            for peer, known in self._peers.items()
            if known.unacknowledged_ms is not None and now_ms - known.unacknowledged_ms >= ECHO_MS
        ]

    def _update_protocol(self, peer: NodeId, known: _Peer, protocol: int) -> None:
        known.protocol, was_incompatible = protocol, known.incompatible
        refusal = versions.server_refusal(f"refused node {peer}: it", protocol, "this node", self._finished)
        known.incompatible = bool(refusal)
        if refusal:
            self._events[peer] = warning(refusal)
        elif was_incompatible:
            self._events[peer] = f"node {peer} now speaks protocol {protocol}, which is compatible"
