"""Faults during cluster changes: nodes join, are drained, replaced and removed; shards split and merge.

A run uses them only if its plan says `elastic`. They have their own random generators, so a seed keeps the same other
faults with and without them.
"""

from collections.abc import Callable, Collection
from random import Random
from typing import NamedTuple

from msgspec.structs import replace

from zkv.core.client.admin import (
    cancel_operator,
    change_node,
    change_settings,
    merge_shards,
    set_leader_zone,
    split_table,
)
from zkv.core.coordinator.schedulers.replicas import cancel_reject_reason
from zkv.core.shardmap.messages import ClusterSettings, NodeAdminState
from zkv.core.shardmap.slots import border_at, key_at
from zkv.core.snapshot.resume import last_stored_key
from zkv.lab.sim.environment.world import MS, SECOND
from zkv.lab.sim.faults.swarm import CONDITIONS, Swarm
from zkv.lab.sim.processes.cluster import Cluster
from zkv.lab.sim.processes.node import SimNode
from zkv.lab.sim.processes.process import Process

_KILL_IN_SNAPSHOT = "kill amid a snapshot"
_CANCEL_CHANGE = "call off a split or merge"
_SPLIT_HASH = "split hash shard"
_MERGE_HASH = "merge hash shards"
CLUSTER_CHANGE_FAULTS = (
    "grow",
    "drain",
    "undrain",
    "replace",
    "remove",
    "reweigh",
    "cancel",
    "kill a mover",
    _KILL_IN_SNAPSHOT,
    "split shard",
    "merge shards",
    _CANCEL_CHANGE,
    _SPLIT_HASH,
    _MERGE_HASH,
)
RANGE_CHANGE_FAULTS = ("split shard", "merge shards", _SPLIT_HASH, _MERGE_HASH)
_NODES_MAX = 6
_NODES_MIN = 4  # serving nodes that must exist before one of them is drained or removed
_ALONE_SHARE = 0.4  # the share of the seeds without other faults: few replicas move while many other faults occur
_SHARE = 0.6  # the share of the seeds that use each kind
_EVERY_S = {
    "kill a mover": 0.3,
    _KILL_IN_SNAPSHOT: 0.5,
    "grow": 1.0,
    "drain": 2.0,
    "split shard": 1.0,
    "merge shards": 1.0,
    _CANCEL_CHANGE: 1.0,
    _SPLIT_HASH: 1.0,
    _MERGE_HASH: 1.0,
}  # mean seconds between faults of each kind
_DEFAULT_EVERY_S = 4.0
_FAST_BALANCING = 0.7  # the share of the seeds that balance range tables every half second
_HOT_SHARDS = 0.8  # the share of the seeds that split shards for load
_SINGLE_NODE = 0.1  # the share of the seeds that start with one node
_SINGLE_NODE_MS = 5_000
_HASH_TABLE, _RANGE_TABLE = "scattered", "ordered"
_SPLIT_KEYS = (b"c1", b"c2", b"e", b"eclient2", b"eclient4", b"r", b"r1", b"r2", b"r4", b"z")
_SHARDS_MAX = 8
_SLOW_BYTES_PER_S = 1_500
_WAIT_MS = 2_000  # how long a fault waits for its snapshot or operator
_CHUNKS = {"SNAPSHOT_CHUNK_BYTES": (30, 60, 200), "SNAPSHOT_CREDIT_CHUNKS": (1, 2, 8), "RESUME_CREDIT_CHUNKS": (1, 4)}

Order = Callable[[object], None]


def with_cluster_changes(rng: Callable[[str], Random], swarm: Swarm, without: tuple[str, ...]) -> Swarm:
    """Return the swarm with the cluster changes that the seed draws, except for those in `without`.

    "grow" is always drawn, so that other changes are possible. Some seeds lose their other timed faults, so that more
    replicas move.
    """
    kinds = tuple(kind for kind in CLUSTER_CHANGE_FAULTS if kind == "grow" or rng(f"swarm {kind}").random() < _SHARE)
    every_us = {kind: int(_EVERY_S.get(kind, _DEFAULT_EVERY_S) * SECOND) for kind in CLUSTER_CHANGE_FAULTS}
    kinds = tuple(kind for kind in kinds if kind not in without)
    others = swarm.kinds
    if rng("aim at moves").random() < _ALONE_SHARE:
        others = tuple(kind for kind in others if kind in CONDITIONS)
    return Swarm(
        (*others, *kinds),
        swarm.weather,
        swarm.disk,
        swarm.drift,
        swarm.timing,
        swarm.limits,
        swarm.every_us | every_us,
    )


def draw_snapshot_limits(rng: Random, kinds: Collection[str]) -> dict[str, int]:
    """Return tiny limits for snapshot chunks if `kinds` has kills during snapshots, otherwise no limits.

    With them, a crash can interrupt a snapshot although the shards are small.
    """
    return {name: rng.choice(values) for name, values in _CHUNKS.items()} if _KILL_IN_SNAPSHOT in kinds else {}


def draw_cluster_settings(rng: Random, kinds: Collection[str]) -> ClusterSettings:
    """The cluster settings of a seed. Snapshots are slow if faults are to interrupt them."""
    tuning = ClusterSettings(
        balance=rng.random() < 0.9,
        grace_ms=rng.choice([2_000, 4_000, 60_000]),
        moves_per_node=rng.choice([1, 2, 4]),
        bytes_per_s=rng.choice([0, 20_000, 64 * 1024 * 1024]),
    )
    return replace(tuning, bytes_per_s=_SLOW_BYTES_PER_S) if _KILL_IN_SNAPSHOT in kinds else tuning


def draw_fast_balancing(rng: Random, without: tuple[str, ...]) -> bool:
    """Whether the balancer is fast enough to act within a run. A plan can leave this out as "evening out"."""
    return "evening out" not in without and rng.random() < _FAST_BALANCING


def draw_single_node_ms(rng: Random, without: tuple[str, ...]) -> int:
    """Return how long the cluster begins with a single node: 5,000 ms for one seed in ten, otherwise 0.

    Its default table then begins with one replica and grows later. A plan can leave this out as "a lonely start".
    """
    return _SINGLE_NODE_MS if "a lonely start" not in without and rng.random() < _SINGLE_NODE else 0


class HotShardSettings(NamedTuple):
    """A shard is split as hot if it gets more than `requests` requests a second for `ms` milliseconds."""

    requests: int
    ms: int


def draw_hot_shard_settings(rng: Random, without: tuple[str, ...]) -> HotShardSettings | None:
    """Draw when a shard is split for its load, or None if never. A plan can leave this out as "hot shards"."""
    if "hot shards" in without or rng.random() >= _HOT_SHARDS:
        return None
    return HotShardSettings(requests=rng.choice([1, 3, 10]), ms=rng.choice([0, 0, 2_000]))


class ClusterChangeFaults:
    """Changes the nodes and shards of the cluster, and kills processes during these changes.

    `join` starts a new node, `order` sends an admin request through a client, and `later` schedules an action.
    """

    def __init__(
        self,
        cluster: Cluster,
        join: Callable[[], SimNode],
        order: Order,
        later: Callable[[int, Callable[[], object]], None],
    ) -> None:
        self._cluster = cluster
        self._join = join
        self._order = order
        self._later = later
        self._rng = cluster.world.rng("elastic")
        self._leaving: set[str] = set()  # nodes with a pending drain or removal, which may wait long for a coordinator
        self._actions: dict[str, Callable[[], str]] = {
            "grow": self._grow,
            "drain": self._drain,
            "undrain": self._undrain,
            "replace": self._replace,
            "remove": self._remove,
            "reweigh": self._set_weight,
            "cancel": self._cancel,
            "kill a mover": self._kill_in_move,
            _KILL_IN_SNAPSHOT: self._kill_in_snapshot,
            "split shard": self._split_shard,
            "merge shards": self._merge_shards,
            _CANCEL_CHANGE: self._cancel_change,
            _SPLIT_HASH: lambda: self._split_shard(_HASH_TABLE),
            _MERGE_HASH: lambda: self._merge_shards(_HASH_TABLE),
        }

    def inject(self, kind: str, rng: Random) -> str:
        """Inject one fault. Returns its description, or "" if it is not possible now."""
        self._rng = rng
        return self._actions[kind]()

    def restore(self) -> None:
        """Restore the settings that recovery needs: automatic balancing at full speed."""
        self._order(change_settings(balance=True, moves_per_node=4, bytes_per_s=0))

    def _dispensable_node(self) -> SimNode | None:
        """Return a random serving node that is not leaving, or None if fewer than four such nodes exist."""
        serving = [node for node in self._cluster.serving() if node.name not in self._leaving]
        return self._rng.choice(serving) if len(serving) >= _NODES_MIN else None

    def _grow(self) -> str:
        return self._join().name if len(self._cluster.nodes) < _NODES_MAX and self._cluster.has_map else ""

    def _drain(self) -> str:
        node = self._dispensable_node()
        if node is None:
            return ""
        self._leaving.add(node.name)
        self._order(change_node(node.name, "drain"))
        return node.name

    def _undrain(self) -> str:
        known = self._cluster.coordinator.core.state.map.nodes.values()
        leaving = [info.node for info in known if info.admin_state == NodeAdminState.DRAINING]
        if not leaving:
            return ""
        name = self._rng.choice(leaving)
        self._leaving.discard(name)
        self._order(change_node(name, "undrain"))
        return name

    def _replace(self) -> str:
        node = self._dispensable_node()
        if node is None:
            return ""
        replacement = self._rng.choice([other for other in self._cluster.serving() if other is not node])
        self._leaving.add(node.name)
        self._order(change_node(node.name, "replace", heir=replacement.name))
        return f"{node.name} by {replacement.name}"

    def _remove(self) -> str:
        """Kill a node for good and ask for its removal. Return its name, or "" if the cluster cannot spare one."""
        node = self._dispensable_node()
        if node is None or not self._cluster.can_lose_disk():
            return ""
        node.kill(power=self._rng.random() < 0.5)
        self._cluster.remove_node(node)
        self._leaving.add(node.name)
        self._order(change_node(node.name, "remove"))
        return node.name

    def _set_weight(self) -> str:
        node = self._dispensable_node()
        if node is None:
            return ""
        weight = self._rng.choice([0.5, 1.0, 2.0])
        self._order(change_node(node.name, "set", weight=weight, zone=self._rng.choice(["", "a", "b"])))
        shard_map = self._cluster.coordinator.core.state.map
        for name in sorted(shard_map.tables_by_name):
            self._order(set_leader_zone(name, self._rng.choice(["", *[one.zone for one in shard_map.nodes.values()]])))
        return f"{node.name} to {weight}"

    def _cancel(self) -> str:
        plans = [
            plan
            for plan in self._cluster.coordinator.core.state.operators.values()
            if cancel_reject_reason(plan) is None
        ]
        if not plans:
            return ""
        plan = self._rng.choice(plans)
        self._order(cancel_operator(plan.id))
        return f"operator {plan.id}"

    def _cancel_change(self) -> str:
        """Request a split or merge, and cancel it once the coordinator has planned it, or a little later.

        Returns a description of the fault, or "" if nothing was requested.
        """
        rng = self._rng
        description = self._split_shard() if rng.random() < 0.6 else self._merge_shards()
        delay_ms = rng.choice([0, 0, 2, 10, 50])
        if description:
            self._await_plan(delay_ms, self._cluster.world.now_us + _WAIT_MS * MS)
        return description and f"{description}; cancelled {delay_ms} ms after it is planned"

    def _await_plan(self, delay_ms: int, until_us: int) -> None:
        state = self._cluster.coordinator.core.state
        plans = [*state.splits, *state.merges]
        if plans:
            self._later(delay_ms * MS, lambda: self._order(cancel_operator(plans[-1])))
        elif self._cluster.world.now_us < until_us:
            self._later(MS, lambda: self._await_plan(delay_ms, until_us))

    def _kill_in_move(self) -> str:
        """Kill the source, target or leader of a replica move, or the coordinator, and restart it soon.

        Return a description, or "" if no replica is moving or no such process runs.
        """
        state = self._cluster.coordinator.core.state
        plans = list(state.operators.values())
        if not plans:
            return ""
        plan = self._rng.choice(plans)
        info = state.map.shards.get(plan.shard)
        leader = info.leader_member() if info is not None else None
        ends = [plan.source.node, plan.target.node, *([leader.node] if leader is not None else [])]
        running: list[SimNode | Process] = [node for node in self._cluster.alive() if node.name in ends]
        if self._cluster.coordinator.alive and self._rng.random() < 0.25:
            running = [self._cluster.coordinator]
        if not running:
            return ""
        victim = self._rng.choice(running)
        self._cluster.kill(victim, power=self._rng.random() < 0.5)
        back_ms = self._rng.choice([20, 300, 1_500])
        self._later(back_ms * MS, lambda: self._cluster.restart(victim))
        return f"{victim.name} is down for {back_ms} ms (shard {plan.shard} moves to {plan.target.node})"

    def _kill_in_snapshot(self) -> str:
        """Watch for up to two seconds for a snapshot that has transferred rows, and kill its sender or receiver.

        The victim restarts soon. The description is returned at once, even if no snapshot comes.
        """
        rng = self._rng
        delay_ms, back_ms = rng.choice([0, 5, 20, 50]), rng.choice([20, 300, 1_500])
        self._await_snapshot(rng, delay_ms, back_ms, self._cluster.world.now_us + _WAIT_MS * MS)
        return f"the next snapshot's sender or receiver is killed {delay_ms} ms after its first rows, for {back_ms} ms"

    def _await_snapshot(self, rng: Random, delay_ms: int, back_ms: int, until_us: int) -> None:
        ends = [end for node in self._cluster.alive() for end in self._stream_ends(node)]
        if ends:
            victim = rng.choice(ends)
            self._later(delay_ms * MS, lambda: self._kill_for(victim, rng, back_ms))
        elif self._cluster.world.now_us < until_us:
            self._later(MS, lambda: self._await_snapshot(rng, delay_ms, back_ms, until_us))

    def _stream_ends(self, receiver: SimNode) -> list[SimNode]:
        """Return the sender and receiver of each unfinished snapshot of which `receiver` has already stored rows."""
        partial = receiver.host.lifecycle.partial_snapshots.items()
        receiving = set(receiver.node.snapshot_streams.receiving())
        shards = {
            record.shard
            for replica, record in partial
            if replica in receiving and last_stored_key(receiver.store.engine, record.space) is not None
        }
        if not shards:
            return []
        senders = [
            node
            for node in self._cluster.alive()
            for row in node.node.snapshot_streams.progress()
            if row["sent"] and row["shard"] in shards
        ]
        return [receiver] * len(senders) + senders

    def _kill_for(self, victim: SimNode, rng: Random, back_ms: int) -> None:
        if victim.alive:
            self._cluster.kill(victim, power=rng.random() < 0.5)
            self._later(back_ms * MS, lambda: self._cluster.restart(victim))

    def _split_shard(self, name: str = _RANGE_TABLE) -> str:
        """Request a split of the table at a key that clients use, and return a description.

        In half of the cases, a voter of the shard or the coordinator is killed soon after. If the table is missing or
        has eight shards, nothing happens and the result is "".
        """
        state = self._cluster.coordinator.core.state
        table = state.map.table(name)
        if table is None or len(state.map.shards_of(table.table)) >= _SHARDS_MAX:
            return ""
        at = self._rng.choice(_SPLIT_KEYS)
        self._order(split_table(name, at))
        info = state.map.locate(table.table, border_at(table.partitioner, at))
        if self._rng.random() < 0.5 or info is None:
            return f"{name} at {at!r}"
        return f"{name} at {at!r} and {self._kill_soon([voter.node for voter in info.membership.voters])}"

    def _merge_shards(self, name: str = _RANGE_TABLE) -> str:
        """Request a merge of two adjacent shards of the table. Return a description, or "" if it has no such pair.

        In half of the cases, one of their voters or the coordinator is killed soon after.
        """
        state = self._cluster.coordinator.core.state
        table = state.map.table(name)
        shards = state.map.shards_of(table.table) if table is not None else ()
        if len(shards) < 2:
            return ""
        index = self._rng.randrange(1, len(shards))
        left, right = shards[index - 1], shards[index]
        self._order(merge_shards(name, key_at(right)))
        if self._rng.random() < 0.5:
            return f"{name} at {right.start!r}"
        nodes = sorted({voter.node for info in (left, right) for voter in info.membership.voters})
        return f"{name} at {right.start!r} and {self._kill_soon(nodes)}"

    def _kill_soon(self, nodes: Collection[str]) -> str:
        delay_ms = self._rng.choice([1, 5, 20, 60, 150, 400])
        self._later(delay_ms * MS, lambda: self._kill_one_of(nodes))
        return f"one of {nodes} is killed after {delay_ms} ms"

    def _kill_one_of(self, nodes: Collection[str]) -> None:
        """Kill one of these nodes, or the coordinator, and restart it soon."""
        running: list[SimNode | Process] = [node for node in self._cluster.alive() if node.name in nodes]
        if self._cluster.coordinator.alive:
            running.append(self._cluster.coordinator)
        if running:
            victim = self._rng.choice(running)
            self._cluster.kill(victim, power=self._rng.random() < 0.5)
            self._later(self._rng.choice([20, 300, 1_500]) * MS, lambda: self._cluster.restart(victim))
