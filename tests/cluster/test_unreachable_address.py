"""A node or coordinator whose advertised address leads nowhere."""

import pytest

import zkv
from tests.cluster.waits import wait_until
from zkv.cli.main import run
from zkv.core.shardmap.messages import NodeState
from zkv.testing import Cluster
from zkv.testing.cluster import Place
from zkv.testing.ports import ClaimedPorts

pytestmark = pytest.mark.cluster


@pytest.mark.release
def test_node_with_unreachable_address_is_named_and_down(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    usual = cluster.command
    claim = ClaimedPorts(1)
    address = f"127.0.0.1:{claim.ports[0]}"
    monkeypatch.setattr(cluster, "command", lambda name: [*usual(name), "--advertise", address])
    cluster.kill("node3")
    cluster.start("node3")

    def is_down() -> bool:
        with cluster.client() as client:
            return any(node.address == address and node.state == NodeState.DOWN for node in client.shard_map().nodes)

    wait_until(is_down, "the coordinator marks node3 as down")
    assert run(["nodes", "--address", cluster.address]) == 0
    assert f"node3 is not reachable at {address} by node1, node2" in capfd.readouterr().out
    monkeypatch.undo()
    cluster.kill("node3")
    cluster.start("node3")
    cluster.wait_until_whole()


@pytest.mark.release
def test_clients_without_broadcasts_find_a_node_at_its_new_port(monkeypatch: pytest.MonkeyPatch) -> None:
    with ClaimedPorts(3) as claimed:
        requests, unused, moved = (f"127.0.0.1:{port}" for port in claimed.ports)
        place = Place(listen=requests, advertise=requests, advertise_publish=unused)
        with (
            Cluster(nodes=1, places={"coordinator": place}) as cluster,
            zkv.connect(requests, timeout_s=20) as client,
            zkv.connect(requests, timeout_s=20) as reader,
        ):
            client.put("key", "value")
            assert reader.get("key") == b"value"
            usual = cluster.command
            monkeypatch.setattr(cluster, "command", lambda name: [*usual(name), "--listen", moved])
            cluster.kill("node1")
            cluster.start("node1")
            assert client.get("key") == b"value"
            with reader.snapshot("default") as snapshot:
                assert len([*snapshot.scan("default")]) == 1
