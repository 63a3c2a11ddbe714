"""Each kind of process of the release before the last one is refused, and says why."""

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.released_cluster import REFUSED_RELEASE, extract_release
from tests.processes import importing_from_cwd
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster

CAUSE = "more than one version apart they do not work together, so upgrade one version at a time"


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, gateways=1) as running:
        yield running


@pytest.fixture(scope="module")
def code(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return extract_release(REFUSED_RELEASE, tmp_path_factory.mktemp("refused"))


def assert_refused(code: Path, *arguments: str) -> None:
    command = [sys.executable, "-m", "zkv", *arguments]
    ended = subprocess.run(
        command, cwd=code, env=importing_from_cwd(), capture_output=True, text=True, timeout=60, check=False
    )
    assert ended.returncode
    assert CAUSE in ended.stderr


def test_client_and_worker_are_refused(cluster: Cluster, code: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ZKV_ADDRESS", cluster.address)
    (code / "shop.py").write_text("import zkv\napp = zkv.App('shop')\n@app.task\ndef confirm(): pass\n")
    assert_refused(code, "put", "key", "value")
    assert_refused(code, "worker", "shop")


def test_gateway_is_refused(cluster: Cluster, code: Path) -> None:
    cluster.terminate("gateway1")
    assert_refused(code, *cluster.command("gateway1")[3:])


def test_node_is_refused(cluster: Cluster, code: Path, tmp_path: Path) -> None:
    cluster.terminate("node1")
    arguments = cluster.command("node1")[3:]
    arguments[arguments.index("--data") + 1] = str(tmp_path)  # The release would refuse the format of the real one.
    assert_refused(code, *arguments)
    cluster.start("node1")
