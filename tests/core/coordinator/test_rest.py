"""A coordinator without work waits for messages, but never past the moment at which a node is down."""

from tests.core.coordinator.fake_cluster import FakeCluster
from zkv import limits
from zkv.core.coordinator.nodes.liveness import Liveness, NodeConnection
from zkv.ids import NodeId

_LATER_MS = 10**9


def test_the_next_deadline_is_the_first_moment_at_which_a_node_is_down() -> None:
    liveness = Liveness(now_ms=10_000, listening_since_ms=0)
    for name, heard_ms in {"down": 5_000, "silent": 8_600, "up": 9_900}.items():
        liveness.connections[NodeId(name)] = NodeConnection(b"", 1, "", heard_ms, 5)
    assert liveness.next_ms(10_050) == 10_050
    due_ms = liveness.next_ms(_LATER_MS)
    liveness.tick(due_ms - 1)
    assert liveness.is_up(NodeId("silent"))
    assert liveness.next_ms(_LATER_MS) == due_ms
    liveness.tick(due_ms)
    assert not liveness.is_up(NodeId("silent"))
    assert liveness.next_ms(_LATER_MS) == 9_900 + limits.NODE_DOWN_MS + 1


def test_a_new_leader_wakes_when_the_nodes_had_their_time_to_register() -> None:
    assert Liveness(now_ms=100, listening_since_ms=100).next_ms(_LATER_MS) == 101 + limits.NODE_DOWN_MS


def test_heartbeats_do_not_end_the_rest_but_a_failure_does() -> None:
    cluster = FakeCluster("a", "b", "c")
    cluster.run(20_000)
    assert all(_rests_after_turns(cluster, 20))
    cluster.kill("c")
    assert not all(_rests_after_turns(cluster, 60))


def _rests_after_turns(cluster: FakeCluster, turns: int) -> list[bool]:
    found = []
    for _ in range(turns):
        cluster.turn()
        found.append(cluster.coordinator.is_resting)
    return found
