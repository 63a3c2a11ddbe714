"""Shortcut turns, and full turns without timers: a sender gets all that it waits for, and timers follow in 20 ms."""

import pytest
from msgspec import structs

from tests.core.node.single_turns import READ, TrioIo, at_rest, put, settled
from tests.core.node.three_nodes import RIGHT, SHARD, Trio
from zkv.core.raft.messages import AppendReply
from zkv.core.shard.changefeed.messages import Changes, ReadChanges
from zkv.core.shard.commands import ALL, Values, Written
from zkv.core.shard.grants.messages import CachedRead, Granted, Invalidate, ReleaseGrants, RenewLease
from zkv.core.shard.key_layout import unpack_row
from zkv.ids import ShardId

pytestmark = pytest.mark.rule(60)


def test_put_takes_three_shortcut_turns_and_the_next_read_sees_it() -> None:
    _, leader, follower, _ = settled()
    for number, value in enumerate((b"1", b"2"), 1):
        assert [leader.turn(put(number, value)), follower.turn(), leader.turn()] == ["shortcut"] * 3
        assert [type(reply) for reply in leader.replies] == [Written]
        assert leader.turn(READ) == "shortcut"
        (reply,) = leader.replies
        assert isinstance(reply, Values)
        assert [row and unpack_row(row).value for row in reply.rows] == [value]
    assert leader.steps == []
    assert leader.node.request_sampler.counts[SHARD] == 4


def test_grants_and_invalidations_need_no_timers() -> None:
    _, leader, follower, _ = settled()
    holder = b"h" * 16
    read = CachedRead(8, SHARD, 1, 1_000, False, (b"a",), holder, 1)
    assert leader.turn(RenewLease(7, SHARD, 1, 1_000, holder), read) == "full"
    assert [reply.granted for reply in leader.replies if isinstance(reply, Granted)] == [(True,)]
    assert leader.turn(put(1, b"1")) == "full"
    assert ([type(reply) for reply in leader.replies], leader.sent) == ([Invalidate], [])
    release = ReleaseGrants(0, SHARD, 0, 0, holder, 1, (b"a",))
    assert [leader.turn(release), follower.turn(), leader.turn()] == ["shortcut"] * 3
    assert [type(reply) for reply in leader.replies] == [Written]


@pytest.mark.rule(7)
def test_follower_acknowledges_after_its_flush() -> None:
    _, leader, follower, _ = settled()
    follower.machine.slow_disk = True
    leader.turn(put(1, b"1"))
    assert (follower.turn(), follower.sent) == ("shortcut", [])
    follower.machine.slow_disk = False
    assert (follower.turn(), [type(message) for message in follower.sent]) == ("full", [AppendReply])


def test_follower_applies_in_the_next_turn_with_timers() -> None:
    _, leader, follower, _ = settled()
    for number in (1, 2):
        assert [leader.turn(put(number, b"1")), follower.turn(), leader.turn()] == ["shortcut"] * 3
    assert follower.replica.applied == follower.replica.committed - 1
    assert follower.turn() == "timers"
    assert follower.replica.applied == follower.replica.committed


def test_timers_run_every_20_ms_under_constant_reads() -> None:
    trio, leader, _, _ = settled()
    kinds = []
    for _ in range(40):
        trio.now_ms += 1
        kinds.append(leader.turn(READ))
    assert kinds == [*["shortcut"] * 19, "timers", "full", *["shortcut"] * 18, "timers"]


def test_shortcut_turn_asks_for_timers_that_send_deferred_appends() -> None:
    trio, leader, _, other = settled()
    began_ms = trio.now_ms
    assert leader.turn(put(1, b"1")) == "shortcut"
    assert leader.node.next_ms() == began_ms + 10
    while not other.machine.inbox:  # the first follower does not answer
        trio.now_ms = leader.node.next_ms()
        assert leader.turn() == "timers"
    assert trio.now_ms == began_ms + 10


@pytest.mark.rule(8)
@pytest.mark.parametrize(("step_ms", "is_served"), [(1, True), (2, False), (-1, False)])
def test_lease_is_checked_by_the_clock_of_the_shortcut_turn(step_ms: int, is_served: bool) -> None:
    trio, leader, _, _ = settled()
    while leader.replica.holds_lease_at(trio.now_ms + 2):  # the followers do not answer
        trio.now_ms += 1
        leader.turn()
    trio.now_ms += step_ms
    leader.turn(READ)
    assert bool(leader.replies) is is_served


def test_read_without_a_lease_is_served_in_the_turn_that_ends_its_round() -> None:
    _, leader, follower, _ = settled(lease_reads=False)
    leader.turn(READ)
    follower.turn()
    leader.turn()
    assert [type(reply) for reply in leader.replies] == [Values]


def test_write_that_waits_for_all_copies_gets_timers() -> None:
    _, leader, follower, other = settled()
    for io in (leader, follower, leader, other, leader):
        io.turn(*([put(1, b"1", ALL)] if not leader.node.pending.queues else []))
    assert leader.turn(READ) == "timers"
    assert [type(reply) for reply in leader.replies] == [Written, Values]


def written_while_watching(shard: ShardId) -> TrioIo:
    """The leader of two shards, which has just answered a write to SHARD. A read waits for the changes of `shard`."""
    trio = Trio(gather_ms=10)
    trio.split(b"m")
    read = ReadChanges(7, shard, 2, 60_000, b"", b"", b"", b"", 60_000)
    (start,) = trio.answer(trio.leader(), read)
    assert isinstance(start, Changes)
    trio.ask(trio.leader(), structs.replace(read, position=start.position))
    _, leader, follower, _ = at_rest(trio)
    leader.turn(structs.replace(put(1, b"1"), range_version=2))
    follower.turn()
    leader.turn()
    assert [type(reply) for reply in leader.replies] == [Written]
    return leader


def test_write_to_a_watched_shard_is_reported_by_the_timers_at_once() -> None:
    leader = written_while_watching(SHARD)
    assert leader.node.next_ms() <= leader.trio.now_ms
    assert leader.turn(structs.replace(READ, range_version=2)) == "timers"
    assert [reply.changes for reply in leader.replies if isinstance(reply, Changes)] == [((b"a", 1, b"1"),)]


def test_write_to_another_shard_than_the_watched_one_needs_no_timers() -> None:
    leader = written_while_watching(RIGHT)
    assert leader.node.next_ms() > leader.trio.now_ms
    assert leader.turn(structs.replace(READ, range_version=2)) == "shortcut"


def test_batch_that_waits_for_a_checkpoint_is_started_in_its_turn() -> None:
    _, leader, _, _ = settled()
    leader.holds_back = True
    assert (leader.turn(put(1, b"1")), leader.steps) == ("full", ["background work"])
