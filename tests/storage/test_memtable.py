"""Tests that each flush of the engine contains whole batches in order, whenever it runs."""

import random
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import cache
from pathlib import Path
from typing import TypeVar

import pytest

from zkv.core.shard.key_layout import WriteBatch
from zkv.storage.disk_reserve import MEMTABLE_BYTES
from zkv.storage.memory import MemoryEngine
from zkv.storage.memtable import InlineExecutor, Memtable
from zkv.storage.open_engine import open_engine

T = TypeVar("T")
LAST = b"\xff" * 8


class ManualExecutor(Executor):
    """Runs submitted tasks when the test calls `run`, to simulate a slow thread."""

    def __init__(self) -> None:
        self._waiting: list[Callable[[], None]] = []

    def submit(self, fn: Callable[..., T], /, *args: object, **kwargs: object) -> Future[T]:
        future: Future[T] = Future()
        self._waiting.append(lambda: future.set_result(fn(*args, **kwargs)))
        return future

    def run(self) -> None:
        waiting, self._waiting = self._waiting, []
        for job in waiting:
            job()


class DiskEngine(MemoryEngine):
    """Stores the rows of the last flush, which are what a crash would leave."""

    def __init__(self) -> None:
        super().__init__()
        self.on_disk: dict[bytes, bytes] = {}

    def flush(self) -> None:
        super().flush()
        self.on_disk = dict(self.scan(b"", LAST))


@cache
def batch(number: int) -> WriteBatch:
    """Batch `number` contains its number, and overwrites and deletes rows of earlier batches."""
    rng = random.Random(number)
    rows: WriteBatch = {b"row%02d" % rng.randrange(40): rng.choice((None, b"%d" % number)) for _ in range(5)}
    return {b"number": b"%d" % number, **rows}


@cache
def rows_after(batches: int) -> dict[bytes, bytes]:
    """The rows after this many batches. Before every tenth batch, a range is deleted."""
    if not batches:
        return {}
    before = rows_after(batches - 1)
    rows = (delete_range(before) if batches % 10 == 0 else before) | batch(batches)
    return {key: value for key, value in rows.items() if value is not None}


def delete_range(rows: dict[bytes, bytes]) -> dict[bytes, bytes]:
    return {key: value for key, value in rows.items() if not b"row10" <= key < b"row20"}


@pytest.mark.parametrize("seed", range(20))
def test_each_flush_contains_whole_batches_in_order(seed: int) -> None:
    rng = random.Random(seed)
    disk, executor = DiskEngine(), ManualExecutor()
    memtable = Memtable(disk, executor, generation_rows=rng.choice((8, 60)), piece_rows=rng.choice((1, 3)))
    flushed: set[int] = set()
    for number in range(1, 200):
        if number % 10 == 0:
            executor.run()  # a drop blocks on a running flush, which would otherwise never end here
            memtable.delete_range(b"row10", b"row20")
        memtable.apply(batch(number))
        assert dict(memtable.scan(b"", LAST)) == rows_after(number)
        if rng.random() < 0.2:
            memtable.request_flush()
        for _ in range(rng.randrange(4)):
            memtable.run_background_work(idle=rng.random() < 0.3)
            if rng.random() < 0.3:
                executor.run()
        if rng.random() < 0.02:
            executor.run()
            memtable.flush()
        held = int(disk.on_disk.get(b"number", b"0"))
        assert disk.on_disk in (rows_after(held), delete_range(rows_after(held)))
        flushed.add(held)
    assert len(flushed) > 3


def test_requested_flush_covers_earlier_writes() -> None:
    disk, executor = DiskEngine(), ManualExecutor()
    memtable = Memtable(disk, executor, generation_rows=100, piece_rows=2)
    memtable.apply({b"a": b"1", b"b": b"1", b"c": b"1"})
    wanted = memtable.request_flush()
    memtable.apply({b"a": b"2"})
    for _ in range(5):
        memtable.run_background_work()
    assert not memtable.is_flushed(wanted)
    executor.run()
    memtable.run_background_work()
    assert memtable.is_flushed(wanted)
    assert disk.on_disk == {b"a": b"2", b"b": b"1", b"c": b"1"}


def test_overwritten_row_is_written_once() -> None:
    disk = DiskEngine()
    memtable = Memtable(disk, InlineExecutor(), generation_rows=100)
    for number in range(1_000):
        memtable.apply({b"counter": b"%d" % number, b"row%d" % (number % 50): b"%d" % number})
        memtable.run_background_work()
    assert disk.unflushed == 0
    assert memtable.get(b"counter") == b"999"
    memtable.flush()
    assert disk.get(b"counter") == b"999"


@pytest.mark.parametrize("reverse", [False, True])
def test_cached_rows_are_replaced_by_changes(reverse: bool) -> None:
    disk = DiskEngine()
    memtable = Memtable(disk, InlineExecutor(), generation_rows=4, piece_rows=1)
    memtable.apply({b"k%d" % number: b"old" for number in range(9)})
    memtable.flush()
    keys = [b"k%d" % number for number in range(9)]
    for key in reversed(keys) if reverse else keys:
        assert memtable.get(key) == b"old"
    memtable.apply({b"k3": b"new", b"k4": None})
    for _ in range(3):
        assert [memtable.get(key) for key in (b"k2", b"k3", b"k4", b"none")] == [b"old", b"new", None, None]
        memtable.run_background_work(idle=True)
    memtable.delete_range(b"k0", b"k3")
    assert [memtable.get(key) for key in (b"k2", b"k3")] == [None, b"new"]


@pytest.mark.parametrize("turns", range(6))
def test_flush_covers_rows_that_are_being_written(turns: int) -> None:
    disk, executor = DiskEngine(), ManualExecutor()
    memtable = Memtable(disk, executor, generation_rows=100, piece_rows=1)
    memtable.apply({b"a": b"1", b"b": b"1", b"c": b"1"})
    for _ in range(turns):
        memtable.run_background_work(idle=True)
    wanted = memtable.request_flush()
    assert not memtable.is_flushed(wanted)
    for _ in range(10):
        memtable.run_background_work()
        executor.run()
    assert memtable.is_flushed(wanted)
    assert len(disk.on_disk) == 3


@pytest.mark.parametrize("seed", range(20))
def test_background_delete_removes_only_its_range(seed: int) -> None:
    rng = random.Random(seed)
    disk, executor = DiskEngine(), ManualExecutor()
    memtable = Memtable(disk, executor, generation_rows=rng.choice((10, 60)), piece_rows=rng.choice((1, 3)))
    kept: dict[bytes, bytes] = {}
    for number in range(60):
        if number % 5 == 0:
            executor.run()  # a drop blocks on a running flush, which would otherwise never end here
        space = b"space%02d" % number
        memtable.apply({space + b"-%d" % row: b"x" for row in range(5)})
        if rng.random() < 0.5:
            memtable.delete_range_later(space, space + b"~")
        else:
            kept |= {space + b"-%d" % row: b"x" for row in range(5)}
        if rng.random() < 0.2:
            memtable.request_flush(hurry=rng.random() < 0.5)
        for _ in range(rng.randrange(3)):
            memtable.run_background_work(idle=rng.random() < 0.3)
            if rng.random() < 0.3:
                executor.run()
    while memtable.busy:
        memtable.run_background_work(idle=True)
        executor.run()
    assert dict(disk.scan(b"", LAST)) == kept


def test_full_memtable_during_a_flush_is_backlogged() -> None:
    executor = ManualExecutor()
    table = Memtable(MemoryEngine(), executor, generation_rows=10)
    table.apply({b"%d" % number: b"1" for number in range(9)})
    table.request_flush()
    assert not table.backlogged
    while table.run_background_work():  # until the flush runs
        pass
    table.apply({b"%d" % number: b"2" for number in range(9)})
    assert not table.backlogged, "the memtable is not full yet"
    table.apply({b"9": b"2"})
    assert table.backlogged
    executor.run()
    table.run_background_work()
    assert not table.backlogged


def test_key_sizes_count_towards_the_flush_threshold() -> None:
    """Otherwise the engine's own write buffer would fill up first and flush half a memtable."""
    disk = DiskEngine()
    table = Memtable(disk, InlineExecutor(), generation_rows=10, unflushed_bytes=10_000)
    for number in range(30):
        table.apply({b"%03d" % number + bytes(1_000): None if number % 2 else b""})
        while table.run_background_work():
            pass
    assert disk.on_disk


def test_writes_stall_before_the_turn_waits_for_a_flush() -> None:
    executor = ManualExecutor()
    table = Memtable(MemoryEngine(), executor, generation_rows=10)
    table.apply({b"first": b"1"})
    table.request_flush()
    while table.run_background_work():  # until the flush runs
        pass
    for number in range(150):  # the flush does not end, so the test would hang if a write waited for it
        assert table.write_stalled is (number >= 30)
        table.apply({b"%d" % number: b"2"})
    executor.run()
    table.run_background_work()
    assert not table.write_stalled


def test_large_range_of_sqlite_is_deleted_in_steps(tmp_path: Path) -> None:
    engine = open_engine(tmp_path, "sqlite")
    engine.apply({b"a": b"kept", b"c": b"kept"} | {b"b%04d" % row: b"x" for row in range(3_500)})
    memtable, counts = Memtable(engine, InlineExecutor(), piece_rows=0), []
    memtable.delete_range_later(b"b", b"c")
    while memtable.run_background_work():
        counts.append(len(list(engine.scan(b"", LAST))))
    assert counts == [2_502, 1_502, 502, 2]
    memtable.close()


@pytest.mark.parametrize(("value", "is_flushed"), [(None, True), (b"1", False)])
def test_tombstones_are_flushed_sooner_than_small_rows(value: bytes | None, is_flushed: bool) -> None:
    disk = MemoryEngine()
    table = Memtable(disk, InlineExecutor(), unflushed_bytes=10_000)
    table.apply({b"%d" % number: value for number in range(20)})
    for _ in range(5):
        table.run_background_work(idle=True)
    assert (disk.unflushed == 0) == is_flushed


@pytest.mark.parametrize("reverse", [False, True])
def test_open_scan_keeps_its_rows_while_memtables_change(*, reverse: bool) -> None:
    rows = Memtable(MemoryEngine(), InlineExecutor())
    rows.apply({b"a": b"1", b"b": b"1", b"c": b"1"})
    rows.flush()
    rows.apply({b"b": None, b"d": b"2"})
    rows.run_background_work(idle=True)
    rows.apply({b"c": b"3", b"e": b"3"})
    scan = rows.scan(b"a", b"z", reverse=reverse)
    next(rows.scan(b"a", b"z"))
    assert len(rows._views.open) == 2, "only the open scan has views, one of each memtable"
    rows.apply({b"a": None, b"b": b"4", b"c": None, b"d": b"4", b"f": b"4"})
    rows.flush()
    assert list(scan) == sorted({b"a": b"1", b"c": b"3", b"d": b"2", b"e": b"3"}.items(), reverse=reverse)


def test_scan_after_a_small_write_compares_few_keys() -> None:
    compared: list[bytes] = []

    class Key(bytes):
        def __lt__(self, other: bytes) -> bool:
            compared.append(other)
            return super().__lt__(other)

    table = Memtable(MemoryEngine(), InlineExecutor())
    table.apply({Key(b"%04d" % number): b"old" for number in range(0, 4_000, 2)})
    assert len([*table.scan(b"0100", b"0104")]) == 2
    compared.clear()
    table.apply({Key(b"0101"): b"new", Key(b"0102"): None, Key(b"0103"): b"new"})
    assert [*table.scan(b"0100", b"0104")] == [(b"0100", b"old"), (b"0101", b"new"), (b"0103", b"new")]
    assert len(compared) < 100


@pytest.mark.parametrize("value", [None, b"small", bytes(MEMTABLE_BYTES // 10)], ids=["deleted", "small", "large"])
def test_row_cache_stays_bounded_under_writes_without_reads(value: bytes | None) -> None:
    """With a light load, a follower writes many small memtables, and its reads can all hit the cache."""
    rows = Memtable(MemoryEngine(), InlineExecutor(), generation_rows=100)
    assert [rows.get(b"read%d" % number) for number in range(10)] == [None] * 10
    keys = [b"%03d" % number for number in range(500)]
    for key in keys:
        rows.apply({key: value})
        while rows.run_background_work(idle=True):
            pass
    cached = set(keys).difference(rows.not_in_memory(keys))
    assert keys[-1] in cached
    assert len(cached) <= 2 * 100
    assert len(cached) * len(value or b"") <= 2 * MEMTABLE_BYTES
    assert [rows.get(key) for key in keys] == [value] * len(keys)


def test_small_memtables_do_not_push_rows_out_of_the_cache() -> None:
    """A node that is idle between its batches writes a small memtable after each."""
    rows = Memtable(MemoryEngine(), InlineExecutor(), generation_rows=100)
    assert rows.get(b"tenant") is None
    for batch in range(19):
        rows.apply({b"%d/%d" % (batch, number): b"order" for number in range(5)})
        while rows.run_background_work(idle=True):
            pass
        assert rows.not_in_memory([b"tenant", b"0/0"]) == []
