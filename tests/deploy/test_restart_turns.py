"""Installations that run on several hosts at once restart their processes one after the other."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from zkv.deploy import installation
from zkv.deploy.plan import Record
from zkv.deploy.restart_turns import LOCK, restart_turn
from zkv.testing import Cluster

pytestmark = pytest.mark.cluster
NODES = ("node1", "node2", "node3")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Cluster]:
    with Cluster(nodes=3) as running:
        running.wait_until_whole()
        yield running


def test_three_hosts_at_once_keep_a_majority(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    steps = []

    def restart(plan: SimpleNamespace, role: str) -> None:
        steps.append("stop")
        cluster.terminate(plan.settings[role]["id"])
        cluster.start(plan.settings[role]["id"])
        steps.append("back")

    def install(node: str) -> None:
        settings = {"node": {"id": node, "metrics": ":1"}, "gateway": {"address": "", "keys": ""}}
        plan = SimpleNamespace(settings=settings, record=Record(1, "", ""))
        list(installation._restart_when_spare(plan, "node", 120))

    monkeypatch.setattr(installation, "connect", lambda address, keys: cluster.client())
    monkeypatch.setattr(installation, "_probe", lambda address, path: "ok")
    monkeypatch.setattr(installation, "_restart", restart)
    with ThreadPoolExecutor() as pool:
        list(pool.map(install, NODES))
    assert steps == 3 * ["stop", "back"]
    with cluster.client() as client:
        assert client.get(LOCK) is None


def test_process_that_is_not_ready_waits_only_for_a_known_holder(cluster: Cluster) -> None:
    with cluster.client(timeout_s=2) as client:
        with restart_turn(client, is_ready=True) as first, restart_turn(client, is_ready=False) as second:
            assert (first, "another host" in second) == ("", True)
        cluster.kill("node1")
        cluster.kill("node2")
        with restart_turn(client, is_ready=False) as first, restart_turn(client, is_ready=True) as second:
            assert (first, "another host" in second) == ("", True)
