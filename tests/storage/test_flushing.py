"""On macOS, backups and exports are flushed past the cache of the drive."""

import errno
import fcntl
import os
import sys
from pathlib import Path

import pytest

from zkv.storage.disk import Disk
from zkv.storage.errors import FlushFailed
from zkv.storage.whole_files import UNFLUSHED_BYTES_MAX, whole_file

pytestmark = pytest.mark.interpreted
FULL_FLUSH = 51


def calls_on_macos(monkeypatch: pytest.MonkeyPatch, failure: int = 0) -> list[object]:
    calls: list[object] = []

    def control(file: int, command: int) -> None:
        if failure:
            raise OSError(failure, os.strerror(failure))
        calls.append(command)

    monkeypatch.setattr(sys, "platform", "darwin")
    monkeypatch.setattr(fcntl, "F_FULLFSYNC", FULL_FLUSH, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", control)
    monkeypatch.setattr(os, "fsync", lambda file: calls.append("fsync"))
    return calls


@pytest.mark.parametrize(("failure", "expected"), [(0, FULL_FLUSH), (errno.ENOTSUP, "fsync")])
def test_file_and_its_name_are_flushed_as_far_as_the_file_system_can(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, failure: int, expected: object
) -> None:
    calls = calls_on_macos(monkeypatch, failure)
    with whole_file(str(tmp_path / "a")) as file:
        file.write(b"1")
    assert calls == [expected, expected]


def test_large_file_is_flushed_as_it_grows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls = calls_on_macos(monkeypatch)
    with whole_file(str(tmp_path / "a")) as file:
        for _ in range(5):
            file.write(bytes(UNFLUSHED_BYTES_MAX // 2))
        assert calls == [FULL_FLUSH] * 2


def test_failed_flush_leaves_no_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls_on_macos(monkeypatch, errno.EIO)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)), whole_file(str(tmp_path / "a")) as file:
        file.write(b"1")
    assert list(tmp_path.iterdir()) == []


def test_data_directory_needs_a_full_flush(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    calls_on_macos(monkeypatch, errno.ENOTSUP)
    with pytest.raises(FlushFailed):
        Disk().sync_directory(tmp_path)
