"""The test of an idle disk."""

import errno
from contextlib import closing
from pathlib import Path
from queue import SimpleQueue

import pytest

from zkv import limits
from zkv.server import disk_watch


def test_wait_lasts_until_the_disk_answers(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    errors, starts = [0, errno.EIO, errno.EROFS, 0, errno.ENOSPC], SimpleQueue[int | None]()

    def flush(file: int, **options: bool) -> None:
        starts.put(watch.waits_since_ms)
        if errors and (number := errors.pop(0)):
            raise OSError(number, "injected")

    monkeypatch.setattr(limits, "DISK_TEST_MS", 1)
    monkeypatch.setattr(disk_watch, "flush_fully", flush)
    monkeypatch.setattr(disk_watch, "now_ms", iter(range(10**6)).__next__)
    with closing(disk_watch.DiskWatch(tmp_path, lambda: 0)) as watch:
        watch.start()
        assert [starts.get(timeout=30) for _ in range(6)] == [0, 2, 2, 2, 4, 5]
        assert list(tmp_path.iterdir()) == []
