"""Heartbeat rounds, leases, and the staleness of a follower."""

import pytest

from zkv.core.raft.leader_lease import NEVER_MS, HeartbeatRounds
from zkv.core.raft.read_index import StalenessBound

pytestmark = pytest.mark.promise("linearizable")


def test_lease_starts_at_send_of_answered_round() -> None:
    rounds = HeartbeatRounds()
    assert rounds.answered_sent_ms == NEVER_MS
    for now_ms in (100, 200, 300):
        rounds.start(now_ms)
    rounds.answer(2)
    assert rounds.answered_sent_ms == 200
    rounds.answer(1)
    assert (rounds.answered, rounds.answered_sent_ms) == (2, 200)
    rounds.answer(3)
    assert rounds.answered_sent_ms == 300


def test_rounds_of_one_millisecond_share_their_send_time() -> None:
    rounds = HeartbeatRounds()
    assert [rounds.start(now_ms) for now_ms in (100, 100, 100, 101, 101)] == [1, 2, 3, 4, 5]
    for answered, sent_ms in ((1, 100), (3, 100), (4, 101), (5, 101)):
        rounds.answer(answered)
        assert rounds.answered_sent_ms == sent_ms


def test_answered_rounds_are_dropped() -> None:
    rounds = HeartbeatRounds()
    for now_ms in range(1_000):
        rounds.answer(rounds.start(now_ms) - 10)
    assert len(rounds._sent) <= 12


def test_staleness_is_known_once_commit_index_is_applied() -> None:
    staleness = StalenessBound()
    staleness.stamp(100)
    staleness.timestamp_echoed(5, 100, 3)
    assert staleness.as_of_ms(4) is None
    assert staleness.as_of_ms(5) == 100


def test_timestamp_of_no_lease_or_earlier_process_is_ignored() -> None:
    staleness = StalenessBound()
    staleness.timestamp_echoed(5, 100, 9)
    assert staleness.as_of_ms(9) is None
    staleness.stamp(50)
    staleness.timestamp_echoed(5, -1, 9)
    staleness.timestamp_echoed(5, 51, 9)
    assert staleness.as_of_ms(9) is None


def test_pending_timestamp_is_not_replaced_under_load() -> None:
    staleness = StalenessBound()
    for now_ms in (100, 110, 120):
        staleness.stamp(now_ms)
        staleness.timestamp_echoed(now_ms, now_ms, 0)
    assert staleness.as_of_ms(100) == 100
    staleness.timestamp_echoed(120, 120, 100)
    assert staleness.as_of_ms(120) == 120


def test_staleness_bound_never_goes_back() -> None:
    staleness = StalenessBound()
    staleness.stamp(200)
    staleness.timestamp_echoed(1, 200, 1)
    assert staleness.as_of_ms(1) == 200
    staleness.timestamp_echoed(1, 150, 1)
    assert staleness.as_of_ms(1) == 200


def test_former_leader_is_as_fresh_as_last_answered_round() -> None:
    staleness = StalenessBound()
    staleness.stepped_down(commit=5, term_start=6, sent_ms=100)
    assert staleness.as_of_ms(9) is None  # it never had all entries that were committed before its term
    staleness.stepped_down(commit=7, term_start=6, sent_ms=NEVER_MS)
    assert staleness.as_of_ms(9) is None
    staleness.stepped_down(commit=7, term_start=6, sent_ms=100)
    assert [staleness.as_of_ms(applied) for applied in (6, 7)] == [None, 100]


def test_clock_going_back_voids_leases_of_earlier_rounds() -> None:
    rounds = HeartbeatRounds()
    rounds.start(100)
    rounds.start(110)
    rounds.answer(1)
    rounds.invalidate()
    assert rounds.answered_sent_ms == NEVER_MS
    rounds.answer(2)
    assert (rounds.answered, rounds.answered_sent_ms) == (2, NEVER_MS)
    rounds.start(110)
    rounds.answer(3)
    assert rounds.answered_sent_ms == 110


def test_clock_going_back_voids_earlier_timestamps() -> None:
    staleness = StalenessBound()
    staleness.stamp(100)
    staleness.timestamp_echoed(5, 100, 5)
    staleness.invalidate(100)
    assert staleness.as_of_ms(5) is None
    staleness.stamp(101)
    staleness.timestamp_echoed(5, 100, 5)
    assert staleness.as_of_ms(5) is None
    staleness.timestamp_echoed(5, 101, 5)
    assert staleness.as_of_ms(5) == 101
