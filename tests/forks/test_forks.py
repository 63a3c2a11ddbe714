"""A forked process of a cluster behaves as one with an interpreter of its own."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.waits import wait_until
from tests.forks.client import Forked
from tests.forks.plugin import GATEWAY_IMPORTS, SERVER_IMPORTS, WITH_INTERPRETERS
from tests.processes import importing_from_cwd
from zkv.testing import Cluster

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="/proc")

ROOT = Path(__file__).parents[2]
# Prints each module of zkv whose import takes a value that must differ between processes.
WATCHED_IMPORTS = """
import os, sys
def watch(frame, event, called):
    name = called.__name__ if event == "c_call" else frame.f_code.co_name if event == "call" else ""
    is_clock = event == "c_call" and called.__module__ == "time"
    if is_clock or name in {"urandom", "getrandbits", "random", "seed", "getpid", "now", "current_process"}:
        while frame.f_code.co_name != "<module>":
            frame = frame.f_back
        if frame.f_globals["__name__"].startswith("zkv"):
            print(frame.f_globals["__name__"], name)
sys.setprofile(watch)
exec(sys.argv[1])
assert len(os.listdir("/proc/self/task")) == 1, "a thread does not survive a fork"
"""
OWNER = """
import os, sys
from tests.forks.plugin import Forks
from zkv.testing import Cluster
Forks().is_allowed = True
cluster = Cluster(nodes=1)
print(*open(f"/proc/self/task/{os.getpid()}/children").read().split(), *map(cluster.pid, cluster.names), flush=True)
sys.stdin.read()
"""


@pytest.fixture(scope="module")
def cluster(request):
    if request.config.option.no_forks:
        pytest.skip("--no-forks")
    with Cluster(nodes=1, options={"node2": ["--no-such-option"]}) as cluster:
        yield cluster


def is_forked(cluster: Cluster, name: str) -> bool:
    return isinstance(cluster._running[name], Forked)


def has_ended(pid: str) -> bool:
    return not os.path.exists(f"/proc/{pid}/exe")  # a zombie has none


def test_each_exception_names_tests():
    assert [pattern for pattern in WITH_INTERPRETERS if not any(ROOT.glob(pattern))] == []


@pytest.mark.slow
def test_imports_take_no_random_number_time_or_id_that_children_would_share():
    words = [sys.executable, "-c", WATCHED_IMPORTS, SERVER_IMPORTS + GATEWAY_IMPORTS]
    assert subprocess.check_output(words, text=True) == "zkv.client.io.read_cache current_process\n"  # NO_CACHE


@pytest.mark.cluster
def test_exit_statuses_and_output_are_those_of_the_child(cluster):
    assert is_forked(cluster, "node1")
    assert cluster.terminate("node1") == 0
    cluster.start("node1")
    os.kill(cluster.pid("node1"), signal.SIGKILL)
    wait_until(lambda: cluster.died() == {"node1": -signal.SIGKILL}, "the kill is reported")
    cluster.start("node1")
    cluster._add("node2")
    assert cluster.start_to_end("node2") == 2
    cluster.forget("node2")
    assert "--no-such-option" in cluster.log("node2")
    assert "--no-such-option" not in cluster.log("node1")


@pytest.mark.cluster
def test_child_has_the_present_variables_and_directory(cluster, monkeypatch, tmp_path):
    cluster.kill("node1")
    monkeypatch.setenv("ZKV_LOG_FORMAT", "json")
    monkeypatch.chdir(tmp_path)
    cluster.start("node1")
    assert is_forked(cluster, "node1")
    assert Path(f"/proc/{cluster.pid('node1')}/cwd").readlink() == tmp_path
    wait_until(lambda: '"message"' in cluster.log("node1"), "the node logs in JSON")


@pytest.mark.cluster
def test_variable_that_a_start_could_read_needs_an_interpreter(cluster, monkeypatch):
    cluster.kill("node1")
    monkeypatch.setenv("TZ", "Asia/Tokyo")
    cluster.start("node1")
    assert not is_forked(cluster, "node1")


@pytest.mark.cluster
def test_no_process_outlives_a_killed_run():
    words = [sys.executable, "-c", OWNER]
    with subprocess.Popen(
        words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=ROOT, env=importing_from_cwd()
    ) as owner:
        pids = owner.stdout.readline().split()
        owner.kill()
    assert len(pids) == 4  # the reaper, the fork server and its two children
    wait_until(lambda: all(map(has_ended, pids)), "all processes end")
