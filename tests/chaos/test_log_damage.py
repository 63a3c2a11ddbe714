"""A torn tail must be cut off, and a flipped bit must be detected, at every position."""

import shutil
from pathlib import Path
from random import Random

import pytest

from tests.storage.disk_logs import ONE, SEGMENT, create_log, read_log
from zkv.lab.chaos.log_damage import flip, tear
from zkv.storage.errors import CorruptionError
from zkv.storage.log import Log


@pytest.fixture(scope="module")
def log_dir(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A log with three segments: entries 1 to 120 of one replica."""
    directory = tmp_path_factory.mktemp("log")
    create_log(directory, *range(1, 121)).close()
    assert len(list(directory.iterdir())) >= 3
    return directory


@pytest.mark.parametrize("seed", range(40))
def test_torn_tail_is_cut_and_loses_no_record(log_dir: Path, tmp_path: Path, seed: int) -> None:
    directory = shutil.copytree(log_dir, tmp_path / "log")
    description = tear(directory, Random(seed))
    log, recovered = Log.open(directory, segment_bytes=SEGMENT)
    log.close()
    assert recovered.torn_bytes > 0, description
    assert [entry.index for entry in recovered.replicas[ONE].entries] == list(range(1, 121))
    assert read_log(directory) == recovered.replicas, "the torn tail is gone"


@pytest.mark.parametrize("seed", range(40))
def test_flipped_bit_is_refused(log_dir: Path, tmp_path: Path, seed: int) -> None:
    directory = shutil.copytree(log_dir, tmp_path / "log")
    description = flip(directory, Random(seed))
    changed = [path for path in directory.iterdir() if path.read_bytes() != (log_dir / path.name).read_bytes()]
    assert [path.name for path in changed] == [description.rpartition(" ")[2]]
    with pytest.raises(CorruptionError):
        Log.open(directory, segment_bytes=SEGMENT)
