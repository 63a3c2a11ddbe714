"""Reservations at a leader, on three nodes (rule 74). The test is the holder."""

import pytest
from msgspec import structs

from tests.core.node import users
from tests.core.node.requests import results, write
from tests.core.node.three_nodes import SHARD, Trio
from tests.core.shard.atomic_groups import as_part, atomic_group
from zkv import limits
from zkv.core.protocol.features import OLDEST_PROTOCOL
from zkv.core.shard import atomic_batch as a
from zkv.core.shard.commands import EFFECT_NONE, EFFECT_UNKNOWN, MAJORITY, Put, Reason, Rejected, Written
from zkv.core.shard.grants.reservations import RESERVED, EndReservation, RenewReservation, Reserve, Reserved
from zkv.core.shard.key_layout import unpack_row
from zkv.core.shard.request_groups import Group, GroupReply
from zkv.core.shard.stamped_reads import StampedReserve
from zkv.core.shard.transactions.records import CommitShard
from zkv.ids import ClientId, TableId

pytestmark = pytest.mark.rule(74)

OTHER = ClientId(b"\0\0\0\0\0\x09" + b"client-two")
KEY = (b"k",)
ROUND_MS = 50  # enough for a commit


class Leader:
    """Sends groups to the leader, and finds the replies by their ids. A holder's request has the id 1,000 + holder."""

    def __init__(self) -> None:
        self.trio = Trio()
        self.name = self.trio.leader()
        self.trio.pass_ms(ROUND_MS)

    def send(self, *groups: Group, ms: int = ROUND_MS) -> None:
        self.trio.queue(self.name, *groups)
        self.trio.pass_ms(ms)

    def reply(self, number: int) -> GroupReply | None:
        return next((one for one in reversed(self.trio.answers[self.name]) if one.id == number), None)

    def wait_ms(self, number: int) -> int:
        """The time until this reply."""
        began_ms = self.trio.now_ms
        self.trio.run(lambda: self.reply(number) is not None)
        return self.trio.now_ms - began_ms

    def holders(self) -> list[int]:
        """Those that have got a reservation, in order."""
        return [one.id - 1_000 for one in self.trio.answers[self.name] if isinstance(one, Reserved) and one.is_held]

    def figure(self, name: str) -> float:
        return self.trio.machines[self.name].node.service.grants.figures()[name]


def reserve(holder: int, *, age: int = 0, writes: bool = True, keys: tuple[bytes, ...] = KEY) -> Reserve:
    """Without an `age`, the lower holder is the older one."""
    return Reserve(1_000 + holder, SHARD, 1, 3_000, holder, age or holder, keys, keys if writes else (), ())


def end(holder: int, first: int = 0) -> EndReservation:
    return EndReservation(0, SHARD, 1, 0, holder, OTHER if first else b"", first)


def commit(first: int, *operations: a.AtomicOperation) -> a.AtomicGroup:
    operations = operations or (a.CheckVersion(b"none", 0), Put(b"k", b"%d" % first))
    return atomic_group(first, SHARD, 1, 5_000, OTHER, first, first, MAJORITY, False, operations)


@pytest.fixture
def leader() -> Leader:
    return Leader()


def test_reply_has_the_rows_after_all_earlier_writes(leader: Leader) -> None:
    leader.send(write(1, Put(b"k", b"new")), reserve(1, keys=(b"k", b"none")))
    reply = leader.reply(1_001)
    assert isinstance(reply, Reserved)
    assert [(key, row and unpack_row(row).value) for key, row in reply.rows] == [(b"k", b"new"), (b"none", None)]


def test_reply_has_no_row_that_a_transaction_has_locked(leader: Leader) -> None:
    prepare = as_part(commit(1, Put(b"k", b"new")), commit_shard=CommitShard(TableId(9), b"", 1, 9))
    leader.send(prepare)
    leader.send(reserve(1), ms=200)
    assert leader.reply(1_001) == Reserved(1_001, True)


def test_leader_that_is_cut_off_returns_no_rows(leader: Leader) -> None:
    leader.send(reserve(1))
    leader.send(reserve(2))
    for other in leader.trio.others(leader.name):
        leader.trio.cut(leader.name, other)
    replica = leader.trio.machines[leader.name].node.host.hosted[SHARD].replica
    leader.trio.run(lambda: not replica.holds_lease(), step_ms=1)
    leader.send(end(1), ms=5)
    leader.wait_ms(1_002)
    assert leader.reply(1_002).rows == ()


def test_holders_of_one_key_follow_each_other_by_age(leader: Leader) -> None:
    leader.send(reserve(1), reserve(4), reserve(3), reserve(2))
    for holder in (1, 2, 3):
        assert leader.holders() == [*range(1, holder + 1)]
        leader.send(end(holder, holder), commit(holder))
        assert isinstance(leader.reply(holder), Written)
    assert unpack_row(leader.reply(1_004).rows[0][1]).value == b"3"


def test_readers_share_a_key_and_an_older_writer_takes_it(leader: Leader) -> None:
    leader.send(reserve(2, writes=False), reserve(3, writes=False))
    assert leader.figure("reservations") == 2
    leader.send(reserve(1))
    assert (leader.holders(), leader.figure("reservations")) == ([2, 3, 1], 1)


@pytest.mark.parametrize("turns", [1, 2])
def test_extension_behind_the_commit_leaves_no_reservation(leader: Leader, turns: int) -> None:
    leader.send(reserve(1))
    leader.send(end(1, 1), commit(1), ms=0 if turns == 1 else ROUND_MS)
    leader.send(reserve(1, keys=()))
    assert isinstance(leader.reply(1), Written)
    assert [*map(leader.figure, ["reservations", "reservation_bytes", "reservations_denied"])] == [0, 0, 0]


def test_extension_does_not_let_a_waiting_holder_overtake_a_write(leader: Leader) -> None:
    leader.send(reserve(1))
    leader.send(write(1, Put(b"k", b"1"), Put(b"other", b"1")))
    leader.send(reserve(2, keys=(b"other",)))
    leader.send(structs.replace(reserve(2, keys=()), id=2_002))
    leader.send(reserve(3, keys=(b"free",)))
    assert leader.holders() == [1, 3]


def test_extension_prolongs_a_reservation(leader: Leader) -> None:
    leader.send(reserve(1), ms=limits.RESERVATION_MS * 3 // 4)
    leader.send(reserve(1, keys=()), ms=limits.RESERVATION_MS * 3 // 4)
    assert leader.figure("reservations") == 1


def of_documents(holder: int, keys: tuple[bytes, ...] = KEY, *, is_only_shard: bool = True) -> StampedReserve:
    return StampedReserve(*structs.astuple(reserve(holder, keys=keys)), (), is_only_shard)


def test_older_holder_of_one_shard_lets_a_younger_one_commit(leader: Leader) -> None:
    leader.send(of_documents(2))
    leader.send(of_documents(1))
    assert leader.holders() == [2]
    leader.send(end(2, 2), commit(2))
    assert (type(leader.reply(2)), leader.holders()) == (Written, [2, 1])


def test_older_holder_waits_only_briefly_for_a_younger_one(leader: Leader) -> None:
    leader.send(of_documents(2))
    leader.send(of_documents(1))
    assert 0 < leader.wait_ms(1_001) < limits.RESERVATION_MS // 2


def test_older_holder_does_not_wait_where_a_circle_can_form(leader: Leader) -> None:
    leader.send(of_documents(2, (b"a",)), of_documents(3, (b"b",)))
    leader.send(of_documents(2, (b"b",)))
    leader.send(of_documents(3, (b"a",)))
    leader.send(of_documents(1, (b"a",), is_only_shard=False))
    assert leader.holders() == [2, 3, 2, 1]


def test_write_waits_for_the_holder_and_goes_before_the_next(leader: Leader) -> None:
    leader.send(reserve(1), reserve(2))
    leader.send(write(1, Put(b"k", b"plain")))
    leader.send(write(2, Put(b"other", b"")))
    leader.send(write(3, Put(b"k", b"later")))
    assert [leader.reply(number) is not None for number in (1, 2, 3)] == [False, True, False]
    leader.send(end(1, 9), commit(9))
    leader.wait_ms(1_002)
    assert unpack_row(leader.reply(1_002).rows[0][1]).value == b"later"
    assert (leader.figure("reservation_waited_writes"), leader.figure("reservation_waited_s") > 0) == (2, True)


@pytest.mark.parametrize("operation", [Put(b"q/1", b""), a.Append(b"q/", b"")])
def test_range_delays_new_keys(leader: Leader, operation: a.AtomicOperation) -> None:
    leader.send(structs.replace(reserve(1, keys=()), ranges=((b"q/", b"q0"),)))
    leader.send(commit(1, operation))
    assert leader.reply(1) is None
    leader.send(end(1))
    assert leader.reply(1) is not None


def test_commit_is_refused_once_and_then_waits(leader: Leader) -> None:
    leader.send(reserve(1))
    leader.send(commit(1))
    assert leader.reply(1) == Rejected(1, Reason.OVERLOADED, EFFECT_NONE, RESERVED + "b'k'")
    leader.send(structs.replace(commit(1), id=2))
    assert leader.reply(2) is None
    leader.send(end(1))
    assert isinstance(leader.reply(2), Written)


def test_repeated_commit_is_not_refused_because_it_may_have_taken_effect(leader: Leader) -> None:
    leader.send(commit(1))
    leader.send(reserve(1))
    leader.send(structs.replace(commit(1), id=2, retry=True))
    leader.wait_ms(2)
    assert results(leader.reply(2)) == results(leader.reply(1))


def test_renewal_of_a_ttl_does_not_wait(leader: Leader) -> None:
    leader.send(write(1, Put(b"k", b"")))
    leader.send(reserve(1))
    leader.send(commit(2, a.ExtendTtl(b"k", 5_000, a.ANY_VERSION)))
    assert leader.reply(2) is not None


@pytest.mark.parametrize("writes", [False, True])
def test_silent_holders_delay_a_writer_for_a_second_and_half_of_the_time(leader: Leader, writes: bool) -> None:
    """A new holder asks every 100 ms, and claims to be older than all others. None ends its reservation."""
    trio, waits_ms, sent_ms, number = leader.trio, [], 0, 0
    began_ms = trio.now_ms
    while trio.now_ms < began_ms + 4 * limits.RESERVATION_MS or leader.reply(number) is None:
        if (trio.now_ms - began_ms) % 100 == 0:
            trio.queue(leader.name, reserve(trio.now_ms - began_ms + 1, age=10**7 - trio.now_ms, writes=writes))
        if not number or leader.reply(number) is not None:
            waits_ms += [trio.now_ms - sent_ms] if number else []
            number, sent_ms = number + 1, trio.now_ms
            trio.queue(leader.name, write(number, Put(b"k", b"")))
        trio.turn(10)
    assert ROUND_MS < max(waits_ms) <= limits.RESERVATION_MS + ROUND_MS
    assert sum([wait_ms for wait_ms in waits_ms if wait_ms > ROUND_MS]) <= 0.55 * (trio.now_ms - began_ms)


def test_readers_that_claim_to_be_older_do_not_keep_a_transaction_from_writing(leader: Leader) -> None:
    leader.send(reserve(1, writes=False))
    leader.send(reserve(900))
    for holder in range(2, 24):
        leader.send(reserve(holder, writes=False), ms=100)
    assert 900 in leader.holders()


def test_write_with_a_short_timeout_waits_for_half_of_it(leader: Leader) -> None:
    leader.send(reserve(1))
    leader.send(structs.replace(write(1, Put(b"k", b"")), budget_ms=400), ms=0)
    assert 200 <= leader.wait_ms(1) < 400
    assert isinstance(leader.reply(1), Written)


@pytest.mark.parametrize("key", [b"k", b"other"])
def test_write_with_a_short_timeout_does_not_wait_longer_behind_its_session(leader: Leader, key: bytes) -> None:
    leader.send(reserve(1), reserve(2, keys=(b"other",)))
    leader.send(write(1, Put(b"k", b"")))
    leader.send(structs.replace(write(2, Put(key, b"")), budget_ms=400), ms=0)
    assert 200 <= leader.wait_ms(2) < 400
    assert results(leader.reply(1)) < results(leader.reply(2))


def test_node_forgets_all_after_the_last_holder(leader: Leader) -> None:
    leader.send(reserve(1), reserve(2), structs.replace(reserve(3), budget_ms=100))
    leader.send(write(1, Put(b"k", b"")))
    grants = leader.trio.machines[leader.name].node.service.grants
    leader.trio.run(lambda: not grants.shards, step_ms=20)
    assert (leader.holders(), leader.reply(1_003)) == ([1, 2], Reserved(1_003, False))
    assert [leader.figure(name) for name in ("reservation_bytes", "reservations_expired")] == [0, 2]


def test_request_above_a_limit_gets_no_reservation(leader: Leader, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RESERVATIONS_PER_SHARD_MAX", 2)
    leader.send(reserve(1), reserve(2), reserve(3))
    assert (leader.reply(1_002), leader.reply(1_003)) == (None, Reserved(1_003, False))


def test_user_that_may_only_read_reserves_no_key_for_a_write(leader: Leader) -> None:
    users.adopt(leader.trio, leader.name, users.POLICY)
    assert users.reason_of(users.answer(leader.trio, leader.name, reserve(1))) is Reason.ACCESS_DENIED
    assert users.answer(leader.trio, leader.name, reserve(2, writes=False)).is_held


def test_request_is_forwarded_to_a_leader_of_the_last_release(leader: Leader) -> None:
    trio, follower = leader.trio, leader.trio.others(leader.name)[0]
    trio.machines[leader.name].protocol = OLDEST_PROTOCOL
    trio.answer(leader.name, write(1, Put(b"k", b"")))
    trio.pass_ms(200)
    (reply,) = trio.answer(follower, reserve(1))
    assert (reply.is_held, leader.figure("reservations")) == (True, 1)


def renew(holder: int) -> RenewReservation:
    return RenewReservation(0, SHARD, 1, 0, holder)


def test_renewed_reservation_refuses_writes_until_its_commit(leader: Leader) -> None:
    leader.send(reserve(5))
    leader.send(write(1, Put(b"k", b"waits")))
    leader.send(renew(5), reserve(6), ms=2 * limits.RESERVATION_MS)
    leader.send(structs.replace(write(2, Put(b"k", b"repeated")), retry=True), write(3, Put(b"other", b"")))
    assert [getattr(leader.reply(number), "effect", None) for number in (1, 2)] == [EFFECT_NONE, EFFECT_UNKNOWN]
    assert isinstance(leader.reply(3), Written)
    assert leader.holders() == [5]
    leader.send(end(5, 7), commit(7))
    assert isinstance(leader.reply(7), Written)


@pytest.mark.parametrize("other", [reserve(9), renew(5), write(1, Put(b"k", b""))])
def test_oldest_holder_waits_for_no_younger_one(leader: Leader, other: Group) -> None:
    leader.send(reserve(4), reserve(5), reserve(6), ms=limits.RESERVATION_MS + 100)
    leader.send(other)
    leader.send(reserve(1), ms=300)
    assert leader.holders() == [4, 5, 1]


def test_renewals_have_a_bound_and_leave_as_much_time_to_writes(
    leader: Leader, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "RENEWED_RESERVATION_MS_MAX", 4_000)
    leader.send(reserve(1), renew(1), write(1, Put(b"k", b"")), ms=2_500)
    leader.send(renew(1), ms=1_000)
    assert leader.figure("reservations") == 1
    leader.send(renew(1), ms=2_000)
    assert leader.figure("reservations") == 0
    leader.send(reserve(2), renew(2), write(2, Put(b"k", b"")), ms=limits.RESERVATION_MS + ROUND_MS)
    assert leader.holders() == [1, 2]
    assert isinstance(leader.reply(2), Written)


def test_reader_that_goes_on_reserving_does_not_keep_a_transaction_from_writing(leader: Leader) -> None:
    leader.send(reserve(1, writes=False))
    leader.send(reserve(900))
    for number in range(15):
        leader.send(reserve(1, writes=False, keys=(b"%d" % number,)), ms=100)
    assert 900 in leader.holders()
