"""What RocksDB needs and keeps of its disk after deletions (rule 6)."""

import random
import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from unittest.mock import Mock

import pytest

from tests.cluster.waits import wait_until
from zkv.core.shard.key_layout import change_key, numbered_range, row_key
from zkv.storage.disk_reserve import Pressure
from zkv.storage.rocks import RocksEngine
from zkv.storage.rocks_space import LEVELS_PER_COMPACTION

MIB = 1 << 20
LEVEL_BYTES = MIB
LARGE_LEVEL_BYTES = 64 * MIB  # RocksDB then begins no compaction by itself


def compact(engine: RocksEngine) -> None:
    engine.space.adapt(0, Pressure.FULL)
    job = engine.space.next_job(0)
    assert job is not None
    job()


def test_needed_space_stays_small_when_all_rows_are_in_the_last_level(tmp_path: Path) -> None:
    value, keys = random.Random(1).randbytes(MIB // 64), [row_key(1, b"%04d" % number) for number in range(1_024)]
    with closing(RocksEngine(tmp_path, LEVEL_BYTES)) as engine:
        engine.apply(dict.fromkeys(keys, value))
        engine.flush()
        engine.apply(dict.fromkeys(keys[::4]))
        compact(engine)
        assert 11 * MIB < engine.size_bytes() < 15 * MIB
        assert engine.space.needed_bytes() == LEVELS_PER_COMPACTION * LEVEL_BYTES


def test_deleted_range_releases_its_files_although_no_job_may_begin(tmp_path: Path) -> None:
    """A busy node does not ask for a job, and neither does one whose job still runs."""
    rng = random.Random(1)
    keys = [row_key(1, b"%04d" % number) for number in range(8)]
    with closing(RocksEngine(tmp_path, LARGE_LEVEL_BYTES)) as engine:
        engine.apply({change_key(1, b"%04d" % number): b"change" for number in range(2_000)})
        engine.apply({key: rng.randbytes(MIB // 4) for key in keys})
        engine.flush()
        (replaced,) = tmp_path.glob("*.sst")
        engine.apply(dict.fromkeys(keys))
        engine.space.adapt(0, Pressure.FULL)
        job = engine.space.next_job(0)
        assert job is not None
        engine.delete_range(*numbered_range(b"p", 1))
        job()
        assert replaced.exists()
        for _ in range(20):
            engine.space.adapt(0, Pressure.NONE)
        wait_until(lambda: not replaced.exists(), "a thread has deleted the file")


def test_deleted_rows_free_their_space_after_a_crash_during_their_compaction(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    value, keys = random.Random(1).randbytes(MIB // 4), [row_key(1, b"%04d" % number) for number in range(8)]
    with closing(RocksEngine(tmp_path / "running", LARGE_LEVEL_BYTES)) as engine:
        engine.apply(dict.fromkeys(keys, value))
        engine.flush()
        engine.apply(dict.fromkeys(keys))
        db = engine.space._db
        only_flushes = Mock(wraps=db, compact_range=lambda start, end: db.flush())  # the first step of a compaction
        monkeypatch.setattr(engine.space, "_db", only_flushes)
        compact(engine)
        shutil.copytree(tmp_path / "running", tmp_path / "crashed")
    with closing(RocksEngine(tmp_path / "crashed", LARGE_LEVEL_BYTES)) as engine:
        assert engine.get(keys[0]) is None
        compact(engine)
        assert engine.size_bytes() < MIB


def drop_one_of_five_spaces(engine: RocksEngine) -> Callable[[], None]:
    """Give each space a file of 2.5 MiB in the last level, delete space 2, and return the job that frees it."""
    value = random.Random(1).randbytes(MIB // 4)
    for space in range(5):
        engine.apply({row_key(space, b"%d" % number): value for number in range(10)})
        engine.space._db.compact_range(*numbered_range(b"r", space))
    engine.apply({b"a": b"first", b"z": b"last"})
    engine.delete_range(*numbered_range(b"r", 2))
    for _ in range(20):  # the unmeasured range then counts as large
        engine.space.adapt(1 << 40, Pressure.NONE)
    job = engine.space.next_job(0)
    assert job is not None
    return job


def stored_sizes(directory: Path) -> set[str]:
    lines = max(directory.glob("OPTIONS-*")).read_text().split()
    return {line for line in lines if line.startswith(("max_bytes_for_level_base=", "max_compaction_bytes="))}


@pytest.mark.parametrize("level_bytes", [8 * MIB, LARGE_LEVEL_BYTES])
def test_dropped_space_is_freed_without_rewriting_the_others(tmp_path: Path, level_bytes: int) -> None:
    with closing(RocksEngine(tmp_path, level_bytes)) as engine:
        job = drop_one_of_five_spaces(engine)
        files, sizes = sorted(tmp_path.glob("*.sst")), stored_sizes(tmp_path)
        job()
        wait_until(lambda: not files[2].exists(), "a thread has deleted the file")
        assert [file.exists() for file in files] == [True, True, False, True, True]
        assert stored_sizes(tmp_path) == sizes


def test_crash_while_a_dropped_space_is_freed_keeps_rows_and_options(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    running, crashed = tmp_path / "running", tmp_path / "crashed"

    def crash(start: bytes, end: bytes) -> None:
        db.flush()
        shutil.copytree(running, crashed)

    with closing(RocksEngine(running, LARGE_LEVEL_BYTES)) as engine:
        job, db = drop_one_of_five_spaces(engine), engine.space._db
        rows = dict(engine.scan(b"a", b"zz"))
        monkeypatch.setattr(engine.space, "_db", Mock(wraps=db, compact_range=crash))
        job()
    assert stored_sizes(crashed) != stored_sizes(running)
    with closing(RocksEngine(crashed, LARGE_LEVEL_BYTES)) as engine:
        assert stored_sizes(crashed) == stored_sizes(running)
        compact(engine)
        assert dict(engine.scan(b"a", b"zz")) == rows
        assert engine.size_bytes() < 11 * MIB
