"""The crossed load of an app with tenants. It runs `Tenants` with the shipped asyncio client, without gateways.

The load runs orders, jobs, schedules and cached results in four tenants, also across them and with shared data. Shards
split between and inside the tenants. The app has 2 or 4 partitions, and no whole table is restored.

One order must explain all calls, each job must run in its tenant, and the upkeep must leave no row of a dropped tenant.
Reports on copies in dicts must fit that order too, and find the same sum while tenants transfer money.
"""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from random import Random
from typing import Final

from zkv.client.async_app import AsyncApp
from zkv.core.client import admin
from zkv.core.client.steps import Steps
from zkv.core.formats import apps, tenants
from zkv.lab.loads import kinds
from zkv.lab.loads.load import PATIENT_S, Scale
from zkv.lab.loads.tenants.load import Tenants
from zkv.lab.loads.tenants.reports import CopyReader, Reader
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place, Shard
from zkv.lab.sim.crossed.events import CUT_NETWORK, cut_off_leader
from zkv.lab.sim.crossed.points import Points
from zkv.lab.sim.crossed.scene import Event, Moment, Scene, Table
from zkv.lab.sim.gateways.processes import GatewayProcesses

TENANTS: Final = "tenants"
_SCALE: Final = Scale(pause_s=0.4, padding=0, key_uses=0)
_CHANGE_S: Final = 50


def tenant_limits(rng: Random, uses: Sequence[str]) -> dict[str, int]:
    """Draw the lowered limits. A worker watches each partition, so most runs have few."""
    del uses
    return {
        "zkv.core.formats.apps.PARTITIONS": rng.choice([2, 2, 2, 4]),
        "zkv.documents.store.layout.limits.TENANT_DROP_REQUESTS": rng.choice([0, 0, 2, 200]),
        "zkv.documents.store.layout.limits.LEASE_MS": 5_000,
        "zkv.documents.store.layout.limits.COPY_BATCH_ROWS": rng.choice([2, 10_000]),
        "zkv.documents.store.layout.limits.COPY_SCANS_AT_ONCE": rng.choice([3, 64]),
        "QUEUE_HEAD_KEYS": rng.choice([1, 100]),
        "PART_OPERATIONS_MAX": rng.choice([4, 1_000, 1_000]),
    }


class _AimedTenants(Tenants):
    """Lets shots aim at the calls, and counts the events that hit them. `busy` has the tenants of running calls."""

    def __init__(self, processes: GatewayProcesses, scene: Scene) -> None:
        clients = [processes.program.new_client(scene.lengthened_ms(int(PATIENT_S * 1_000))) for _ in range(2)]
        app = f"billing{apps.PARTITIONS}"  # a process caches the keys of an app's partitions
        super().__init__(processes.driver, scene.world.rng(TENANTS), _SCALE, clients, app, scene.lengthened_ms(1))
        self.busy: list[str] = []
        self._scene = scene

    def new_reader(self, app: AsyncApp) -> Reader:
        return CopyReader(app, self.rng)

    @contextmanager
    def in_progress(self, name: str) -> Iterator[None]:
        places = [Place(apps.TABLE, tenants.row_key(self.app, name)), Place(apps.TABLE)]
        self.busy.append(name)
        try:
            with self._scene.coverage.using(TENANTS, places):
                yield
                self._scene.on_moment(Moment.ACKNOWLEDGED, places)
        finally:
            self.busy.remove(name)


class TenantLoad:
    """Runs the use "tenants". It implements `scene.Load`."""

    def __init__(self, scene: Scene, uses: Sequence[str]) -> None:
        self._scene = scene
        self._processes = GatewayProcesses(scene.world, scene.report, scene.testbed.new_program, 0, ())
        self._uses = [_AimedTenants(self._processes, scene) for _ in uses]
        self._stopping = asyncio.Event()
        self._running: asyncio.Task[None] | None = None

    @property
    def events(self) -> Mapping[str, Event | None]:
        """A drop and a restore concern one tenant. Long events that are the same for all rows are left out."""
        return {
            **dict.fromkeys((matrix.EVICTION, matrix.ELECTION_TIME, matrix.DAMAGED_ROWS)),
            CUT_NETWORK: cut_off_leader,
            matrix.BACKUP_POINT: Points(self._scene, lambda *_: None).take,
            matrix.DROP: partial(self._change_tenant, matrix.DROP),
            matrix.RESTORE: partial(self._change_tenant, matrix.RESTORE),
        }

    def _change_tenant(self, event: str, scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
        """Drop and create a tenant that is in use, or restore it in its place."""
        del rng
        for use in self._uses:
            name = next((name for name in reversed(use.busy) if name != use.names[0]), use.names[1])
            step = partial(use.replace, name) if event == matrix.DROP else partial(use.restore, name, name)
            with scene.coverage.occurring(event, [shard]) as occurrence:
                task = self._processes.begin(use.run_once(step))
                occurrence.took_effect = yield from scene.until(task.done, _CHANGE_S)

    def prepare(self) -> None:
        """Create the table with one shard, and then the tenants."""
        scene = self._scene
        creation = partial(admin.create_table, apps.TABLE, partitioner="range", delimiter="/")
        for use in self._uses:
            scene.tables[apps.TABLE] = Table(creation, use.borders)
            scene.complete("the creation of the table", scene.create_table(apps.TABLE, use.rng))
        self._processes.complete(kinds.prepare(self._uses))

    def start(self) -> None:
        """Start the callers."""
        self._running = self._processes.begin(kinds.run(self._uses, self._stopping))

    def stop(self) -> None:
        """Tell the callers to begin no further step."""
        self._processes.program.loop.call_soon(self._stopping.set)

    def check(self) -> None:
        """Wait for the callers, and add each failure to the run's report."""
        assert self._running is not None, "the uses have begun"
        self._processes.wait_for(self._running)
        for failure in self._processes.complete(kinds.finish(self._uses)):
            self._scene.report.fail(failure)
        self._processes.report_unhandled_errors()

    def end(self) -> None:
        """End the process of the callers."""
        self._processes.end(self._uses)
