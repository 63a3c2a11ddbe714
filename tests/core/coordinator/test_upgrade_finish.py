"""A new cluster has `is_upgraded` from its first table on. Another cluster gets it on request, for good."""

import pytest

from tests.core.coordinator.fake_cluster import FakeCluster, serving_cluster, status_of
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import messages as m
from zkv.core.protocol.spreading import AllowSpreading


def finish(cluster: FakeCluster, number: int) -> object:
    cluster.ask(AllowSpreading(number))
    cluster.run_until(lambda: cluster.answer_to(number) is not None)
    return cluster.answer_to(number)


@pytest.mark.parametrize("protocol", [0, 4])
def test_a_cluster_is_upgraded_from_its_start_only_if_all_versions_are_known(protocol: int) -> None:
    cluster, protocols = FakeCluster("n1", "n2", "n3"), {"coordinator c2": protocol}
    cluster.coordinator.requests.set_protocols(lambda: protocols)
    cluster.run_until(lambda: cluster.serves("default"))
    assert cluster.state.is_upgraded == (protocol == 4)
    assert isinstance(finish(cluster, 1), m.AdminOk if protocol == 4 else m.AdminError)
    protocols["coordinator c2"] = 4
    cluster.turn(2_000)
    assert cluster.state.is_upgraded == (protocol == 4)
    assert isinstance(finish(cluster, 2), m.AdminOk)
    assert CoordinatorState.load(cluster.rows).is_upgraded


def test_the_recorded_protocol_stands_for_a_node_that_is_down() -> None:
    cluster = serving_cluster()
    assert status_of(cluster)["cluster_protocol"] == 6
    cluster.state.is_upgraded = False
    cluster.coordinator.requests.set_protocols(lambda: {"node n1": 0})
    assert isinstance(finish(cluster, 1), m.AdminOk)
    assert cluster.state.is_upgraded
