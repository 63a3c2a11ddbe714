"""When `zkv install` may stop the processes of the first host."""

import pytest

from tests.core.coordinator.fake_cluster import serving_cluster
from tests.monitoring.clusters import NODES, answers_of, gateway, state_with
from zkv.deploy.safe_stop import reason_to_wait
from zkv.monitoring.cluster_state import ClusterState

IDS = {"coordinator": "c1", "node": "n1", "gateway": "g1"}


def waiting(state: ClusterState, *, is_ready: bool = True) -> str:
    return " ".join(name for role, name in IDS.items() if reason_to_wait(state, role, name, is_ready=is_ready))


@pytest.mark.parametrize(
    ("silent", "if_ready", "if_not_ready"),
    [
        ("", "", ""),
        ("n3", "n1", "n1"),
        ("c3", "c1", "c1"),
        ("c3 n3", "c1 n1", "c1 n1"),
        ("c1 n1", "", ""),
        ("n1 n3", "n1", ""),
        ("c2 c3 n3", "c1 n1 g1", "n1"),
        ("c2 c3 n2 n3", "c1 n1 g1", ""),
    ],
)
def test_no_majority_is_taken_away(silent: str, if_ready: str, if_not_ready: str) -> None:
    fake = serving_cluster(*NODES)
    state = state_with(fake, answers_of(fake, *silent.split()))
    assert (waiting(state), waiting(state, is_ready=False)) == (if_ready, if_not_ready)


@pytest.mark.parametrize("fault", ["disk_full", "flush_wait_ms", "damaged_shards", "shards"])
@pytest.mark.parametrize(("node", "expected"), [("n1", ""), ("n2", "n1")])
def test_only_faults_of_other_hosts_count(fault: str, node: str, expected: str) -> None:
    fake = serving_cluster(*NODES)
    answers, shard = answers_of(fake), fake.map.shards[0].shard
    answers[node][fault] = {"disk_full": True, "flush_wait_ms": 10**6, "damaged_shards": [shard], "shards": {}}[fault]
    assert waiting(state_with(fake, answers, [gateway("g2", silent_s=60)], goals={shard: 10})) == expected


def test_only_machine_may_restart() -> None:
    fake = serving_cluster("n1")
    answers = answers_of(fake)
    del answers["c1:7400"]["coordinators"][1:]
    assert fake.map.shards
    assert waiting(state_with(fake, {name: answers[name] for name in ("c1:7400", "n1")})) == ""
