"""Balances shard leaders over the nodes: one leader transfer at a time, and only while no node changes.

Leaders of range tables and of busy shards of hash tables are balanced by requests, see `range_balance`. The others are
balanced by count, and so are all if balancing is off. A node that leads nothing gets a shard of a hash table first.
"""

from collections import Counter, deque
from collections.abc import Collection
from dataclasses import dataclass, field
from typing import Final

from zkv.core.placement.range_balancer import ReplicaMove
from zkv.core.protocol.messages import TransferLeader
from zkv.core.raft.messages import Member
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardDescriptor, ShardState
from zkv.core.shardmap.messages import NodeInfo, Partitioner
from zkv.core.shardmap.shard_map import ShardMap, live_voters
from zkv.ids import NodeId, ShardId

STABLE_MS: Final = 10_000  # wait after a node joined, left or returned
TRANSFER_EVERY_MS: Final = 1_000
RETRY_MS: Final = 30_000  # a shard gets no second transfer within this time, whatever the outcome of the first
PIN_MS: Final = 120_000  # the same after an administrator has chosen the leader


@dataclass(slots=True)
class LeaderScheduler:
    """Chooses the next leader transfer. `enabled` False turns it off.

    A node gives a leader away only if it leads more than one above its fair share by weight. The target must lead at
    least two fewer. Leaders therefore never move back and forth.
    """

    enabled: bool = True
    _stable_from_ms: int = 0
    _next_ms: int = 0
    _paused_until_ms: dict[ShardId, int] = field(default_factory=dict)
    # the inputs of the last computation, and the transfers that it has found
    _found: tuple[object, list[tuple[ShardDescriptor, Member]]] = (None, [])

    def nodes_changed(self, now_ms: int) -> None:
        """Wait CALM_MS before the next transfer, because a node joined, left or returned."""
        self._stable_from_ms = now_ms + STABLE_MS

    def pin(self, shard: ShardId, now_ms: int) -> None:
        """Balance without this shard for PIN_MS, because an administrator has chosen its leader."""
        self._paused_until_ms[shard] = now_ms + PIN_MS

    def is_due(self, now_ms: int) -> bool:
        """Whether `next_order` may return a command."""
        return self.enabled and now_ms >= self._stable_from_ms and now_ms >= self._next_ms

    def next_order(
        self,
        shard_map: ShardMap,
        now_ms: int,
        busy: Collection[ShardId] = (),
        transfers: "deque[ReplicaMove] | None" = None,
        by_requests: frozenset[ShardId] = frozenset(),
    ) -> tuple[NodeId, TransferLeader] | None:
        """Return the next transfer command and the node of the current leader. None: no transfer.

        Shards in `busy` are skipped. `transfers` are those of the range balancer; used and outdated ones are removed.
        `by_requests`: the shards of hash tables that it balances.
        """
        if not self.is_due(now_ms):
            return None
        self._next_ms = now_ms + TRANSFER_EVERY_MS
        self._paused_until_ms = {shard: end for shard, end in self._paused_until_ms.items() if now_ms < end}
        basis = (shard_map, shard_map.version, by_requests)
        if basis != self._found[0]:
            self._found = (basis, _transfers_by_count(shard_map, by_requests))
        for info, target in self._found[1]:
            leader = info.leader_member()
            if info.shard not in self._paused_until_ms and info.shard not in busy and leader is not None:
                self._paused_until_ms[info.shard] = now_ms + RETRY_MS
                return leader.node, TransferLeader(info.shard, target.replica)
        return _next_transfer(shard_map, busy, transfers or deque())


def _first_leaders(shard_map: ShardMap) -> list[tuple[ShardDescriptor, Member]]:
    """Return transfers to nodes that lead nothing although their fair share is a shard or more, the best first."""
    led = Counter(leader.node for info in shard_map.shards.values() if (leader := info.leader_member()) is not None)
    nodes = [node for node in shard_map.nodes.values() if node.accepts_replicas]
    idle = [node for node in nodes if node.node not in led]
    shards = _balanced_by_count(shard_map, frozenset()) if idle else []
    weight = sum(node.weight for node in nodes)
    wanting = {node.node for node in idle if len(shards) * node.weight >= weight}
    found = [
        (-led[leader.node], info.shard, info, voter)
        for info in (shards if wanting else ())
        for voter in info.membership.voters
        if voter.node in wanting and (leader := _movable_leader(shard_map, info)) and led[leader.node] > 1
    ]
    return [(info, voter) for _, _, info, voter in sorted(found, key=lambda one: one[:2])]


def _transfers_by_count(shard_map: ShardMap, by_requests: Collection[ShardId]) -> list[tuple[ShardDescriptor, Member]]:
    """Return the `_first_leaders`, then transfers from the nodes with most leaders to voters that lead two fewer."""
    excess = excess_leaders(shard_map, by_requests)
    if excess is None:
        return []
    most, found = max(excess.values(), default=0), _first_leaders(shard_map)
    for info in _balanced_by_count(shard_map, by_requests) if most > 1 else ():
        leader = info.leader_member()
        if leader is not None and excess.get(leader.node) == most and _movable_leader(shard_map, info):
            target = min(info.membership.voters, key=lambda voter: (excess.get(voter.node, most), voter.node))
            found += [(info, target)] if most - excess.get(target.node, most) >= 2 else []
    return found


def excess_leaders(shard_map: ShardMap, by_requests: Collection[ShardId] = ()) -> dict[NodeId, float] | None:
    """Return how many leaders each node has above its fair share. None: an active shard has no leader yet.

    Shards without a live majority cannot have a leader and are ignored.
    """
    active = [
        info
        for info in _balanced_by_count(shard_map, by_requests)
        if info.state == ShardState.ACTIVE and _can_be_led(shard_map, info)
    ]
    counts: dict[NodeId, float] = {
        member.node: 0 for info in active for member in info.membership.voters if _may_lead(shard_map, member.node)
    }
    for info in active:
        leader = info.leader_member()
        if leader is None or leader.node not in counts:
            return None
        counts[leader.node] += 1
    weight = sum(shard_map.nodes[node].weight for node in counts)
    return {node: count - len(active) * shard_map.nodes[node].weight / weight for node, count in counts.items()}


def _balanced_by_count(shard_map: ShardMap, by_requests: Collection[ShardId]) -> list[ShardDescriptor]:
    """Return the shards with leaders that are balanced by count."""
    if not shard_map.tuning.balance:
        return list(shard_map.shards.values())
    hashed = {table.table for table in shard_map.tables.values() if table.partitioner == Partitioner.HASH}
    return [info for info in shard_map.shards.values() if info.table in hashed and info.shard not in by_requests]


def _next_transfer(
    shard_map: ShardMap, busy: Collection[ShardId], transfers: "deque[ReplicaMove]"
) -> tuple[NodeId, TransferLeader] | None:
    """Return the first transfer that is still valid. It is removed, and so are all before it."""
    while transfers:
        transfer = transfers.popleft()
        info = shard_map.shards.get(transfer.shard)
        if info is None or transfer.shard in busy:
            continue
        leader, voters = _movable_leader(shard_map, info), info.membership.voters
        target = next((voter for voter in voters if voter.node == transfer.target), None)
        if leader is not None and leader.node == transfer.source and target is not None:
            return leader.node, TransferLeader(transfer.shard, target.replica)
    return None


def _movable_leader(shard_map: ShardMap, info: ShardDescriptor) -> Member | None:
    """Return the leader. None: there is none, the shard is not active, or a voter's node is down or leaving."""
    is_complete = all(_may_lead(shard_map, voter.node) for voter in info.membership.voters)
    return info.leader_member() if info.state == ShardState.ACTIVE and is_complete else None


def _can_be_led(shard_map: ShardMap, info: ShardDescriptor) -> bool:
    return live_voters(shard_map, info) >= majority(len(info.membership.voters))


def _may_lead(shard_map: ShardMap, node: NodeId) -> bool:
    info: NodeInfo | None = shard_map.nodes.get(node)
    return info is not None and info.accepts_replicas
