"""After damage in any file of RocksDB, a start loses no more rows than the disk has lost (rule 77)."""

import errno
import os
import shutil
from contextlib import closing
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from zkv.core.multiraft.turn_state import Effects
from zkv.storage import rocks_manifest, salvage
from zkv.storage.disk_reserve import LEVEL_BYTES_MAX, Pressure
from zkv.storage.errors import DamagedRows
from zkv.storage.examination import examine

pytest.importorskip("rocksdict")
rocks = pytest.importorskip("zkv.storage.rocks")

Rows = dict[bytes, bytes]
BLOCK_ROWS = 80


def fill(path: Path, prefix: bytes = b"r") -> Rows:
    """Write a large file, and over it an ingested and a flushed one with every tenth key. Return the current rows."""
    rng, keys = Random(1), [prefix + b"%04d" % number for number in range(3_000)]
    with closing(rocks.RocksEngine(path / "rows")) as engine:
        engine.apply({key: rng.randbytes(200) for key in keys})
        engine.flush()
        assert engine.files.add(keys[::10], {key: rng.randbytes(200) for key in keys[::10]}, ends_file=True)
        assert engine.files.ingest()
        engine.apply({key: rng.randbytes(200) for key in [b"a1", *keys[5::10], b"s1"]} | dict.fromkeys(keys[::70]))
        engine.delete_range(keys[1_000], keys[1_020])
        engine.flush()
        return dict(engine.scan(b"a", b"t"))


def change(file: Path, at: int, mask: int) -> None:
    with file.open("r+b") as opened:
        at %= file.stat().st_size
        os.pwrite(opened.fileno(), bytes([os.pread(opened.fileno(), 1, at)[0] ^ mask]), at)


def count_lost(path: Path, model: Rows) -> int:
    """Start as a node does. Check that each row is current or lies in a reported range, and count the latter."""
    marks = Mock(return_value=Effects())
    for _ in range(3):
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(salvage, "mark_damage", marks)
            salvage.salvage(path, {}, LEVEL_BYTES_MAX)
        try:
            examine(path / "rows", {})
            with closing(rocks.RocksEngine(path / "rows")) as engine:
                rows = dict(engine.scan(b"a", b"t"))
                assert engine.get_all(list(model)) == [rows.get(key) for key in model]
        except DamagedRows as error:
            salvage.record_finding(path, error.what)
            continue
        lost = [one for call in marks.call_args_list for one in call.args[1]]
        assert rows.items() <= model.items()
        assert all(any(start <= key < end for start, end in lost) for key in model.keys() - rows.keys())
        return len(model) - len(rows)
    pytest.fail("the damage remains")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pattern", "last_bytes", "lost_max"),
    [
        *[(pattern, 10**6, 0) for pattern in ("MANIFEST-*", "CURRENT", "OPTIONS-*", "IDENTITY", "*.json", "copy-*")],
        pytest.param("*.sst", 53, 0, id="footer"),
        pytest.param("*.sst", 1_600, 0, id="index, filter and properties"),
        pytest.param("*.sst", 10**6, BLOCK_ROWS + 25, id="rows"),  # a bloom filter passes 1 % of the other keys
    ],
)
def test_one_flipped_bit(tmp_path: Path, pattern: str, last_bytes: int, lost_max: int) -> None:
    model, rng = fill(tmp_path / "sound"), Random(pattern)
    for _ in range(6):
        path = shutil.copytree(tmp_path / "sound", tmp_path / "damaged")
        file = rng.choice(sorted((path / "rows").glob(pattern)))
        change(file, -rng.randint(1, min(last_bytes, file.stat().st_size)), 1 << rng.randrange(8))
        assert count_lost(path, model) <= lost_max
        shutil.rmtree(path)


@pytest.mark.slow
def test_one_bit_in_the_tail_of_a_file_that_spans_all_rows_loses_nothing(tmp_path: Path) -> None:
    model = {b"r%03d" % number: b"row" for number in range(100)}
    with closing(rocks.RocksEngine(tmp_path / "sound" / "rows")) as engine:
        engine.apply({b"a1": b"record", **model, b"z1": b"second copy"})
        engine.flush()
    (sound,) = tmp_path.glob("sound/rows/*.sst")
    for at in range(400, sound.stat().st_size - 900, 12):  # the filter and the index
        path = shutil.copytree(tmp_path / "sound", tmp_path / "damaged")
        change(path / "rows" / sound.name, at, 1)
        assert count_lost(path, model | {b"a1": b"record"}) == 0
        shutil.rmtree(path)


@pytest.mark.slow
def test_manifest_without_a_copy_is_corrected_by_its_checksums(tmp_path: Path) -> None:
    fill(tmp_path)
    next(tmp_path.glob("rows/copy-*")).unlink()
    (manifest,) = tmp_path.glob("rows/MANIFEST-*")
    sound = manifest.read_bytes()
    for at in range(len(sound)):
        change(manifest, at, 1 << at % 8)
        assert rocks_manifest.restore(manifest.parent) == [manifest.name]
        assert manifest.read_bytes() == sound
    manifest.write_bytes(sound[:-9])
    assert rocks_manifest.restore(manifest.parent) == [], "a crash can cut the last record"


@pytest.mark.parametrize("content", [None, b"", bytes(300), b"x" * 300], ids=["missing", "empty", "zeros", "text"])
@pytest.mark.parametrize("pattern", ["MANIFEST-*", "CURRENT"])
def test_destroyed_manifest_loses_nothing(tmp_path: Path, pattern: str, content: bytes | None) -> None:
    model = fill(tmp_path)
    (file,) = (tmp_path / "rows").glob(pattern)
    file.unlink()
    if content is not None:
        file.write_bytes(content)
    assert count_lost(tmp_path, model) == 0
    assert salvage.count_findings(tmp_path) == 1


def test_copy_of_the_manifest_follows_a_compaction(tmp_path: Path) -> None:
    fill(tmp_path)
    with closing(rocks.RocksEngine(tmp_path / "rows")) as engine:
        engine.space.adapt(0, Pressure.NONE)
        engine._db.compact_range(None, None)
        engine.space.adapt(0, Pressure.NONE)
        (copy,) = tmp_path.glob("rows/copy-*")
        assert copy.read_bytes() == max(tmp_path.glob("rows/MANIFEST-*")).read_bytes()


def test_zeros_within_a_manifest_are_damage(tmp_path: Path) -> None:
    fill(tmp_path)
    (manifest,) = tmp_path.glob("rows/MANIFEST-*")
    manifest.write_bytes(manifest.read_bytes().ljust(32_768, b"\0") + rocks_manifest.record(b"\x01"))
    with pytest.raises(DamagedRows):
        examine(manifest.parent, {})


@pytest.mark.parametrize("is_end_missing", [True, False])
def test_power_cut_within_a_record_of_the_manifest_is_no_damage(tmp_path: Path, is_end_missing: bool) -> None:
    model = fill(tmp_path)
    (manifest,) = tmp_path.glob("rows/MANIFEST-*")
    sound = manifest.read_bytes()
    if is_end_missing:
        manifest.write_bytes(sound + rocks_manifest.record(b"\x01" + b"x" * 200)[:-99] + bytes(99))
    else:
        manifest.write_bytes(sound.ljust(32_768, b"\0") + rocks_manifest.record(b"\x04the last fragment"))
    assert count_lost(tmp_path, model) == 0
    assert salvage.count_findings(tmp_path) == 0


def test_properties_are_corrected_although_the_error_names_no_file(tmp_path: Path) -> None:
    model = fill(tmp_path)
    file = max(tmp_path.glob("rows/*.sst"))
    change(file, file.read_bytes().rindex(b"merge.operands"), 0x40)
    assert count_lost(tmp_path, model) == 0


def test_block_with_records_is_corrected(tmp_path: Path) -> None:
    model = fill(tmp_path)
    change(max(tmp_path.glob("rows/*.sst")), 100, 1)
    assert count_lost(tmp_path, model) == 0


@pytest.mark.rule(77, cases=["ingested-0"])
@pytest.mark.slow
@pytest.mark.parametrize("prefix", [b"r", b"r" + b"long/" * 200, b"r" + b"\xff" * 99, b"r" + bytes(99)], ids=range(4))
@pytest.mark.parametrize("position", range(3), ids=["old", "ingested", "recent"])
def test_destroyed_block_loses_little_more_than_its_rows(tmp_path: Path, prefix: bytes, position: int) -> None:
    model = fill(tmp_path, prefix)
    change(sorted(tmp_path.glob("rows/*.sst"))[position], 20_000, 0xFF)
    assert 0 < count_lost(tmp_path, model) <= BLOCK_ROWS + 25


@pytest.mark.parametrize("pattern", ["*.sst", "MANIFEST-*", "*MANIFEST-*"])
def test_running_engine_keeps_all_that_it_can_read(tmp_path: Path, pattern: str) -> None:
    model = fill(tmp_path)
    engine = rocks.RocksEngine(tmp_path / "rows")
    assert dict(engine.scan(b"a", b"t")) == model
    current = (tmp_path / "rows/CURRENT").read_text().strip()
    for file in (tmp_path / "rows").glob(pattern.replace("MANIFEST-*", current)):
        change(file, -1, 0xFF)
        salvage.record_finding(tmp_path, str(file))
    salvage.salvage(tmp_path, {}, LEVEL_BYTES_MAX, engine)
    restarted = shutil.copytree(tmp_path / "rows", tmp_path / "restarted/rows").parent
    engine.space.is_stopped = True
    engine.close()
    assert count_lost(restarted, model) == 0


@pytest.mark.parametrize("code", [errno.EIO, errno.ENODATA, errno.EILSEQ, errno.EBADMSG, errno.ENOMEM])
def test_each_error_of_the_medium_is_damage(code: int) -> None:
    error = rocks.storage_error(Exception(f"IO error: While pread offset 0 len 9: 000010.sst: {os.strerror(code)}"))
    assert isinstance(error, DamagedRows) == (code != errno.ENOMEM)
