"""In a large cluster, a client connects only to the nodes that it needs."""

import pytest

from tests.core.client.fake_cluster import FakeCluster
from zkv import limits
from zkv.core.client import operations as ops


def connected_nodes(cluster: FakeCluster) -> set[str]:
    return {one.address for one in cluster.router.endpoints.by_address.values() if one.role == "node"}


@pytest.fixture
def cluster(monkeypatch: pytest.MonkeyPatch) -> FakeCluster:
    monkeypatch.setattr(limits, "CONNECTED_NODES_MAX", 2)
    return FakeCluster(shards=3)


def test_client_connects_to_a_leader_on_first_use(cluster: FakeCluster) -> None:
    assert cluster.result(ops.increment(cluster.key_in(1))) == 1
    assert connected_nodes(cluster) == {"n1:1"}
    assert cluster.result(ops.increment(cluster.key_in(2))) == 1
    assert connected_nodes(cluster) == {"n1:1", "n2:1"}
    assert [address for address, _ in cluster.groups()] == ["n1:1", "n2:1"]


def test_used_connection_outlives_a_change_of_the_map(cluster: FakeCluster) -> None:
    cluster.result(ops.increment(cluster.key_in(1)))
    cluster.set_leader(1, "n3")
    cluster.run(for_ms=100)
    assert connected_nodes(cluster) == {"n1:1"}


def test_request_goes_to_the_other_replicas_if_the_leader_accepts_no_connection(cluster: FakeCluster) -> None:
    cluster.run(for_ms=100)
    cluster.kill("n1:1")
    cluster.set_leader(1, "n3", publish=False)
    assert cluster.result(ops.increment(cluster.key_in(1)), timeout_ms=1_000) == 1


def test_client_of_a_small_cluster_connects_to_all_nodes_at_once() -> None:
    cluster = FakeCluster(shards=3)
    cluster.run(for_ms=100)
    assert connected_nodes(cluster) == {"n1:1", "n2:1", "n3:1"}
