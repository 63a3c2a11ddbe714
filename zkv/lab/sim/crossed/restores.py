"""The event "restore": it loads staged tables, and then switches or discards them.

To the models, a switch is a drop and a creation. The event itself checks the rows that it has loaded.
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from random import Random
from typing import Final

from zkv import limits
from zkv.core.apps.queues.rows import QueueRows
from zkv.core.client import admin
from zkv.core.client import operations as ops
from zkv.core.client.steps import Pause, Steps
from zkv.core.shard.atomic_batch import AtomicOperation
from zkv.core.shardmap.messages import TableInfo
from zkv.core.staged_names import Staged
from zkv.errors import NoSuchTable, NotPossible
from zkv.ids import TableId
from zkv.lab.sim.crossed import matrix
from zkv.lab.sim.crossed.coverage import Place, Shard
from zkv.lab.sim.crossed.scene import Cause, Loss, Scene, persist
from zkv.lab.sim.environment.world import InvariantViolation

RESTORED_KEY: Final = b"~restored/"  # no use reads or writes it
_READ_EVERY_S: Final = 0.05
_DISCARDED_SHARE: Final = 0.2


def restore(scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    """Replace the shard's table, and in half of the calls all tables that may be dropped."""
    names = [
        name
        for name in rng.choice([[shard.table], list(scene.tables)])
        if matrix.DROP not in scene.tables[name].excluded
    ]
    number = rng.getrandbits(32)
    tables: dict[Staged, TableId] = {}
    for info in filter(None, map(scene.map.table, names)):
        one = Staged(number, info.name)
        tables[one] = yield from _load(scene, info, one, rng.getrandbits(60))
    yield Pause(rng.choice([0, 0.2]))
    if tables and rng.random() >= _DISCARDED_SHARE:
        yield from _switch(scene, tables)
        return
    for one in tables:
        yield from persist(partial(admin.drop_table, one.name))


def restore_rows(scene: Scene, name: str, writes: Sequence[AtomicOperation], rng: Random) -> Steps[None]:
    """Replace a table, which is created with one shard, by one that has received these writes."""
    info, one = scene.map.table(name), Staged(rng.getrandbits(32), name)
    assert info is not None
    table = yield from _load(scene, info, one, rng.getrandbits(60))
    for first in range(0, len(writes), limits.BATCH_OPERATIONS_MAX):
        some = writes[first : first + limits.BATCH_OPERATIONS_MAX]
        yield from persist(partial(QueueRows(one.name, "any").batch, *some))
    yield from _switch(scene, {one: table})


def _load(scene: Scene, like: TableInfo, one: Staged, nonce: int) -> Steps[TableId]:
    """Create a staged table. It gets a row, unless gateways would take that row for garbage."""
    if (creation := scene.tables[like.name].creation) is None:
        request = admin.create_table(like.name, nonce, partitioner="range", delimiter=like.delimiter or None)
    else:
        request = creation(nonce)
    yield from persist(partial(admin.stage_table, request, one.name, 0))
    if creation is not None:
        yield from persist(partial(ops.put, RESTORED_KEY, one.name, table=one.name))
    shard_map = yield from persist(admin.shard_map)
    return next((info.table for info in shard_map.tables if info.name == one.name), TableId(0))


def _switch(scene: Scene, tables: dict[Staged, TableId]) -> Steps[None]:
    shards = [shard for one in tables for shard in scene.shards(Place(one.target))]
    with scene.coverage.occurring(matrix.RESTORE, shards) as occurrence:
        losses = [scene.begin_loss(one.target, Cause.DROP) for one in tables]
        for name in dict.fromkeys([shard.table for shard in shards]):
            if scene.tables[name].creation is not None:
                scene.start(_read_meanwhile(scene, name, losses))
        try:
            yield from persist(partial(admin.switch_tables, {one.name: table for one, table in tables.items()}, 0))
        except NotPossible:  # another restore has begun, so this one must have changed nothing
            scene.losses[:] = [loss for loss in scene.losses if loss not in losses]
            return
        for loss in losses:
            loss.ended_ns = scene.now_ns()
        occurrence.took_effect = True
    for one in tables:
        if scene.tables[one.target].creation is not None:
            yield from _check_row(scene, one, losses)


def _read_meanwhile(scene: Scene, name: str, own: Sequence[Loss]) -> Steps[None]:
    while own[0] in scene.losses and scene.now_ns() < own[0].ended_ns:
        try:
            yield from persist(partial(ops.get, RESTORED_KEY, table=name))
        except NoSuchTable as error:
            if all(loss in own for loss in scene.losses if loss.table == name):
                raise InvariantViolation(f"the table {name} is missing during its switch") from error
        yield Pause(_READ_EVERY_S)


def _check_row(scene: Scene, one: Staged, own: Sequence[Loss]) -> Steps[None]:
    value = None
    with suppress(NoSuchTable):
        value = yield from persist(partial(ops.get, RESTORED_KEY, table=one.target))
    others = [loss for loss in scene.losses if loss.table == one.target and loss not in own]
    if value != one.name.encode() and all(loss.ended_ns < own[0].began_ns for loss in others):
        raise InvariantViolation(f"after the switch of {one.name}, its restored row is {value!r}")
