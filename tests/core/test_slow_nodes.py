"""Slow nodes are found by comparison with the others."""

import pytest

from zkv.core.slow_nodes import NodeSpeed, Slowness, find_slow_nodes

NORMAL = NodeSpeed(loop_delay_ms=0.5, flush_ms=1.0, round_trip_ms=0.4)


@pytest.mark.parametrize(
    ("speed", "reason"),
    [
        (NORMAL._replace(loop_delay_ms=20.0), "cpu"),
        (NORMAL._replace(flush_ms=5.0), "disk"),
        (NORMAL._replace(round_trip_ms=12.0), "network"),
        (NodeSpeed(20.0, 20.0, 20.0), "cpu"),
    ],
)
def test_slow_node_is_found_with_reason(speed: NodeSpeed, reason: str) -> None:
    found = find_slow_nodes({"n1": NORMAL, "n2": speed, "n3": NORMAL})
    assert {node: slow.reason for node, slow in found.items()} == {"n2": reason}


def test_equally_slow_nodes_are_not_marked() -> None:
    speed = NodeSpeed(20.0, 20.0, 20.0)
    assert find_slow_nodes({"n1": speed, "n2": speed._replace(flush_ms=40.0), "n3": speed}) == {}


def test_small_differences_are_not_marked() -> None:
    assert find_slow_nodes({"n1": NORMAL, "n2": NodeSpeed(1.9, 3.0, 2.0), "n3": NORMAL}) == {}


def test_a_round_trip_of_a_few_milliseconds_is_not_slow() -> None:
    near = NORMAL._replace(round_trip_ms=0.2)
    assert find_slow_nodes({"n1": near, "n2": near._replace(round_trip_ms=3.0), "n3": near}) == {}


def test_nodes_without_measurements_are_ignored() -> None:
    idle = NodeSpeed(None, None, None)
    assert find_slow_nodes({"n1": idle, "n2": NORMAL}) == {}
    slow = find_slow_nodes({"n1": idle, "n2": NORMAL, "n3": NORMAL._replace(flush_ms=9.0)})
    assert slow == {"n3": Slowness("disk", 9.0, 1.0)}
