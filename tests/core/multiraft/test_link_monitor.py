"""Detection of silent links by returned timestamps."""

from zkv.core.multiraft.link_monitor import BULK_LINK, ECHO_MS, RAFT_LINK, SILENT_MS, LinkMonitor
from zkv.core.protocol.frames import PeerFrame
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import VoteReply
from zkv.ids import NodeId, ReplicaId, ShardId

TOO_NEW = PROTOCOL_VERSION + 2
A, B = NodeId("a"), NodeId("b")
SOMETHING = (VoteReply(ShardId(1), ReplicaId(1), ReplicaId(2), 1, True, False),)


class Pair:
    """Two nodes that monitor their links. `cut` contains each (sender, kind) whose frames are lost."""

    def __init__(self) -> None:
        self.now_ms = 1_000_000
        self.watches = {A: LinkMonitor(), B: LinkMonitor()}
        self.cut: set[tuple[NodeId, int]] = set()
        self.empty_frames = 0

    def send(self, sender: NodeId, kind: int = RAFT_LINK, *, empty: bool = False) -> None:
        receiver = B if sender == A else A
        watch = self.watches[sender]
        frame = PeerFrame(
            1,
            sender,
            1,
            () if empty else SOMETHING,
            kind,
            self.now_ms,
            watch.echo_timestamps(receiver),
            PROTOCOL_VERSION,
        )
        watch.sent(receiver, kind, self.now_ms, empty=empty)
        if (sender, kind) not in self.cut:
            self.watches[receiver].received(frame, self.now_ms)

    def pass_time(self, milliseconds: int) -> dict[NodeId, set[int]]:
        """Send the acknowledgements that are due. Returns the links that each node reported as silent."""
        silent: dict[NodeId, set[int]] = {A: set(), B: set()}
        for _ in range(milliseconds // 100):
            self.now_ms += 100
            for node, watch in self.watches.items():
                silent[node] |= {kind for _, kind in watch.silent(self.now_ms)}
                for _ in watch.peers_awaiting_ack(self.now_ms):
                    self.empty_frames += 1
                    self.send(node, empty=True)
        return silent


NO_LINKS: dict[NodeId, set[int]] = {A: set(), B: set()}


def test_link_with_acknowledgements_is_not_silent() -> None:
    pair = Pair()
    for _ in range(100):
        pair.send(A)
        pair.send(B)
        assert pair.pass_time(100) == NO_LINKS
    assert pair.pass_time(10 * SILENT_MS) == NO_LINKS


def test_idle_peer_acknowledges_once_and_empty_frames_never() -> None:
    pair = Pair()
    pair.send(A)
    assert pair.pass_time(ECHO_MS - 100) == NO_LINKS
    assert pair.empty_frames == 0
    assert pair.pass_time(10 * SILENT_MS) == NO_LINKS
    assert pair.empty_frames == 1


def test_one_way_failure_is_detected_by_the_sender_only() -> None:
    pair = Pair()
    pair.cut.add((A, RAFT_LINK))
    silent: dict[NodeId, set[int]] = {A: set(), B: set()}
    for _ in range(2 * SILENT_MS // 100):
        pair.send(A)
        pair.send(B)
        for node, links in pair.pass_time(100).items():
            silent[node] |= links
    assert silent[A] == {RAFT_LINK}
    pair.cut.clear()
    pair.send(A)
    pair.send(B)
    assert pair.pass_time(2 * SILENT_MS) == NO_LINKS, "the link works after a reconnect"


def test_bulk_link_is_monitored_separately() -> None:
    pair = Pair()
    pair.cut.add((A, BULK_LINK))
    pair.send(A, BULK_LINK)
    silent: dict[NodeId, set[int]] = {A: set(), B: set()}
    for _ in range(2 * SILENT_MS // 100):
        pair.send(A)
        pair.send(B)
        for node, links in pair.pass_time(100).items():
            silent[node] |= links
    assert silent == {A: {BULK_LINK}, B: set()}


def test_silent_link_is_reported_once_per_timeout() -> None:
    pair = Pair()
    pair.cut.add((A, RAFT_LINK))
    pair.send(A)
    assert pair.pass_time(SILENT_MS)[A] == {RAFT_LINK}
    assert pair.pass_time(10 * SILENT_MS) == NO_LINKS, "nothing was sent since"
    pair.send(A)
    assert pair.pass_time(SILENT_MS - 100) == NO_LINKS
    assert pair.pass_time(100)[A] == {RAFT_LINK}


def test_returned_timestamp_that_was_never_sent_is_ignored() -> None:
    pair = Pair()
    pair.cut.add((A, RAFT_LINK))
    pair.send(A)
    pair.watches[A].received(
        PeerFrame(1, B, 1, (), RAFT_LINK, 5, (pair.now_ms + 50_000, 0), PROTOCOL_VERSION), pair.now_ms
    )
    assert pair.pass_time(SILENT_MS)[A] == {RAFT_LINK}


def test_peer_two_versions_ahead_is_refused() -> None:
    watch = LinkMonitor()
    assert watch.received(PeerFrame(1, B, 1, SOMETHING, protocol=PROTOCOL_VERSION + 1), 1_000)
    assert watch.drain_events() == []
    for _ in range(2):
        assert not watch.received(PeerFrame(1, B, 1, SOMETHING, protocol=TOO_NEW), 2_000)
    assert watch.received_since(1_500) == [], "an incompatible peer counts as silent"
    assert watch.drain_events() == [
        f"refused node b: it speaks protocol {TOO_NEW}, this node {PROTOCOL_VERSION}: more than one version apart "
        "they do not work together, so upgrade one version at a time"
    ]
    assert watch.drain_events() == []
    assert watch.received(PeerFrame(1, B, 1, SOMETHING, protocol=PROTOCOL_VERSION - 1), 3_000)
    assert watch.drain_events() == [f"node b now speaks protocol {PROTOCOL_VERSION - 1}, which is compatible"]
    assert watch.received_since(1_500) == [B]


def test_peer_that_never_acknowledges_is_logged_once() -> None:
    pair = Pair()
    pair.cut = {(A, RAFT_LINK), (B, RAFT_LINK)}
    lines = []
    for _ in range(10 * SILENT_MS // 100):
        pair.send(A)
        pair.pass_time(100)
        lines += pair.watches[A].drain_events()
    assert lines == ["no acknowledgement from b for 3 s; reconnecting"]
    pair.cut.clear()
    pair.send(A)
    assert pair.pass_time(2 * SILENT_MS) == NO_LINKS
    pair.cut = {(A, RAFT_LINK)}
    pair.send(A)
    assert pair.pass_time(2 * SILENT_MS)[A] == {RAFT_LINK}
    assert pair.watches[A].drain_events() == lines, "the link worked in between, and is silent again"


def test_peer_behind_blocked_link_is_unacknowledged_until_it_answers() -> None:
    pair = Pair()
    for _ in range(2):
        pair.watches[A].blocked(B, RAFT_LINK, pair.now_ms)
        assert pair.watches[A].unacknowledged_peers() == []
        pair.now_ms += SILENT_MS // 2
    pair.watches[A].blocked(B, RAFT_LINK, pair.now_ms)
    assert pair.watches[A].unacknowledged_peers() == [B]
    pair.send(A)
    pair.send(B)
    assert pair.watches[A].unacknowledged_peers() == []


def test_far_link_is_not_silent_after_its_last_frame_was_acknowledged() -> None:
    watch = LinkMonitor()
    for sent_ms in (10, 20, 30):
        watch.sent(B, RAFT_LINK, sent_ms, empty=sent_ms == 30)
    for sent_ms in (10, 20):
        watch.received(PeerFrame(1, B, 1, (), echoed_ms=(sent_ms, 0), protocol=PROTOCOL_VERSION - 1), sent_ms + 150)
    assert watch.silent(10_000) == []
