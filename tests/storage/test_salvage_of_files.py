"""The salvage of a RocksDB replaces only its damaged files, and shows no older version of a row (rule 77)."""

import errno
import shutil
from contextlib import closing
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from zkv.core.multiraft.turn_state import Effects
from zkv.storage import salvage
from zkv.storage.disk_reserve import LEVEL_BYTES_MAX
from zkv.storage.errors import DamagedRows
from zkv.storage.open_engine import open_engine

pytest.importorskip("rocksdict")
rocks = pytest.importorskip("zkv.storage.rocks")

Rows = dict[bytes, bytes]
KEYS = [b"r%04d" % number for number in range(2_000)]


def fill(path: Path, rng: Random) -> Rows:
    """Write rows, deletions and deleted ranges into files of four levels, and return the rows that remain."""
    model: Rows = {}
    with closing(rocks.RocksEngine(path / "rows")) as engine:
        engine._db.set_options({"disable_auto_compactions": "true", "target_file_size_base": "60000"})
        engine._db.set_options({"max_bytes_for_level_base": "20000"})
        for count, is_ingested in [(2_000, False), (900, False), (700, True), (500, True), (300, False), (200, False)]:
            batch = {key: rng.randbytes(200) if rng.random() < 0.8 else None for key in sorted(rng.sample(KEYS, count))}
            model = {key: value for key, value in (model | batch).items() if value is not None}
            if is_ingested:
                assert engine.files.add(list(batch)[:250], batch, ends_file=True)
                assert engine.files.add(list(batch)[250:], batch, ends_file=True)
                assert engine.files.ingest()
                continue
            engine.apply(batch)
            start = rng.choice([0, 1_899, rng.randrange(1_900)])
            engine.delete_range(KEYS[start], KEYS[start + 100])
            model = {key: value for key, value in model.items() if not KEYS[start] <= key < KEYS[start + 100]}
            engine.flush()
            if count == 900:
                engine._db.compact_range(None, None)
        assert len({file["level"] for file in engine._db.live_files()}) == 4
    return model


def flip(file: Path, at: int, bit: int = 0) -> None:
    data = bytearray(file.read_bytes())
    data[at] ^= 1 << bit
    file.write_bytes(data)


def read_and_repair(path: Path, model: Rows, level_bytes: int = LEVEL_BYTES_MAX) -> Rows:
    """Salvage after each finding, until all rows can be read and compacted. Compare them with the model."""
    marks = Mock(return_value=Effects())
    for _ in range(4):
        try:
            with closing(rocks.RocksEngine(path / "rows")) as engine:
                lost = [one for call in marks.call_args_list for one in call.args[1]]
                rows = dict(engine.scan(b"r", b"s"))
                assert rows.items() <= model.items()
                assert all(any(start <= key < end for start, end in lost) for key in model.keys() - rows.keys())
                assert [engine.get(key) for key in KEYS] == [rows.get(key) for key in KEYS]
                engine._db.compact_range(None, None)
                engine.flush()
                assert len({file["level"] for file in engine._db.live_files()}) <= 1
                assert dict(engine.scan(b"r", b"s")) == rows
                return rows
        except DamagedRows as error:
            salvage.record_finding(path, error.what)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(salvage, "mark_damage", marks)
            salvage.salvage(path, {}, level_bytes)
    pytest.fail("the damage remains")


@pytest.mark.parametrize("seed", [0, *[pytest.param(seed, marks=pytest.mark.slow) for seed in range(1, 10)]])
def test_each_key_is_right_or_lost(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    rng = Random(seed)
    model = fill(tmp_path, rng)
    monkeypatch.setattr(salvage, "DELETIONS_MAX", rng.choice([3, 10_000]))
    for file in rng.choices(sorted(tmp_path.glob("rows/*.sst")), k=rng.randint(1, 3)):
        size = file.stat().st_size  # the indexes, deleted ranges and footer are at the end
        flip(file, -rng.randint(1, min(size, rng.choice([size, size, 2_000, 60]))), rng.randrange(8))
    read_and_repair(tmp_path, model, rng.choice([LEVEL_BYTES_MAX, LEVEL_BYTES_MAX // 2]))


@pytest.mark.parametrize("position", [1, -1], ids=["last level", "flushed"])
def test_space_follows_the_damaged_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, position: int) -> None:
    fill(tmp_path, Random(1))
    files = sorted(tmp_path.glob("rows/*.sst"))
    damaged, inodes = files[position], {file.stat().st_ino for file in files}
    usage = shutil.disk_usage(tmp_path)._replace(free=damaged.stat().st_size * 9 // 8)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage)
    flip(damaged, 20_000)
    salvage.record_finding(tmp_path, f"a checksum is wrong in {damaged}")
    salvage.salvage(tmp_path, {}, LEVEL_BYTES_MAX)
    now = [file.stat() for file in tmp_path.glob("rows/*.sst")]
    assert sum(file.st_size for file in now if file.st_ino not in inodes) < usage.free
    kept = {file.name for file in tmp_path.glob("rows.damaged/*/*.sst")}
    assert {damaged.name} < kept < {file.name for file in files}


def test_files_with_lost_keys_are_kept(tmp_path: Path) -> None:
    model = fill(tmp_path, Random(1))
    files = sorted(tmp_path.glob("rows/*.sst"))
    flip(files[-1], -1)
    flip(files[-1], -2)
    assert len(read_and_repair(tmp_path, model)) < 100
    assert len(list(tmp_path.glob("rows.damaged/*/*.sst"))) == len(files)


@pytest.mark.slow
@pytest.mark.parametrize("obstacle", ["torn header", "torn record", "no links", "no name"])
def test_files_are_shared_if_possible(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, obstacle: str) -> None:
    model = fill(tmp_path, Random(1))
    damaged, manifest = min(tmp_path.glob("rows/*.sst")), max(tmp_path.glob("rows/MANIFEST-*"))
    flip(damaged, 20_000)
    records = manifest.read_bytes()
    manifest.write_bytes(records + records[: {"torn header": 5, "torn record": 12}.get(obstacle, 0)])
    if obstacle == "no links":
        monkeypatch.setattr(Path, "hardlink_to", Mock(side_effect=OSError(errno.EPERM, "not permitted")))
    salvage.record_finding(tmp_path, "" if obstacle == "no name" else str(damaged))
    salvage.salvage(tmp_path, {}, LEVEL_BYTES_MAX)
    assert any(file.stat().st_nlink > 1 for file in tmp_path.glob("rows/*.sst")) == obstacle.startswith("torn")
    with closing(open_engine(tmp_path / "rows")) as engine:
        rows = dict(engine.scan(b"r", b"s"))
    assert rows.items() < model.items()
    assert len(rows) > len(model) - 150
