"""The crossed load of an app. It runs `AppOrders` with the shipped asyncio client and `AppTasks`, without gateways.

Its transactions store an order, queue a job and invalidate a page, while the app is split and merged between its key
groups. Each order must have one job, and no page may be stale.
"""

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial
from random import Random
from typing import Final

from zkv.core.client import admin
from zkv.core.formats import apps
from zkv.lab.loads import kinds
from zkv.lab.loads.app_orders import AppOrders
from zkv.lab.loads.driver import Driver
from zkv.lab.loads.load import Scale
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place
from zkv.lab.sim.crossed.points import Points
from zkv.lab.sim.crossed.scene import WAIT_US, Event, Moment, Scene, Table
from zkv.lab.sim.crossed.tasks import AppTasks
from zkv.lab.sim.gateways.processes import GatewayProcesses

_SCALE: Final = Scale(pause_s=0.3, padding=0, key_uses=0)
_PLACES: Final = (Place(apps.TABLE),)


def app_limits(rng: Random, uses: Sequence[str]) -> dict[str, int]:
    """Draw the lowered limits: in some runs, the queue's head has only a part of its jobs, or the history is short."""
    del uses
    return {"QUEUE_HEAD_KEYS": rng.choice([1, 100]), "KEPT_CHANGES_BYTES": rng.choice([8_000, 1 << 26])}


class _AimedOrders(AppOrders):
    """Lets shots aim at the orders, and counts the events that hit them."""

    def __init__(self, driver: Driver, scene: Scene) -> None:
        super().__init__(driver, scene.world.rng(matrix.APPS), _SCALE, scene.lengthened_ms(1_000) / 1_000)
        self._scene = scene

    async def order(self) -> None:
        with self._scene.coverage.using(matrix.APPS, _PLACES):
            await super().order()
            self._scene.on_moment(Moment.ACKNOWLEDGED, _PLACES)


class AppLoad:
    """Runs the use "apps". It implements `scene.Load`."""

    def __init__(self, scene: Scene, uses: Sequence[str]) -> None:
        self._scene = scene
        self._processes = GatewayProcesses(scene.world, scene.report, scene.testbed.new_program, 0, ())
        self._uses = [_AimedOrders(self._processes.driver, scene) for _ in uses]
        self._tasks: list[AppTasks] = []
        self._stopping = asyncio.Event()
        self._running: asyncio.Task[None] | None = None

    @property
    def events(self) -> Mapping[str, Event]:
        """The backup point, which compares its own rows with a snapshot."""
        return {matrix.BACKUP_POINT: Points(self._scene, lambda *_: None).take}

    def prepare(self) -> None:
        """Create the table with one shard, which is cheaper than an app's eight, and then the app's key groups."""
        scene = self._scene
        creation = partial(admin.create_table, apps.TABLE, partitioner="range", delimiter="/")
        excluded = [event for use, event in matrix.REASONS if use == matrix.APPS]
        for use in self._uses:
            scene.tables[apps.TABLE] = Table(creation, use.borders, excluded=excluded)
            scene.complete("the creation of the table", scene.create_table(apps.TABLE, use.rng))
        self._processes.complete(kinds.prepare(self._uses))

    def start(self) -> None:
        """Start the clients."""
        self._running = self._processes.begin(kinds.run(self._uses, self._stopping))
        self._tasks = [AppTasks(self._scene) for _ in self._uses]

    def stop(self) -> None:
        """Let the clients go on until each border has changed, and one of them twice. Then tell them to stop.

        They stop after a minute in any case: on distant links, a split can wait that long for a pause in the writes.
        """
        world = self._scene.world
        world.run(
            world.now_us + WAIT_US, lambda: all(use.failures or use.changes > len(use.borders) for use in self._uses)
        )
        self._processes.program.loop.call_soon(self._stopping.set)
        for tasks in self._tasks:
            tasks.stop()

    def check(self) -> None:
        """Wait for the clients, and add each failure to the run's report."""
        assert self._running is not None, "the uses have begun"
        self._processes.wait_for(self._running)
        for tasks in self._tasks:
            tasks.check()
        for failure in self._processes.complete(kinds.finish(self._uses)):
            self._scene.report.fail(failure)
        self._processes.report_unhandled_errors()

    def end(self) -> None:
        """End the process of the clients."""
        self._processes.end(self._uses)
