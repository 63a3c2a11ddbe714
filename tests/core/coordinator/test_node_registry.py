"""Registration of nodes, refusals, and detection of nodes that are down."""

import msgspec
import pytest

from tests.core.coordinator.fake_cluster import CLIENT, FakeCluster, serving_cluster, state_of
from zkv import limits
from zkv.core.log_lines import is_warning
from zkv.core.protocol import messages as m
from zkv.core.protocol import versions
from zkv.core.shardmap.messages import MapDelta, NodeState
from zkv.ids import NodeId


def test_registered_node_gets_map_that_contains_it() -> None:
    cluster = serving_cluster()
    cluster.join("n4")
    cluster.turn()
    (welcome,) = cluster.orders_to("n4", m.Registered)
    assert isinstance(welcome, m.Registered)
    assert NodeId("n4") in {node.node for node in welcome.map.nodes}
    assert (welcome.map.coordinators, welcome.map.publishers) == (("c:1",), ("c:2",))
    assert "node n4 joined at n4:1" in cluster.events


def test_silent_node_is_down_until_next_heartbeat() -> None:
    cluster = serving_cluster()
    cluster.kill("n2")
    cluster.run(limits.NODE_DOWN_MS - 100)
    assert state_of(cluster, "n2") == NodeState.UP
    cluster.run(200)
    assert state_of(cluster, "n2") == NodeState.DOWN
    assert {state_of(cluster, name) for name in ("n1", "n3")} == {NodeState.UP}
    cluster.restart("n2")
    cluster.run(100)
    assert state_of(cluster, "n2") == NodeState.UP
    assert cluster.events[-2:] == ["node n2 missed its heartbeats and is marked down", "node n2 is up again at n2:1"]
    assert list(map(is_warning, cluster.events[-2:])) == [True, False]


def test_change_of_a_node_that_is_down_is_logged_as_that_change() -> None:
    cluster = serving_cluster("n1", "n2", "n3", "n4")
    cluster.kill("n2")
    cluster.run(limits.NODE_DOWN_MS + 100)
    cluster.ask(m.ChangeNode(70, NodeId("n2"), "drain"))
    assert "node n2 is being drained" in cluster.events
    assert sum("marked down" in line for line in cluster.events) == 1


def test_slow_node_is_up_again_after_heartbeat() -> None:
    cluster = serving_cluster()
    cluster.kill("n2")
    cluster.run(2_000)
    cluster.nodes["n2"].alive = True
    cluster.turn()
    assert state_of(cluster, "n2") == NodeState.UP


def test_paused_coordinator_waits_before_marking_nodes_down() -> None:
    cluster = serving_cluster()
    cluster.kill("n3")
    cluster.now_ms += 60_000
    cluster.run(limits.NODE_DOWN_MS - 100)
    assert {node.state for node in cluster.map.nodes} == {NodeState.UP}
    cluster.run(300)
    assert {name: state_of(cluster, name) for name in cluster.nodes} == {
        "n1": NodeState.UP,
        "n2": NodeState.UP,
        "n3": NodeState.DOWN,
    }


def test_unknown_node_is_asked_to_register() -> None:
    cluster = FakeCluster()
    cluster.turn()
    cluster.coordinator.receive(b"x", m.NodeHeartbeat(NodeId("n1"), 5, 17))
    assert cluster.coordinator.outbox() == [(b"x", m.HeartbeatAck(17, known=False))]


def test_heartbeat_from_other_data_directory_needs_register() -> None:
    cluster = serving_cluster()
    cluster.coordinator.receive(b"x", m.NodeHeartbeat(NodeId("n1"), 5, 17))
    assert (b"x", m.HeartbeatAck(17, known=False)) in cluster.coordinator.outbox()


def test_moved_node_is_published_with_new_address() -> None:
    cluster = serving_cluster()
    cluster.kill("n1")
    cluster.run(2_000)
    cluster.nodes["n1"].address = "elsewhere:9"
    cluster.restart("n1")
    cluster.run(200)
    assert cluster.state.map.nodes[NodeId("n1")].address == "elsewhere:9"
    assert cluster.nodes["n1"].registered


@pytest.mark.parametrize(
    ("change", "text"),
    [
        ({"cluster": 12345}, "belongs to cluster 0000000000003039"),
        ({"protocol": 13}, "node n9 speaks protocol 13, this coordinator 11: more than one version apart"),
        ({"weight": 0.0}, "above 0"),
        ({"weight": float("nan")}, "above 0"),
        ({"zone": "z" * 65}, "a node id has 1 to 64 characters"),
        ({"node": ""}, "a node id has 1 to 64 characters"),
        ({"address": "tcp://10.0.0.9:7410"}, "the address of node n9, 'tcp://10.0.0.9:7410', has no host"),
        ({"address": "0.0.0.0:7410"}, "is a wildcard address"),
    ],
    ids=["cluster", "protocol", "no weight", "not a number", "zone", "name", "address", "wildcard address"],
)
def test_invalid_registration_is_refused_with_reason(change: dict[str, object], text: str) -> None:
    cluster = serving_cluster()
    version = cluster.state.map.version
    good = m.Register(NodeId("n9"), 5, 0, "n9:1", "", 1.0, versions.PROTOCOL_VERSION, ())
    cluster.coordinator.receive(CLIENT, msgspec.structs.replace(good, **change))
    cluster.run(200)
    (answer,) = cluster.answers
    assert isinstance(answer, m.RegisterRefused)
    assert text in answer.what
    assert cluster.state.map.version == version
    assert any(event.startswith("refused a registration: ") and text in event for event in cluster.events)


def test_removed_node_is_logged_once_a_minute() -> None:
    cluster = serving_cluster()
    stranger = m.Register(NodeId("n9"), 99, cluster.state.map.cluster, "n9:1", "", 1.0, versions.PROTOCOL_VERSION, ())
    for _ in range(60_000 // limits.REGISTER_MS):
        cluster.run(limits.REGISTER_MS)
        cluster.coordinator.receive(b"n9", stranger)
    cluster.run(1_000)
    assert sum("refused a registration: node n9" in event for event in cluster.events) == 1
    cluster.coordinator.receive(b"n9", stranger)
    cluster.turn()
    assert sum("refused a registration: node n9" in event for event in cluster.events) == 2


def test_second_node_with_live_id_is_refused() -> None:
    cluster = serving_cluster()
    version = cluster.state.map.version
    stranger = m.Register(NodeId("n1"), 5, 0, "other:1", "", 1.0, versions.PROTOCOL_VERSION, ())
    for _ in range(20):
        cluster.coordinator.receive(CLIENT, stranger)
        cluster.turn()
    refusals = [answer for answer in cluster.answers if isinstance(answer, m.RegisterRefused)]
    assert refusals
    assert "the id n1 is in use by a node at n1:1" in refusals[0].what
    assert cluster.state.map.version == version
    assert cluster.nodes["n1"].registered


def test_new_disk_with_dead_nodes_id_waits_then_joins() -> None:
    cluster = serving_cluster()
    cluster.kill("n1")
    cluster.turn()
    cluster.wipe("n1")
    took = cluster.run_until(lambda: cluster.nodes["n1"].registered)
    assert limits.NODE_DOWN_MS - 200 <= took <= limits.NODE_DOWN_MS + 300
    assert cluster.nodes["n1"].refused == ""


def test_new_leader_does_not_give_away_live_node_id() -> None:
    cluster = serving_cluster()
    cluster.start_coordinator()
    stranger = m.Register(NodeId("n1"), 5, 0, "other:1", "", 1.0, versions.PROTOCOL_VERSION, ())
    cluster.coordinator.receive(CLIENT, stranger)
    cluster.run(3_000)
    assert cluster.state.map.nodes[NodeId("n1")].incarnation == cluster.nodes["n1"].incarnation
    assert cluster.state.operators == {}


def test_node_one_version_ahead_is_accepted() -> None:
    cluster = serving_cluster()
    cluster.coordinator.receive(
        CLIENT, m.Register(NodeId("n9"), 5, 0, "n9:1", "", 1.0, versions.PROTOCOL_VERSION + 1, ())
    )
    cluster.run(200)
    (answer,) = [answer for answer in cluster.answers if isinstance(answer, m.Registered)]
    assert (answer.protocol, NodeId("n9") in cluster.state.map.nodes) == (versions.PROTOCOL_VERSION, True)


def test_new_leader_publishes_last_delta_again() -> None:
    cluster = serving_cluster()
    last = cluster.commands[-1].delta
    for _ in range(2):
        cluster.coordinator.stop_leading()
        cluster.coordinator.start_leading()
        deltas = [message for message in cluster.coordinator.broadcasts() if isinstance(message, MapDelta)]
        assert deltas == [last], "one command is in progress at a time, so no other outcome can be unknown"
