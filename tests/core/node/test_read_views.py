"""Pauses of writes and pinned rows on three nodes: a snapshot is valid only if the log has not grown meanwhile."""

import pytest

from tests.core.node.requests import ME, results, write
from tests.core.node.three_nodes import SHARD, Trio
from tests.core.shard.atomic_groups import atomic_group
from zkv.core.node.turn_contract import Turn
from zkv.core.protocol.messages import TransferLeader
from zkv.core.shard.atomic_batch import PutWithTtl
from zkv.core.shard.commands import MAJORITY, Delete, Put, Reason, Rejected, Written
from zkv.core.shard.key_layout import unpack_row_with_ttl
from zkv.core.shard.read_views.messages import (
    KEPT_MS,
    PAUSE_MS,
    PAUSE_MS_MAX,
    ChangesAndClockPinned,
    PauseWrites,
    PinChangesAndClock,
    PinnedPage,
    ReadPinned,
    RenewSnapshot,
    ResumeWrites,
    SnapshotPage,
    SnapshotRows,
    WritesPaused,
    WritesResumed,
)
from zkv.core.shard.request_groups import GroupReply
from zkv.core.shard.transactions.records import CommitShard, TransactionId
from zkv.ids import NodeId, TableId

pytestmark = pytest.mark.rule(35)

SNAPSHOT = 4_711


@pytest.fixture
def trio() -> Trio:
    return Trio()


def pause(trio: Trio, leader: str) -> WritesPaused:
    (reply,) = trio.answer(leader, PauseWrites(800, SHARD, 1, 400, SNAPSHOT))
    assert isinstance(reply, WritesPaused)
    return reply


def resume(trio: Trio, leader: str, *committed: TransactionId, through: str = "") -> bool:
    group = ResumeWrites(801, SHARD, 1, 5_000, SNAPSHOT, NodeId(leader), committed)
    (reply,) = trio.answer(through or leader, group)
    assert isinstance(reply, WritesResumed)
    return reply.is_valid


def page(trio: Trio, leader: str, number: int = 1, *, through: str = "") -> GroupReply:
    (reply,) = trio.answer(through or leader, SnapshotPage(802, SHARD, 1, 5_000, SNAPSHOT, NodeId(leader), number))
    return reply


def values(reply: GroupReply) -> dict[bytes, bytes]:
    assert isinstance(reply, SnapshotRows)
    assert not reply.is_gone
    return {key: unpack_row_with_ttl(stored)[0].value for key, stored in reply.rows}


def is_gone(reply: GroupReply) -> bool:
    return isinstance(reply, SnapshotRows) and reply.is_gone


def test_write_during_a_pause_waits_and_is_not_in_the_snapshot(trio: Trio) -> None:
    leader = trio.leader()
    trio.answer(leader, write(1, Put(b"a", b"old"), Put(b"b", b"old")))
    pause(trio, leader)
    before = len(trio.answers[leader])
    trio.ask(leader, write(3, Put(b"a", b"new"), Delete(b"b")))
    trio.pass_ms(PAUSE_MS // 2)
    assert len(trio.answers[leader]) == before
    assert resume(trio, leader)
    trio.run(lambda: len(trio.answers[leader]) == before + 2)
    assert values(page(trio, leader)) == {b"a": b"old", b"b": b"old"}


def test_pause_ends_by_itself_and_a_write_makes_it_invalid(trio: Trio) -> None:
    leader = trio.leader()
    pause(trio, leader)
    assert results(trio.answer(leader, write(1, Put(b"a", b"new")))[0]) == (1,)
    assert not resume(trio, leader)
    assert is_gone(page(trio, leader))


def test_pause_waits_until_earlier_writes_are_applied(trio: Trio) -> None:
    leader = trio.leader()
    for other in trio.others(leader):
        trio.machines[other].slow_disk = True
    trio.ask(leader, write(1, Put(b"a", b"1")))
    trio.turn()
    trio.ask(leader, PauseWrites(800, SHARD, 1, 400, SNAPSHOT))
    trio.pass_ms(50)
    assert trio.answers[leader] == []
    for other in trio.others(leader):
        trio.machines[other].slow_disk = False
    trio.run(lambda: len(trio.answers[leader]) == 2)
    assert resume(trio, leader)
    assert values(page(trio, leader)) == {b"a": b"1"}


def test_split_before_the_pause_is_noticed(trio: Trio) -> None:
    leader = trio.leader()
    replica = trio.machines[leader].node.host.hosted[SHARD].replica
    asked: list[int] = []

    def watch(name: str, turn: Turn) -> None:
        if replica.has_pending_range_change and not asked:
            asked.append(replica.last.index)
            trio.queue(leader, PauseWrites(800, SHARD, 1, 400, SNAPSHOT))

    trio.watch = watch
    trio.split(b"m")
    trio.run(lambda: bool(trio.answers[leader]))
    (reply,) = trio.answers[leader]
    assert isinstance(reply, Rejected)
    assert reply.reason is Reason.STALE_RANGE


def test_former_leader_does_not_confirm_its_snapshot(trio: Trio) -> None:
    leader = trio.leader()
    pause(trio, leader)
    for other in trio.others(leader):
        trio.cut(leader, other)
    trio.run(lambda: any(trio.leads(other) for other in trio.others(leader)))
    assert not resume(trio, leader)


@pytest.mark.parametrize("lease_reads", [True, False])
def test_snapshot_survives_a_change_of_leader(lease_reads: bool) -> None:
    trio = Trio(lease_reads=lease_reads)
    leader = trio.leader()
    trio.answer(leader, write(1, Put(b"a", b"old")))
    pause(trio, leader)
    assert resume(trio, leader, through=trio.others(leader)[0])
    target = trio.others(leader)[0]
    replica = trio.machines[target].node.host.hosted[SHARD].replica.id
    trio.machines[leader].node.from_coordinator(TransferLeader(SHARD, replica))
    trio.run(lambda: trio.leads(target))
    trio.answer(target, write(2, Put(b"a", b"new")))
    assert values(page(trio, leader, through=target)) == {b"a": b"old"}


def test_page_is_repeated_and_the_snapshot_ends_without_renewal(trio: Trio) -> None:
    leader = trio.leader()
    for first in (1, 1_001):
        trio.answer(leader, write(first, *[Put(b"%05d" % number, b"v") for number in range(first, first + 1_000)]))
    pause(trio, leader)
    assert resume(trio, leader)
    first_page, second_page = page(trio, leader, 1), page(trio, leader, 2)
    assert page(trio, leader, 2) == second_page
    assert len(values(first_page) | values(second_page)) == 2_000
    assert is_gone(page(trio, leader, 1)), "only the last page can be repeated"
    renewal = RenewSnapshot(803, SHARD, 1, 5_000, SNAPSHOT, NodeId(leader), True)
    trio.pass_ms(KEPT_MS - 10_000, step_ms=100)
    trio.ask(leader, renewal)
    trio.pass_ms(KEPT_MS - 10_000, step_ms=100)
    assert page(trio, leader, 2) == second_page
    trio.pass_ms(12_000, step_ms=100)
    assert is_gone(page(trio, leader, 2))


def test_prepared_writes_belong_to_the_snapshot_if_committed(trio: Trio) -> None:
    leader = trio.leader()
    trio.answer(leader, write(1, Put(b"a", b"old"), Put(b"b", b"old"), Put(b"d", b"old")))
    home = CommitShard(TableId(9), b"k", 100, 1)
    operations = (Put(b"a", b"new"), Delete(b"b"), Put(b"c", b"new"))
    trio.answer(leader, atomic_group(4, SHARD, 1, 5_000, ME, 4, 1, MAJORITY, False, operations, home))
    transaction = TransactionId(ME, 100)
    assert pause(trio, leader).prepared == ((transaction, TableId(9)),)
    assert resume(trio, leader, transaction)
    assert values(page(trio, leader)) == {b"a": b"new", b"c": b"new", b"d": b"old"}


def test_rows_keep_their_remaining_time(trio: Trio) -> None:
    leader = trio.leader()
    operations = (PutWithTtl(b"long", b"v", 100_000), PutWithTtl(b"short", b"v", 3_000))
    trio.answer(leader, atomic_group(1, SHARD, 1, 5_000, ME, 1, 1, MAJORITY, False, operations))
    trio.pass_ms(4_000)
    pause(trio, leader)
    assert resume(trio, leader)
    reply = page(trio, leader)
    assert isinstance(reply, SnapshotRows)
    ((key, stored),) = reply.rows
    assert (key, unpack_row_with_ttl(stored)[1]) == (b"long", pytest.approx(96_000, abs=200))


def test_closed_snapshot_releases_the_writes(trio: Trio) -> None:
    leader = trio.leader()
    pause(trio, leader)
    began_ms = trio.now_ms
    trio.ask(leader, RenewSnapshot(803, SHARD, 1, 5_000, SNAPSHOT, NodeId(leader), False))
    trio.answer(leader, write(1, Put(b"a", b"1")))
    assert trio.now_ms - began_ms < PAUSE_MS
    assert is_gone(page(trio, leader))


def test_follower_refuses_a_pause(trio: Trio) -> None:
    other = trio.others(trio.leader())[0]
    trio.queue(other, PauseWrites(800, SHARD, 1, 400, SNAPSHOT), forwarding=False)
    trio.run(lambda: bool(trio.answers[other]))
    (reply,) = trio.answers[other]
    assert isinstance(reply, Rejected)
    assert reply.reason is Reason.NOT_LEADER


def test_forwarded_point_gets_the_clock(trio: Trio) -> None:
    leader = trio.leader()
    request = PinChangesAndClock(800, SHARD, 1, 5_000, SNAPSHOT, 60_000, (), False)
    trio.answer(leader, request)  # the shard begins to keep its changes
    trio.pass_ms(1_000)
    (reply,) = trio.answer(trio.others(leader)[0], request)
    assert type(reply) is ChangesAndClockPinned


@pytest.mark.parametrize("overlaps", [True, False])
def test_pauses_without_a_gap_do_not_stop_the_writes(trio: Trio, overlaps: bool) -> None:
    leader = trio.leader()
    pause(trio, leader)
    trio.ask(leader, write(1, Put(b"a", b"1")))
    for number in range(1, 9):
        trio.pass_ms(PAUSE_MS // 4)
        if not overlaps:
            trio.queue(leader, RenewSnapshot(803, SHARD, 1, 0, SNAPSHOT + number - 1, NodeId(leader), False))
        trio.queue(leader, PauseWrites(800, SHARD, 1, 400, SNAPSHOT + number))
    trio.pass_ms(PAUSE_MS // 2)
    assert [reply.results for reply in trio.answers[leader] if isinstance(reply, Written)] == [(1,)]
    trio.pass_ms(2 * PAUSE_MS)
    assert isinstance(trio.answer(leader, PauseWrites(800, SHARD, 1, 400, 1))[0], WritesPaused)


def test_pauses_with_gaps_are_not_refused(trio: Trio) -> None:
    leader = trio.leader()
    for _ in range(8):
        pause(trio, leader)
        trio.pass_ms(PAUSE_MS // 2)
        trio.ask(leader, RenewSnapshot(803, SHARD, 1, 0, SNAPSHOT, NodeId(leader), False))
        trio.pass_ms(10)


@pytest.mark.parametrize(("budget_ms", "pause_ms"), [(400, PAUSE_MS), (1_150, 1_000), (60_000, PAUSE_MS_MAX)])
def test_pause_of_a_silent_client_follows_its_budget(trio: Trio, budget_ms: int, pause_ms: int) -> None:
    leader = trio.leader()
    trio.answer(leader, PauseWrites(800, SHARD, 1, budget_ms, SNAPSHOT))
    began_ms = trio.now_ms
    trio.answer(leader, write(1, Put(b"a", b"1")))
    assert trio.now_ms - began_ms == pytest.approx(pause_ms, abs=50)


def test_long_pauses_in_a_loop_leave_most_of_the_time_to_writes(trio: Trio) -> None:
    leader, is_paused = trio.leader(), []
    for number in range(160):
        trio.queue(leader, PauseWrites(800, SHARD, 1, 60_000, SNAPSHOT + number))
        trio.pass_ms(100, 20)
        is_paused.append(SHARD in trio.machines[leader].node.service.read_views)
    assert 0.2 < sum(is_paused) / len(is_paused) < 0.4
    pause(trio, leader)


def test_direct_read_is_forwarded(trio: Trio) -> None:
    leader = trio.leader()
    trio.answer(leader, write(1, Put(b"a", b"old")))
    pause(trio, leader)
    other, group = trio.others(leader)[0], ReadPinned(803, SHARD, 1, 5_000, SNAPSHOT, NodeId(leader), (b"a",))
    assert is_gone(*trio.answer(other, group))  # the pin is not valid yet
    assert resume(trio, leader)
    assert trio.answer(other, group) == [PinnedPage(803, ((b"a", 1, b"old"),), b"")]
