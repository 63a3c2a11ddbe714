"""Large messages arrive whole, once and in order, and other messages pass them."""

from random import Random

import pytest

from zkv.core.multiraft.bulk.transfers import BulkTransfers
from zkv.core.multiraft.bulk.window import Window
from zkv.core.multiraft.link_monitor import RAFT_LINK, LinkMonitor
from zkv.core.multiraft.turn_state import Effects
from zkv.core.protocol.frames import BulkPart, BulkPiece, PeerFrame, PeerMessage
from zkv.core.protocol.versions import PROTOCOL_VERSION
from zkv.core.raft.messages import AppendRequest, Entry
from zkv.core.snapshot.messages import SnapshotChunk
from zkv.ids import NodeId

PEER = (NodeId("peer"), 1)
LARGE = 300_000


def append(after: int, size: int = 0, *, target: int = 2, term: int = 1) -> AppendRequest:
    entries = (Entry(term, after + 1, 1, Random(after).randbytes(size)),) if size else ()
    return AppendRequest(1, 1, target, term, after, term, after, 1, 0, entries)


class Pair:
    """A sender and a receiver, with the messages in flight on each link."""

    def __init__(self) -> None:
        self.frame = PeerFrame(1, PEER[0], 1, (), protocol=PROTOCOL_VERSION)
        self.links = LinkMonitor()
        self.links.received(self.frame, 1)
        self.sender, self.receiver = BulkTransfers(self.links, Random(1)), BulkTransfers(LinkMonitor(), Random(2))
        self.raft: list[PeerMessage] = []
        self.bulk: list[PeerMessage] = []

    def send(self, *messages: PeerMessage, bulk: tuple[PeerMessage, ...] = ()) -> None:
        on_raft, on_bulk = {PEER: list(messages)}, {PEER: list(bulk)}
        self.sender.route(on_raft, on_bulk, 1)
        self.raft += on_raft[PEER]
        self.bulk += on_bulk[PEER]

    def deliver(self) -> list[PeerMessage]:
        """Deliver all, the bulk link first and in reverse order, and each piece twice."""
        arrived: list[PeerMessage] = []
        while self.raft or self.bulk:
            message, effects = self.bulk.pop() if self.bulk else self.raft.pop(0), Effects()
            if not isinstance(message, BulkPiece):
                arrived.append(message)
                continue
            for _ in range(2):
                arrived += self.receiver.receive(message, self.frame, effects, 1).messages
            for receipt in effects.messages.get((PEER[0], 0), []):
                self.sender.receive(receipt, self.frame, Effects(), 1)
            self.send()
        return arrived


def test_appends_of_one_replica_keep_their_order_over_both_links() -> None:
    pair, appends = Pair(), [append(1, 10), append(2, 20_000), append(3, 10), append(4, LARGE)]
    pair.send(*appends)
    assert pair.deliver() == appends


def test_appends_of_other_replicas_pass_a_large_one() -> None:
    pair, large, medium, small = Pair(), append(1, LARGE), append(1, 20_000, target=3), append(1, 10, target=4)
    pair.send(large)
    pair.send(medium, small)
    assert small in pair.raft
    assert [message for message in pair.deliver() if message != small] == [medium, large]


def test_heartbeat_names_the_entry_before_the_appends_that_it_passes() -> None:
    pair = Pair()
    pair.send(append(5, LARGE), append(6, LARGE), append(7), append(7, term=2), append(3))
    assert [(beat.previous_index, beat.previous_term) for beat in pair.raft[:3]] == [(5, 1), (7, 2), (3, 1)]
    pair.deliver()
    pair.send(append(7))
    assert pair.deliver() == [append(7)]


def test_leader_that_goes_back_cancels_its_unsent_appends() -> None:
    pair = Pair()
    pair.send(append(5, LARGE), append(6, LARGE))
    pair.send(append(4, LARGE))
    assert pair.deliver() == [append(4, LARGE)]


def test_many_small_appends_do_not_fill_the_link() -> None:
    pair, appends = Pair(), [append(1, 3_000, target=target) for target in range(200)]
    pair.send(*appends)
    assert len(pair.raft) + len(pair.bulk) < 20
    assert sorted(pair.deliver(), key=lambda message: message.target) == appends


def test_chunk_is_repeated_only_after_it_has_arrived() -> None:
    pair, chunk = Pair(), SnapshotChunk(1, 2, 3, 0, ((b"r", b"key", bytes(LARGE)),), 0, last=False)
    for _ in range(2):
        pair.send(bulk=(chunk,))
        pair.send(bulk=(chunk,))
        assert pair.deliver() == [chunk]


@pytest.mark.parametrize("is_blocked", [False, True])
def test_stream_that_has_lost_a_piece_is_replaced(is_blocked: bool) -> None:
    pair = Pair()
    pair.send(append(1, LARGE))
    del pair.bulk[1]
    assert pair.deliver() == []
    if is_blocked:
        pair.links.blocked(PEER[0], RAFT_LINK, 1)
    pair.sender.tick(1 if is_blocked else 5_000)
    pair.send(append(2), append(1, LARGE))
    assert pair.deliver() == [append(2), append(1, LARGE)]


def test_invalid_message_is_dropped() -> None:
    pair = Pair()
    pair.bulk.append(BulkPiece(1, 0, (BulkPart(b"a", b"\xc1", is_first=True, is_last=True),)))
    assert pair.deliver() == []


def test_window_follows_the_rate_of_the_link() -> None:
    window, round_trip_ms, now_ms = Window(), 50, 0
    for bytes_per_ms in (12_500, 625, 2_500):
        for _ in range(60):
            window.delivered(0, now_ms, now_ms + round_trip_ms)
            sent_ms, now_ms = now_ms, now_ms + max(round_trip_ms, window.size // bytes_per_ms)
            window.delivered(window.size, sent_ms, now_ms)
        assert round_trip_ms < window.size / bytes_per_ms < round_trip_ms + 100
