"""Real processes at SIGHUP, and without their data directories."""

import os
import pty
import select
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from tests.cluster.waits import wait_until
from tests.processes import is_running
from zkv.exit_codes import Exit
from zkv.testing import Cluster
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.cluster

WITHIN_S = 90.0
IN_TERMINAL = "import os, sys; os.login_tty(0); os.execv(sys.executable, [sys.executable, '-m', 'zkv', *sys.argv[1:]])"


def test_sighup_is_logged_and_ends_no_process() -> None:
    names = ("coordinator", "node1", "gateway1")
    with Cluster(nodes=1, gateways=1) as cluster, redis.from_url(cluster.redis_url) as cache:
        for name in names:
            os.kill(cluster.pid(name), signal.SIGHUP)
        wait_until(lambda: all("SIGHUP: the log level is" in cluster.log(name) for name in names), "each has reloaded")
        assert (cache.incr("count"), cluster.died()) == (1, {})


def test_lost_data_directory_is_a_message_and_a_final_status(tmp_path: Path) -> None:
    with Cluster(nodes=1) as cluster:
        for name in cluster.names:
            shutil.move(cluster.folder_of(name), tmp_path / name)
        wait_until(lambda: not cluster.running(), "both processes have ended")
        assert cluster.died() == dict.fromkeys(cluster.names, Exit.STORAGE)
        for name in cluster.names:
            assert f"the data directory {cluster.folder_of(name)} was lost" in cluster.log(name).splitlines()[-1]
            assert "Traceback" not in cluster.log(name)


def test_closed_terminal_stops_all_processes_of_up(tmp_path: Path) -> None:
    terminal, inner = pty.openpty()
    with ClaimedPorts(1, beside=(1, 10, 20, 30)) as claimed:
        options = ["--no-gateway", "--data", str(tmp_path), "--port", str(claimed.ports[0])]
        with subprocess.Popen([sys.executable, "-c", IN_TERMINAL, "up", *options], stdin=inner) as up:
            try:
                os.close(inner)
                shown = b""
                while b"Press Ctrl-C" not in shown:
                    assert select.select([terminal], [], [], WITHIN_S)[0], shown
                    shown += os.read(terminal, 4096)
                pids = [int(file.read_text()) for file in tmp_path.glob("*/pid")]
                os.close(terminal)
                assert up.wait(WITHIN_S) == 0
            finally:
                up.kill()
    assert (len(pids), [pid for pid in pids if is_running(pid)]) == (4, [])
    assert list(tmp_path.glob("*/pid")) == [], "each has stopped cleanly"
