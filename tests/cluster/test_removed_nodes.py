"""A node that an operator removes ends without an error."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cluster.machines import is_ready, machines
from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.exit_codes import Exit
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


def test_removed_node_exits_with_0_and_logs_no_problem(capsys) -> None:
    with Cluster(nodes=1) as cluster:
        cluster.start("node2")
        for words in (["drain", "node2"], ["remove", "node2", "--yes"]):
            assert run(["nodes", *words, "--address", cluster.address]) == 0
        assert capsys.readouterr().err.endswith("node2 has no replicas\n")
        wait_until(cluster.died, "node2 ends")
        assert cluster.died() == {"node2": 0}
        assert "was removed from the cluster" in cluster.log("node2")
        assert "ERROR" not in cluster.log("node2")
        assert "registration refused" not in cluster.log("node2")
        wait_until(lambda: "refused a registration" in cluster.log("coordinator"), "the coordinator has logged")
        assert "WARNING" not in cluster.log("coordinator")
        started = subprocess.run(cluster.command("node2"), capture_output=True, timeout=60, check=False)
        assert started.returncode == Exit.STORAGE  # this start is not planned


@pytest.mark.skipif(sys.platform != "linux", reason="the machines of the tests need Linux")
def test_removed_node_of_a_machine_is_not_restarted(tmp_path: Path, capfd) -> None:
    with machines(tmp_path, "a") as (machine,):
        machine.start("coordinator", "node")
        wait_until(lambda: is_ready(machine.ports["node-metrics"] + 1), "the second node serves")
        pid = int((machine.directory / "node/+2/pid").read_text())
        for words in (["drain", "a+2"], ["remove", "a+2", "--yes"]):
            assert run(["nodes", *words, "--address", machine.cluster]) == 0
        wait_until(lambda: not Path(f"/proc/{pid}").exists(), "the parent has noticed the end")
        assert machine.stop("node", by=signal.SIGTERM) == [Exit.OK]
    log = capfd.readouterr().err
    assert ("ERROR" in log, "restarting" in log) == (False, False), log
