"""The changes that a shard keeps for changefeeds: each once, in order, over splits and merges."""

from collections.abc import Iterator

import pytest

from tests.core.shard.changefeeds import keep, merge_back, seen, split
from tests.core.shard.merges import LEFT, MERGE, RIGHT, Shard, chunks, finish, freeze, merged
from tests.core.shard.transactions import MINE, batch, resolve, restart
from tests.core.snapshot.transfers import SPACE, transfer
from zkv import limits
from zkv.core.raft.messages import EntryKind
from zkv.core.shard import records
from zkv.core.shard.atomic_batch import Append, PutWithTtl, appended_key
from zkv.core.shard.changefeed import history
from zkv.core.shard.changefeed.messages import ReadChanges
from zkv.core.shard.changefeed.page import read_changes
from zkv.core.shard.changefeed.records import KeptPart, has_all, position_of, unpack_change
from zkv.core.shard.commands import Delete, Increment, Put, PutIf
from zkv.core.shard.expiry.records import AdvanceClock
from zkv.core.shard.key_layout import SPACE_BYTES
from zkv.core.shard.merge.entries import BeginMerge
from zkv.core.shard.state_machine import ShardStateMachine
from zkv.core.shard.transactions.records import CommitShard, ResolveTransactions
from zkv.core.snapshot.row_stream import PinnedRows
from zkv.ids import ReplicaId, TableId

pytestmark = pytest.mark.rule(36)


def stored_changes(shard: Shard) -> Iterator[tuple[bytes, bytes]]:
    return shard.rows.scan(b"p", b"q")


def test_each_change_is_kept_once_with_its_version() -> None:
    shard = Shard(LEFT)
    shard.write(1, Put(b"d", b"before"))
    keep(shard)
    shard.write(
        2, Put(b"d", b"1"), Put(b"d", b"2"), PutIf(b"e", b"no", 7), Increment(b"f", 5), Delete(b"d"), Delete(b"g")
    )
    shard.write(2, Put(b"d", b"1"))  # a retry
    assert seen(shard) == [(2, b"d", b"1"), (3, b"d", b"2"), (5, b"f", b"5"), (6, b"d", None)]
    assert seen(shard, position_of(5)) == [(5, b"f", b"5"), (6, b"d", None)]
    restart(shard)
    assert seen(shard, position_of(5, b"g")) == [(6, b"d", None)]


def test_shard_without_a_changefeed_stores_nothing_more() -> None:
    shard = Shard(LEFT)
    shard.write(1, Put(b"d", b"1"))
    assert not shard.machine.is_guarded
    keep(shard)
    shard.write(2, Put(b"d", b"2"))
    keep(shard, 0)
    shard.write(3, Put(b"d", b"3"))
    assert not shard.machine.is_guarded
    assert len(list(stored_changes(shard))) == 1
    assert seen(shard) == []


def test_failed_atomic_batch_leaves_no_change() -> None:
    shard = Shard(LEFT)
    keep(shard)
    batch(shard, 1, Put(b"d", b"1"), PutIf(b"e", b"2", 9))
    assert seen(shard) == []
    batch(shard, 3, Put(b"d", b"1"), Append(b"e/", b"2"), Delete(b"none"))
    assert seen(shard) == [(3, b"d", b"1"), (4, appended_key(b"e/", 4), b"2")]
    last = [unpack_change(key[SPACE_BYTES:], value).last for key, value in shard.machine.kept_changes()]
    assert last == [5, 5], "the changes of a batch are read together"


def test_transaction_is_seen_when_it_is_committed() -> None:
    shard = Shard(LEFT)
    keep(shard)
    shard.write(1, Put(b"e", b""))
    batch(shard, 3, Put(b"d", b"new"), Delete(b"e"), home=CommitShard(TableId(1), b"a", 1, 1))
    assert len(seen(shard)) == 1
    first = shard.machine.counter + 1
    resolve(shard, ResolveTransactions(outcomes=((MINE, True),)))
    assert seen(shard)[1:] == [(first, b"d", b"new"), (first + 1, b"e", None)]


def test_expiry_of_a_row_is_a_change() -> None:
    shard = Shard(LEFT)
    keep(shard)
    batch(shard, 1, PutWithTtl(b"d", b"1", 50))
    shard.apply((EntryKind.ADVANCE_CLOCK, AdvanceClock(50)))
    assert seen(shard) == [(1, b"d", b"1"), (2, b"d", None)]


def test_dropped_changes_are_missed_and_not_skipped() -> None:
    shard = Shard(LEFT)
    keep(shard)
    shard.write(1, *(Put(b"d%d" % number, b"") for number in range(4)))
    keep(shard, drop_to=2)
    parts = shard.machine.history.parts
    assert [version for version, _, _ in seen(shard)] == [3, 4]
    assert has_all(parts, b"c", b"m", position_of(3))
    assert has_all(parts, b"c", b"m", position_of(2, b"d1\0")), "the last dropped change was read"
    assert not has_all(parts, b"c", b"m", position_of(2))


def test_old_changes_are_dropped_above_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "KEPT_CHANGES_BYTES", 3_200)
    shard = Shard(LEFT)
    keep(shard)
    for number in range(1, 101):
        shard.write(number, Put(b"d", bytes(80)))
    kept = seen(shard)
    assert 2_800 <= len(kept) * 100 <= 3_200
    assert kept[0][0] == shard.machine.history.dropped + 1
    before = shard.machine.history.parts
    restart(shard)
    assert shard.machine.history.parts == before


def test_both_shards_of_a_split_have_the_older_changes() -> None:
    left = Shard(LEFT)
    keep(left)
    left.write(1, Put(b"d", b"1"), Put(b"k", b"2"))
    right = split(left, b"h")
    left.write(3, Put(b"d", b"3"))
    right.write(3, Put(b"k", b"4"))
    keep(left, 0)
    assert seen(right) == [(2, b"k", b"2"), (3, b"k", b"4")]
    right.restart()
    assert seen(right) == [(2, b"k", b"2"), (3, b"k", b"4")]
    keep(right, drop_to=2)
    assert right.machine.history.older == ()


def test_merged_shard_has_the_changes_of_both() -> None:
    target, source = Shard(LEFT), Shard(RIGHT)
    for shard in (target, source):
        keep(shard)
    target.write(1, Put(b"d", b"1"), Put(b"d", b"2"))
    source.write(1, Put(b"n", b"3"), Put(b"n", b"4"), Put(b"n", b"5"))
    keep(source, drop_to=1)
    freeze(source)
    keep(source, 0)  # has no effect, because the state is being copied
    target.apply((EntryKind.ABSORB, BeginMerge(MERGE)), *chunks(source), finish(True))
    target.write(9, Put(b"n", b"6"))
    expected = [(1, b"d", b"1"), (2, b"d", b"2"), (2, b"n", b"4"), (3, b"n", b"5"), (5, b"n", b"6")]
    assert seen(target) == expected
    assert seen(target, position_of(2, b"d\0")) == expected[2:]
    parts = target.machine.history.parts
    assert parts == (KeptPart(b"", 0), KeptPart(b"m", 1))
    assert has_all(parts, b"c", b"m", position_of(1))
    assert not has_all(parts, b"c", b"x", position_of(1))
    assert has_all(parts, b"c", b"x", position_of(2))
    target.restart()
    assert seen(target) == expected


def test_changes_from_before_a_split_are_single_after_the_merge() -> None:
    left = Shard(LEFT)
    keep(left)
    left.write(1, Put(b"d", b"1"), Put(b"k", b"2"))
    right = split(left, b"h")
    right.write(3, Put(b"k", b"3"))
    merge_back(left, right)
    assert seen(left) == [(1, b"d", b"1"), (2, b"k", b"2"), (3, b"k", b"3")]


def test_changefeed_of_one_merged_shard_begins_for_the_other() -> None:
    target, source = Shard(LEFT), Shard(RIGHT)
    keep(source)
    source.write(1, Put(b"n", b"1"))
    target.write(1, Put(b"d", b"1"))
    merged(target, source)
    target.write(2, Put(b"d", b"2"))
    assert seen(target) == [(1, b"n", b"1"), (3, b"d", b"2")]
    assert not has_all(target.machine.history.parts, b"c", b"m", position_of(1))


def test_snapshot_contains_the_changes() -> None:
    left = Shard(LEFT)
    keep(left)
    left.write(1, Put(b"d", b"1"), Put(b"k", b"2"))
    right = split(left, b"h")
    right.write(3, Delete(b"k"))
    machine = right.machine
    ranges, changes = machine.row_ranges(), machine.kept_changes()
    rows = PinnedRows(right.rows, sessions=machine.session_space, ranges=ranges, history=changes)
    _, _, received, _ = transfer(list(rows), seed=1, loss=0.0)
    member = Shard(machine.descriptor, SPACE)
    member.rows.apply(received)
    member.machine = ShardStateMachine(
        ReplicaId(9), records.ReplicaRecord(machine.descriptor, SPACE), member.rows, bytes, bytes
    )
    assert seen(member) == seen(right) == [(2, b"k", b"2"), (3, b"k", None)]
    assert member.machine.history.parts == machine.history.parts


def test_page_does_not_end_within_an_atomic_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SCAN_PAGE_ROWS_MAX", 2)
    shard = Shard(LEFT)
    keep(shard)
    shard.write(1, Put(b"d", b"0"))
    batch(shard, 1, *(Put(b"e%d" % number, b"") for number in range(3)))
    shard.write(2, Put(b"d", b"1"))
    pages, position = [], position_of(1)
    while position != position_of(6):
        group = ReadChanges(1, LEFT.shard, LEFT.range_version, 0, b"", b"", b"", position, 1_000)
        page = read_changes(shard.machine, group, position)
        pages.append([version for _, version, _ in page.changes])
        position = page.position
    assert pages == [[1, 2, 3, 4], [5]]


def test_page_has_only_the_keys_of_the_request() -> None:
    shard = Shard(LEFT)
    keep(shard)
    shard.write(1, Put(b"d", b""), Put(b"e1", b""), Put(b"e2", b""), Put(b"f", b""))
    group = ReadChanges(1, LEFT.shard, LEFT.range_version, 0, b"", b"e2", b"e", position_of(1), 1_000)
    assert read_changes(shard.machine, group, position_of(1)).changes == ((b"e1", 2, b""),)


def test_recent_changes_in_memory_equal_the_stored_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(history, "RECENT_ROWS_MAX", 5)
    shard = Shard(LEFT)
    keep(shard)
    for number in range(1, 20):
        shard.write(number, Put(b"d%d" % (number % 3), b""))
        stored = list(stored_changes(shard))
        for first in range(1, number + 2):
            assert list(shard.machine.history.read(b"", b"", position_of(first))) == stored[first - 1 :]
