"""Long fault bursts: short bursts of faults and load, with quiet periods in which shards hibernate."""

from collections.abc import Sequence

from zkv.lab.sim.environment.world import SECOND, World
from zkv.lab.sim.faults.injector import FaultInjector
from zkv.lab.sim.workload import ClientWorkload

_BURST_US = 3 * SECOND  # mean length of a short burst
_QUIET_FACTOR = 300  # factor on the time between faults in a quiet period: about one fault a minute


def alternate_bursts(
    world: World, injector: FaultInjector, loads: Sequence[ClientWorkload], every_us: int, until_us: int
) -> None:
    """Run the world until `until_us`, alternating short bursts of load and faults with quiet periods.

    It begins within a burst. In a quiet period, whose mean length is `every_us`, the loads stop and faults are rare.
    """
    rng = world.rng("squalls")

    def wait(mean_us: int) -> None:
        world.run(min(until_us, world.now_us + int(rng.expovariate(1.0) * mean_us)))

    wait(_BURST_US)
    while world.now_us < until_us:
        for load in loads:
            load.stop()
        injector.slow_down(_QUIET_FACTOR)
        wait(every_us)
        for load in loads:
            load.start()
        injector.slow_down(1)
        wait(_BURST_US)
