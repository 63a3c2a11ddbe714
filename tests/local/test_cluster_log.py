"""Which lines of its processes `zkv up` shows, and which it writes to its file."""

from pathlib import Path

import pytest

from zkv.errors import StartError
from zkv.local import cluster_log
from zkv.local.cluster_log import ClusterLog

INFO = b"2026-01-02T03:04:05.678Z INFO node1 a client has sent the text WARNING\n"
JSON_INFO = b'{"time": "2026-01-02T03:04:05.678Z", "level": "INFO", "process": "node1", "message": "ready"}\n'
WARNING = INFO.replace(b"INFO", b"WARNING")
ERRORS = [
    INFO.replace(b"INFO", b"ERROR"),
    JSON_INFO.replace(b"INFO", b"ERROR"),
    b"Traceback (most recent call last):\n",
]


def test_file_has_all_lines_and_warnings_are_shown_after_the_start(tmp_path: Path) -> None:
    shown: list[bytes] = []
    log = ClusterLog(tmp_path, shown.append)
    for line in (INFO, WARNING, JSON_INFO):
        log.put(line, b"file ", b"shown ")
    assert shown == []
    log.show_warnings()
    log.put(WARNING, b"file ", b"later ")
    assert shown == [b"shown " + WARNING, b"later " + WARNING]
    log.close()
    assert (tmp_path / "up.log").read_bytes() == b"file ".join([b"", INFO, WARNING, JSON_INFO, WARNING])


@pytest.mark.parametrize("error", ERRORS)
def test_error_is_shown_at_once_with_the_warnings_before_it(error: bytes, tmp_path: Path) -> None:
    shown: list[bytes] = []
    log = ClusterLog(tmp_path, shown.append)
    for line in (WARNING, INFO, error):
        log.put(line, b"", b"")
    assert shown == [WARNING, error]
    log.close()


def test_warnings_of_a_stop_are_only_in_the_file(tmp_path: Path) -> None:
    shown: list[bytes] = []
    log = ClusterLog(tmp_path, shown.append)
    log.hide_further_warnings()
    for line in (WARNING, ERRORS[0]):
        log.put(line, b"", b"")
    log.close()
    assert (shown, (tmp_path / "up.log").read_bytes()) == ([ERRORS[0]], WARNING + ERRORS[0])


def test_full_file_replaces_the_older_one(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_log, "FILE_BYTES", 2 * len(INFO))
    for label in (b"1", b"2", b"3", b"4", b"5"):
        log = ClusterLog(tmp_path, print)
        log.put(INFO, label, label)
        log.close()
    files = {path.name: path.read_bytes().replace(INFO, b"") for path in tmp_path.iterdir()}
    assert files == {"up.log.1": b"34", "up.log": b"5"}


def test_unusable_file_fails_the_start(tmp_path: Path) -> None:
    (tmp_path / "up.log").mkdir()
    with pytest.raises(StartError, match=r"cannot write .*up\.log: Is a directory"):
        ClusterLog(tmp_path, print)
