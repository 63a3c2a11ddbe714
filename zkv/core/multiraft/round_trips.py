"""Round trips to the other nodes, measured from the timestamps that every `PeerFrame` returns.

A peer returns a timestamp with its next frame, which may be due much later. Each node therefore answers one frame per
second and peer at once, with an empty frame if its turn sends no other. The shortest time in each second is the round
trip.
"""

from collections import deque
from collections.abc import Container
from math import inf
from typing import Final

from zkv.core.latency_histogram import RecentLatencies
from zkv.ids import NodeId

INTERVAL_S: Final = 1.0
_FRAMES_MAX: Final = 1_024  # sent frames without a returned timestamp


class _Peer:
    __slots__ = ("answered_s", "began_s", "heard_s", "latencies", "sent", "shortest_s")

    def __init__(self) -> None:
        self.latencies = RecentLatencies()
        self.sent: deque[tuple[int, float]] = deque(maxlen=_FRAMES_MAX)  # timestamp, and the exact time
        self.heard_s: float | None = None  # when its last frame arrived
        self.answered_s = -inf
        self.began_s = -inf  # of the present interval
        self.shortest_s = inf  # in it


class RoundTrips:
    """The round trips of one node. The process passes in the time; no call blocks."""

    def __init__(self) -> None:
        self._peers: dict[NodeId, _Peer] = {}
        self.to_answer: list[NodeId] = []

    def sent(self, peer: NodeId, timestamp_ms: int, now_s: float) -> None:
        """Remember when a frame with this timestamp was sent to the peer, to measure the time until it returns."""
        if peer in self.to_answer:
            self.to_answer.remove(peer)
        link = self._peers.get(peer)
        if link is None:
            link = self._peers[peer] = _Peer()
        if not link.sent or link.sent[-1][0] != timestamp_ms:
            link.sent.append((timestamp_ms, now_s))

    def received(self, peer: NodeId, returned_ms: int, now_s: float) -> None:
        """Measure a round trip from the timestamp that a frame of the peer has returned.

        Once in INTERVAL_S, record the shortest one and add the peer to `to_answer`. A peer to which nothing was sent is
        ignored.
        """
        link = self._peers.get(peer)
        if link is None:
            return
        link.heard_s = now_s
        sent = link.sent
        while sent and sent[0][0] < returned_ms:
            sent.popleft()
        if sent and sent[0][0] == returned_ms:
            link.shortest_s = min(link.shortest_s, now_s - sent.popleft()[1])
        if now_s - link.began_s >= INTERVAL_S:
            if link.shortest_s < inf:
                link.latencies.total.add(link.shortest_s)
            link.began_s, link.shortest_s = now_s, inf
        if now_s - link.answered_s >= INTERVAL_S:
            link.answered_s = now_s
            self.to_answer.append(peer)

    def take_peers_to_answer(self) -> list[NodeId]:
        """Return the peers that need an empty frame now."""
        peers, self.to_answer = self.to_answer, []
        return peers

    def retain(self, peers: Container[NodeId]) -> None:
        """Forget the measurements of all peers that are not in `peers`."""
        self._peers = {peer: link for peer, link in self._peers.items() if peer in peers}

    def latencies(self) -> dict[NodeId, RecentLatencies]:
        """Return the round trips by peer."""
        return {peer: link.latencies for peer, link in self._peers.items()}

    def heard_ms_ago(self, peer: NodeId, now_s: float) -> int | None:
        """Return the ms since the peer's last frame, or None if none came. The peer must be a key of `latencies`."""
        heard_s = self._peers[peer].heard_s
        return None if heard_s is None else round((now_s - heard_s) * 1_000)
