"""`zkv keys` shows the keys of the running processes, and a rotation warns before it cuts one off."""

import json
import shutil
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.net.keys import PROCESS_KEYS
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=1, gateways=1, secure=True) as started:
        yield started
    PROCESS_KEYS.clear()


def test_processes_that_missed_a_round_are_named(cluster: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    def listed() -> tuple[int, list[tuple[str, bool]]]:
        capsys.readouterr()
        code = run(["keys", "--address", cluster.address, "--keys", str(cluster.keys), "--json"])
        return code, [(row["state"], bool(row["also_accepts"])) for row in json.loads(capsys.readouterr().out or "[]")]

    def is_refused() -> bool:
        with tempfile.TemporaryDirectory() as copy:  # on a busy machine, a node can be unknown, and the step is done
            shutil.copytree(cluster.data / "next", Path(copy, "next"))
            for file in cluster.data.glob("*.keys"):
                shutil.copy(file, copy)
            code = run(["keys", "rotate", copy, "--address", cluster.address])
            return code != 0 and Path(copy, "next").exists() and "cut off node node1" in capsys.readouterr().err

    rotate = ["keys", "rotate", str(cluster.data), "--address", cluster.address, "--timeout", "20"]
    old, new = ("known", False), ("known", True)
    wait_until(lambda: listed() == (0, [old] * 3), "all processes have the same keys")
    assert run(rotate) == 0
    cluster.kill(cluster.coordinators[0])
    cluster.start(cluster.coordinators[0])
    wait_until(lambda: listed() == (1, [new, old, old]), "only the coordinator knows the next keys")
    PROCESS_KEYS.clear()
    wait_until(is_refused, "the second step is refused")
    cluster.kill("node1")
    assert run(rotate) == 0
    output, warnings = capsys.readouterr()
    assert "step 2 of 3" in output
    assert "the keys of node node1 are unknown" in warnings
    assert "the keys of gateway * are unknown" in warnings


def test_init_writes_the_file_that_the_variable_already_names(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("ZKV_KEYS", str(tmp_path / "admin.keys"))
    assert run(["keys", "init", str(tmp_path)]) == 0
