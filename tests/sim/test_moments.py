"""The moments of a history keep the order of their events."""

from zkv.lab.sim.environment.world import World


def test_moments_rise_within_a_microsecond_whatever_the_number_of_earlier_events() -> None:
    world, moments = World(1), []
    for world.now_us, world.events in [(5, 998), (5, 999), (5, 1_000), (6, 1_001)]:
        moments.append(world.moment_ns())
    assert moments == sorted(set(moments))
