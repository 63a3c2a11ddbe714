"""The native load while all copies of a shard are damaged, and an operator continues from one (rule 77).

Each row outside the listed ranges must then have its acknowledged value, and no version may be used twice.
"""

from collections.abc import Sequence
from contextlib import suppress
from random import Random
from typing import Final

import msgspec

from zkv.core.client import admin
from zkv.core.client.steps import Pause, Steps, result_of
from zkv.core.client.transactions.transaction import commit_request
from zkv.core.protocol.messages import LossRequest
from zkv.core.shard.atomic_batch import CheckVersion
from zkv.core.shard.commands import Put
from zkv.core.shard.descriptor import ShardDescriptor, ShardState, members_of
from zkv.core.shard.recovery import RECOVERY_STEP
from zkv.core.shard.salvage.key_ranges import only
from zkv.core.shard.salvage.records import Loss
from zkv.core.shard.space_map import scan
from zkv.errors import ZkvError
from zkv.lab.sim.crossed import events, matrix
from zkv.lab.sim.crossed.coverage import Place, Shard
from zkv.lab.sim.crossed.native.listed_losses import ListedLosses
from zkv.lab.sim.crossed.native.load import NativeLoad
from zkv.lab.sim.crossed.scene import Event, Scene
from zkv.lab.sim.processes.node import SimNode
from zkv.lost_parts import losses as parts
from zkv.lost_parts.large_values import delete_incomplete_values

LAST_COPY: Final = "last copy"
USES: Final = (*matrix.NATIVE_USES[:5], matrix.CACHED_READS)  # those that only the model of rows checks
_POLL_S: Final = 0.2
_PATIENCE: Final = 20  # so many polls, the operator waits for a repair from a sound copy
_DRAWN_ROWS: Final = 50  # of all tables, so that most shards get two
_KINDS_LOST: Final = ([b"s"], [b"a", b"d", b"e", b"k", b"n"], [b"a", b"za"], [b"d", b"zd"], [b"p", b"t"])


class LastCopyLoad(NativeLoad):
    """Adds the event LAST_COPY. Its model excuses only the keys that the nodes have listed."""

    def __init__(self, scene: Scene, uses: Sequence[str]) -> None:
        self._listed = ListedLosses(scene)
        super().__init__(scene, uses, self._listed)
        self.events = {LAST_COPY: self._damage_all}
        self._is_recovering = False

    def _damage_all(self, scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
        """Often begin a change of the shard. Then damage all its replicas, and recover each shard that needs it."""
        if self._is_recovering:
            return
        self._is_recovering = True
        if change := rng.choice([None, None, events.split, events.split, events.merge, events.move]):
            scene.start(_attempt(change, scene, shard, rng))
            yield Pause(rng.choice([0.05, 0.3, 1.0]) * rng.random())
        condition = (yield from self._write_with_condition(shard)) if rng.random() < 0.5 else None
        began_ns = scene.now_ns()
        names = [member.node for member in members_of(scene.map.shards.get(shard.info.shard, shard.info))]
        nodes = [node for node in scene.cluster.alive() if node.name in names]
        self._listed.note_versions()
        for node in nodes:
            node.machine.data_dir.unreadable = lost = _draw_damage(node, shard, rng, condition)
            scene.world.log(f"{node.name}: its rows {lost} are damaged")
        yield from events.outage(scene, nodes, rng, 0.05)
        yield from self._recover(rng)
        while not (yield from self._clean_up(began_ns)):
            yield Pause(_POLL_S)
        self._listed.note_versions()
        self._is_recovering = False

    def _write_with_condition(self, shard: Shard) -> Steps[bytes | None]:
        """Write a row of the shard if another key is absent, and return that key.

        If the damage covers that key, a replay cannot decide the write, and must list a row outside the damage.
        """
        worker = self._workers[0][0]
        operation = worker.begin("conditional")
        drawn = [worker.own_row(operation, number=number) for number in range(_DRAWN_ROWS)]
        rows = sorted([row for row in drawn if shard.has(Place(*row))])
        if len(rows) < 2:
            return None
        (table, condition), (_, key) = rows[-1], rows[0]
        value = operation.writes[table, key] = operation.value()
        with suppress(ZkvError), worker.sending(operation):
            yield commit_request([(table, CheckVersion(condition, 0))], [(table, Put(key, value))])
        return condition

    def _recover(self, rng: Random) -> Steps[None]:
        scene, polls = self._scene, 0
        while not scene.testbed.all_led() or any(node.host.lifecycle.damaged for node in scene.cluster.nodes):
            yield Pause(_POLL_S)
            polls += 1
            for info in rng.sample(list(scene.map.shards.values()), len(scene.map.shards)):
                if (node := self._source(info, is_patient=polls < _PATIENCE)) is not None:
                    yield from self._order(node, info, rng)

    def _order(self, node: SimNode, info: ShardDescriptor, rng: Random) -> Steps[None]:
        """Tell the node to continue the shard, and sometimes kill it meanwhile."""
        is_damaged, version = node.host.hosted[info.shard].damaged, info.membership.version + RECOVERY_STEP
        with suppress(ZkvError):
            yield admin.losses(LossRequest(0, "accept" if is_damaged else "promote", info.shard, version), node.name)
        if any(one.installing for one in node.host.hosted.values()) and rng.random() < 0.2:
            yield Pause(rng.random() * 0.005)
            yield from events.outage(self._scene, [node], rng, 0.05)

    def _source(self, info: ShardDescriptor, *, is_patient: bool) -> SimNode | None:
        """Return the node with the most up-to-date log, if no repair is to be expected."""
        ids = [voter.replica for voter in info.membership.voters]
        copies = {
            node: hosted
            for node in self._scene.cluster.nodes
            if (hosted := node.host.hosted.get(info.shard)) and hosted.replica.id in ids and not hosted.is_empty
        }
        sound = [one for one in copies.values() if one.damaged is None]
        if not copies or info.state is ShardState.DROPPING or (sound and is_patient) or len(sound) > len(ids) // 2:
            return None
        if any(one.replica.leader_state is not None for one in sound):
            return None
        return max(copies, key=lambda node: (copies[node].replica.last.term, copies[node].replica.last.index))

    def _clean_up(self, began_ns: int) -> Steps[bool]:
        """Delete the large values that lack a piece, and move the nodes' losses to the model. False: try again."""
        with suppress(ZkvError):
            replies = yield from result_of(admin.losses(LossRequest(0)))
            for node, reply in replies.items():
                for loss in msgspec.convert((reply or {}).get("losses", ()), list[Loss]):
                    yield from self._take(loss, began_ns)
                    yield admin.losses(LossRequest(0, "forget", loss.shard, loss.version), node)
            return None not in replies.values()
        return False

    def _take(self, loss: Loss, began_ns: int) -> Steps[None]:
        listing = self._listed.add_loss(loss, began_ns)
        if (table := self._scene.map.tables.get(loss.table)) is not None:
            for keys in loss.lost:
                yield from delete_incomplete_values(table, parts.Loss(loss.table, *keys), lambda key: None)
        listing.ended_ns = self._scene.now_ns()


def _attempt(event: Event, scene: Scene, shard: Shard, rng: Random) -> Steps[None]:
    with suppress(ZkvError):
        yield from event(scene, shard, rng)


def _draw_damage(node: SimNode, shard: Shard, rng: Random, condition: bytes | None) -> list[tuple[bytes, bytes]]:
    """Draw one or two ranges of the shard's rows, the key `condition`, and sometimes whole kinds of other keys."""
    hosted = node.host.hosted.get(shard.info.shard)
    lost = []
    if hosted is not None and hosted.machine is not None:
        ranges = hosted.machine.row_ranges()
        keys = [key for key, _ in scan(node.store.engine, ranges)]
        for key in rng.sample(keys, min(len(keys), 2)):
            lost.append((key, rng.choice([key + b"\0", key + b"\1", key[:10] + b"\xff"])))
        if condition is not None:
            lost += hosted.machine.spaces.ranges(*only(hosted.machine.partition(condition)))
        lost = lost or ranges
    for kind in rng.choice(_KINDS_LOST) if rng.random() < 0.25 else ():
        lost.append((kind, kind + b"\xff"))
    return lost
