"""The Node.js driver, which sends documents in the body of a command. It runs where `mongodb` (npm) is installed."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.gateway.gateways import running_gateway
from zkv.testing.ports import ClaimedPorts

pytestmark = [pytest.mark.cluster, pytest.mark.release]


def test_documents_of_4_kib_to_15_mib_are_stored_and_read(zkv_cluster):
    probe = ["node", "-e", "require('mongodb')"]
    if shutil.which("node") is None or subprocess.run(probe, capture_output=True, check=False).returncode:
        pytest.skip("the npm package mongodb is not installed")
    with ClaimedPorts(1) as claimed, running_gateway(zkv_cluster, "--mongo", f"127.0.0.1:{claimed.ports[0]}"):
        program = ["node", Path(__file__).parent / "large_documents.js", f"mongodb://127.0.0.1:{claimed.ports[0]}"]
        done = subprocess.run(program, capture_output=True, text=True, check=False, timeout=200)
    assert done.returncode == 0, done.stderr[-2_000:]
    assert done.stdout.split() == ["4", "100", "1024", "15360"]
