"""A simulated standby applies points of two branches, repeats interrupted ones, and must equal each of them."""

import random
from collections.abc import Iterator
from io import BytesIO
from itertools import islice

import pytest

from tests.backup.simulated import Backup, put
from tests.core.client.large_commits import TABLE
from zkv.backup.points.recording import record_point
from zkv.backup.points.segment import Point, read_segment
from zkv.backup.standby import applying
from zkv.backup.standby.journal import Applying, copy_of
from zkv.backup.standby.succession import may_follow
from zkv.core.client import admin, roles
from zkv.core.client import operations as op
from zkv.core.protocol.roles import RoleKind
from zkv.lab.sim.environment.world import MS

KEYS = [f"{letter}{number}" for letter in "aet" for number in range(3)]


def points_of(source: Backup, rng: random.Random) -> Iterator[tuple[Point, Point]]:
    """Write, and yield each new point with its parent. Two writers take turns at random."""
    last = [source.last, source.last]
    for number in range(8):
        for _ in range(4):
            key, table, ttl_s = rng.choice(KEYS), rng.choice((TABLE, "scattered")), rng.choice((0.3, 60, 600, None))
            source.do(rng.choice((put(key, str(number), ttl_s, table),) * 3 + (op.delete(key, table=table),)))
        if number in (2, 5):
            source.do((admin.split_table if number == 2 else admin.merge_shards)(TABLE, "d"))
        source.world.run(source.world.now_us + rng.randrange(300) * MS)
        writer = rng.randrange(2)
        parent, last[writer] = last[writer], source.run(record_point(source.recorder, last[writer]))
        yield parent, last[writer]


def rows_of(site: Backup, point: Point) -> dict[tuple[str, bytes], tuple[bytes, int]]:
    return {key: (row.value, row.ttl_ms) for key, row in site.files.restored(point).items()}


@pytest.mark.slow
@pytest.mark.rule(121, cases=["1"])
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_the_standby_equals_each_point_to_the_millisecond(seed: int) -> None:
    source, standby, rng = Backup(), Backup(), random.Random(seed)
    present = source.point()
    standby.do(roles.act_as_follower(standby.ask(roles.change_role(RoleKind.STANDBY, 0, 1, 1)).epoch))
    for parent, point in points_of(source, rng):
        assert may_follow(present, parent, point)
        _, header, contents = read_segment(BytesIO(source.files.content[point.name.file]), point.name)
        copy, pieces = copy_of(point, header, users=False), list(contents)
        begun = Applying(copy, 0, standby.run(applying.planned_clocks(present, copy)))
        standby.run(applying.write_point(begun, header, islice(pieces, rng.randrange(len(pieces) + 1))))
        standby.world.run(standby.world.now_us + rng.randrange(500) * MS)
        standby.run(applying.write_point(begun, header, pieces))
        present, standby.last = point, None
        assert rows_of(standby, standby.point()) == rows_of(source, point)
