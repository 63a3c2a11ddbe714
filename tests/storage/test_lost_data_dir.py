"""A data directory that disappears under its process."""

import errno
import os
import shutil
from pathlib import Path

import pytest

from zkv.errors import StorageError
from zkv.storage.data_dir import DataDir


@pytest.mark.parametrize("stays_empty", [False, True], ids=["deleted", "unmounted"])
def test_each_look_at_the_disk_reports_the_loss(tmp_path: Path, stays_empty: bool) -> None:
    directory = DataDir.open(tmp_path / "n1", name="n1", role="node")
    assert 0 < directory.free_bytes() <= directory.total_bytes()
    shutil.rmtree(directory.path)
    if stays_empty:
        directory.path.mkdir()
    for look in (directory.free_bytes, directory.total_bytes, directory.check_present):
        with pytest.raises(StorageError, match="n1 was lost while this process used it"):
            look()
    directory.close()


@pytest.mark.parametrize("number", [errno.ENOMEM, errno.EIO, errno.ESTALE])
def test_error_that_can_pass_is_no_loss(tmp_path: Path, number: int) -> None:
    def fail(path: Path) -> None:
        raise OSError(number, os.strerror(number))

    directory = DataDir.open(tmp_path / "n1", name="n1", role="node")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "stat", fail)
        assert directory.free_bytes() > 0
        patch.setattr(shutil, "disk_usage", fail)
        with pytest.raises(OSError, match=os.strerror(number)):  # after a StorageError, no restart would follow
            directory.free_bytes()
    directory.close()
