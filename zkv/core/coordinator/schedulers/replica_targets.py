"""Computes which replicas must move, and where, when nodes join, leave or change.

The hash ring places every table, starting from the current replicas. Leaving nodes lose all of theirs. Others lose only
what exceeds the bounds of fair shares (`Ring.reassign`). Started plans count as done, so no move is planned twice.
"""

from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from zkv.core.coordinator.nodes.node_view import NodeView, RemovalCause, zone_of_node
from zkv.core.coordinator.state.changeset import Changeset
from zkv.core.coordinator.state.replace_plan import Cause, ReplacePlan, has_begun
from zkv.core.placement.hash_ring import Ring, RingNode, token_of
from zkv.core.placement.table_placement import ring_node, shard_token
from zkv.core.raft.messages import Member
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.messages import Partitioner, TableInfo
from zkv.ids import NodeId, ShardId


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
    changeset: Changeset, view: NodeView, *, balance: bool, pinned: Collection[ShardId] = ()
) -> list[Move]:
    """Return all wanted moves, most urgent first.

    `balance`: nodes below their fair share get more replicas, but not those of the `pinned` shards.
    """
    plans: dict[ShardId, list[ReplacePlan]] = {}
    for plan in changeset.operators():
        info = changeset.shard(plan.shard)
        if info is not None and not is_not_started(plan, info):
            plans.setdefault(plan.shard, []).append(plan)
    tables: dict[int, list[ShardReplicas]] = {}
    for info in sorted(changeset.shards(), key=lambda info: info.start):
        if info.state != ShardState.DROPPING:
            tables.setdefault(info.table, []).append(_planned_replicas(info, plans.get(info.shard, [])))
    moves: list[Move] = []
    for table in changeset.tables():
        moves += _moves_of(table, tables.get(table.table, []), view, pinned, balance=balance)
    return sorted(moves, key=lambda move: (move.cause.rank, move.shard))


def is_not_started(plan: ReplacePlan, info: ShardDescriptor) -> bool:
    """Whether it is a balancing plan without any effect so far."""
    return plan.cause == Cause.BALANCE and not plan.rolling_back and not has_begun(plan, info.membership)


def _planned_replicas(info: ShardDescriptor, plans: Sequence[ReplacePlan]) -> ShardReplicas:
    members = list(info.membership.voters)
    for plan in plans:
        members = [member for member in members if member not in plan.old_replicas]
        if plan.new_replica not in members:
            members.append(plan.new_replica)
    return ShardReplicas(info, tuple(members), is_free=not plans and info.state == ShardState.ACTIVE)


def _moves_of(
    table: TableInfo,
    planned_shards: list[ShardReplicas],
    view: NodeView,
    pinned: Collection[ShardId],
    *,
    balance: bool,
) -> list[Move]:
    staying = tuple(
        sorted((node for node in view.changeset.nodes() if view.keeps_replicas(node)), key=lambda node: node.node)
    )
    if not staying or not planned_shards:
        return []
    zones = {node.node: zone_of_node(node) for node in view.changeset.nodes()}
    causes = [
        {member: cause for member in planned.members if (cause := view.removal_cause(member))}
        for planned in planned_shards
    ]
    kept = [_kept_nodes(planned, cause, view) for planned, cause in zip(planned_shards, causes, strict=True)]
    if balance and len({zones[node.node] for node in staying}) >= table.replicas:
        kept = [
            _one_per_zone(nodes, zones) if planned.is_free else nodes
            for planned, nodes in zip(planned_shards, kept, strict=True)
        ]
    is_hashed = table.partitioner == Partitioner.HASH
    is_apart = all(len(nodes) == len(planned.members) for planned, nodes in zip(planned_shards, kept, strict=True))
    is_short = any(len(nodes) < min(table.replicas, len(staying)) for nodes in kept)
    if not is_hashed and is_apart and not is_short and not any(causes):
        return []  # range tables are balanced by size and requests: see `range_balance`
    tokens = [_token(table, planned.info) for planned in planned_shards]
    fixed = [position for position, planned in enumerate(planned_shards) if planned.info.shard in pinned]
    ring = _ring(tuple(map(ring_node, staying)))
    wanted = ring.reassign(tokens, kept, table.replicas, even=balance and is_hashed, fixed=fixed)
    moves: list[Move] = []
    for planned, leaving, nodes in zip(planned_shards, causes, wanted, strict=True):
        moves += _moves_in(planned, leaving, tuple(map(NodeId, nodes)), view) if planned.is_free else []
    return moves


def _kept_nodes(planned: ShardReplicas, causes: Mapping[Member, RemovalCause], view: NodeView) -> tuple[NodeId, ...]:
    """Return the nodes that keep the shard. The replacement of a leaving node takes its place."""
    nodes: list[NodeId] = [member.node for member in planned.members if member not in causes]
    for member, cause in causes.items():
        node = view.changeset.node(member.node)
        replacement = node.replacement if node is not None and cause.cause != Cause.LOST else NodeId("")
        if replacement and view.receives(replacement) and replacement not in nodes:
            nodes.append(replacement)
    return tuple(nodes)


def _one_per_zone(nodes: tuple[NodeId, ...], zones: Mapping[NodeId, str]) -> tuple[NodeId, ...]:
    """Return the first node of each zone. The other replicas must move to other zones."""
    first: dict[str, NodeId] = {}
    for node in nodes:
        first.setdefault(zones[node], node)
    return tuple(first.values())


def _moves_in(
    planned: ShardReplicas, causes: Mapping[Member, RemovalCause], wanted: tuple[NodeId, ...], view: NodeView
) -> list[Move]:
    """Return the moves within one shard, most urgent first. They run one by one."""
    occupied = {member.node for member in planned.members}
    targets = [node for node in wanted if node not in occupied]
    leaving = [member for member in planned.members if member in causes or member.node not in wanted]
    leaving.sort(key=lambda member: causes[member].cause if member in causes else Cause.BALANCE)
    moves: list[Move] = []
    for source in leaving:
        node = view.changeset.node(source.node)
        replacement = node.replacement if node is not None else NodeId("")
        target = replacement if replacement in targets else next(iter(targets), None)
        cause, why = causes.get(source) or RemovalCause(Cause.BALANCE, f"{target} has less than its fair share")
        if target is not None:
            targets.remove(target)
        if target is not None or cause != Cause.BALANCE:
            moves.append(Move(planned.info.shard, source, target, cause, why))
    why = f"its table wants {len(wanted)} or more replicas"
    return moves + [Move(planned.info.shard, planned.members[0], target, Cause.GROW, why) for target in targets]


def is_possible(move: Move, info: ShardDescriptor, view: NodeView) -> bool:
    """Whether the move may start: its target accepts replicas and, unless it is a repair, all voters are up."""
    if move.target is None or not view.receives(move.target):
        return False
    return move.cause.is_repair or all(view.is_up(voter.node) for voter in info.membership.voters)


def _token(table: TableInfo, info: ShardDescriptor) -> int:
    """Return the shard's position on the ring. Shards of range tables have a pseudo-random one."""
    if table.partitioner == Partitioner.HASH:
        return shard_token(table.table, info.start)
    return token_of(b"shard %d" % info.shard)


@lru_cache(maxsize=8)
def _ring(nodes: tuple[RingNode, ...]) -> Ring:
    return Ring(nodes)
