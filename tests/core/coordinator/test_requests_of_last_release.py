"""The coordinator confirms the requests that only clients of the last release send."""

import pytest

from tests.core.coordinator.fake_cluster import serving_cluster
from zkv.core.protocol import messages as m
from zkv.core.protocol.spreading import AllowSpreading
from zkv.core.protocol.tenants import MayCreateTenants


@pytest.mark.parametrize("message", [AllowSpreading(1), MayCreateTenants(1)], ids=["upgrade", "tenants"])
def test_the_request_is_confirmed(message: AllowSpreading | MayCreateTenants) -> None:
    cluster = serving_cluster()
    cluster.ask(message)
    assert isinstance(cluster.answer_to(1), m.AdminOk)
