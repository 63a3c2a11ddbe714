"""The coordinators store the settings of the scrub only when all processes can read them."""

from tests.core.coordinator.fake_cluster import serving_cluster
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol.scrubbing import ScrubSettings
from zkv.core.protocol.settings import SetSettings


def test_settings_are_stored_and_sent_to_the_nodes() -> None:
    cluster = serving_cluster("n1", "n2", "n3")
    cluster.ask(SetSettings(1, {"scrub_bytes_per_s": 0}))
    cluster.run_until(lambda: bool(cluster.orders_to("n1", ScrubSettings)))
    assert CoordinatorState.load(cluster.rows).heartbeat_settings == [ScrubSettings(bytes_per_s=0)]
