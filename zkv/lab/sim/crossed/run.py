"""One crossed run: it starts the uses, fires shots at them, checks their results, and waits for the recovery."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Final

from zkv.core.client import admin
from zkv.core.client.steps import Steps
from zkv.core.coordinator.placement_driver import DEFAULT_TABLE
from zkv.errors import NoSuchTable
from zkv.lab.sim.crossed.aiming import Aiming
from zkv.lab.sim.crossed.events import EVENTS
from zkv.lab.sim.crossed.loads import draw_load
from zkv.lab.sim.crossed.scene import WAIT_US, Load, Scene, persist
from zkv.lab.sim.crossed.settings import (
    LARGE_DATA,
    LARGE_QUOTA,
    USERS,
    create_user,
    draw_settings,
    large_data_limits,
    set_large_quotas,
    simulate_large_data,
)
from zkv.lab.sim.distance import draw_link
from zkv.lab.sim.environment.world import MS, SECOND, World
from zkv.lab.sim.faults.injector import FaultInjector
from zkv.lab.sim.faults.swarm import FAULT_KINDS, READ_CACHE, Swarm, draw
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.report import Report
from zkv.lab.sim.shortcut_callers import with_short_delays
from zkv.lab.sim.testbed import Testbed

_NODES: Final = 4  # so a replica can move, and one shard can lose its majority while another keeps it
_FURTHER_KINDS: Final = ("pause", "isolate", "slow link", "slow disk", "coordinator", "doubles", "reorder", "doze")
_FURTHER_EVERY_US: Final = 4 * SECOND
_TIMER_SLACKS_MS: Final = (20, 40, 40)  # a node looks at a blocked transaction every 5 ms, which costs most time
_LAST_US: Final = 150 * MS  # the uses go on after the last event


class CrossedRun:
    """Builds the cluster, the load and the faults of a crossed seed. It has the same interface as `sim.run.Run`."""

    def __init__(self, seed: int, plan: Plan, story: Callable[[str], None] | None) -> None:
        self.report = Report(seed)
        self.world = world = World(seed, story=story)
        self._plan = plan
        self._kind, self._uses = draw_load(world.rng("load"), plan)
        self.limits = self._kind.limits(world.rng("limits"), self._uses)
        settings = draw_settings(world, plan)
        if LARGE_DATA in settings:
            self.limits |= large_data_limits(world.rng(f"limits of {LARGE_DATA}"))
        swarm = replace(_draw_swarm(world, plan), limits=self.limits)
        swarm = with_short_delays(world, swarm) if plan.lone else swarm
        self._testbed = testbed = Testbed(
            world,
            swarm,
            nodes=_NODES,
            coordinators=plan.coordinators,
            has_twins=plan.twins,
            link=draw_link(world, plan),
        )
        self._scene = Scene(testbed, self.report, lone=plan.lone, settings=settings)
        self._injector = FaultInjector(testbed.cluster, swarm, plan.skip, self._join, testbed.order, lambda rng: "")
        self._load: Load | None = None
        self._aiming: Aiming | None = None

    def _kinds(self) -> list[str]:
        return [*self._uses, *self._scene.settings, *self._testbed.swarm.kinds]

    def _join(self) -> SimNode:
        node = self._testbed.add_node()
        node.start()
        return node

    def go(self) -> None:
        """Start the cluster and the load, fire the bursts of events, check the results, and wait for the recovery.

        Failures go to the report. Raises InvariantViolation, or any error of the simulated processes.
        """
        scene, testbed = self._scene, self._testbed
        self.world.log(f"seed {self.report.seed}: {', '.join(self._kinds())}")
        if LARGE_DATA in scene.settings:
            simulate_large_data(scene)
        self._start_cluster()
        if USERS in scene.settings:
            scene.complete("the creation of a user", create_user())
        self._load = load = self._kind.create(scene, self._uses)
        load.prepare()
        if LARGE_QUOTA in scene.settings:
            scene.complete("the creation of quotas", set_large_quotas(scene))
        events = {name: event for name, event in {**EVENTS, **load.events}.items() if event is not None}
        self._aiming = aiming = Aiming(scene, self._uses, events, self._plan)
        load.start()
        for _ in range(self._plan.bursts):
            self._burst(aiming)
        load.stop()
        load.check()
        testbed.remove_distance()
        began_us = self.world.now_us
        if not self.world.run(began_us + WAIT_US, testbed.has_recovered):
            for what in testbed.recovery_errors():
                self.report.fail(f"{WAIT_US // SECOND} s after the last event, {what}")
        self.report.healed_ms = (self.world.now_us - began_us) // MS

    def _start_cluster(self) -> None:
        """Start the cluster. The default table only costs time, so it gets one shard and is then dropped."""
        scene, testbed = self._scene, self._testbed
        slack_us = self.world.rng("timer slack").choice(_TIMER_SLACKS_MS) * MS
        for node in testbed.cluster.nodes:
            node.timer_slack_us = slack_us
        testbed.cluster.start()
        for coordinator in testbed.cluster.coordinators:
            coordinator.core.driver.default_table.shards = 1
        testbed.clients.append(testbed.new_program("operator"))
        scene.wait("the start", lambda: len(scene.map.nodes) == _NODES and scene.map.table(DEFAULT_TABLE) is not None)
        scene.complete("the drop of the default table", _drop_default_table())

    def _burst(self, aiming: Aiming) -> None:
        if not self._plan.quiet:
            self._injector.start()
        aiming.start()
        self._scene.wait("an event", lambda: aiming.has_ended)
        self._injector.stop()
        self._scene.wait("an election", self._testbed.all_led)
        self.world.run(self.world.now_us + _LAST_US)
        if self._scene.shortcut_callers is not None:
            self._scene.shortcut_callers.run_next_series()

    @contextmanager
    def ending(self) -> Iterator[None]:
        """Release what the load holds, such as its gateways, when the block ends, also after an error."""
        try:
            yield
        finally:
            if self._load is not None:
                self._load.end()

    def finish(self) -> Report:
        """Complete the report and return it. This works after a failure too."""
        report, aiming = self.report, self._aiming
        report.kinds = self._kinds()
        report.faults = self._injector.counts() | (aiming.counts if aiming is not None else {})
        report.strikes = [*self._injector.injected, *(aiming.fired if aiming is not None else ())]
        report.coverage = self._scene.coverage.hits
        self._testbed.add_statistics(report)
        return report


def _draw_swarm(world: World, plan: Plan) -> Swarm:
    """Draw the network and disks of the seed, and a few rare faults that occur at random times beside the shots."""
    rng = world.rng("further faults")
    kinds = [kind for kind in _FURTHER_KINDS if rng.random() < 0.15 or kind in plan.include]
    kinds = [kind for kind in (*kinds, READ_CACHE) if kind not in plan.without]
    swarm = draw(world.rng, tuple([kind for kind in FAULT_KINDS if kind not in kinds]), tuple(kinds))
    return replace(swarm, every_us=dict.fromkeys(swarm.every_us, _FURTHER_EVERY_US))


def _drop_default_table() -> Steps[None]:
    with suppress(NoSuchTable):
        yield from persist(partial(admin.drop_table, DEFAULT_TABLE))
