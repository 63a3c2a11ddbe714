"""The events that give processes a wrong time of day, and a check of the gateways' time (rules 75 and 98)."""

from collections.abc import Sequence
from random import Random
from typing import Final

from zkv.core.client.steps import Pause, Steps
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place, Shard
from zkv.lab.sim.crossed.scene import Scene
from zkv.lab.sim.gateways.gateway import SimGateway

_ERRORS_S: Final = (7_200, 1_000_000)  # more than the TTLs of the uses, so their models notice an early expiry too
_ERROR_S_MAX: Final = 10.0  # of a gateway's time: the tolerance, and a slow first comparison
_APART_S: Final = (0.4, 300.0, 300.0)
_HOURS_AHEAD: Final = (1, 8, 30)
_AHEAD_FOR_S: Final = (0.3, 1.0, 2.0)
_CORRECTION_GAPS_S: Final = (0.0, 0.0, 0.05, 0.3)
_CHECKS: Final = (3, 15)
_CHECK_S: Final = 0.1
CORRECTED_CLOCKS: Final = "corrected clocks"


def skew_clock(gateways: Sequence[SimGateway], scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Set the clock of a gateway, or less often of a server, wrong for a while, unless one is wrong already.

    In half of the calls, a gateway starts meanwhile. The run fails if a serving gateway has a wrong time.
    """
    gateway, servers = rng.choice(gateways), scene.cluster.servers()
    if any(process.clock.ahead_s for process in (*servers, *[one.process for one in gateways])):
        return
    victim = gateway.process if rng.random() < 0.7 else rng.choice(servers)
    with scene.coverage.occurring(matrix.WRONG_CLOCK, scene.shards(Place(shard.table))) as occurrence:
        victim.clock.ahead_s = rng.choice((1, 1, -1)) * rng.randrange(*_ERRORS_S)
        scene.world.log(f"the clock of {victim.name} is {victim.clock.ahead_s} s ahead")
        if rng.random() < 0.5:
            scene.world.log(f"{gateway.name} is killed, and starts again")
            gateway.kill()
            gateway.start()
        for _ in range(rng.choice(_CHECKS)):
            yield Pause(_CHECK_S)
            if wrong := [one.name for one in gateways if _has_wrong_time(one, scene)]:
                scene.report.fail(f"{wrong[0]} has followed the wrong clock of {victim.name}")
                break
        victim.clock.ahead_s, occurrence.took_effect = 0, True


def _has_wrong_time(gateway: SimGateway, scene: Scene) -> bool:
    return gateway.is_serving and abs(gateway.wall_s() - scene.world.wall_s()) > _ERROR_S_MAX


def scatter_clocks(gateways: Sequence[SimGateway], scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Run `set_clocks_apart` as an event. The clocks stay wrong."""
    scene.coverage.strike(matrix.WRONG_CLOCK, scene.shards(Place(shard.table)))
    set_clocks_apart(gateways, scene, rng)
    yield Pause(_CHECK_S)


def jump_and_return(gateways: Sequence[SimGateway], scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Set all clocks hours ahead for a moment, and then correct one after the other."""
    scene.coverage.strike(CORRECTED_CLOCKS, scene.shards(Place(shard.table)))
    processes = [*scene.cluster.servers(), *[one.process for one in gateways]]
    hours, gap_s = rng.choice(_HOURS_AHEAD), rng.choice(_CORRECTION_GAPS_S)
    scene.world.log(f"all clocks are {hours} h ahead")
    for process in processes:
        process.clock.ahead_s = hours * 3_600
    yield Pause(rng.choice(_AHEAD_FOR_S))
    for process in rng.sample(processes, len(processes)):
        process.clock.ahead_s = 0
        scene.world.log(f"the clock of {process.name} is corrected")
        yield Pause(gap_s)


def set_clocks_apart(gateways: Sequence[SimGateway], scene: Scene, rng: Random) -> None:
    """Give one, two or all of the servers and gateways a wrong time of day: mostly by minutes, or by under a second."""
    processes = [*scene.cluster.servers(), *[one.process for one in gateways]]
    error_s = rng.choice(_APART_S)
    for process in rng.sample(processes, rng.choice((1, 2, len(processes), len(processes)))):
        process.clock.ahead_s = round(rng.uniform(-error_s, error_s), 3)
        scene.world.log(f"the clock of {process.name} is {process.clock.ahead_s} s ahead")
