"""Spreading is allowed in a new cluster, and in an upgraded one on request. Only then is a key group cut."""

import pytest

from tests.core.coordinator.fake_cluster import FakeCluster
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import messages as m
from zkv.core.protocol.spreading import AllowSpreading


@pytest.mark.parametrize("protocol", [3, 4])
def test_a_cluster_allows_spreading_from_its_start_only_without_older_processes(protocol: int) -> None:
    cluster, protocols = FakeCluster("n1", "n2", "n3"), {"node n1": protocol}
    cluster.coordinator.requests.set_protocols(lambda: protocols)
    cluster.run_until(lambda: cluster.serves("default"))
    assert cluster.state.is_upgraded == (protocol == 4)
    cluster.ask(AllowSpreading(1))
    assert isinstance(cluster.answer_to(1), m.AdminOk if protocol == 4 else m.AdminError)
    protocols["node n1"] = 4
    cluster.turn(2_000)
    assert cluster.state.is_upgraded == (protocol == 4)
    cluster.ask(AllowSpreading(2))
    assert isinstance(cluster.answer_to(2), m.AdminOk)
    assert CoordinatorState.load(cluster.rows).is_upgraded
