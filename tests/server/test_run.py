"""How an error ends a process: exit status, log line, and untouched files."""

import resource
import subprocess
import sys
from pathlib import Path

import pytest

from zkv.errors import StartError, StorageError, Unavailable
from zkv.exit_codes import Exit
from zkv.server.process_tuning import raise_open_files_limit
from zkv.server.run import exit_status
from zkv.storage.errors import CorruptionError, DiskFull, FlushFailed, OutOfFiles
from zkv.storage.rocks import RocksEngine


@pytest.mark.parametrize(
    ("error", "status"),
    [
        (DiskFull("no room"), Exit.FAILED),
        (OutOfFiles("too many"), Exit.FAILED),
        (FlushFailed("EIO"), Exit.STORAGE),
        (CorruptionError("byte 7"), Exit.STORAGE),
        (StorageError("foreign"), Exit.STORAGE),
        (StartError("the port is taken"), Exit.START),
        (StartError("the address is not there yet", passes=True), Exit.FAILED),
        (Unavailable("no leader"), Exit.FAILED),
        (AssertionError("a bug"), Exit.FAILED),
    ],
)
def test_exit_status_shows_whether_restart_may_help(error: Exception, status: Exit) -> None:
    assert exit_status(error) == status


FAILING = """
import sys
from pathlib import Path
from zkv.errors import StorageError
from zkv.server.logs import begin_logging
from zkv.server.run import run_to_end
from zkv.storage.rocks import RocksEngine

def serve():
    engine = RocksEngine(Path(sys.argv[1]))
    engine.apply({b"complete": b"1"})
    engine.flush()
    engine.apply({b"half of a generation": b"1"})
    raise {error}

begin_logging("n1")
raise SystemExit(run_to_end(serve))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error", "status", "output"),
    [
        ("StorageError('the disk is damaged', advice='replace it')", 70, "ERROR n1 the disk is damaged; replace it\n"),
        ("ValueError('unexpected')", 1, "ValueError: unexpected\n"),
    ],
)
def test_error_is_logged_and_engine_files_stay_unchanged(error: str, status: int, output: str, tmp_path: Path) -> None:
    command = [sys.executable, "-c", FAILING.replace("{error}", error), str(tmp_path)]
    ended = subprocess.run(command, capture_output=True, text=True, check=False)
    assert ended.returncode == status, ended.stderr
    assert ended.stderr.endswith(output)
    engine = RocksEngine(tmp_path)
    assert [key for key, _ in engine.scan(b"a", b"z")] == [b"complete"]
    engine.close()


def test_open_files_limit_is_raised_to_maximum() -> None:
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (before[1] // 2, before[1]))
    try:
        assert raise_open_files_limit() == before[1] == resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
