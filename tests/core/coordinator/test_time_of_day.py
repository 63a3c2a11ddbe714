"""One wrong clock does not move the time of day of commits (rule 98)."""

from itertools import permutations

import pytest

from zkv.core.cluster_clock import Reading
from zkv.core.coordinator.nodes.time_of_day import TimeOfDay
from zkv.core.shardmap.messages import NodeInfo

TRUE_S = 1_000_000


def times_after(heartbeats, own):
    """Return the time in seconds after each heartbeat. The first letter of a node is its machine."""
    nodes = {name: NodeInfo(name, f"{name[0]}:1", 1) for name, _ in heartbeats}
    time, found = TimeOfDay(), []
    for name, error_s in heartbeats:
        time.record(name, Reading(name, name[0], TRUE_S + error_s), 0)
        time.decide(Reading("coordinator", own[0], TRUE_S + own[1]), nodes, 0)
        found.append(time.wall_ms(0) // 1_000)
    return found


@pytest.mark.parametrize("error_s", [600, -600])
def test_machine_of_the_coordinator_and_most_nodes_is_outvoted(error_s):
    for heartbeats in permutations([("a1", error_s), ("a2", error_s), ("a3", error_s), ("b", 0), ("c", 0)]):
        assert set(times_after(heartbeats, ("a", error_s))) == {0, TRUE_S}


@pytest.mark.parametrize("error_s", [600, -600])
def test_of_two_machines_the_one_that_was_not_set_counts(error_s):
    assert times_after([("b", 0), ("b", error_s)], ("a", 0)) == [TRUE_S, TRUE_S]


def test_single_machine_has_a_time_at_its_first_heartbeat():
    assert times_after([("a1", 0), ("a2", 0)], ("a", 0)) == [TRUE_S, TRUE_S]
