"""The settings of some crossed runs: large data, and users and quotas, with which shortcuts must work too.

With large data, nodes run the real memtable, which ingests a few rows at a time. Its files fail on a full disk. A crash
between its steps must leave whole batches in order. Some blocks of transfers arrive with a flipped bit.
"""

from functools import partial
from random import Random
from typing import Final

from zkv.core.access.rules import ALL_TABLES, Right
from zkv.core.access.scram import ITERATIONS_MIN, make_verifier
from zkv.core.client import admin
from zkv.core.client.steps import Steps
from zkv.core.client.users.requests import add_user, grant
from zkv.core.protocol.connection_string import Credentials
from zkv.core.protocol.quotas import WhenFull
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.scene import Scene, persist
from zkv.lab.sim.environment.flipped_blocks import FlippedBlocks
from zkv.lab.sim.environment.ingesting_engine import IngestingEngine
from zkv.lab.sim.environment.row_loader import SimulatedRowLoader
from zkv.lab.sim.environment.world import World
from zkv.lab.sim.plan import Plan
from zkv.lab.sim.processes.node import SimNode

LARGE_DATA: Final = "large data"  # nodes ingest files, have cold rows, and catch up from the kept log
LARGE_QUOTA: Final = "large quota"  # each table has a quota that it does not reach
USERS: Final = "users"  # the native clients log in
USER: Final = Credentials("worker", "password")
_SHARE: Final = 0.3  # the share of the runs that have each setting, among those that allow it
_QUOTA_BYTES: Final = 1 << 30
_ROLE: Final = "writers"


def draw_settings(world: World, plan: Plan) -> list[str]:
    """Return the settings that this run has: by chance, or as the plan says.

    Quotas and users are drawn only beside lone callers. A run with twins never has large data.
    """
    shares = {LARGE_QUOTA: _SHARE * plan.lone, USERS: _SHARE * plan.lone} | ({} if plan.twins else {LARGE_DATA: _SHARE})
    drawn = [name for name, share in shares.items() if name in plan.include or world.rng(name).random() < share]
    return [name for name in drawn if name not in plan.without]


def large_data_limits(rng: Random) -> dict[str, int]:
    """Draw limits with which entries soon leave the memory."""
    return {
        "LOG_CACHE_BYTES_PER_NODE_MAX": rng.choice([500, 2_000]),
        "KEPT_LOG_FILE_BYTES": rng.choice([500, 5_000]),
    }


def simulate_large_data(scene: Scene) -> None:
    """Give each node cold rows and an engine that ingests files. The nodes must not have started yet."""
    for node in scene.cluster.nodes:
        data_dir, rng = node.machine.data_dir, scene.world.rng(f"{LARGE_DATA} {node.name}")
        data_dir.engine = IngestingEngine(data_dir.disk, rng)
        node.flipped_blocks = FlippedBlocks(scene.world.rng(f"flipped blocks {node.name}"))
        node.on_lifecycle_change(partial(_add_row_loader, node, rng))


def _add_row_loader(node: SimNode, rng: Random) -> None:
    if node.host.loads.loader is None:
        SimulatedRowLoader(node.host, rng)


def create_user() -> Steps[None]:
    """Create `USER`, with the right to write all tables."""
    yield from persist(partial(grant, _ROLE, Right.WRITE, ALL_TABLES))
    yield from persist(partial(add_user, USER.user, make_verifier(USER.password, bytes(16), ITERATIONS_MIN), [_ROLE]))


def set_large_quotas(scene: Scene) -> Steps[None]:
    """Give each table that allows quotas one of 1 GiB. It lasts until an event replaces it or drops the table."""
    for name, table in scene.tables.items():
        if matrix.QUOTA not in table.excluded:
            yield from persist(partial(admin.set_quota, [name], _QUOTA_BYTES, WhenFull.REFUSE))
