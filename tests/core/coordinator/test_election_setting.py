"""What the coordinators and `zkv status` derive from the election timeout."""

from tests.core.coordinator.fake_cluster import serving_cluster
from tests.monitoring.clusters import NODES, answers_of, state_with
from zkv.core.coordinator.state.state import CoordinatorState, Counters, first_id_after
from zkv.core.protocol.election_time import ELECTION_MS_MAX, ElectionSetting
from zkv.core.protocol.settings import SetSettings
from zkv.core.shardmap.messages import NodeState
from zkv.monitoring.problems import problems


def test_setting_is_stored_and_sent_to_the_nodes() -> None:
    cluster = serving_cluster(*NODES)
    cluster.ask(SetSettings(1, {"election_ms": 3_000}))
    cluster.run_until(lambda: bool(cluster.orders_to("n1", ElectionSetting)))
    assert CoordinatorState.load(cluster.rows).election_ms == 3_000


def test_node_is_marked_down_later() -> None:
    cluster = serving_cluster(*NODES)
    cluster.ask(SetSettings(1, {"election_ms": 3_000}))
    cluster.kill("n1")
    cluster.run(3_000)
    assert cluster.state.map.nodes["n1"].state is NodeState.UP
    cluster.run(1_500)
    assert cluster.state.map.nodes["n1"].state is NodeState.DOWN


def test_recovered_map_assumes_the_longest_promise() -> None:
    state = CoordinatorState()
    state.counters = Counters(shard=first_id_after(9))
    assert state.longest_promise_ms == ELECTION_MS_MAX


def test_status_names_the_setting_that_the_round_trips_need() -> None:
    cluster = serving_cluster(*NODES)

    def advice(round_trip_ms: int, election_ms: int, count: int = 60) -> list[str]:
        answers = answers_of(cluster)
        answers["n1"] |= {"election_ms": election_ms, "round_trips": {"n2": {"p50_ms": round_trip_ms, "count": count}}}
        return [line.partition("; ")[2] for line in problems(state_with(cluster, answers)) if "election" in line]

    assert advice(600, 600) == ["run `zkv tune --election 2`"]
    assert advice(300, 600) == advice(600, 2_000) == advice(600, 600, count=1) == []
