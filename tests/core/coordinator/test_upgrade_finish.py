"""A leader stores by itself the flag that leaders of protocol 5 read."""

from unittest.mock import patch

import pytest

from tests.core.coordinator.fake_cluster import serving_cluster
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import messages as m
from zkv.core.protocol.spreading import AllowSpreading


@pytest.mark.interpreted  # compiled code does not see a replaced method
def test_a_leader_stores_the_missing_flag_also_while_a_version_is_unknown() -> None:
    with patch.object(Changeset, "allow_spreading"):
        cluster = serving_cluster()
    assert not CoordinatorState.load(cluster.rows).spreads
    cluster.start_coordinator()
    cluster.coordinator.requests.cluster_protocol.stated = lambda: {"coordinator c2": 0}
    cluster.run_until(lambda: CoordinatorState.load(cluster.rows).spreads)


def test_the_request_of_an_older_client_is_confirmed() -> None:
    cluster = serving_cluster()
    cluster.ask(AllowSpreading(1))
    cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
