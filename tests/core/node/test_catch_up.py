"""A member that lacks entries gets them from the kept log, and a snapshot only if that cannot serve it."""

import random
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.core.node.kept_logs import KeepingTrio, keeping_trio
from tests.core.node.three_nodes import RIGHT, SHARD
from zkv import limits
from zkv.core.node.turn_contract import NodeConditions
from zkv.core.raft.messages import AppendRequest, EntryKind
from zkv.core.snapshot.messages import SnapshotBlock, SnapshotChunk

MISSED = 120


@pytest.fixture
def trio() -> Iterator[KeepingTrio]:
    with keeping_trio() as cluster:
        yield cluster


def miss_writes(trio: KeepingTrio) -> None:
    trio.isolate(trio.third)
    trio.write(MISSED)
    trio.pass_ms(200)


@pytest.mark.rule(5)
def test_absent_voter_gets_each_missed_entry_once_and_then_the_files_go(trio: KeepingTrio) -> None:
    trio.write(50)
    miss_writes(trio)
    assert trio.replica(trio.first).tail_bytes <= limits.LOG_CACHE_BYTES_PER_NODE_MAX
    trio.catch_up(trio.third)
    assert trio.offers == 0
    assert MISSED / 2 < trio.streamed <= MISSED
    trio.run(lambda: not any(disk.files(Path("log"), ".kept") for disk in trio.disks.values()), step_ms=50)


def test_nothing_is_kept_while_all_members_keep_up(trio: KeepingTrio) -> None:
    for _ in range(MISSED):
        trio.write(1)
        trio.pass_ms(20, 20)
        assert not any(files.size_bytes for files in trio.files.values())


def test_new_leader_has_kept_the_entries_as_a_follower(trio: KeepingTrio) -> None:
    miss_writes(trio)
    trio.machines[trio.first].paused = True
    trio.catch_up(trio.third)
    assert trio.offers == 0 < trio.streamed


def test_kept_log_outlasts_restarts(trio: KeepingTrio) -> None:
    miss_writes(trio)
    trio.restart(trio.first)
    trio.restart(trio.second)
    trio.catch_up(trio.third)
    assert trio.offers == 0 < trio.streamed


@pytest.mark.rule(5)
def test_entries_that_a_later_leader_can_replace_are_not_kept(trio: KeepingTrio) -> None:
    miss_writes(trio)
    trio.isolate(trio.first)
    trio.ask(trio.first, trio.put(b"never committed", 10))
    trio.pass_ms(20)
    trio.restart(trio.first)
    kept = trio.machines[trio.first].node.host.log_cache.kept.blocks[trio.replica(trio.first).id]
    assert kept[-1].last == trio.replica(trio.first).applied < trio.replica(trio.first).last.index


def test_former_leader_with_uncommitted_entries_catches_up(trio: KeepingTrio) -> None:
    trio.isolate(trio.first)
    for _ in range(5):
        trio.ask(trio.first, trio.put(b"never committed", 10))
        trio.turn()
    trio.run(lambda: trio.leads(trio.second) or trio.leads(trio.third))
    trio.write(MISSED)
    trio.catch_up(trio.first)
    assert trio.offers == 0 < trio.streamed


def test_lost_messages_are_sent_again(trio: KeepingTrio) -> None:
    miss_writes(trio)
    rng = random.Random(1)
    trio.lost = lambda source, target, message: trio.third in (source, target) and rng.random() < 0.2
    trio.catch_up(trio.third)
    assert trio.offers == 0 < trio.streamed


def test_voter_that_has_missed_a_split_needs_no_snapshot(trio: KeepingTrio, monkeypatch: pytest.MonkeyPatch) -> None:
    trio.lost = lambda source, target, message: (
        target == trio.third
        and isinstance(message, AppendRequest)
        and any(entry.kind == EntryKind.SPLIT for entry in message.entries)
    )
    trio.split(b"m")
    trio.isolate(trio.third)
    trio.lost = lambda source, target, message: False
    trio.write(MISSED, RIGHT, b"x")
    trio.write(MISSED)
    monkeypatch.setattr(limits, "SPLIT_LOG_BYTES_MAX", 0)
    trio.restart(trio.first)
    trio.restart(trio.second)
    trio.pass_ms(2_000, 20)
    trio.catch_up(trio.third, SHARD, RIGHT)
    assert trio.offers == 0 < trio.streamed


def test_writes_during_a_long_snapshot_need_no_second_one(trio: KeepingTrio, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "CATCH_UP_LOG_BYTES_MAX", 50_000)
    trio.bytes_max = 0
    miss_writes(trio)
    trio.bytes_max = 10_000_000
    trio.lost = lambda source, target, message: isinstance(message, SnapshotChunk | SnapshotBlock)
    trio.heal()
    trio.run(lambda: trio.offers > 0)
    trio.write(MISSED)
    trio.offers, trio.lost = 0, lambda source, target, message: False
    trio.catch_up(trio.third)
    assert trio.offers == 0 < trio.streamed


@pytest.mark.rule(5)
def test_damaged_file_leads_to_a_snapshot(trio: KeepingTrio) -> None:
    miss_writes(trio)
    disk = trio.disks[trio.first]
    disk.flip(disk.files(Path("log"), ".kept")[2], 500)
    trio.catch_up(trio.third)
    assert trio.offers > 0


def test_oldest_entries_are_given_up_when_space_is_short(trio: KeepingTrio) -> None:
    trio.bytes_max = 50_000
    miss_writes(trio)
    assert 0 < trio.files[trio.first].size_bytes <= trio.bytes_max
    trio.catch_up(trio.third)
    assert trio.streamed == 0 < trio.offers


@pytest.mark.slow
def test_stream_waits_while_its_receiver_has_a_backlog(trio: KeepingTrio) -> None:
    miss_writes(trio)
    trio.write(2 * MISSED)
    trio.machines[trio.third].conditions = NodeConditions(engine_backlogged=True)
    trio.heal()
    trio.pass_ms(2_000, 20)
    assert trio.streamed < MISSED
    trio.machines[trio.third].conditions = NodeConditions()
    trio.catch_up(trio.third)
    assert trio.offers == 0
