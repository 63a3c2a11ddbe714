"""The scrub finds damage that the node's cache hides, keeps its rate and its position, and rests between passes."""

import mmap
import os
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest

from zkv.core.protocol.scrubbing import ScrubSettings
from zkv.server.scrubber import Scrubber
from zkv.storage import scrub
from zkv.storage.engine import DiskEngine
from zkv.storage.errors import DamagedRows
from zkv.storage.open_engine import open_engine

ROWS = {b"r%03d" % row: Random(row).randbytes(896) for row in range(100)}  # each counts as 1,000 bytes
AT_ONCE = ScrubSettings(2**40, 0)


def flip(directory: Path, needle: bytes) -> bool:
    """Flip the first byte of `needle` in the engine's files, and return whether any has it.

    The files can have dead copies of a row beside the live one, so all are changed.
    """
    is_found = False
    for path in [*directory.glob("*.sst"), *directory.glob("*.sqlite")]:
        with (
            suppress(FileNotFoundError, ValueError),  # the file is deleted, or still empty
            path.open("r+b") as file,
            mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as content,
        ):
            at = -1
            while (at := content.find(needle, at + 1)) >= 0:
                os.pwrite(file.fileno(), bytes([needle[0] ^ 0xFF]), at)
                is_found = True
    return is_found


@pytest.fixture(params=["rocksdb", "sqlite"])
def engine(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[DiskEngine]:
    if request.param == "rocksdb":
        pytest.importorskip("rocksdict")
    with closing(open_engine(tmp_path / "rows", request.param)) as engine:
        engine.apply(dict(ROWS))
    with closing(open_engine(tmp_path / "rows")) as engine:
        yield engine


def test_scrub_keeps_its_rate_and_continues_where_it_has_stopped(
    engine: DiskEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scrub, "STEP_BYTES", 40_000)
    file, cached, pauses, positions = tmp_path / "scrub", engine.cached_bytes(), [], []
    file.write_text("{ invalid")
    for _ in range(3):
        scrub.scrub(tmp_path / "rows", file, 1_000, pauses.append)
        positions.append(scrub.Progress.load(file).position)
    assert (positions, [*map(round, pauses)]) == ([b"r040", b"r080", None], [40, 40, 20])
    assert scrub.Progress.load(file).passed_s
    assert engine.cached_bytes() == cached


def test_files_that_compactions_delete_are_no_damage(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    missing = [1, 2, 3, 4]

    def step(directory: Path, start: bytes) -> tuple[None, int]:
        if missing:
            raise DamagedRows(f"Corruption: Can't access {missing.pop()}.sst")
        return None, 0

    monkeypatch.setattr(scrub, "_step", step)
    scrub.scrub(tmp_path, tmp_path / "scrub", 1, bool)
    assert not missing


def test_scrub_is_overdue_only_while_it_is_due_and_reads_nothing(tmp_path: Path) -> None:
    scrubber = Scrubber(tmp_path / "missing", tmp_path / "scrub")  # so each start fails
    due = ScrubSettings(scrub.STEP_BYTES // 32, 0)

    def overdue_s(settings: ScrubSettings, now_s: int) -> object:
        scrubber.maintain(settings, 1_000 * now_s)
        return scrubber.figures()["scrub_overdue_s"]

    assert [overdue_s(ScrubSettings(), now_s) for now_s in (0, 9_000)] == [0, 0]
    assert [overdue_s(due, now_s) for now_s in (10_000, 10_032, 15_032)] == [0, 0, 5_000]
    scrubber._child = Mock(poll=lambda: None)
    scrub.Progress(position=b"r", read_bytes=1).save(tmp_path / "scrub")
    assert [overdue_s(due, now_s) for now_s in (16_000, 16_033)] == [0, 1]
    assert overdue_s(ScrubSettings(0, 0), 20_000) == 0


@pytest.mark.slow
def test_damage_of_a_cached_row_is_remembered_until_its_repair(engine: DiskEngine, tmp_path: Path) -> None:
    engine.get(b"r050")
    assert flip(tmp_path / "rows", ROWS[b"r050"][100:130])
    assert engine.get(b"r050") == ROWS[b"r050"]
    with closing(Scrubber(tmp_path / "rows", tmp_path / "scrub")) as scrubber:
        scrubber.maintain(AT_ONCE, 0)
        scrubber._child.wait(60)
        scrubber.maintain(AT_ONCE, 0)
    waiting = Scrubber(tmp_path / "rows", tmp_path / "scrub")
    assert "the scrub has found damage" in waiting.finding
    waiting.postpone()
    restarted = Scrubber(tmp_path / "rows", tmp_path / "scrub")
    for settings in (ScrubSettings(), ScrubSettings(0, 0)):
        restarted.maintain(settings, 0)
        assert restarted._child is None
    assert not restarted.finding
    assert restarted.figures()["scrub_passed_s"] is None


@pytest.mark.slow
def test_process_ends_with_its_node_and_a_finished_scrub_is_not_repeated(engine: DiskEngine, tmp_path: Path) -> None:
    with closing(Scrubber(tmp_path / "rows", tmp_path / "scrub")) as scrubber:
        scrubber.maintain(ScrubSettings(1, 0), 0)
        child, scrubber._child = scrubber._child, None
        assert (child.communicate(timeout=60)[1], child.returncode) == (b"", 0)
    restarted = Scrubber(tmp_path / "rows", tmp_path / "scrub")
    restarted.maintain(ScrubSettings(), 0)
    assert restarted._child is None
    assert restarted.figures()["scrubbed_bytes"] >= 100_000
