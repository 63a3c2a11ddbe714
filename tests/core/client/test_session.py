"""Sequence numbers: consecutive, within the window, and `lowest` never above an unanswered one."""

from random import Random

from hypothesis import given
from hypothesis import strategies as st

from zkv import limits
from zkv.core.client.write_sessions import ClientSession, ClientSessions, SequenceRange, client_id, timestamp_above
from zkv.ids import ClientId


@given(st.lists(st.tuples(st.integers(1, 1_000), st.integers(0, 2**16)), max_size=60))
def test_lowest_is_smallest_unanswered_number(steps: list[tuple[int, int]]) -> None:
    session, awaited = ClientSession(ClientId(b"c" * 16)), {}
    for count, choice in steps:
        if count <= session.room():
            sequences = session.allot(count)
            awaited[sequences.first] = (sequences, count)
        if awaited and choice % 2:
            first = sorted(awaited)[choice % len(awaited)]
            ended: tuple[SequenceRange, int] = awaited.pop(first)
            ended[0].unanswered -= ended[1]
        if awaited:
            assert session.lowest == min(awaited)
            highest = max(first + number for first, (_, number) in awaited.items()) - 1
            assert highest < session.lowest + limits.WINDOW_SEQUENCES
    for sequences, count in awaited.values():
        sequences.unanswered -= count
    assert session.room() == limits.WINDOW_SEQUENCES


def test_client_id_has_timestamp_and_random_bytes() -> None:
    one, other = client_id(1_700_000_000_000, Random(1)), client_id(1_700_000_000_000, Random(2))
    assert len(one) == 16
    assert int.from_bytes(one[:6], "big") == 1_700_000_000_000
    assert one != other


def test_new_session_is_above_floor_with_slow_clock() -> None:
    floor = (5_000).to_bytes(6, "big")
    assert timestamp_above(floor, 4_000) == 5_001
    assert timestamp_above(floor, 6_000) == 6_000


def test_client_id_with_highest_floor_is_valid() -> None:
    assert client_id(timestamp_above(b"\xff" * 6, 4_000), Random(1))[:6] == b"\xff" * 6


def test_expired_session_is_replaced_once() -> None:
    sessions = ClientSessions(Random(1), 1_000, 0)
    first = sessions.current
    sessions.renew(first, (2_000).to_bytes(6, "big"), 10)
    second = sessions.current
    sessions.renew(first, (3_000).to_bytes(6, "big"), 20)
    assert second is sessions.current
    assert second is not first
