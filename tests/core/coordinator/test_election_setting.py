"""What the coordinators and `zkv status` derive from the election timeout."""

from tests.core.coordinator.fake_cluster import serving_cluster
from tests.monitoring.clusters import NODES, answers_of, state_with
from zkv.core.coordinator.state.state import CoordinatorState, Counters, first_id_after
from zkv.core.protocol import messages as m
from zkv.core.protocol.election_time import ELECTION_MS_MAX, ElectionSetting, SetElectionTime
from zkv.core.shardmap.messages import NodeState
from zkv.monitoring.problems import problems


def test_setting_is_stored_but_an_older_node_neither_gets_it_nor_allows_a_change() -> None:
    cluster = serving_cluster(*NODES)
    cluster.ask(SetElectionTime(1, 3_000))
    cluster.join("old", protocol=5)
    cluster.run_until(lambda: cluster.state.protocol == 5)
    cluster.ask(SetElectionTime(2, 900))
    cluster.run_until(lambda: isinstance(cluster.answer_to(2), m.AdminError))
    stored = CoordinatorState.load(cluster.rows)
    assert (stored.election_ms, stored.protocol_needed) == (3_000, 6)
    assert not cluster.orders_to("old", ElectionSetting)


def test_node_is_marked_down_later() -> None:
    cluster = serving_cluster(*NODES)
    cluster.ask(SetElectionTime(1, 3_000))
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

    def advice(round_trip_ms: int, election_ms: int) -> list[str]:
        answers = answers_of(cluster)
        answers["n1"] |= {"election_ms": election_ms, "round_trips": {"n2": {"p50_ms": round_trip_ms}}}
        return [line.partition("; ")[2] for line in problems(state_with(cluster, answers)) if "election" in line]

    assert advice(600, 600) == ["run `zkv tune --election 2`"]
    assert advice(300, 600) == advice(600, 2_000) == []
