"""The event loop of simulated gateways."""

import asyncio
from random import Random

from zkv.lab.sim.environment.world import World
from zkv.lab.sim.gateways.event_loop import SimulatedLoop
from zkv.net.machine import Machine


def test_task_can_end_the_loop_of_another_process() -> None:
    world, rng, failures = World(1), Random(1), []
    machine = Machine(float, float, rng.random, rng.randbytes)
    killer, victim = (SimulatedLoop(world, machine, lambda: None, failures.append) for _ in range(2))
    waiting = victim.create_task(asyncio.Event().wait())
    victim.run_ready()

    async def kill() -> object:
        victim.end()
        return asyncio.current_task()

    killing = killer.create_task(kill())
    killer.run_ready()
    assert (waiting.cancelled(), killing.result(), failures) == (True, killing, [])
