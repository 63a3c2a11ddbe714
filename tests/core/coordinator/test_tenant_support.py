"""No tenant is created while a node of the last release could get its rows."""

from tests.core.coordinator.fake_cluster import serving_cluster
from zkv.core.protocol import messages as m
from zkv.core.protocol.tenants import MayCreateTenants


def test_tenants_wait_for_the_last_older_node() -> None:
    cluster = serving_cluster()
    cluster.ask(MayCreateTenants(1))
    assert isinstance(cluster.answer_to(1), m.AdminOk)

    connections = cluster.coordinator.liveness.connections
    node = next(iter(connections))
    connections[node].protocol = 8
    cluster.ask(MayCreateTenants(2))
    refusal = cluster.answer_to(2)
    assert isinstance(refusal, m.AdminError)
    assert "finish the upgrade" in refusal.what
