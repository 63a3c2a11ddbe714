"""Users and quotas for some crossed runs with lone callers, because shortcuts must work in such clusters too."""

from functools import partial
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
from zkv.lab.sim.environment.world import World
from zkv.lab.sim.plan import Plan

LARGE_QUOTA: Final = "large quota"  # each table has a quota that it does not reach
USERS: Final = "users"  # the native clients log in
USER: Final = Credentials("worker", "password")
_SHARE: Final = 0.3  # the share of the runs with lone callers that have each setting
_QUOTA_BYTES: Final = 1 << 30
_ROLE: Final = "writers"


def draw_settings(world: World, plan: Plan) -> list[str]:
    """Return which of LARGE_QUOTA and USERS this run has: by chance with lone callers, or as the plan says."""
    drawn = [
        name for name in (LARGE_QUOTA, USERS) if name in plan.include or world.rng(name).random() < _SHARE * plan.lone
    ]
    return [name for name in drawn if name not in plan.without]


def create_user() -> Steps[None]:
    """Create `USER`, with the right to write all tables."""
    yield from persist(partial(grant, _ROLE, Right.WRITE, ALL_TABLES))
    yield from persist(partial(add_user, USER.user, make_verifier(USER.password, bytes(16), ITERATIONS_MIN), [_ROLE]))


def set_large_quotas(scene: Scene) -> Steps[None]:
    """Give each table that allows quotas one of 1 GiB. It lasts until an event replaces it or drops the table."""
    for name, table in scene.tables.items():
        if matrix.QUOTA not in table.excluded:
            yield from persist(partial(admin.set_quota, [name], _QUOTA_BYTES, WhenFull.REFUSE))
