"""The rate limit of a user at a node: the pace, the order, the memory, and rights that change meanwhile."""

import pytest
from msgspec.structs import replace

from tests.core.node.single_turns import READ, at_rest, put
from tests.core.node.three_nodes import CLIENT, CLUSTER, SHARD, Trio
from tests.core.node.users import POLICY, REVOKED, TOKEN, adopt, reason_of
from zkv import limits
from zkv.core.access.changes import changed_user
from zkv.core.access.rules import Rate
from zkv.core.node.clients.slowed_users import SlowedUsers
from zkv.core.protocol.access_messages import UserRequest
from zkv.core.protocol.frames import RequestFrame
from zkv.core.protocol.messages import Hello
from zkv.core.shard.commands import Reason
from zkv.core.shard.grants.reservations import EndReservation
from zkv.core.shard.read_views.messages import PauseWrites
from zkv.core.shard.request_groups import Group

START_MS = 10_000
LIMITED = replace(POLICY, users=(changed_user(POLICY.users[0], rate=Rate(1)),))


def slowed_to(rate: Rate) -> SlowedUsers:
    """Two users that have just used their rate up."""
    slowed = SlowedUsers()
    slowed.set_rates({"ann": rate, "bob": rate})
    for pace in slowed.paces.values():
        pace.charge(rate.requests_per_s // 5, rate.bytes_per_s // 5, START_MS / 1_000)
    return slowed


def send(slowed: SlowedUsers, *groups: Group, user: str = "ann", origin: bytes = CLIENT) -> tuple[list[Group], ...]:
    return slowed.admit(user, origin, TOKEN, RequestFrame(CLUSTER, 1, groups), START_MS)


def released(slowed: SlowedUsers, within_ms: int) -> list[int | None]:
    """The ids of the requests that begin; None for a Hello."""
    found: list[int | None] = []
    for now_ms in range(START_MS, START_MS + within_ms, 5):
        while (one := slowed.take_due(now_ms)) is not None:
            found.append(None if one.group is None else one.group.id)
    return found


@pytest.mark.parametrize("rate", [Rate(50), Rate(0, 500_000), Rate(1_000, 500_000)])
def test_a_hundred_callers_share_the_rate_in_their_order(rate: Rate) -> None:
    slowed = slowed_to(rate)
    for number in range(100):
        assert send(slowed, put(number, bytes(10_000)), origin=bytes([number])) == ([], [])
    assert released(slowed, 1_100) == list(range(50))
    slowed.set_rates({})
    assert released(slowed, 1) == list(range(50, 100))
    assert (slowed.lines, slowed.memory) == ({}, 0)


def test_a_hello_waits_only_behind_requests_of_its_connection() -> None:
    slowed = slowed_to(Rate(10))
    send(slowed, READ)
    assert [slowed.delays_hello(origin, Hello(1, 6, 0), START_MS) for origin in (CLIENT, b"other")] == [True, False]
    assert slowed.sweep(START_MS) == ([], [CLIENT])
    assert released(slowed, 150) == [READ.id, None]


def test_what_other_users_wait_for_goes_first_but_overtakes_no_write_of_its_connection() -> None:
    slowed, end = slowed_to(Rate(10)), EndReservation(4, SHARD, 1, 0, 1)
    send(slowed, put(1, b""), origin=b"other")
    assert send(slowed, put(2, b""), PauseWrites(3, SHARD, 1, 100, 1), end) == ([end], [])
    assert released(slowed, 1) == [2, 3]


def test_one_user_takes_half_of_the_memory_until_its_deadlines(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "DELAYED_BYTES_MAX", 1_000_000)
    slowed, writes = slowed_to(Rate(10)), [put(number, bytes(100_000)) for number in range(20)]
    assert send(slowed, *writes) == ([], writes[5:])
    assert send(slowed, *writes, user="bob") == ([], writes[3:])
    assert len(slowed.sweep(START_MS + writes[0].budget_ms)[0]) == 8
    assert (slowed.lines, slowed.memory) == ({}, 0)


def test_a_delayed_request_needs_its_right_when_it_begins() -> None:
    trio, leader, _, _ = at_rest(Trio())
    adopt(trio, leader.machine.name, LIMITED)
    leader.deliver(UserRequest(TOKEN, RequestFrame(CLUSTER, 1, (READ, READ))))
    leader.turn()
    assert list(map(reason_of, leader.replies)) == [None]
    adopt(trio, leader.machine.name, REVOKED)
    leader.turn()
    assert list(map(reason_of, leader.replies)) == [Reason.ACCESS_DENIED]


def test_an_upgraded_node_adopts_and_stores_the_limits_of_the_version_that_it_has() -> None:
    trio = Trio()
    for policy in (POLICY, LIMITED):
        adopt(trio, "n1", policy)
        trio.pass_ms(20)
    trio.crash("n1")
    assert trio.machines["n1"].node.access.slowed.paces["ann"].rate == Rate(1)
