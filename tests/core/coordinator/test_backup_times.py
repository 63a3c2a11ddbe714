"""The coordinators keep the times of the last backups, and the leader exports them."""

from tests.core.coordinator.fake_cluster import FakeCluster
from zkv.core.coordinator.state.state import CoordinatorState
from zkv.core.protocol import messages as m
from zkv.core.protocol.backups import RecordBackup


def serving() -> FakeCluster:
    cluster = FakeCluster("n1")
    cluster.run_until(lambda: cluster.serves("default"))
    return cluster


def test_time_of_each_kind_is_stored_and_replaces_a_later_one() -> None:
    cluster = serving()
    requests = [RecordBackup(1, "full", 900), RecordBackup(2, "partial", 200), RecordBackup(3, "full", 100)]
    for request in requests:
        cluster.ask(request)
        assert isinstance(cluster.answer_to(request.id), m.AdminOk)
    assert CoordinatorState.load(cluster.rows).backups == cluster.state.backups == {"full": 100, "partial": 200}
