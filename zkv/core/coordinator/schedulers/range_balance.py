"""Balances range tables: takes the statistics of shard leaders, and plans replica moves and leader transfers.

The leaders of busy shards of hash tables take part as well. Those of the others are balanced by count, see `leaders`.

The decision itself is in `placement.range_balancer`. The collected statistics are not replicated. A new leader waits
for FIRST_MS until it has received them.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Final

from zkv import limits
from zkv.core.coordinator.nodes.node_view import NodeView, zone_of_node
from zkv.core.coordinator.schedulers.replica_targets import Move
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.replace_plan import Cause, ReplacePlan
from zkv.core.placement.load_average import LoadAverages
from zkv.core.placement.range_balancer import (
    BalancerNode,
    BalancerSettings,
    BalancerShard,
    RangeBalancer,
    ReplicaMove,
    ShareLoad,
)
from zkv.core.protocol.messages import ShardStats
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.messages import Partitioner
from zkv.ids import NodeId, ShardId

EVERY_MS: Final = 10_000
FIRST_MS: Final = 30_000  # wait after the start of leadership
BUSY_REQUESTS: Final = 10  # requests a second from which on a shard of a hash table is busy
_PREVIEWED: Final = 10  # simulated decisions; without a limit of concurrent moves, the first one has most moves


class RangeBalanceScheduler:
    """Runs the range balancer. `leader_transfers`: queued transfers, which the leader scheduler takes.

    `busy_hash_shards`: those whose leaders the last decision has balanced.
    """

    def __init__(self) -> None:
        self.bounds = BalancerSettings()
        self.every_ms, self.first_ms = EVERY_MS, FIRST_MS
        self.leader_transfers: deque[ReplicaMove] = deque()
        self.busy_hash_shards: frozenset[ShardId] = frozenset()
        self.balancer = RangeBalancer()
        self._loads = LoadAverages()
        self._next_ms = self._now_ms = 0

    def begin(self, now_ms: int) -> None:
        """Start to lead: forget all statistics and wait for new ones."""
        self.balancer = RangeBalancer(self.bounds)
        self._loads.clear()
        self.busy_hash_shards = frozenset()
        self.leader_transfers.clear()
        self._next_ms = now_ms + self.first_ms

    def record_stats(self, sizes: Iterable[ShardStats]) -> None:
        """Record the statistics that a node sent for the shards that it leads."""
        for size in sizes:
            self._loads.record(size.shard, size.bytes, size.requests, size.range_version)

    def moved(self, shard: ShardId, now_ms: int) -> None:
        """An administrator has moved a replica of the shard: leave the shard alone for the usual time after a move."""
        self.balancer.cooldown_until_ms[shard] = now_ms + self.bounds.move_cooldown_ms
        self.leader_moved(shard, now_ms)

    def leader_moved(self, shard: ShardId, now_ms: int) -> None:
        """An administrator has chosen the leader of the shard: keep it for the usual time after a transfer."""
        self.balancer.transferred[shard] = now_ms + self.bounds.transfer_cooldown_ms
        self.leader_transfers = deque(queued for queued in self.leader_transfers if queued.shard != shard)

    def is_due(self, now_ms: int) -> bool:
        """Whether a decision is due. Without any statistics there is none."""
        return now_ms >= self._next_ms and bool(self._loads.averages)

    def schedule(
        self,
        changeset: Changeset,
        view: NodeView,
        is_excluded: Callable[[ShardId], bool],
        now_ms: int,
        *,
        may_plan: bool,
    ) -> None:
        """Plan the wanted moves if a decision is due.

        `may_plan`: all nodes that stay are up, and no repair is running.
        """
        self._now_ms = now_ms
        if not self.is_due(now_ms):
            return
        self._next_ms = now_ms + self.every_ms
        self._loads.average(now_ms)
        if not may_plan:
            self.leader_transfers.clear()
            return
        self._loads.retain({info.shard for info in changeset.shards()})
        balancer_shards = self._balancer_shards(changeset, view, is_excluded)
        self.busy_hash_shards = frozenset(own.shard for own in balancer_shards if own.is_on_ring)
        self.balancer.settings = replace(self.bounds, moves_per_node=changeset.tuning.moves_per_node)
        nodes, (_, busy) = _balancer_nodes(changeset, view), _plans(changeset)
        decision = self.balancer.decide(nodes, balancer_shards, busy, _replicas(changeset), now_ms)
        self.leader_transfers = deque(decision.leader_transfers)
        for move in decision.moves:
            _add_plan(changeset, move)

    def preview(self, changeset: Changeset, view: NodeView) -> list[Move]:
        """Return the moves that the next decisions would make, by size only. Leader positions are ignored."""
        balancer = RangeBalancer(replace(self.bounds, moves_per_node=limits.SHARDS_PER_TABLE_MAX))
        seen = self._balancer_shards(changeset, view, lambda shard: False)
        balancer_shards = {balancer_shard.shard: balancer_shard._replace(leader=NodeId("")) for balancer_shard in seen}
        nodes, replicas = _balancer_nodes(changeset, view), _replicas(changeset)
        found: list[Move] = []
        for _ in range(_PREVIEWED):
            decision = balancer.decide(nodes, list(balancer_shards.values()), {}, replicas, 0).moves
            for move in decision:
                balancer_shards[move.shard] = balancer_shards[move.shard].moved(move.source, move.target)
                source = _voter(changeset, move)
                found.append(Move(move.shard, source, move.target, Cause.BALANCE, move.reason))
            if not decision:
                break
        return found

    def _balancer_shards(
        self, changeset: Changeset, view: NodeView, is_excluded: Callable[[ShardId], bool]
    ) -> list[BalancerShard]:
        """Return the shards of range tables and the busy ones of hash tables, with all plans applied."""
        range_tables = {table.table for table in changeset.tables() if table.partitioner == Partitioner.RANGE}
        shards = [
            info
            for info in changeset.shards()
            if info.state != ShardState.DROPPING
            and (info.table in range_tables or self._loads.of(info.shard).requests_short >= BUSY_REQUESTS)
        ]
        plans, _ = _plans(changeset)
        splitting = {plan.shard for plan in changeset.splits()} | {plan.split.shard for plan in changeset.splits()}
        incarnations = {node.node: node.incarnation for node in changeset.nodes() if node.accepts_replicas}
        balancer_shards: list[BalancerShard] = []
        for info in shards:
            shard_plans = plans.get(info.shard, [])
            is_free = not shard_plans and info.shard not in splitting and not is_excluded(info.shard)
            is_free = is_free and _is_healthy(info, incarnations, view)
            is_on_ring = info.table not in range_tables
            balancer_shards.append(self._balancer_shard(info, shard_plans, is_free=is_free, is_on_ring=is_on_ring))
        return balancer_shards

    def statistics(self) -> dict[str, dict[str, dict[str, float | bool | None]]]:
        """Return the load of each node at the last decision, and the request rates of each shard."""
        return {
            "evenness": {node: _node_load_row(*loads) for node, loads in self.balancer.loads.items()},
            "asked": {str(shard): self._shard_load_row(shard) for shard in self._loads.averages},
        }

    def _shard_load_row(self, shard: ShardId) -> dict[str, float | bool | None]:
        load, now_ms = self._loads.of(shard), self._now_ms
        cooled_ms = self.balancer.cooldown_until_ms.get(shard, now_ms)
        return {
            "requests": round(load.requests_short, 1),
            "steady": round(load.requests_long, 1),
            "stays_ms": max(0, cooled_ms - now_ms),
        }

    def _balancer_shard(
        self, info: ShardDescriptor, plans: list[ReplacePlan], *, is_free: bool, is_on_ring: bool
    ) -> BalancerShard:
        """Return the shard with its plans applied. Leadership moves with the replica."""
        voters: list[Member] = list(info.membership.voters)
        leader = info.leader_member()
        for plan in plans:
            leader = plan.new_replica if leader in plan.old_replicas else leader
            voters = [voter for voter in voters if voter not in plan.old_replicas and voter != plan.new_replica] + [
                plan.new_replica
            ]
        load = self._loads.of(info.shard)
        nodes = tuple(voter.node for voter in voters)
        led_by = leader.node if leader is not None else NodeId("")
        return BalancerShard(
            info.shard, nodes, led_by, load.bytes, load.requests_short, load.requests_long, is_free, is_on_ring
        )


def _node_load_row(splitting: ShareLoad, led: ShareLoad) -> dict[str, float | bool | None]:
    return {
        "bytes": round(splitting.load),
        "bytes_in_shares": round(splitting.fullness, 2),
        "bytes_off": splitting.is_being_balanced,
        "requests": round(led.load),
        "requests_in_shares": round(led.fullness, 2),
        "requests_off": led.is_being_balanced,
    }


def _replicas(changeset: Changeset) -> int:
    """Return the most common replica count of shards in range tables."""
    range_tables = {
        table.table: table.replicas for table in changeset.tables() if table.partitioner == Partitioner.RANGE
    }
    counts = Counter(range_tables[info.table] for info in changeset.shards() if info.table in range_tables)
    return counts.most_common(1)[0][0] if counts else 1


def _balancer_nodes(changeset: Changeset, view: NodeView) -> list[BalancerNode]:
    nodes = sorted((node for node in changeset.nodes() if view.keeps_replicas(node)), key=lambda node: node.node)
    return [BalancerNode(node.node, node.weight, zone_of_node(node), node.accepts_replicas) for node in nodes]


def _plans(changeset: Changeset) -> tuple[dict[ShardId, list[ReplacePlan]], Counter[NodeId]]:
    """Return the plans by shard, and the number of plans that involve each node."""
    by_shard: dict[ShardId, list[ReplacePlan]] = {}
    busy: Counter[NodeId] = Counter()
    for plan in changeset.operators():
        by_shard.setdefault(plan.shard, []).append(plan)
        busy.update({plan.source.node, plan.target.node})
    return by_shard, busy


def _is_healthy(info: ShardDescriptor, incarnations: dict[NodeId, int], view: NodeView) -> bool:
    """Whether the shard is active, has a leader, and all its voters are up on nodes that stay.

    `incarnations`: those of the nodes that accept replicas.
    """
    voters = info.membership.voters
    is_led = info.state == ShardState.ACTIVE and info.leader_member() is not None and not info.membership.learners
    return is_led and all(
        incarnations.get(voter.node) == voter.incarnation and voter.replica not in view.lost_replicas
        for voter in voters
    )


def _add_plan(changeset: Changeset, move: ReplicaMove) -> None:
    node = changeset.node(move.target)
    assert node is not None, "a move names a node of the changeset"
    number, new_replica = changeset.new_operator(), changeset.new_member(node)
    changeset.put_operator(
        ReplacePlan(number, move.shard, (_voter(changeset, move),), new_replica, move.reason, Cause.BALANCE)
    )


def _voter(changeset: Changeset, move: ReplicaMove) -> Member:
    """Return the replica to move."""
    info = changeset.shard(move.shard)
    assert info is not None, "a move names a shard of the changeset"
    return next(voter for voter in info.membership.voters if voter.node == move.source)
