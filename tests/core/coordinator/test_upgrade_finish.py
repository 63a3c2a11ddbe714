"""The request of `zkv upgrade finish`."""

from tests.core.coordinator.fake_cluster import serving_cluster
from zkv.core.protocol import messages as m
from zkv.core.protocol.spreading import AllowSpreading


def test_the_request_is_confirmed() -> None:
    cluster = serving_cluster()
    cluster.ask(AllowSpreading(1))
    cluster.run_until(lambda: isinstance(cluster.answer_to(1), m.AdminOk))
