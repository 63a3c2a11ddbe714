"""What RocksDB needs and keeps of its disk after deletions (rule 6)."""

import random
import shutil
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
