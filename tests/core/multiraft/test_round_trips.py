"""Round trips from the timestamps that peers return."""

from zkv.core.multiraft.round_trips import INTERVAL_S, RoundTrips
from zkv.ids import NodeId

PEER = NodeId("n2")


def test_shortest_return_of_each_interval_is_the_round_trip() -> None:
    trips = RoundTrips()
    for second in range(20):
        for frame, returned_after_s in enumerate((0.25, 0.004, 0.1)):
            sent_s = second * INTERVAL_S + frame * 0.3
            trips.sent(PEER, int(sent_s * 1_000), sent_s)
            trips.received(PEER, int(sent_s * 1_000), sent_s + returned_after_s)
    median = trips.latencies()[PEER].total.quantile(0.5)
    assert median is not None
    assert 0.003 < median < 0.006


def test_timestamp_that_returns_again_is_not_counted_twice() -> None:
    trips = RoundTrips()
    trips.sent(PEER, 5, 0.005)
    for second in range(10):
        trips.received(PEER, 5, 0.006 + second)
    assert trips.latencies()[PEER].total.count == 1


def test_each_peer_gets_one_immediate_answer_per_interval() -> None:
    trips = RoundTrips()
    trips.sent(PEER, 1, 0.0)
    answers = 0
    for step in range(100):
        trips.received(PEER, 1, step * 0.1)
        answers += len(trips.take_peers_to_answer())
    assert 9 <= answers <= 11


def test_unknown_and_removed_peers_take_no_memory() -> None:
    trips = RoundTrips()
    trips.received(NodeId("stranger"), 1, 1.0)
    assert (trips.latencies(), trips.take_peers_to_answer()) == ({}, [])
    trips.sent(PEER, 1, 1.0)
    trips.retain([])
    assert trips.latencies() == {}


def test_another_frame_replaces_the_immediate_answer() -> None:
    trips = RoundTrips()
    trips.sent(PEER, 1, 0.0)
    trips.received(PEER, 1, 0.1)
    assert trips.to_answer == [PEER]
    trips.sent(PEER, 100, 0.1)
    assert trips.take_peers_to_answer() == []
