"""Computes which replicas must move, and where, when nodes join, leave or change.

The hash ring places every table, starting from the current replicas. Leaving nodes lose all of theirs. Others lose only
what exceeds the bounds of fair shares (`Assignment`). Started plans count as done, so no move is planned twice.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Final, NamedTuple

from zkv.core.coordinator.nodes.node_eligibility import NodeEligibility, RemovalCause
from zkv.core.coordinator.schedulers.replica_index import ReplicaIndex
from zkv.core.coordinator.state.replace_plan import Cause, ReplacePlan, has_begun
from zkv.core.placement.assignment import Assignment
from zkv.core.placement.hash_ring import Ring
from zkv.core.placement.machines import on_machine_of
from zkv.core.placement.table_placement import ring_of
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.messages import Partitioner, TableInfo
from zkv.ids import NodeId, ShardId, TableId, machine_of

BALANCE_MOVES_MAX: Final = 500  # planned at a time; further ones follow as these finish
_NODES_A_MOVE: Final = 50  # ranking so many nodes for a table takes as long as finding one move


class Move(NamedTuple):
    """One replica to move. `target` None: no node can take it now.

    With Cause.GROW the shard gets one more replica, and `source` keeps its own.
    """

    shard: ShardId
    source: Member
    target: NodeId | None
    cause: Cause
    why: str


class ShardReplicas(NamedTuple):
    """The replicas of one shard once its plans are done."""

    info: ShardDescriptor
    members: tuple[Member, ...]
    is_free: bool  # the shard is active and has no plan


def wanted_moves(
    index: ReplicaIndex, eligibility: NodeEligibility, *, balance: bool, pinned: Collection[int] = ()
) -> list[Move]:
    """Return the wanted moves, most urgent first. `index` must have the shards of `eligibility.changeset`.

    `balance`: nodes below their fair share of a hash table get more replicas, but not those of the `pinned` shards.
    Range tables are balanced by size and requests: see `range_balance`.
    """
    staying = [node for node in eligibility.changeset.nodes() if eligibility.keeps_replicas(node)]
    if not staying:
        return []
    planner = _Planner(index, eligibility, ring_of(staying), balance=balance)
    moves = [move for table in eligibility.changeset.tables() for move in planner.moves_of(table, pinned)]
    return sorted(moves, key=lambda move: (move.cause.rank, move.shard))


class _Planner:
    """One computation of moves. It looks closely only at the shards that are affected by a change."""

    def __init__(self, index: ReplicaIndex, eligibility: NodeEligibility, ring: Ring, *, balance: bool) -> None:
        self._index = index
        self._eligibility = eligibility
        self._ring = ring
        self._balance = balance
        self._spreads_over_machines = balance and 1 < len(ring.machine_zones) < len(ring.nodes)
        self._moves_left = BALANCE_MOVES_MAX
        self._plans: dict[ShardId, list[ReplacePlan]] = {}  # without those that may still be replaced by others
        for plan in eligibility.changeset.operators():
            info = index.shards.get(plan.shard)
            if info is not None and not is_not_started(plan, info):
                self._plans.setdefault(plan.shard, []).append(plan)
        self._affected: dict[TableId, set[ShardId]] = {}
        for shard in (*self._plans, *self._irregular_shards()):
            self._affected.setdefault(index.shards[shard].table, set()).add(shard)

    def moves_of(self, table: TableInfo, pinned: Collection[int]) -> list[Move]:
        """Return the replica moves of one table. No replica of a `pinned` shard moves for a fair share."""
        loads, affected = self._index.tables.get(table.table), self._affected.get(table.table, set())
        is_balanced = self._balance and table.partitioner == Partitioner.HASH and self._moves_left > 0
        if loads is None or not (affected or is_balanced):
            return []
        assignment = Assignment(self._ring, loads, table.replicas)
        for shard in affected:
            planned, causes = self._planned(shard)
            kept = _kept_nodes(planned, causes, self._eligibility)
            is_spread = planned.is_free and self._spreads(table.replicas)
            assignment.put(shard, _one_per_zone(kept, self._ring.zones) if is_spread else kept)
        assignment.fill(affected)
        for shard in sorted(affected - self._plans.keys()) if self._spreads_over_machines else ():
            assignment.spread_over_machines(shard)
        if is_balanced and (count := assignment.rebalance(self._moves_left, pinned)):
            self._moves_left -= count + len(self._ring.nodes) // _NODES_A_MOVE
        moves: list[Move] = []
        for number, nodes in assignment.changed.items():
            planned, causes = self._planned(ShardId(number))
            moves += _moves_in(planned, causes, tuple(map(NodeId, nodes)), self._eligibility) if planned.is_free else []
        return moves

    def _spreads(self, replicas: int) -> bool:
        """Whether this many replicas of a shard must be in different zones: balancing is on, and the zones suffice."""
        return self._balance and len(self._ring.zone_nodes) >= replicas

    def _irregular_shards(self) -> list[ShardId]:
        """Return the shards with a voter that must leave, with too few voters, or with two in one zone or machine."""
        changeset, ring, lost = self._eligibility.changeset, self._ring, self._eligibility.lost_replicas
        disks = {node.node: node.incarnation for node in changeset.nodes() if node.node in ring.nodes}
        wanted = {table.table: min(table.replicas, len(disks)) for table in changeset.tables()}
        committed, zones = changeset.committed, ring.zones
        leaving = [info.shard for name in committed.nodes if name not in disks for info in committed.shards_on(name)]
        candidates = committed.irregular | self._eligibility.shards_with_lost_members() | set(leaving)
        shards = [info for info in changeset.shards_among(candidates) if info.shard in self._index.shards]
        found = [
            info.shard
            for info in shards
            for voter in info.membership.voters
            if disks.get(voter.node) != voter.incarnation or voter.replica in lost
        ]
        found += [info.shard for info in shards if len(info.membership.voters) < wanted[info.table]]
        for table in changeset.tables() if len(ring.zone_nodes) < len(zones) else ():
            loads = self._index.tables.get(table.table)
            if loads is not None and self._spreads(table.replicas):
                found += map(ShardId, loads.twice_in_a_zone(zones))
            elif loads is not None and self._spreads_over_machines:
                found += map(ShardId, loads.twice_in_a_zone(ring.machines))
        return found

    def _planned(self, shard: ShardId) -> tuple[ShardReplicas, dict[Member, RemovalCause]]:
        """Return the replicas of the shard once its plans are done, and why some of them must leave."""
        planned = _planned_replicas(self._index.shards[shard], self._plans.get(shard, ()))
        return planned, {
            member: cause for member in planned.members if (cause := self._eligibility.removal_cause(member))
        }


def is_not_started(plan: ReplacePlan, info: ShardDescriptor) -> bool:
    """Whether the plan only balances and has changed nothing yet, so that a better plan may replace it."""
    return plan.cause == Cause.BALANCE and not plan.rolling_back and not has_begun(plan, info.membership)


def _planned_replicas(info: ShardDescriptor, plans: Sequence[ReplacePlan]) -> ShardReplicas:
    members = list(info.membership.voters)
    for plan in plans:
        members = [member for member in members if member not in plan.old_replicas]
        if plan.new_replica not in members:
            members.append(plan.new_replica)
    return ShardReplicas(info, tuple(members), is_free=not plans and info.state == ShardState.ACTIVE)


def _kept_nodes(
    planned: ShardReplicas, causes: Mapping[Member, RemovalCause], eligibility: NodeEligibility
) -> tuple[NodeId, ...]:
    """Return the nodes that keep the shard. The replacement of a leaving node takes its place."""
    nodes: list[NodeId] = [member.node for member in planned.members if member not in causes]
    for member, cause in causes.items():
        node = eligibility.changeset.node(member.node)
        replacement = node.replacement if node is not None and cause.cause != Cause.LOST else NodeId("")
        if replacement and eligibility.receives(replacement) and not on_machine_of(replacement, nodes):
            nodes.append(replacement)
    return tuple(nodes)


def _one_per_zone(nodes: tuple[NodeId, ...], zones: Mapping[str, str]) -> tuple[NodeId, ...]:
    """Return the first node of each zone. The other replicas must move to other zones."""
    first: dict[str, NodeId] = {}
    for node in nodes:
        first.setdefault(zones[node], node)
    return tuple(first.values())


def _moves_in(
    planned: ShardReplicas,
    causes: Mapping[Member, RemovalCause],
    wanted: tuple[NodeId, ...],
    eligibility: NodeEligibility,
) -> list[Move]:
    """Return the moves that bring one shard's replicas to the `wanted` nodes, most urgent first.

    `causes` has the replicas that must leave, with the reasons. The moves run one by one.
    """
    occupied = {member.node for member in planned.members}
    targets = [node for node in wanted if node not in occupied]
    leaving = [member for member in planned.members if member in causes or member.node not in wanted]
    leaving.sort(key=lambda member: causes[member].cause if member in causes else Cause.BALANCE)
    moves: list[Move] = []
    for source in leaving:
        node = eligibility.changeset.node(source.node)
        replacement = node.replacement if node is not None else NodeId("")
        target = replacement if replacement in targets else _target_for(source.node, targets, occupied)
        cause, why = causes.get(source) or RemovalCause(Cause.BALANCE, f"{target} has less than its fair share")
        if target is not None:
            targets.remove(target)
        if target is not None or cause != Cause.BALANCE:
            moves.append(Move(planned.info.shard, source, target, cause, why))
    why = f"its table wants {len(wanted)} or more replicas"
    return moves + [Move(planned.info.shard, planned.members[0], target, Cause.GROW, why) for target in targets]


def _target_for(source: NodeId, targets: Sequence[NodeId], occupied: Collection[NodeId]) -> NodeId | None:
    """Choose among the new nodes of a shard, so that no machine has a second replica between two of its moves."""
    near = [node for node in targets if machine_of(node) == machine_of(source)]
    return min(near or targets, key=lambda node: on_machine_of(node, occupied), default=None)


def is_possible(move: Move, info: ShardDescriptor, eligibility: NodeEligibility) -> bool:
    """Whether the move may start: its target accepts replicas and, unless it is a repair, all voters are up."""
    if move.target is None or not eligibility.receives(move.target):
        return False
    return move.cause.is_repair or all(eligibility.is_up(voter.node) for voter in info.membership.voters)
