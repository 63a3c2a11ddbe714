"""After any file of an engine is shortened or deleted, a start has all flushed rows or reports damage (rule 77)."""

import os
import shutil
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from zkv.storage.disk_reserve import LEVEL_BYTES_MAX
from zkv.storage.errors import DamagedRows
from zkv.storage.examination import examine
from zkv.storage.open_engine import Kind, open_engine, stored_kind
from zkv.storage.salvage import record_finding, salvage

Rows = dict[bytes, bytes]


def start(path: Path) -> Rows:
    salvage(path, {}, LEVEL_BYTES_MAX)
    examine(path / "rows", {})
    with closing(open_engine(path / "rows")) as engine:
        return dict(engine.scan(b"r", b"s"))


def outcome(path: Path, allowed: list[Rows]) -> str:
    if stored_kind(path / "rows") is None:
        return "noticed"  # by `DataDir.open`
    try:
        return "harmless" if start(path) in allowed else "wrong"
    except DamagedRows as error:
        record_finding(path, error.what)
    start(path)
    return "noticed"


def check_each_file(killed: Path, allowed: list[Rows], cuts: int = 3) -> None:
    rng, outcomes = Random(1), {}
    for file in sorted(filter(Path.is_file, (killed / "rows").iterdir())):
        size = file.stat().st_size
        for kept in {None, 0, max(size - 1, 0), *(rng.randint(0, size) for _ in range(cuts))}:
            path = shutil.copytree(killed, killed.with_name("damaged"))
            if kept is None:
                (path / "rows" / file.name).unlink()
            else:
                os.truncate(path / "rows" / file.name, kept)
            outcomes[file.name, kept] = outcome(path, allowed)
            shutil.rmtree(path)
    assert [damage for damage in outcomes if outcomes[damage] == "wrong"] == []
    assert set(outcomes.values()) == {"harmless", "noticed"}
    assert start(killed) == allowed[-1]


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["rocksdb", "sqlite"])
@pytest.mark.parametrize("end", ["killed", "stopped"])
def test_flushed_rows_are_not_lost_silently(tmp_path: Path, kind: Kind, end: str) -> None:
    if kind == "rocksdb":
        pytest.importorskip("rocksdict")
    rng = Random(1)
    for _ in range(2):
        with closing(open_engine(tmp_path / "stopped/rows", kind)) as engine:
            engine.apply({b"r%03d" % rng.randrange(999): rng.randbytes(200) for _ in range(200)})
            engine.flush()
            rows = dict(engine.scan(b"r", b"s"))
            shutil.rmtree(tmp_path / "killed", ignore_errors=True)
            shutil.copytree(tmp_path / "stopped", tmp_path / "killed")
    check_each_file(tmp_path / end, [rows])


@pytest.mark.slow
def test_cut_log_of_sqlite_does_not_mix_old_pages_with_those_of_its_checkpoint(tmp_path: Path) -> None:
    rng, file = Random(1), tmp_path / "running/rows/rows.sqlite"
    states = [{b"r%04d" % number + b"." * 200: b"first" for number in range(3_000)}]
    with closing(open_engine(file.parent, "sqlite")) as engine:
        engine.apply(states[0])
    with closing(open_engine(file.parent)) as engine:
        changed_ns = file.stat().st_mtime_ns
        for key in states[0]:
            changes = {key: rng.randbytes(5)}
            engine.apply(changes)
            states.append(states[-1] | changes)
            if file.stat().st_mtime_ns != changed_ns:
                break
        shutil.copytree(tmp_path / "running", tmp_path / "killed")
    check_each_file(tmp_path / "killed", states, cuts=6)


def test_power_cut_may_take_the_unflushed_end_of_the_log_of_sqlite(tmp_path: Path) -> None:
    with closing(open_engine(tmp_path / "running/rows", "sqlite")) as engine:
        engine.apply({b"r1": b"flushed"})
        engine.flush()
        size = (tmp_path / "running/rows/rows.sqlite-wal").stat().st_size
        engine.apply({b"r2": b"not flushed"})
        shutil.copytree(tmp_path / "running", tmp_path / "cut")
    os.truncate(tmp_path / "cut/rows/rows.sqlite-wal", size + 100)
    assert start(tmp_path / "cut") == {b"r1": b"flushed"}
