"""The commit times that a shard's log gives, and the pages and seeks that rest on them (rules 95 to 97)."""

import pytest

from tests.core.shard.atomic_groups import atomic_group
from tests.core.shard.changefeeds import keep, split
from tests.core.shard.merges import LEFT, RIGHT, Shard, merged
from tests.core.shard.transactions import ALICE, HOME, MINE, TABLE, resolve, restart
from zkv import limits
from zkv.core.commit_times import commit_time_after, is_partial, time_at, wall_ms_at
from zkv.core.node.changefeeds.timed_page import read_timed_changes, seek
from zkv.core.raft.messages import EntryKind
from zkv.core.shard.changefeed.records import position_of
from zkv.core.shard.changefeed.timed_messages import ReadTimedChanges
from zkv.core.shard.commands import MAJORITY, Put
from zkv.core.shard.records import TimedBatch
from zkv.core.shard.times import marks
from zkv.core.shard.transactions.records import Participant, TimedResolve

pytestmark = pytest.mark.rule(95, 96, 97)


def at(second):
    return time_at(second * 1_000)


def tick(shard, second, horizon=None, is_check=False):
    shard.apply((EntryKind.BATCH, TimedBatch(None, at(second), at(horizon or second), (), is_check, ())))


def watched(info=LEFT):
    shard = Shard(info)
    keep(shard)
    tick(shard, 1)
    return shard


def put(shard, second, key, home=None, participants=(), old_clients=()):
    """Write in an entry of this second, and return the shard's time."""
    info, first = shard.machine.descriptor, shard.machine.applied.index + 100 * shard.info.shard
    head = (1, info.shard, info.range_version, 100, ALICE, first, 1, MAJORITY, False)
    group = atomic_group(*head, (Put(key, b""),), home, participants)
    shard.apply((EntryKind.BATCH, TimedBatch(None, at(second), 0, old_clients, False, (group,))))
    return shard.machine.times.last


def request(start=b"", prefix=b"", since=0):
    return ReadTimedChanges(1, LEFT.shard, 1, 0, start, b"", prefix, b"", 1_000, since, 0)


def page(shard, position=b"", **options):
    return read_timed_changes(shard.machine, request(**options), position, at(1_000))


def times_of(reply):
    return [time for time, _ in reply.times]


def test_times_rise_although_the_clock_goes_back():
    shard = watched()
    times = [put(shard, 50, b"d"), put(shard, 20, b"d")]
    restart(shard)
    times += [put(shard, 20, b"h")]
    times += [put(split(shard, b"g"), 20, b"h")]
    assert times == sorted(set(times))
    assert set(map(wall_ms_at, times)) == {50_000}
    assert times_of(page(shard)) == times[:2]


def test_next_leader_and_merged_shard_begin_after_the_horizon():
    left, right = watched(), watched(RIGHT)
    tick(left, 2, horizon=30)
    tick(right, 2, horizon=60)
    assert put(left, 3, b"d") < at(4)
    left.apply((EntryKind.NOOP, None))
    assert put(left, 3, b"d") > at(30)
    merged(left, right)
    assert put(left, 3, b"n") > at(60)


def test_prepared_write_holds_the_resolved_time_back_and_gets_the_time_of_its_commit(monkeypatch):
    shard = watched()
    prepared, later = put(shard, 10, b"d", HOME), put(shard, 30, b"e")
    restart(shard)
    assert page(shard).resolved == prepared - 1
    assert page(shard, prefix=b"e").resolved == at(1_000)
    commit = commit_time_after(at(20), 3)
    resolve(shard, TimedResolve(((MINE, True),), times=((MINE, commit),)))
    assert (times_of(page(shard)), page(shard).resolved) == ([later, commit], at(1_000))
    assert shard.machine.transactions.times == {}
    monkeypatch.setattr(limits, "SCAN_PAGE_ROWS_MAX", 1)
    assert (times_of(page(shard)), page(shard).resolved) == ([later], prepared - 1)


def test_transaction_of_an_older_client_is_marked_and_not_before_its_prepare():
    home, shard = watched(RIGHT), watched()
    prepared = put(shard, 10, b"d", HOME)
    commit = put(home, 5, b"n", participants=(Participant(TABLE, b"d", b"e"),), old_clients=(ALICE,))
    resolve(shard, TimedResolve(((MINE, True),), times=((MINE, commit),)))
    times = times_of(page(home)) + times_of(page(shard))
    assert [is_partial(time) for time in times] == [True, True]
    assert times[1] >= prepared


def test_seek_is_shortly_before_its_time(monkeypatch):
    monkeypatch.setattr(marks, "MARKS_MAX", 12)
    shard = watched()
    times = [put(shard, second, b"d") for second in range(10, 50)]
    assert len(shard.machine.times.marks) == 12
    for place, time in enumerate(times):
        found = seek(shard.machine, request(since=time))
        assert found.kept_after < time
        assert position_of(max(place - 8, 0)) < found.position <= position_of(place + 1)


def test_seek_says_from_when_on_the_changes_are_kept():
    shard = watched()
    times = [put(shard, second, b"d") for second in (10, 20, 30)]
    assert seek(shard.machine, request(since=1)).kept_after == at(1)
    keep(shard, drop_to=2)
    found = seek(shard.machine, request(since=times[1]))
    assert (found.kept_after, found.position) == (times[1], position_of(3))


def test_each_side_of_a_merge_is_sought_and_read_on_its_own():
    left, right = watched(), watched(RIGHT)
    of_left = [put(left, second, b"d") for second in (10, 20, 30, 40)]
    of_right = [put(right, second, b"n") for second in (35, 45)]
    merged(left, right)
    tick(left, 50)
    for start, end, times in ((b"c", b"m", of_left[3:]), (b"m", b"x", of_right)):
        found = seek(left.machine, request(start, since=at(33)))
        assert (found.end, times_of(page(left, found.position, start=start))) == (end, times)


def test_late_commits_are_known_after_a_merge_a_restart_and_many_others():
    left, right = watched(), watched(RIGHT)
    for shard in (left, right) * 2:
        tick(shard, 2, is_check=True)
    times = {}
    for second in range(100, 7_000, 100):
        times[second + 20] = put(right, second, b"n")
        tick(right, second, is_check=True)  # it was proposed before the outage too
        tick(right, second + 30, is_check=True)
    unchecked = put(right, 8_000, b"n")
    merged(left, right)
    restart(left)
    late = left.machine.times.late
    assert all(late.earliest_after(at(second)) <= time for second, time in times.items())
    assert [late.earliest_after(at(second)) for second in (6_920, 9_000)] == [times[6_920], unchecked]
