"""A gateway that cannot start tells its supervisor whether a restart can help."""

import errno
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from zkv.exit_codes import Exit
from zkv.net.listen_errors import listen_error

# The second worker crashes, fails at its restart, and then runs and stops the group.
WORKERS = """
import os, signal, sys
from zkv.server.process_group import ALONE, ProcessGroup, join_parent
place = join_parent()
if place is ALONE:
    sys.exit(ProcessGroup(["a", "b"], is_one_server=True).run())
if place.number == 2:
    starts = len(os.listdir(sys.argv[1]))
    os.mkdir(f"{sys.argv[1]}/{starts}")
    if starts == 0:
        signal.raise_signal(signal.SIGKILL)
    if starts == 1:
        sys.exit(78)
    os.kill(os.getppid(), signal.SIGTERM)
signal.pause()
"""


def test_missing_address_or_name_can_pass() -> None:
    causes = OSError(errno.EADDRNOTAVAIL, ""), socket.gaierror(socket.EAI_AGAIN, ""), OSError(errno.EADDRINUSE, "")
    assert [listen_error("a:1", cause).is_temporary for cause in causes] == [True, True, False]


@pytest.mark.slow
@pytest.mark.parametrize("workers", ["1", "2"])
def test_taken_port_is_final(workers: str) -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        at = f"127.0.0.1:{taken.getsockname()[1]}"
        words = ["gateway", "--address", at, "--http", at, "--metrics", at, "--workers", workers]
        assert subprocess.call([sys.executable, "-m", "zkv", *words], timeout=60) == Exit.START


@pytest.mark.slow
def test_failed_restart_of_a_worker_does_not_stop_the_others(tmp_path: Path) -> None:
    assert subprocess.call([sys.executable, "-c", WORKERS, tmp_path], timeout=60) == Exit.OK
