"""The copy of a damaged engine has each row outside the lost ranges, and never an older version (rule 77)."""

import shutil
from contextlib import closing, suppress
from pathlib import Path
from random import Random

import pytest

from zkv.storage.data_dir import DataDir
from zkv.storage.disk_reserve import LEVEL_BYTES_MAX
from zkv.storage.errors import DiskFull
from zkv.storage.log import Log
from zkv.storage.open_engine import Kind, open_engine, readable_rows
from zkv.storage.salvage import count_findings, record_finding, salvage


@pytest.fixture(params=["rocksdb", "sqlite"])
def kind(request: pytest.FixtureRequest) -> Kind:
    if request.param == "rocksdb":
        pytest.importorskip("rocksdict")
    return request.param


def fill(path: Path, kind: Kind) -> dict[bytes, bytes]:
    """Write two versions of each row in separate flushes, and delete some rows."""
    rng = Random(1)
    with closing(open_engine(path, kind)) as engine:
        for _ in range(2):
            engine.flush()
            engine.apply({b"r%04d" % number: rng.randbytes(400) for number in range(300)})
        engine.apply({b"r0151": None})
        engine.delete_range(b"r0200", b"r0205")
        engine.flush()
        return dict(engine.scan(b"r", b"s"))


def flip_value(path: Path, value: bytes) -> None:
    for file in path.iterdir():
        file.write_bytes(file.read_bytes().replace(value[99:120], bytes([value[99] ^ 1]) + value[100:120]))


def check_readable(path: Path, rows: dict[bytes, bytes]) -> list[tuple[bytes, bytes]]:
    lost: list[tuple[bytes, bytes]] = []
    found = dict(readable_rows(path, lost))
    for key in rows.keys() | found.keys():
        assert found.get(key) == rows.get(key) or any(start <= key < end for start, end in lost)
    return lost


@pytest.mark.rule(77)
def test_each_damaged_block_loses_only_its_own_range(tmp_path: Path, kind: Kind) -> None:
    rows = fill(tmp_path, kind)
    flip_value(tmp_path, rows[b"r0050"])
    flip_value(tmp_path, rows[b"r0250"])
    first, second = check_readable(tmp_path, rows)
    assert b"r0000" < first[0] <= b"r0050" < first[1] < b"r0100"
    assert b"r0200" < second[0] <= b"r0250" < second[1] < b"r0299"


@pytest.mark.slow
def test_damaged_indexes_and_footers_show_no_wrong_row(tmp_path: Path, kind: Kind) -> None:
    rows = fill(tmp_path, kind)
    file = max(tmp_path.glob("*.sst" if kind == "rocksdb" else "*.sqlite"))
    sound = file.read_bytes()
    for at in range(len(sound) - 4_096, len(sound), 23):
        file.write_bytes(sound[:at] + bytes([sound[at] ^ 4]) + sound[at + 1 :])
        check_readable(tmp_path, rows)


@pytest.mark.parametrize("renames", range(4))
@pytest.mark.slow
def test_salvage_continues_after_a_crash(tmp_path: Path, kind: Kind, renames: int) -> None:
    with closing(DataDir.open(tmp_path, name="n1", role="node")) as directory:
        rows = fill(directory.rows_path, kind)
        Log.open(directory.log_path, segment_bytes=65_536)[0].close()
        directory.set_cluster(1)
    flip_value(tmp_path / "rows", rows[b"r0150"])
    record_finding(tmp_path, "a checksum is wrong")
    allowed = [Path.rename] * renames
    with pytest.MonkeyPatch.context() as patch, suppress(IndexError):
        patch.setattr(Path, "rename", lambda source, target: allowed.pop()(source, target))
        salvage(tmp_path, {}, LEVEL_BYTES_MAX)
    with closing(DataDir.open(tmp_path, name="n1", role="node")):
        salvage(tmp_path, {}, LEVEL_BYTES_MAX)
    with closing(open_engine(tmp_path / "rows", kind)) as engine:
        copied = dict(engine.scan(b"r", b"s"))
    assert copied.items() < rows.items()
    assert len(copied) > 240
    assert count_findings(tmp_path) == len(list((tmp_path / "rows.damaged").iterdir())) == 1


def test_copy_waits_for_space(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    rows, usage = fill(tmp_path / "rows", "sqlite"), shutil.disk_usage(tmp_path)
    record_finding(tmp_path, "a checksum is wrong")
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage._replace(free=1_000))
    with pytest.raises(DiskFull, match="needs 1 MiB of free space"):
        salvage(tmp_path, {}, LEVEL_BYTES_MAX)
    assert check_readable(tmp_path / "rows", rows) == []
