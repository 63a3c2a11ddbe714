"""Tests of resource usage of the RocksDB engine."""

import errno
import os
import re
import subprocess
import sys
from contextlib import closing
from itertools import combinations
from pathlib import Path

import pytest
import rocksdict

from tests.cluster.waits import wait_until
from zkv.errors import StorageError
from zkv.storage.disk_reserve import Pressure
from zkv.storage.engine import BLOCK_CACHE_BYTES
from zkv.storage.errors import DiskFull, EngineWaits, OutOfFiles
from zkv.storage.rocks import WRITE_BUFFER_BYTES, RocksEngine, storage_error
from zkv.storage.rocks_space import FLUSHES_PER_COMPACTION

ROWS = 240_000
VALUE = b"v" * 1_000
GETS = 500
GET_BYTES_MAX = 64 * 1024


def bytes_read() -> int:
    """The number of bytes that this process has read with its own system calls."""
    words = Path("/proc/self/io").read_text().split()
    return int(words[words.index("rchar:") + 1])


@pytest.mark.release
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux reports the bytes read by a process")
def test_get_reads_few_blocks_when_data_exceeds_the_cache(tmp_path: Path) -> None:
    with closing(RocksEngine(tmp_path)) as engine:
        keys = [b"row-with-a-longer-name-%08d" % (number * 7_919 % ROWS) for number in range(ROWS)]
        for first in range(0, ROWS, 1_000):
            engine.apply(dict.fromkeys(keys[first : first + 1000], VALUE))
        engine.flush()
        assert ROWS * len(VALUE) > 3 * BLOCK_CACHE_BYTES
        before = bytes_read()
        for key in keys[:: ROWS // GETS]:
            assert engine.get(key) == VALUE
        assert (bytes_read() - before) / GETS < GET_BYTES_MAX


OUT_OF_FILES = """
import os, resource, sys
from pathlib import Path
from zkv.storage.rocks import RocksEngine
from zkv.storage.rocks_space import FLUSHES_PER_COMPACTION
engine = RocksEngine(Path(sys.argv[1]))
engine.apply({b"a": b"1"})
resource.setrlimit(resource.RLIMIT_NOFILE, (3, 100))
try:
    engine.flush()
except Exception as error:
    os.write(1, type(error).__name__.encode())
os._exit(0)
"""


def test_lack_of_descriptors_is_not_corruption(tmp_path: Path) -> None:
    command = [sys.executable, "-c", OUT_OF_FILES, str(tmp_path)]
    assert subprocess.run(command, capture_output=True, check=True).stdout == b"OutOfFiles"


PRIORITIES = """
import os, sys
from contextlib import closing
from pathlib import Path
from zkv.storage.rocks import RocksEngine
with closing(RocksEngine(Path(sys.argv[1]))):
    tasks = Path("/proc/self/task").iterdir()
    compactions = [int(task.name) for task in tasks if (task / "comm").read_text().strip() == "rocksdb:low"]
    for thread in [os.getpid(), *compactions]:
        print(os.sched_getscheduler(thread), os.getpriority(os.PRIO_PROCESS, thread))
"""


@pytest.mark.skipif(not hasattr(os, "SCHED_IDLE"), reason="this system has no SCHED_IDLE")
def test_compactions_have_the_priority_of_the_process(tmp_path: Path) -> None:
    # RocksDB keeps the threads of earlier tests, which miss a `renice` of pytest. So the test needs a new process.
    process, *compactions = subprocess.check_output([sys.executable, "-c", PRIORITIES, tmp_path / "rows"]).splitlines()
    assert set(compactions) == {process}


def test_compactions_lag_until_they_have_merged_the_flushed_files(tmp_path: Path) -> None:
    def lags(free: int) -> bool:
        engine.space.adapt(free, Pressure.NONE)
        return engine.space.backlog.lags

    with closing(RocksEngine(tmp_path)) as engine:
        engine._db.set_options({"disable_auto_compactions": "true"})
        for _ in range(30):
            assert not lags(1 << 40)
            engine.apply({b"a": VALUE})
            engine.flush()
        assert lags(1 << 40)
        assert engine.space.backlog.size > 0
        assert not lags(0), "writers must not wait for compactions that have no space"
        wait_until(lambda: not lags(1 << 40), "the compactions have caught up")


def test_dense_tombstones_are_compacted_without_further_writes(tmp_path: Path) -> None:
    with closing(RocksEngine(tmp_path)) as engine:
        for value in (b"1", None):
            engine.apply({b"%05d" % number: value for number in range(20_000)})
            engine.flush()
        wait_until(lambda: not engine._db.live_files(), "no file is left")


def latest_log(directory: Path) -> str:
    """RocksDB's own log of the last opening, with all options in force."""
    return (directory / "LOG").read_text(errors="replace")


def test_options_hold_after_reopening(tmp_path: Path) -> None:
    """Without explicit options for the column family, rocksdict opens it with those of the stored OPTIONS file."""
    old = rocksdict.Options(raw_mode=True)
    old.set_write_buffer_size(16 * 1024 * 1024)  # as in directories of earlier versions
    rocksdict.Rdict(str(tmp_path), old).close()
    for _ in range(2):
        with closing(RocksEngine(tmp_path)) as engine:
            engine.apply({b"a": b"1"})
            engine.flush()
        log = latest_log(tmp_path)
        assert re.findall(r"filter_policy: (\w+)", log) == ["bloomfilter"]
        assert re.findall(r"capacity : (\d+)", log) == [str(BLOCK_CACHE_BYTES)]
        assert re.findall(r" write_buffer_size: (\d+)", log)[-1] == str(WRITE_BUFFER_BYTES)
        assert re.findall(r"format_version: (\d+)", log) == ["6"]
        assert re.findall(r"Options.(?:soft|hard)_pending_compaction_bytes_limit: (\d+)", log) == ["0", "0"]


@pytest.mark.parametrize(
    ("number", "kind"),
    [(errno.ENOSPC, EngineWaits), (errno.EDQUOT, DiskFull), (errno.EFBIG, DiskFull), (errno.EMFILE, OutOfFiles)],
)
def test_lack_of_room_in_the_engine_is_temporary(number: int, kind: type[StorageError]) -> None:
    """RocksDB has no error numbers, only the message of the system."""
    text = f"IO error: {os.strerror(number)}: While appending to file: /rows/000012.sst"
    assert type(storage_error(Exception(text))) is kind


@pytest.mark.rule(6)
def test_engine_does_not_go_on_after_a_failed_sync() -> None:
    text = f"IO error: {os.strerror(errno.ENOSPC)}: While fdatasync: /rows/000012.sst"
    assert type(storage_error(Exception(text))) is DiskFull


def test_first_write_buffer_does_not_flush_at_its_size_of_the_opening(tmp_path: Path) -> None:
    with closing(RocksEngine(tmp_path)) as engine:
        for number in range(24):
            engine.apply({b"%d" % number: bytes(1024 * 1024)})
        assert engine._db.property_int_value("rocksdb.num-entries-active-mem-table") == 24


def test_prefetched_and_missing_rows_need_no_disk(tmp_path: Path) -> None:
    with closing(RocksEngine(tmp_path)) as engine:
        engine.apply({b"a": VALUE})
        engine.flush()
        before = engine.cached_bytes()
        assert (engine.peek(b"a"), engine.peek(b"b")) == ((True, None), (False, None))
        assert engine.prefetch([b"a", b"b"]) == len(VALUE)
        assert engine.peek(b"a") == (False, engine.get(b"a"))
        assert engine.cached_bytes() > before


def test_reverse_scan_is_exact_among_many_tombstones(tmp_path: Path) -> None:
    keys = [b"%04d" % number for number in range(6_000)]
    live = [keys[place] for place in (1_500, 1_501, 3_000, 4_500)]
    with closing(RocksEngine(tmp_path)) as engine:
        engine.apply(dict.fromkeys(keys) | dict.fromkeys(live, b"1"))
        ranges = list(combinations(sorted([b"", b"2", b"3001", b"9", *live]), 2))
        scans = [engine.scan(start, end, reverse=True) for start, end in ranges]
        engine.apply(dict.fromkeys(keys[::500], b"too late"))
        for (start, end), scan in zip(ranges, scans, strict=True):
            assert list(scan) == [(key, b"1") for key in reversed(live) if start <= key < end]


def test_reverse_scan_does_not_read_the_tombstones_below_its_range(tmp_path: Path) -> None:
    with closing(RocksEngine(tmp_path)) as engine:
        engine.apply({b"%05d" % number + bytes(100): None for number in range(15_000)} | {b"z": b"1"})
        engine.flush()
        assert list(engine.scan(b"y", b"zz", reverse=True)) == [(b"z", b"1")]
        beside = engine.cached_bytes()
        assert list(engine.scan(b"", b"zz", reverse=True)) == [(b"z", b"1")]
        assert engine.cached_bytes() > 5 * beside


def test_blocks_of_replaced_files_leave_the_cache(tmp_path: Path) -> None:
    rows = {b"r%04d" % number: VALUE for number in range(1_000)}
    with closing(RocksEngine(tmp_path)) as engine:
        for _ in range(FLUSHES_PER_COMPACTION - 1):
            engine.apply(dict(rows))
            engine.flush()
            assert all(map(engine.get, rows))
        assert engine.cached_bytes() > 6_000_000
        # No get runs beside the compaction that this starts: it could keep the old files until the next flush.
        engine.apply(dict(rows))
        engine.flush()
        wait_until(lambda: engine.cached_bytes() < 3_000_000, "the cache has dropped the old blocks")


def test_the_filter_of_the_write_buffer_neither_flushes_nor_hides_changes(tmp_path: Path) -> None:
    with closing(RocksEngine(tmp_path)) as engine:
        engine.apply({b"deleted": b"old", b"in a range": b"old"})
        for flushes in range(2):
            for number in range(20):
                engine.apply({b"%d" % number: bytes(1 << 20)})
            assert engine._db.property_int_value("rocksdb.num-entries-active-mem-table") >= 20
            assert len([*tmp_path.glob("*.sst")]) == flushes
            engine.flush()
        engine.apply({b"deleted": None, b"new": b"value"})
        engine.delete_range(b"i", b"j")
        keys = [b"deleted", b"in a range", b"new"]
        assert engine.get_all(keys) == [*map(engine.get, keys)] == [None, None, b"value"]
        assert [engine.peek(key)[1] for key in keys] == [None, None, b"value"]
