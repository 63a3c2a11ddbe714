"""The rate limit of a user at a node: the pace, the order, the memory, and rights that change meanwhile."""

from random import Random

import pytest
from msgspec.structs import replace

from tests.core.node.single_turns import READ, at_rest, put
from tests.core.node.three_nodes import CLIENT, CLUSTER, SHARD, Trio
from tests.core.node.users import POLICY, REVOKED, TOKEN, adopt, reason_of
from zkv import limits
from zkv.backup.format import ArchivedRow
from zkv.core.access.changes import changed_user
from zkv.core.access.rules import Rate
from zkv.core.client.block_writes import BlockRequest
from zkv.core.node.clients.slowed_users import SlowedUsers
from zkv.core.protocol.access_messages import UserRequest
from zkv.core.protocol.frames import RequestFrame
from zkv.core.protocol.messages import Hello
from zkv.core.shard.atomic_batch import AtomicBatch, AtomicGroup, AtomicOperation, CheckVersion, ExtendTtl, ReleaseLocks
from zkv.core.shard.commands import MAJORITY, Delete, Put, Reason
from zkv.core.shard.grants.reservations import EndReservation, Reserve
from zkv.core.shard.read_views.messages import PauseWrites
from zkv.core.shard.request_groups import Group
from zkv.core.shard.transactions.records import CommitShard, Participant
from zkv.core.shard.waiting.messages import WaitForChange
from zkv.ids import ShardId, TableId

pytestmark = pytest.mark.rule(46)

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


def test_each_row_of_a_restored_block_counts_for_the_rate() -> None:
    rows = [ArchivedRow(bytes([number]), b"", 1, 0) for number in range(50)]
    block = AtomicBatch(1, BlockRequest("default", [row.key for row in rows], rows).items)
    slowed = slowed_to(Rate(50))
    send(slowed, AtomicGroup(1, SHARD, 1, 5_000, bytes(16), 1, MAJORITY, False, (block,)), put(2, b""))
    assert released(slowed, 900) == [1]
    assert released(slowed, 1_300) == [2]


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


def atomic(number: int, *operations: AtomicOperation) -> AtomicGroup:
    return AtomicGroup(number, SHARD, 1, 5_000, bytes(16), 1, MAJORITY, False, (AtomicBatch(number, operations),))


def prepare(number: int, *keys: bytes) -> AtomicGroup:
    batch = AtomicBatch(number, tuple(Put(key, b"") for key in keys), CommitShard(TableId(1), b"", number, 1))
    return replace(atomic(number), batches=(batch,))


def commit(number: int, *keys: bytes) -> AtomicGroup:
    batch = AtomicBatch(number, tuple(Put(key, b"") for key in keys), None, (Participant(TableId(1), b"", b""),))
    return replace(atomic(number), batches=(batch,))


def in_debt(seconds: int) -> SlowedUsers:
    slowed = slowed_to(Rate(10))
    slowed.paces["ann"].charge(10 * seconds, 0, START_MS / 1_000)
    return slowed


@pytest.mark.parametrize(
    "groups",
    [
        [atomic(2, ExtendTtl(b"lock", 3_000, 7))],
        [atomic(2, Delete(b"lock", 7))],
        [atomic(2, ReleaseLocks(b"a", 9))],
        [commit(2, b"b")],
        [WaitForChange(2, SHARD, 1, 900, (CheckVersion(b"lock", 7),))],
        [EndReservation(0, SHARD, 1, 0, 1, bytes(16), 2), atomic(2, Put(b"b", b""))],
    ],
)
def test_the_steps_of_a_lock_do_not_wait_for_the_other_load(groups: list[Group]) -> None:
    slowed = in_debt(60)
    send(slowed, put(1, b""))
    assert send(slowed, *groups) == (groups, [])


def test_urgent_requests_keep_to_the_rate() -> None:
    for groups in ([atomic(n, ExtendTtl(b"k", 1)) for n in range(300)], [commit(n, b"k") for n in range(300)]):
        slowed = in_debt(0)
        assert 95 <= len(send(slowed, *groups)[0]) + len(released(slowed, 10_000)) <= 125


@pytest.mark.parametrize("debt_s", [0, 1])
def test_a_transaction_locks_all_its_shards_together(debt_s: int) -> None:
    slowed = in_debt(debt_s)
    admitted, _ = send(slowed, *[replace(prepare(1, b"k"), shard=ShardId(shard)) for shard in range(40)])
    assert len(admitted) + len(released(slowed, 150)) == 40


def test_transactions_take_turns_with_older_requests() -> None:
    slowed = in_debt(1)
    for group in (put(1, b""), put(2, b""), *[prepare(number, b"k") for number in (3, 4, 5)]):
        send(slowed, group)
    assert released(slowed, 600) == [3, 1, 4, 2, 5]


def test_no_lock_or_reservation_begins_after_its_release() -> None:
    slowed = in_debt(2)
    send(slowed, Reserve(1, SHARD, 1, 3_000, 77, 0, (), (b"a",), ()), prepare(2, b"b"))
    send(slowed, EndReservation(0, SHARD, 1, 0, 77), atomic(3, ReleaseLocks(b"c", 2)))
    assert released(slowed, 3_000) == [2, 3]


@pytest.mark.parametrize("seed", range(10))
def test_writes_of_any_urgency_keep_their_order_on_each_key(seed: int) -> None:
    rng, slowed = Random(seed), in_debt(1)
    begun: list[Group | None] = []
    for number in range(300):
        now_ms, keys = START_MS + 100 * number, [bytes([key]) for key in rng.sample(range(20), 2)]
        if number < 100:
            usual = atomic(number, *[Put(key, b"") for key in keys])
            urgent = [prepare(number, *keys), commit(number, *keys), atomic(number, ExtendTtl(keys[0], 1))]
            frame = RequestFrame(CLUSTER, 1, (rng.choice([usual, usual, usual, *urgent]),))
            begun += slowed.admit("ann", CLIENT, TOKEN, frame, now_ms)[0]
        while (one := slowed.take_due(now_ms)) is not None:
            begun.append(one.group)
    writes = [(operation.key, group.id) for group in begun for operation in group.operations]
    assert sorted(writes, key=lambda write: write[0]) == sorted(writes)
    assert (len(begun), slowed.memory) == (100, 0)


def test_the_wait_counts_against_the_timeout() -> None:
    slowed = in_debt(0)
    send(slowed, put(1, b""))
    assert slowed.take_due(START_MS + 600).message.request.groups[0].budget_ms == 400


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
