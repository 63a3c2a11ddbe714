"""Blocks reach the engine as files, and a crash at any moment still leaves whole batches in order."""

import random
import shutil
from collections.abc import Iterator
from contextlib import closing, suppress
from itertools import count
from pathlib import Path

import pytest

from tests.storage.model_engine import BlockMemtable, ModelEngine, after, rows_of
from zkv.core.shard.blocks import WrittenBlock
from zkv.core.shard.key_layout import WriteBatch, row_key
from zkv.storage.engine import PRIVATE_PREFIX
from zkv.storage.errors import EngineWaits
from zkv.storage.ingestion import IngestingMemtable, runs_of
from zkv.storage.memtable import InlineExecutor
from zkv.storage.open_engine import open_engine


def batches(rng: random.Random) -> Iterator[WriteBatch]:
    """Chunks of a snapshot into space 2, and writes of clients to space 1. Each batch has its number."""
    for number in count(1):
        changes: WriteBatch = {b"applied": b"%d" % number, b"session%d" % rng.randrange(9): b"%d" % number}
        if rng.random() < 0.7:
            changes |= {row_key(2, b"%03d-%02d" % (number, place)): b"row" for place in range(20)}
        else:
            changes[row_key(1, b"%d" % rng.randrange(5))] = rng.choice((None, b"%d" % number))
        yield changes


def run_seed(seed: int) -> int:
    """Check reads, and what a power cut would leave, after each step. Return the number of ingestions."""
    rng = random.Random(seed)
    engine = ModelEngine(rng, rng.choice((0, 0.05, 0.2)))
    memtable, states, flushes = engine.memtable(rng.choice((7, 50))), [{}], []
    for _, changes in zip(range(40), batches(rng), strict=False):
        memtable.apply(changes)
        states.append(after(states[-1], changes))
        if rng.random() < 0.05:
            start, end = row_key(1, b"3"), row_key(2, b"%03d" % rng.randrange(40))
            memtable.delete_range(start, end)
            states.append({key: value for key, value in states[-1].items() if not start <= key < end})
        if rng.random() < 0.1:
            flushes.append((memtable.request_flush(), int(changes[b"applied"])))
        if rng.random() < 0.05:
            with suppress(EngineWaits):
                memtable.flush()
        memtable.writes_whole = rng.random() < 0.1
        for _ in range(rng.randrange(5)):
            assert engine.durable in states
            engine.now_s += rng.choice((0, 0, 0, 40))
            memtable.try_again()
            memtable.run_background_work(idle=rng.random() < 0.5)
        assert engine.durable in states
        assert all(int(engine.durable[b"applied"]) >= last for flush, last in flushes if memtable.is_flushed(flush))
        assert rows_of(memtable) == states[-1]
        assert all(memtable.get(key) == states[-1].get(key) for key in [b"session%d" % one for one in range(9)])
    engine.full_share = 0
    memtable.flush()
    assert engine.durable == states[-1]
    return engine.ingestions


@pytest.mark.rule(3, cases=["20"])
@pytest.mark.parametrize("seeds", [20, pytest.param(1_000, marks=pytest.mark.slow)])
def test_power_cut_leaves_whole_batches_in_order_beside_full_disks(seeds: int) -> None:
    assert sum(map(run_seed, range(seeds))) > seeds


def ascending(start: int, end: int, space: int = 2) -> WriteBatch:
    return {row_key(space, b"%05d" % number): b"row" for number in range(start, end)}


def settle(memtable: IngestingMemtable) -> None:
    while memtable.run_background_work(idle=True):
        continue


def test_idle_moment_between_two_chunks_does_not_end_a_file() -> None:
    engine = ModelEngine(random.Random(1))
    memtable = engine.memtable()
    for start in range(0, 100, 20):
        memtable.apply(ascending(start, start + 20))
        settle(memtable)
    memtable.request_flush()
    settle(memtable)
    assert (engine.ingestions, engine.durable) == (1, ascending(0, 100))


def test_requested_flush_covers_a_range_deletion_after_an_ingestion() -> None:
    engine = ModelEngine(random.Random(1))
    memtable = engine.memtable()
    memtable.apply(ascending(0, 20))
    memtable.delete_range(row_key(2, b""), row_key(2, b"00010"))
    flush = memtable.request_flush()
    settle(memtable)
    assert (engine.ingestions, memtable.is_flushed(flush), engine.durable) == (1, True, ascending(10, 20))


def test_blocks_that_arrive_slowly_are_not_collected() -> None:
    engine = ModelEngine(random.Random(1))
    memtable = engine.memtable()
    memtable.apply(ascending(0, 20))
    settle(memtable)
    engine.now_s += 10
    settle(memtable)
    assert (engine.ingestions, rows_of(engine), memtable.busy) == (1, ascending(0, 20), False)


def test_slow_disk_gets_no_files_for_a_while() -> None:
    engine = ModelEngine(random.Random(1))
    memtable = engine.memtable()
    for start, engine.step_s, later_s, ingestions in ((0, 1, 0, 0), (200, 0, 0, 0), (400, 0, 60, 1)):
        engine.now_s += later_s
        memtable.apply({b"applied": b"", **ascending(start, start + 200)})
        settle(memtable)
        assert (engine.ingestions, len(rows_of(engine))) == (ingestions, start + 201)


def test_run_ends_with_its_space_and_at_a_row_of_no_block() -> None:
    keys = [b"applied", *ascending(0, 10), *ascending(0, 3, space=3), b"session"]
    blocks = [WrittenBlock(keys[first], keys[last]) for first, last in ((11, 13), (1, 3), (8, 10), (4, 6))]
    assert runs_of(blocks, keys) == [(1, 7), (8, 11), (11, 14)]


@pytest.fixture
def on_rocks(tmp_path: Path) -> Iterator[IngestingMemtable]:
    pytest.importorskip("rocksdict")
    engine = open_engine(tmp_path / "rows", "rocksdb")
    with closing(BlockMemtable(engine, InlineExecutor(), engine.files, generation_rows=30, piece_rows=16)) as rows:
        yield rows


@pytest.mark.slow
def test_rocksdb_opens_after_a_crash_at_each_step_and_deletes_torn_files(on_rocks, tmp_path: Path) -> None:
    states, found, torn = [{}], set(), 0
    for number, changes in zip(range(24), batches(random.Random(1)), strict=False):
        on_rocks.apply(changes)
        states.append(after(states[-1], changes))
        on_rocks.run_background_work()
        copy = shutil.copytree(tmp_path / "rows", tmp_path / str(number))
        for path in copy.glob("incoming/*"):
            path.write_bytes(path.read_bytes()[:100])
            torn += 1
        with closing(open_engine(copy)) as engine:
            found.add(states.index(rows_of(engine)))
        assert not (copy / "incoming").exists()
    assert len(found) > 1
    assert torn


def test_runs_go_to_the_last_level_and_open_scans_do_not_see_them(on_rocks, tmp_path: Path) -> None:
    scan = on_rocks.scan(b"", PRIVATE_PREFIX)
    for start in (0, 200):
        on_rocks.apply({b"applied": b"", b"session": None if start else b"", **ascending(start, start + 200)})
        settle(on_rocks)
    assert list(scan) == []
    assert rows_of(on_rocks) == {b"applied": b"", **ascending(0, 400)}
    files = on_rocks._engine._db.live_files()
    assert [file["level"] for file in files if file["start_key"].startswith(b"r")] == [6, 6]


def test_rows_are_stored_although_no_file_can_be_written(on_rocks, tmp_path: Path, caplog) -> None:
    (tmp_path / "rows/incoming").touch()
    on_rocks.apply(ascending(0, 200))
    on_rocks.flush()
    assert "could not be written" in caplog.text
    with closing(open_engine(shutil.copytree(tmp_path / "rows", tmp_path / "copy"))) as engine:
        assert rows_of(engine) == ascending(0, 200)


def test_sorted_rows_of_no_block_are_ordinary_writes() -> None:
    engine = ModelEngine(random.Random(1))
    table = IngestingMemtable(engine, InlineExecutor(), engine, generation_rows=50, clock=lambda: 0.0)
    table.apply(ascending(0, 60))
    table.flush()
    assert (engine.ingestions, engine.durable) == (0, ascending(0, 60))
