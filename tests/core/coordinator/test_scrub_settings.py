"""The coordinators store the settings of the scrub only when all processes can read them."""

from tests.core.coordinator.fake_cluster import serving_cluster
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import messages as m
from zkv.core.protocol.scrubbing import ScrubSettings, SetScrub


def test_settings_are_stored_but_an_older_node_neither_gets_them_nor_allows_a_change() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    cluster.ask(SetScrub(1, 0, None))
    cluster.run_until(lambda: bool(cluster.orders_to("n1", ScrubSettings)))
    cluster.join("old", protocol=5)
    cluster.run_until(lambda: cluster.state.protocol == 5)
    cluster.ask(SetScrub(2, 9, 9))
    cluster.run_until(lambda: isinstance(cluster.answer_to(2), m.AdminError))
    stored = CoordinatorState.load(cluster.rows)
    assert (stored.scrub, stored.protocol_needed) == (ScrubSettings(bytes_per_s=0), 6)
    assert not cluster.orders_to("old", ScrubSettings)
