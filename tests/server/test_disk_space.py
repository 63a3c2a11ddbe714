"""A store frees the space of deleted rows, and goes on after a disk without a free byte (rule 6)."""

import random
import shutil
import sqlite3
import time
from collections.abc import Callable, Mapping
from contextlib import closing
from pathlib import Path

import pytest

from tests.small_disk import SmallDisk
from zkv.core.multiraft.multiraft import Effects
from zkv.core.raft.messages import LogBatch
from zkv.core.raft.ready import EntryId
from zkv.core.shard.key_layout import numbered_range, row_key
from zkv.ids import ReplicaId
from zkv.server.disk_space import when_space_allows
from zkv.server.store import Store
from zkv.storage.errors import DiskFull
from zkv.storage.open_engine import Kind
from zkv.storage.sqlite import FILE_NAME

pytestmark = pytest.mark.slow

MIB = 1 << 20
VALUE = random.Random(1).randbytes(MIB // 4)
ENGINES = pytest.mark.parametrize("kind", ["rocksdb", "sqlite"])


class Driver:
    """Owns a store, and runs its background work with a clock that is faster than the real one."""

    def __init__(self, path: Path, kind: Kind) -> None:
        self.store = Store(path, name="n1", role="node", engine=kind, threaded=False)
        self.now_ms = 1_000_000

    def engine_flush_begins(self) -> None: ...

    def engine_flushed(self) -> None: ...

    def checkpoint_points(self) -> dict[ReplicaId, EntryId]:
        return {}

    def checkpoint(self, points: Mapping[ReplicaId, EntryId]) -> LogBatch:
        return LogBatch(())

    def run(self, until: Callable[[], bool]) -> None:
        end_s = time.monotonic() + 60
        while not until():
            assert time.monotonic() < end_s, "the condition did not come true"
            self.now_ms += 100
            self.store.flushed()
            self.store.run_background_work(self, self.now_ms, idle=True)
            time.sleep(0.002)

    def pass_ms(self, ms: int) -> None:
        end_ms = self.now_ms + ms
        self.run(lambda: self.now_ms >= end_ms)

    def write(self, space: int, mebibytes: int) -> list[bytes]:
        keys = [row_key(space, b"%04d" % number) for number in range(4 * mebibytes)]
        for key in keys:
            self.store.apply(Effects(changes={key: VALUE}))
        self.flush()
        return keys

    def flush(self) -> None:
        flush = self.store.engine.request_flush()
        self.run(lambda: self.store.engine.is_flushed(flush))

    def has(self, keys: list[bytes]) -> bool:
        return all(self.store.engine.get(key) == VALUE for key in keys)

    def files(self) -> dict[str, int]:
        """The files of RocksDB's rows, with their sizes."""
        return {path.name: path.stat().st_size for path in self.store.data_dir.rows_path.glob("*.sst")}

    def shrinks_below(self, mebibytes: int) -> None:
        self.run(lambda: self.store.engine.size_bytes() < mebibytes * MIB)


@ENGINES
def test_dropped_range_frees_its_space_and_keeps_its_neighbours(tmp_path: Path, kind: Kind) -> None:
    driver = Driver(tmp_path, kind)
    before, _, after = driver.write(1, 1), driver.write(2, 60), driver.write(3, 1)
    driver.store.apply(Effects(delete_later=[numbered_range(b"r", 2)]))
    driver.shrinks_below(18)
    assert driver.has(before + after)
    driver.store.close()


@ENGINES
def test_deleted_rows_free_their_space_after_a_restart(tmp_path: Path, kind: Kind) -> None:
    driver = Driver(tmp_path, kind)
    keys = driver.write(1, 60)
    driver.store.apply(Effects(changes=dict.fromkeys(keys[4:])))
    driver.store.close()
    driver = Driver(tmp_path, kind)
    driver.shrinks_below(18)
    assert driver.has(keys[:4])
    driver.store.close()


def test_small_deletions_cause_no_compaction(tmp_path: Path) -> None:
    driver = Driver(tmp_path, "rocksdb")
    keys, _ = driver.write(1, 3), driver.write(2, 1)
    files = driver.files()
    driver.store.apply(Effects(changes={keys[0]: None}, delete_later=[numbered_range(b"r", 2)]))
    driver.pass_ms(30_000)
    assert (driver.files(), driver.store.busy) == (files, False)
    driver.store.close()


@pytest.mark.rule(6)
def test_memtables_are_written_whole_while_a_compaction_may_flush(tmp_path: Path) -> None:
    driver = Driver(tmp_path, "rocksdb")
    driver.write(1, 12)
    driver.store.apply(Effects(delete_later=[numbered_range(b"r", 1)]))
    driver.run(lambda: driver.store.space.busy)
    assert driver.store.engine.writes_whole
    driver.store.close()


def test_file_of_sqlite_that_cannot_shrink_takes_rows_again(small_disk: SmallDisk) -> None:
    Driver(small_disk.path / "n1", "sqlite").store.close()
    with closing(sqlite3.connect(small_disk.path / "n1" / "rows" / FILE_NAME)) as earlier_release:
        earlier_release.executescript("PRAGMA auto_vacuum = NONE; VACUUM")
    driver = Driver(small_disk.path / "n1", "sqlite")
    driver.write(1, 40)
    small_disk.fill(left=driver.store.space.reserve_bytes - 10 * MIB)
    driver.run(lambda: driver.store.full)
    driver.store.apply(Effects(delete_later=[numbered_range(b"r", 1)]))
    driver.run(lambda: not driver.store.full)
    assert driver.store.engine.size_bytes() > 40 * MIB
    driver.store.close()


@ENGINES
def test_flush_without_space_is_repeated(small_disk: SmallDisk, kind: Kind) -> None:
    driver = Driver(small_disk.path / "n1", kind)
    keys = [row_key(1, b"%d" % number) for number in range(8)]
    small_disk.fill(left=0)
    driver.store.apply(Effects(changes=dict.fromkeys(keys[:4], VALUE)))
    flush = driver.store.engine.request_flush()
    driver.run(lambda: driver.store.engine.lacks_space)
    driver.store.apply(Effects(changes=dict.fromkeys(keys[4:], VALUE)))
    driver.pass_ms(3_000)
    assert (driver.store.full, driver.store.engine.is_flushed(flush), driver.has(keys)) == (True, False, True)
    small_disk.make_room()
    driver.run(lambda: driver.store.engine.is_flushed(flush) and not driver.store.full)
    driver.store.close()
    driver = Driver(small_disk.path / "n1", kind)
    assert driver.has(keys)
    driver.store.close()


@ENGINES
def test_store_stops_and_starts_without_a_free_byte(small_disk: SmallDisk, kind: Kind) -> None:
    driver = Driver(small_disk.path / "n1", kind)
    keys = driver.write(1, 2)
    small_disk.fill(left=0)
    driver.store.apply(Effects(changes={row_key(2, b"only in the log"): VALUE}))
    driver.store.close()
    small_disk.fill(left=0)
    driver = Driver(small_disk.path / "n1", kind)
    assert (driver.store.full, driver.has(keys)) == (True, True)
    small_disk.make_room()
    driver.run(lambda: not driver.store.full)
    assert (small_disk.path / "n1" / "spare").exists()
    driver.store.close()


def test_compaction_without_space_is_repeated(small_disk: SmallDisk) -> None:
    driver = Driver(small_disk.path / "n1", "rocksdb")
    small_disk.fill(left=15 * MIB)  # too little for RocksDB's own compactions
    driver.run(lambda: driver.store.full)
    kept = []
    for number in range(4):  # each file spans both tables
        kept += [row_key(space, b"%d" % (number + 4 * row)) for space in (1, 3) for row in range(4)]
        dropped = [row_key(2, b"%d" % (number + 4 * row)) for row in range(20)]
        driver.store.apply(Effects(changes=dict.fromkeys(kept[-8:] + dropped, VALUE)))
        driver.flush()
        small_disk.make_room()
        small_disk.fill(left=15 * MIB)
    small_disk.fill(left=2 * MIB)
    driver.store.apply(Effects(delete_later=[numbered_range(b"r", 2)]))
    driver.run(lambda: driver.store.space.busy)
    driver.run(lambda: not driver.store.space.busy)
    assert (sum(driver.files().values()) > 27 * MIB, driver.has(kept)) == (True, True)
    small_disk.make_room()
    driver.shrinks_below(10)
    assert driver.has(kept)
    driver.store.close()


def test_no_compaction_begins_that_does_not_fit(small_disk: SmallDisk) -> None:
    driver = Driver(small_disk.path / "n1", "rocksdb")
    small_disk.fill(left=15 * MIB)
    driver.run(lambda: driver.store.full)
    for _ in range(3):
        driver.write(1, 3)
    driver.pass_ms(10_000)
    assert (len(driver.files()), shutil.disk_usage(small_disk.path).free > 5 * MIB) == (3, True)
    small_disk.make_room()
    driver.shrinks_below(4)
    driver.store.close()


def test_start_uses_the_spare_file_and_then_waits(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    spare, had_spare = tmp_path / "spare", list[bool]()
    spare.touch()

    def step() -> str:
        had_spare.append(spare.exists())
        if len(had_spare) < 3:
            raise DiskFull("no room")
        return "started"

    assert (when_space_allows(tmp_path, step), had_spare) == ("started", [True, False, False])
    assert caplog.text.count("disk full: the start waits") == 1
