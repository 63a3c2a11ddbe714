"""A merge, as the replicas of both shards apply it."""

import msgspec
import pytest

from tests.core.shard.merges import (
    CLIENT,
    LEFT,
    MERGE,
    OLD,
    RIGHT,
    YOUNG,
    Shard,
    chunks,
    finish,
    freeze,
    merged,
)
from zkv import limits
from zkv.core.raft.messages import EntryKind
from zkv.core.shard.commands import (
    Delete,
    Evict,
    Increment,
    Incremented,
    Put,
    Reason,
    Rejected,
)
from zkv.core.shard.key_layout import numbered_range
from zkv.core.shard.merge import entries as merge
from zkv.core.shard.merge.entries import (
    BeginMerge,
    PrepareMerge,
    RollbackMerge,
    merge_outcome,
)


@pytest.mark.rule(12, 15)
@pytest.mark.parametrize("shared", [False, True], ids=["apart", "in one space"])
@pytest.mark.parametrize("chunk", [1, 10_000])
def test_merged_target_has_rows_and_sessions_of_both(
    monkeypatch: pytest.MonkeyPatch, chunk: int, *, shared: bool
) -> None:
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", chunk)
    target = Shard(LEFT)
    source = Shard(RIGHT, 5 if shared else 6, target.rows if shared else None)
    target.write(1, Put(b"d", b"1"), Put(b"l", b"2"))
    source.write(3, *(Put(b"n%d" % number, b"3") for number in range(4)), Increment(b"p", 4))
    source.write(1, Put(b"q", b"5"), client=OLD)
    source.apply((EntryKind.EVICT, Evict((OLD,))))
    merged(target, source)
    machine = target.machine
    assert (machine.descriptor.start, machine.descriptor.end, machine.descriptor.range_version) == (b"c", b"x", 7)
    assert (machine.counter, machine.sessions.floor, machine.merging.state.merged) == (6, OLD[:6], (5,))
    assert target.read(b"d", b"l", b"n3", b"p", b"q") == [(1, b"1"), (2, b"2"), (4, b"3"), (5, b"4"), (6, b"5")]
    assert target.write(7, Increment(b"p", 4)) == [Incremented(4, 5)], "the target knows the source's results"
    target.restart()
    assert target.read(b"p") == [(5, b"4")]
    assert target.write(3, Put(b"n0", b"x"), Put(b"n1", b"x")) == [1, 2], "also after a restart"


def test_deleted_source_leaves_target_rows() -> None:
    target = Shard(LEFT)
    source = Shard(RIGHT, 5, target.rows)
    source.write(1, Put(b"n", b"1"))
    merged(target, source)
    for drop in source.machine.owned_ranges():
        target.rows.delete_range(*drop)
    target.restart()
    assert target.read(b"n") == [(1, b"1")]
    assert target.write(1, Put(b"n", b"2")) == [1]


def test_copied_rows_are_hidden_until_commit_deleted_on_abort() -> None:
    target, source = Shard(LEFT), Shard(RIGHT)
    source.write(1, Put(b"n", b"1"))
    freeze(source)
    target.apply((EntryKind.ABSORB, BeginMerge(MERGE)), *chunks(source))
    assert target.machine.read((b"n",)) is None
    assert target.machine.sessions.result(CLIENT, 1) is None
    assert list(target.rows.scan(*numbered_range(b"r", 50)))
    target.restart()
    target.apply(finish(False))
    assert (target.machine.descriptor.end, target.machine.descriptor.range_version) == (b"m", 5)
    assert not [*target.rows.scan(*numbered_range(b"r", 50)), *target.rows.scan(*numbered_range(b"s", 50))]
    target.apply((EntryKind.ABSORB, BeginMerge(MERGE)), finish(True), finish(False))
    assert (target.machine.descriptor.end, target.machine.descriptor.range_version) == (b"m", 5), (
        "the range version has changed"
    )


def test_restart_between_chunks_keeps_copied_rows(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SNAPSHOT_CHUNK_BYTES", 1)
    target, source = Shard(LEFT), Shard(RIGHT)
    source.write(1, Put(b"n", b"1"), Put(b"o", b"1"))
    source.write(1, Put(b"n", b"2"), client=YOUNG)
    freeze(source)
    target.apply((EntryKind.ABSORB, BeginMerge(MERGE)))
    for entry in chunks(source):
        target.apply(entry)
        target.apply(entry)  # duplicated, as after a change of leader
        target.restart()
    target.apply(finish(True))
    assert target.read(b"n", b"o") == [(3, b"2"), (2, b"1")]
    assert (target.write(1, Put(b"n", b"x")), target.write(1, Put(b"n", b"x"), client=YOUNG)) == ([1], [3])


@pytest.mark.rule(23)
def test_frozen_shard_serves_again_after_rollback() -> None:
    source = Shard(RIGHT)
    source.write(1, Put(b"n", b"1"))
    freeze(source)
    rejected = source.write(2, Delete(b"n"))
    assert isinstance(rejected, Rejected)
    assert (rejected.reason, rejected.effect) == (Reason.UNAVAILABLE, 0)
    source.apply((EntryKind.EVICT, Evict((CLIENT,))))
    assert source.machine.sessions.known(CLIENT)
    assert source.machine.sessions.result(CLIENT, 2) is None
    source.restart()
    assert source.machine.merging.state.frozen == MERGE
    source.apply((EntryKind.FREEZE, RollbackMerge(4)))
    assert source.machine.merging.state.frozen == MERGE, "the rollback is of another merge"
    source.apply((EntryKind.FREEZE, RollbackMerge(5)))
    assert (source.machine.descriptor.range_version, source.machine.merging.state.frozen) == (7, None)
    freeze(source)
    assert source.machine.merging.state.frozen is None, "the range version has changed"
    assert source.write(2, Delete(b"n")) != rejected


@pytest.mark.parametrize("change", [{"source_version": 5}, {"member_version": 2}, {"at": b"n"}, {"end": b"y"}])
def test_prepare_merge_with_other_version_has_no_effect(change: dict[str, object]) -> None:
    source = Shard(RIGHT)
    source.apply((EntryKind.FREEZE, PrepareMerge(msgspec.structs.replace(MERGE, **change))))
    assert source.machine.merging.state.frozen is None


def test_session_evicted_by_one_shard_is_rejected_after_merge() -> None:
    """The source has evicted a session, and the target never had it: the result of a retry is unknown."""
    target, source = Shard(LEFT), Shard(RIGHT)
    target.write(1, Put(b"d", b"1"), client=OLD)
    source.write(2, Increment(b"n", 1), client=OLD)
    source.apply((EntryKind.EVICT, Evict((OLD,))))
    merged(target, source)
    retried = target.write(2, Increment(b"n", 1), client=OLD)
    assert isinstance(retried, Rejected)
    assert retried.reason is Reason.SESSION_EXPIRED
    assert target.read(b"n") == [(1, b"1")]


def test_merge_unites_both_sessions_of_a_client() -> None:
    target, source = Shard(LEFT), Shard(RIGHT)
    target.write(1, Put(b"d", b"1"))
    target.write(4, Put(b"d", b"1"), Put(b"d", b"1"), lowest=3)
    source.write(2, Put(b"n", b"1"), Put(b"n", b"1"))
    merged(target, source)
    session = target.machine.sessions.get(CLIENT)
    assert (session.lowest, session.highest, session.runs, session.size) == (3, 5, {3: (2, 2, 3)}, 3)


def test_merged_shard_can_be_split_at_any_key() -> None:
    target, source = Shard(LEFT), Shard(RIGHT)
    target.write(1, Put(b"d", b"1"))
    source.write(2, Put(b"n", b"1"), Put(b"o", b"2"))
    merged(target, source)
    both = [row for span in target.machine.row_ranges() for row in target.rows.scan(*span)]
    for at in (b"d", b"m", b"n", b"o"):
        left, right = target.machine.spaces.split(at)
        spans = [*left.ranges(b"c", at), *right.ranges(at, b"x")]
        assert [row for span in spans for row in target.rows.scan(*span)] == both
        assert all(right.row_key(key) == target.machine.spaces.row_key(key) for key in (b"o", b"p"))


def test_target_reports_outcome_only_while_it_is_known() -> None:
    target, source = Shard(LEFT), Shard(RIGHT)

    def outcome() -> bool | None:
        return merge_outcome(target.machine.descriptor, target.machine.merging.state, 5, MERGE.target_version)

    assert outcome() is None, "the merge may still begin"
    freeze(source)
    target.apply((EntryKind.ABSORB, BeginMerge(MERGE)), *chunks(source))
    assert outcome() is None
    target.apply(finish(True))
    assert outcome() is True
    state = merge.MergeState(merged=tuple(range(10, 10 + merge.MERGED_KEPT)))
    assert merge_outcome(target.machine.descriptor, state, 5, 4) is None, "the outcome is too old"
    assert merge_outcome(target.machine.descriptor, state, 11, 4) is True
    assert merge_outcome(target.machine.descriptor, merge.MergeState(), 5, 4) is False
