"""Balances range tables: takes the statistics of shard leaders, and plans replica moves and leader transfers.

The leaders of busy shards of hash tables take part as well. The leaders of the other hash shards are balanced by count,
see `leaders`.

The decision itself is in `placement.range_balancer`. The collected statistics are not replicated. A new leader waits
for FIRST_MS until it has received them.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from zkv import limits
from zkv.core.coordinator.nodes.node_eligibility import NodeEligibility
from zkv.core.coordinator.schedulers.leader_preferences import LeaderPreferences
from zkv.core.coordinator.schedulers.replica_targets import Move
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.replace_plan import Cause, ReplacePlan
from zkv.core.placement.load_average import LoadAverages
from zkv.core.placement.range_balancer import (
    BalanceDecision,
    BalancerNode,
    BalancerSettings,
    BalancerShard,
    RangeBalancer,
    ReplicaMove,
    ShareLoad,
)
from zkv.core.placement.sliced_work import SlicedWork, Steps, in_slices
from zkv.core.placement.table_placement import ring_of
from zkv.core.protocol.messages import ShardStats
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.messages import Partitioner
from zkv.core.shardmap.shard_map import has_same_layout
from zkv.ids import NodeId, ShardId

EVERY_MS: Final = 10_000
FIRST_MS: Final = 30_000  # wait after the start of leadership
BUSY_REQUESTS: Final = 10  # requests a second from which on a shard of a hash table is busy
_PREVIEWED: Final = 10  # simulated decisions; without a limit of concurrent moves, the first one has most moves


class RangeBalanceScheduler:
    """Runs the range balancer at intervals, and turns its decisions into plans.

    `leader_transfers` is a queue from which the leader scheduler takes transfers. `busy_hash_shards` has the hash
    shards whose leaders the last decision has balanced.
    """

    def __init__(self) -> None:
        self.bounds = BalancerSettings()
        self.every_ms, self.first_ms = EVERY_MS, FIRST_MS
        self.leader_transfers: deque[ReplicaMove] = deque()
        self.busy_hash_shards: frozenset[ShardId] = frozenset()
        self.preferences = LeaderPreferences()
        self.balancer = RangeBalancer()
        self._loads = LoadAverages()
        self._deciding: SlicedWork[tuple[BalanceDecision, dict[ShardId, ShardDescriptor]]] = SlicedWork()
        self._next_ms = self._now_ms = 0

    def begin(self, now_ms: int) -> None:
        """Start to lead: forget all statistics and wait for new ones."""
        self.balancer = RangeBalancer(self.bounds)
        self._loads.clear()
        self._deciding.steps = None
        self.busy_hash_shards = frozenset()
        self.leader_transfers.clear()
        self._next_ms = now_ms + self.first_ms

    def record_stats(self, sizes: Iterable[ShardStats]) -> None:
        """Record the statistics that a node sent for the shards that it leads."""
        for size in sizes:
            self._loads.record(size.shard, size.bytes, size.requests, size.range_version, size.writes)

    def moved(self, shard: ShardId, now_ms: int) -> None:
        """An administrator has moved a replica of the shard: leave the shard alone for the longest cool-down."""
        self.balancer.cooldown_until_ms[shard] = now_ms + self.bounds.move_cooldown_ms
        self.leader_moved(shard, now_ms)

    def leader_moved(self, shard: ShardId, now_ms: int) -> None:
        """An administrator has chosen the leader of the shard: keep it for the usual time after a transfer."""
        self.balancer.transferred[shard] = now_ms + self.bounds.transfer_cooldown_ms
        self.leader_transfers = deque(queued for queued in self.leader_transfers if queued.shard != shard)

    def is_due(self, now_ms: int) -> bool:
        """Whether a balancing decision is in progress, or its time has come and statistics have arrived."""
        return self._deciding.steps is not None or (now_ms >= self._next_ms and bool(self._loads.averages))

    def schedule(
        self,
        changeset: Changeset,
        eligibility: NodeEligibility,
        is_excluded: Callable[[ShardId], bool],
        now_ms: int,
        *,
        may_plan: bool,
    ) -> None:
        """Compute one turn's share of a due balancing decision. At its end, plan its moves and queue its transfers.

        `may_plan` says that balancing is on, all nodes that stay are up, and no repair or drain is running. Otherwise
        the decision and the queued leader transfers are dropped.
        """
        self._now_ms = now_ms
        if not self.is_due(now_ms):
            return
        if now_ms >= self._next_ms and self._deciding.steps is None:
            self._next_ms = now_ms + self.every_ms
            self._deciding.steps = self._decide(changeset, eligibility, is_excluded, now_ms)
        if not may_plan:
            self._loads.average(now_ms)
            self._deciding.steps = None
            self.leader_transfers.clear()
        elif (result := self._deciding.advance()) is not None:
            decision, seen = result
            self.leader_transfers = deque(decision.leader_transfers)
            for move in decision.moves:
                if _is_unchanged(changeset, seen[move.shard]) and not is_excluded(move.shard):
                    _add_plan(changeset, move)

    def _decide(
        self, changeset: Changeset, eligibility: NodeEligibility, is_excluded: Callable[[ShardId], bool], now_ms: int
    ) -> Steps[tuple[BalanceDecision, dict[ShardId, ShardDescriptor]]]:
        """Return the decision, and the shards that it is based on. Only the first step reads the changeset."""
        self.balancer.settings = replace(self.bounds, moves_per_node=changeset.tuning.moves_per_node)
        nodes, (_, busy), replicas = _balancer_nodes(changeset, eligibility), _plans(changeset), _replicas(changeset)
        seen, converting = changeset.shards_by_id(), self._balancer_shards(changeset, eligibility, is_excluded)
        self._loads.retain(seen)
        yield len(seen)
        self._loads.average(now_ms)
        yield len(seen)
        shards = yield from converting
        self.busy_hash_shards = frozenset([own.shard for own in shards if own.is_on_ring])
        return (yield from self.balancer.decide_in_steps(nodes, shards, busy, replicas, now_ms)), seen

    def preview(self, changeset: Changeset, eligibility: NodeEligibility) -> Steps[list[Move]]:
        """Return the moves that the next decisions would make, by size only. Leader positions are ignored."""
        balancer = RangeBalancer(replace(self.bounds, moves_per_node=limits.SHARDS_PER_TABLE_MAX))
        nodes, replicas = _balancer_nodes(changeset, eligibility), _replicas(changeset)
        descriptors = changeset.shards_by_id()
        seen = yield from self._balancer_shards(changeset, eligibility, lambda shard: False)
        shards = dict((yield from in_slices(seen, _without_leaders)))
        found: list[Move] = []
        for _ in range(_PREVIEWED):
            decision = yield from balancer.decide_in_steps(nodes, list(shards.values()), {}, replicas, 0)
            for move in decision.moves:
                shards[move.shard] = shards[move.shard].moved(move.source, move.target)
                source = _voter(descriptors[move.shard], move)
                found.append(Move(move.shard, source, move.target, Cause.BALANCE, move.reason))
            if not decision.moves:
                break
        return found

    def _balancer_shards(
        self, changeset: Changeset, eligibility: NodeEligibility, is_excluded: Callable[[ShardId], bool]
    ) -> Steps[list[BalancerShard]]:
        """Return the shards of range tables and the busy ones of hash tables, with all plans applied."""
        range_tables = {table.table for table in changeset.tables() if table.partitioner == Partitioner.RANGE}
        plans, _ = _plans(changeset)
        splitting = {plan.shard for plan in changeset.splits()} | {plan.split.shard for plan in changeset.splits()}
        incarnations = {node.node: node.incarnation for node in changeset.nodes() if node.accepts_replicas}

        def convert(shards: Sequence[ShardDescriptor]) -> Iterator[BalancerShard]:
            for info in shards:
                is_on_ring = info.table not in range_tables
                is_idle = is_on_ring and self._loads.of(info.shard).requests_short < BUSY_REQUESTS
                if info.state == ShardState.DROPPING or is_idle:
                    continue
                shard_plans = plans.get(info.shard, [])
                is_free = not shard_plans and info.shard not in splitting and not is_excluded(info.shard)
                is_free = is_free and _is_healthy(info, incarnations, eligibility)
                yield self._balancer_shard(info, shard_plans, is_free=is_free, is_on_ring=is_on_ring)

        return in_slices(changeset.shards(), convert)

    def statistics(self) -> Steps[dict[str, dict[str, dict[str, float | bool | None]]]]:
        """Return the load of each node at the last decision, and the request rates of each shard."""
        evenness = {str(node): _node_load_row(*loads) for node, loads in self.balancer.loads.items()}
        asked = yield from in_slices(
            list(self._loads.averages), lambda shards: [(str(shard), self._shard_load_row(shard)) for shard in shards]
        )
        return {"evenness": evenness, "asked": dict(asked)}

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
        loads = (load.bytes, load.requests_short, load.requests_long)
        barred = self.preferences.barred(info.table, nodes)
        writes = (load.writes_short, load.writes_long)
        return BalancerShard(info.shard, nodes, led_by, *loads, is_free, is_on_ring, barred, *writes)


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
    counts: Counter[int] = Counter()
    for table, replicas in range_tables.items():
        counts[replicas] += changeset.committed.shard_count(table)
    return counts.most_common(1)[0][0] if counts else 1


def _balancer_nodes(changeset: Changeset, eligibility: NodeEligibility) -> list[BalancerNode]:
    nodes = sorted((node for node in changeset.nodes() if eligibility.keeps_replicas(node)), key=lambda node: node.node)
    zones = ring_of(nodes).zones if nodes else {}
    return [BalancerNode(node.node, node.weight, zones[node.node], eligibility.receives(node.node)) for node in nodes]


def _plans(changeset: Changeset) -> tuple[dict[ShardId, list[ReplacePlan]], Counter[NodeId]]:
    """Return the plans by shard, and the number of plans that involve each node."""
    by_shard: dict[ShardId, list[ReplacePlan]] = {}
    busy: Counter[NodeId] = Counter()
    for plan in changeset.operators():
        by_shard.setdefault(plan.shard, []).append(plan)
        busy.update({plan.source.node, plan.target.node})
    return by_shard, busy


def _is_healthy(info: ShardDescriptor, incarnations: dict[NodeId, int], eligibility: NodeEligibility) -> bool:
    """Whether the shard is active, has a leader, and all its voters are up on nodes that stay.

    `incarnations`: those of the nodes that accept replicas.
    """
    voters = info.membership.voters
    is_led = info.state == ShardState.ACTIVE and info.leader_member() is not None and not info.membership.learners
    return is_led and all(
        incarnations.get(voter.node) == voter.incarnation and voter.replica not in eligibility.lost_replicas
        for voter in voters
    )


def _is_unchanged(changeset: Changeset, seen: ShardDescriptor) -> bool:
    """Whether the shard is still as a decision has seen it, and no other change of it has begun."""
    info = changeset.shard(seen.shard)
    is_splitting = any(plan.shard == seen.shard for plan in changeset.splits())
    return (
        info is not None and has_same_layout(info, seen) and not is_splitting and not changeset.operators_of(seen.shard)
    )


def _without_leaders(shards: Sequence[BalancerShard]) -> list[tuple[ShardId, BalancerShard]]:
    return [(own.shard, own._replace(leader=NodeId(""))) for own in shards if not own.is_on_ring]


def _add_plan(changeset: Changeset, move: ReplicaMove) -> None:
    info, node = changeset.shard(move.shard), changeset.node(move.target)
    if info is not None and node is not None:
        number, new_replica = changeset.new_operator(), changeset.new_member(node)
        old = (_voter(info, move),)
        changeset.put_operator(ReplacePlan(number, move.shard, old, new_replica, move.reason, Cause.BALANCE))


def _voter(info: ShardDescriptor, move: ReplicaMove) -> Member:
    """Return the shard's voter on the source node of the move."""
    return next(voter for voter in info.membership.voters if voter.node == move.source)
