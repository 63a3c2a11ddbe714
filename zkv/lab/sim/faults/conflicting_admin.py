"""Conflicting admin commands: a table is dropped during its split, or all operators are cancelled at once.

A run uses them only if its plan says `whims`, in addition to `zkv.lab.sim.faults.cluster_changes`. They have their own
random generators, so a seed keeps the same other faults with and without them.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from random import Random

from zkv.core.client import operations as op
from zkv.core.client.admin import (
    cancel_operator,
    change_node,
    create_table,
    drop_table,
    merge_shards,
    move_replica,
    set_split_size,
    split_table,
    transfer_leadership,
)
from zkv.core.coordinator.schedulers.replicas import cancel_reject_reason
from zkv.core.shardmap.messages import NodeAdminState
from zkv.lab.sim.environment.network import both_ways
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.lab.sim.faults.cluster_changes import Order
from zkv.lab.sim.faults.swarm import CONDITIONS, Swarm
from zkv.lab.sim.processes.cluster import Cluster

CONFLICTING_ADMIN_FAULTS = (
    "fleeting table",
    "cancel all",
    "drain several",
    "old folder",
    "replace and kill",
    "split by size",
    "deaf heir",
    "named target",
)
_ALONE_SHARE = 0.6  # the share of the seeds without other faults: many sequences complete only without them
_SHARE = 0.6  # the share of the seeds that use each kind
_EVERY_US = 2 * SECOND  # mean time between faults of each kind
_TABLE = "fleeting"
_KEYS = (b"b", b"f", b"k", b"p", b"t", b"x")
_DELAYS_MS = (0, 2, 10, 40, 150, 600)
_SPLIT_BYTES_MIN = 200  # minimum size for a split by size; the tables are small


def with_conflicting_admin(rng: Callable[[str], Random], swarm: Swarm, without: tuple[str, ...]) -> Swarm:
    """Return the swarm with the conflicting admin commands that the seed draws, except for those in `without`.

    Most seeds also lose their other timed faults apart from "grow", so that the sequences can complete.
    """
    kinds = tuple(
        kind for kind in CONFLICTING_ADMIN_FAULTS if rng(f"swarm {kind}").random() < _SHARE and kind not in without
    )
    others = swarm.kinds
    if rng("aim at whims").random() < _ALONE_SHARE:
        others = tuple(kind for kind in others if kind in CONDITIONS or kind == "grow")
    small = {"SPLIT_BYTES_MIN": _SPLIT_BYTES_MIN} if "split by size" in kinds else {}
    every_us = swarm.every_us | dict.fromkeys(CONFLICTING_ADMIN_FAULTS, _EVERY_US)
    return replace(swarm, kinds=(*others, *kinds), limits=swarm.limits | small, every_us=every_us)


class ConflictingAdminFaults:
    """Sends admin commands that conflict with changes in progress. `order` sends a request through a client."""

    def __init__(
        self,
        cluster: Cluster,
        order: Order,
        later: Callable[[int, Callable[[], object]], None],
    ) -> None:
        self._cluster = cluster
        self._order = order
        self._later = later
        self._rng = cluster.world.rng("whims")
        self._actions: dict[str, Callable[[], str]] = {
            "fleeting table": self._recreate_table,
            "cancel all": self._cancel_all,
            "drain several": self._drain_several,
            "old folder": self._return_removed_node,
            "replace and kill": self._replace_and_kill,
            "split by size": self._split_by_size,
            "deaf heir": self._lose_transfer,
            "named target": self._move_to_named_node,
        }

    def inject(self, kind: str, rng: Random) -> str:
        """Inject one fault. Returns its description, or "" if it is not possible now."""
        self._rng = rng
        return self._actions[kind]()

    def restore(self) -> None:
        """Schedule the undraining of all nodes, which recovery needs: three times, as a coordinator may be down."""
        world = self._cluster.world
        for delay_ms in (0, 2_000, 5_000):
            world.after(delay_ms * MS, self._undrain_all)

    def _undrain_all(self) -> None:
        for info in self._cluster.coordinator.core.state.map.nodes.values():
            if info.admin_state == NodeAdminState.DRAINING:
                self._order(change_node(info.node, "undrain"))

    def _after(self, ms: int, action: Callable[[], object]) -> None:
        self._later(ms * MS, action)

    def _recreate_table(self) -> str:
        """Request a split or merge of a table of this fault's own, drop the table soon after, and create it again.

        If the table does not exist, it is only created. Return a description.
        """
        rng, state = self._rng, self._cluster.coordinator.core.state
        table = state.map.table(_TABLE)
        if table is None:
            self._create_table()
            return "is created"
        borders = [info.start for info in state.map.shards_of(table.table) if info.start]
        command = merge_shards(_TABLE, rng.choice(borders)) if borders and rng.random() < 0.5 else None
        self._order(command or split_table(_TABLE, rng.choice(_KEYS)))
        drop_ms, create_ms = rng.choice(_DELAYS_MS), rng.choice(_DELAYS_MS)
        self._after(drop_ms, lambda: self._order(drop_table(_TABLE)))
        self._after(drop_ms + create_ms, self._create_table)
        return f"is {'merged' if command else 'split'}, dropped after {drop_ms} ms, created again after {create_ms} ms"

    def _create_table(self) -> None:
        rng = self._rng
        splits = rng.choice([(), (b"k",), (b"f", b"p")])
        replicas = rng.choice([1, 3, 3])
        request = create_table(_TABLE, rng.getrandbits(60), partitioner="range", replicas=replicas, splits=splits)
        self._order(request)
        for key in _KEYS:
            self._order(op.put(key, key * rng.choice([1, 50]), table=_TABLE))

    def _cancel_all(self) -> str:
        """Cancel all operators that can be cancelled, at once or one after the other."""
        state, rng = self._cluster.coordinator.core.state, self._rng
        moves = [plan.id for plan in state.operators.values() if cancel_reject_reason(plan) is None]
        found = [*moves, *state.splits, *state.merges]
        if not found:
            return ""
        apart_ms = rng.choice([0, 1, 20, 200])
        rng.shuffle(found)
        for index, number in enumerate(found):
            self._after(index * apart_ms, partial(self._order, cancel_operator(number)))
        return f"operators {found}, {apart_ms} ms apart"

    def _drain_several(self) -> str:
        """Drain two or three nodes, and undrain them soon. As few as two may remain, too few for three replicas.

        Return a description, or "" if fewer than four nodes serve.
        """
        serving, rng = self._cluster.serving(), self._rng
        if len(serving) < 4:
            return ""
        leaving = rng.sample(serving, min(len(serving) - 2, rng.choice([2, 3])))
        for node in leaving:
            self._order(change_node(node.name, "drain"))
        back_ms = rng.choice([50, 500, 3_000])
        for node in leaving:
            self._after(back_ms, partial(self._order, change_node(node.name, "undrain")))
        return f"{[node.name for node in leaving]} for {back_ms} ms"

    def _return_removed_node(self) -> str:
        """Kill a node, request its removal, and restart it with its old data directory after a random time.

        That may be before, during or after the removal. Return a description, or "" if the cluster cannot spare a node.
        """
        serving, rng = self._cluster.serving(), self._rng
        if len(serving) < 4 or not self._cluster.can_lose_disk():
            return ""
        node = rng.choice(serving)
        node.kill(power=rng.random() < 0.5)
        node.may_be_refused = True
        self._order(change_node(node.name, "remove"))
        back_ms = rng.choice([100, 1_300, 1_500, 1_600, 1_700, 2_000, 4_000])
        self._after(back_ms, lambda: None if node.alive else node.start())
        return f"{node.name} is removed, and restarts after {back_ms} ms"

    def _replace_and_kill(self) -> str:
        """Request that one node replace another, kill one of the two for a while, and then undrain the replaced node.

        Meanwhile a random node gets a new weight and zone. Return a description, or "" if fewer than four nodes serve.
        """
        serving, rng = self._cluster.serving(), self._rng
        if len(serving) < 4:
            return ""
        node, replacement = rng.sample(serving, 2)
        self._order(change_node(node.name, "replace", heir=replacement.name))
        victim = rng.choice([node, replacement])
        delay_ms, back_ms = rng.choice(_DELAYS_MS), rng.choice([100, 2_000, 5_000])
        self._after(delay_ms, victim.kill)
        self._after(delay_ms + back_ms, lambda: self._cluster.restart(victim))
        other = rng.choice(serving)
        self._order(change_node(other.name, "set", weight=rng.choice([0.5, 3.0]), zone=rng.choice(["", "a", "b"])))
        self._after(delay_ms + back_ms, lambda: self._order(change_node(node.name, "undrain")))
        return f"{node.name} by {replacement.name}; {victim.name} is killed {delay_ms} ms later, for {back_ms} ms"

    def _split_by_size(self) -> str:
        size = self._rng.choice([0, _SPLIT_BYTES_MIN, 400, 1_000])
        self._order(set_split_size(size))
        return f"above {size} bytes"

    def _move_to_named_node(self) -> str:
        """Move a replica to a node without one, and at the same time the leadership to any voter."""
        state, rng = self._cluster.coordinator.core.state, self._rng
        shards = [info for _, info in sorted(state.map.shards.items()) if info.membership.voters]
        if not shards:
            return ""
        info = rng.choice(shards)
        voters = [voter.node for voter in info.membership.voters]
        free = [node for node in sorted(state.map.nodes) if node not in voters]
        source, leader = rng.choice(voters), rng.choice(voters)
        delay_ms = rng.choice(_DELAYS_MS)
        if free:
            self._order(move_replica(info.shard, source, rng.choice(free)))
        self._after(delay_ms, lambda: self._order(transfer_leadership(info.shard, leader)))
        return f"shard {info.shard} from {source} to one of {free}; {leader} is to lead it {delay_ms} ms later"

    def _lose_transfer(self) -> str:
        """Stop the leading coordinator and cut its links to the others, so that its leadership transfer may fail.

        It restarts after three seconds. Return a description, or "" if it is down or the only coordinator.
        """
        leader, rng = self._cluster.coordinator, self._rng
        others = [other.name for other in self._cluster.coordinators if other is not leader]
        if not others or not leader.alive:
            return ""
        links = both_ways(leader.name, others) if rng.random() < 0.5 else [(leader.name, other) for other in others]
        leader.stop()
        cut_ms, mend_ms = rng.choice([0, 0, 1, 5]), rng.choice([100, 500, 900, 2_000])
        self._after(cut_ms, lambda: self._cluster.network.cut(links, "drop"))
        self._after(cut_ms + mend_ms, lambda: self._cluster.network.repair(links))
        self._after(3_000, lambda: None if leader.alive else leader.start())
        return f"{leader.name} stops, and is cut off for {mend_ms} ms"
