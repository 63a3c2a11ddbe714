"""One wrong clock does not move the time of day of commits (rule 98)."""

from itertools import permutations

import pytest

from zkv.core.cluster_clock import Reading
from zkv.core.commit_times import time_at, wall_ms_at
from zkv.core.coordinator.nodes.time_of_day import TimeOfDay
from zkv.core.shardmap.messages import NodeInfo

pytestmark = pytest.mark.rule(98)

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


@pytest.mark.parametrize(("ahead_ms", "advanced_ms"), [(500, 0), (3_000, 2_000), (8 * 3_600_000, 5_000)])
@pytest.mark.parametrize("every_ms", [1, 100])
def test_times_that_are_ahead_advance_at_half_speed_until_the_time_of_day_is_near(ahead_ms, advanced_ms, every_ms):
    time, first_ms = TimeOfDay(), TRUE_S * 1_000 + ahead_ms
    time.decide(Reading("coordinator", "a", TRUE_S), {}, 0)
    for now_ms in range(0, 10_001, every_ms):
        time.follow(time_at(first_ms), now_ms)
    assert wall_ms_at(time.highest) - first_ms == pytest.approx(advanced_ms, abs=1)
