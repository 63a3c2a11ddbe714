"""A block of the kept log reads as it was written, or as missing, whatever has happened to its file."""

import random
from pathlib import Path

import pytest

from tests.storage.powercut import SURVIVING_BYTES, PowerDisk
from zkv.core.multiraft.kept_log import Block, Contents, FileWork, KeptLog
from zkv.core.raft.messages import Entry
from zkv.ids import ReplicaId
from zkv.lab.sim.environment.disk import SimulatedDisk
from zkv.storage.disk import Disk
from zkv.storage.kept_files import SUFFIX, KeptFiles

ONE = ReplicaId(1)
WRITTEN = {Block(1 + at // 3, ONE, at, 1, at + 1, 70): (Entry(1, at + 1, 1, b"row %d" % at),) for at in range(6)}
WRITE = FileWork([], WRITTEN, [])


def readable(disk: Disk, directory: Path, incarnation: int = 7) -> Contents:
    files = KeptFiles(disk, directory, incarnation)
    return {block: entries for block, entries in files.run(FileWork([], {}, files.scan())).items() if entries}


@pytest.mark.parametrize("how", SURVIVING_BYTES)
def test_power_cut_leaves_only_whole_blocks(tmp_path: Path, how: str) -> None:
    (tmp_path / "log").mkdir()
    disk = PowerDisk(tmp_path / "log")
    KeptFiles(disk, tmp_path / "log", 7).run(WRITE)
    disk.write_survivors(tmp_path / "after", how, "new names")
    found = readable(Disk(), tmp_path / "after")
    assert found.items() <= WRITTEN.items()
    assert (found == WRITTEN) == (how == "all")


def test_each_flipped_byte_is_noticed() -> None:
    for offset in range(180):
        disk = SimulatedDisk(random.Random(offset))
        KeptFiles(disk, Path("log"), 7).run(WRITE)
        disk.flip(disk.files(Path("log"), SUFFIX)[0], offset)
        assert readable(disk, Path("log")).items() < WRITTEN.items()


def test_files_of_another_data_directory_are_deleted(tmp_path: Path) -> None:
    KeptFiles(Disk(), tmp_path, 7).run(WRITE)
    assert readable(Disk(), tmp_path, 8) == {}
    assert not list(tmp_path.iterdir())


def test_blocks_that_found_no_space_read_as_missing() -> None:
    disk = SimulatedDisk(random.Random(1))
    disk.full = True
    assert KeptFiles(disk, Path("log"), 7).run(FileWork([], WRITTEN, list(WRITTEN))) == dict.fromkeys(WRITTEN, ())


def test_blocks_before_a_gap_are_given_up() -> None:
    blocks, kept = list(WRITTEN), KeptLog()
    kept.load(blocks[:2] + blocks[3:], 1_000)
    assert kept.blocks == {ONE: blocks[3:]}
    assert kept.exchange({}, 1_000) == FileWork([1], {}, [])
