"""Balances shard leaders over the nodes: one leader transfer at a time, and only while no node changes.

Leaders of range tables and of busy shards of hash tables are balanced by requests, see `range_balance`. The others are
balanced by count, and so are all if balancing is off. A node that leads nothing gets a shard of a hash table first.
No node gets a shard that it should not lead, see `leader_preferences`.

A node that leads too many idle shards first gives away one of the table in which it is furthest ahead of the receiver.
"""

from collections import Counter, deque
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from zkv.core.coordinator.schedulers.leader_preferences import LeaderPreferences
from zkv.core.placement.range_balancer import ReplicaMove
from zkv.core.placement.sliced_work import SlicedWork, Steps, in_slices
from zkv.core.protocol.messages import TransferLeader
from zkv.core.raft.messages import Member
from zkv.core.raft.quorum import majority
from zkv.core.shard.descriptor import ShardDescriptor, ShardState, leader_of
from zkv.core.shardmap.messages import NodeInfo, Partitioner
from zkv.core.shardmap.shard_map import ShardMap, live_voters
from zkv.ids import NodeId, ShardId, TableId

STABLE_MS: Final = 10_000  # wait after a node joined, left or returned
TRANSFER_EVERY_MS: Final = 1_000
RETRY_MS: Final = 30_000  # a shard gets no second transfer within this time, whatever the outcome of the first
PIN_MS: Final = 120_000  # a shard gets no transfer for this time after an administrator has chosen its leader

Transfer = tuple[ShardDescriptor, Member]  # a shard and its next leader


@dataclass(slots=True)
class LeaderScheduler:
    """Chooses the next leader transfer, by count or from the range balancer's queue. `enabled` False turns it off.

    By count, a node gives a leader away only if it leads more than one above its fair share by weight. The target must
    lead at least two fewer, relative to its own share. Leaders therefore never move back and forth. A node that leads
    nothing may get a shard from any node that leads several.
    """

    enabled: bool = True
    preferences: LeaderPreferences = field(default_factory=LeaderPreferences)
    last_order: tuple[NodeId, TransferLeader] | None = None
    _stable_from_ms: int = 0
    _next_ms: int = 0
    _paused_until_ms: dict[ShardId, int] = field(default_factory=dict)
    _pinned_until_ms: dict[ShardId, int] = field(default_factory=dict)
    _basis: tuple[object, ...] = ()  # the inputs of the last search
    _search: SlicedWork[list[Transfer]] = field(default_factory=SlicedWork)
    _found: list[Transfer] = field(default_factory=list)

    def nodes_changed(self, now_ms: int) -> None:
        """Wait STABLE_MS before the next transfer: a node or table has changed, or leadership has begun."""
        self._stable_from_ms = now_ms + STABLE_MS
        self._basis, self._search.steps = (), None

    def pin(self, shard: ShardId, now_ms: int) -> None:
        """Leave the shard's leader where it is for PIN_MS, because an administrator has chosen it."""
        self._paused_until_ms[shard] = self._pinned_until_ms[shard] = now_ms + PIN_MS

    def pinned(self, now_ms: int) -> set[ShardId]:
        """Return the shards whose leader an administrator has chosen within the last PIN_MS."""
        self._pinned_until_ms = {shard: end for shard, end in self._pinned_until_ms.items() if now_ms < end}
        return set(self._pinned_until_ms)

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

        Shards in `busy` are skipped. `transfers` is the queue of the range balancer; this method removes used and
        outdated items from it. `by_requests` has the shards of hash tables whose leaders the range balancer places.
        """
        if not self.is_due(now_ms):
            return None
        basis = (shard_map, shard_map.version, by_requests, self.preferences)
        if basis != self._basis and self._search.steps is None:
            self._basis, self._search.steps = basis, _transfers(shard_map, by_requests, self.preferences)
        if self._search.steps is not None:
            found = self._search.advance()
            if found is None:
                return None  # the next turn continues
            self._found = found
        self._next_ms = now_ms + TRANSFER_EVERY_MS
        self._paused_until_ms = {shard: end for shard, end in self._paused_until_ms.items() if now_ms < end}
        self.last_order = self._first_found(shard_map, now_ms, busy) or _next_transfer(
            shard_map, busy, transfers or deque(), self.preferences
        )
        return self.last_order

    def _first_found(
        self, shard_map: ShardMap, now_ms: int, busy: Collection[ShardId]
    ) -> tuple[NodeId, TransferLeader] | None:
        for info, target in self._found:
            if info.shard in self._paused_until_ms or info.shard in busy:
                continue
            leader = info.leader_member() if shard_map.shards.get(info.shard) == info else None
            if leader is not None and target in _candidates(info, self.preferences):
                self._paused_until_ms[info.shard] = now_ms + RETRY_MS
                return leader.node, TransferLeader(info.shard, target.replica)
        return None


def _transfers(
    shard_map: ShardMap, by_requests: Collection[ShardId], preferences: LeaderPreferences
) -> Steps[list[Transfer]]:
    first = yield from _first_leaders(shard_map, preferences)
    return first + (yield from _transfers_by_count(shard_map, by_requests, preferences))


def _first_leaders(shard_map: ShardMap, preferences: LeaderPreferences) -> Steps[list[Transfer]]:
    """Return transfers to nodes that lead nothing although their fair share is a shard or more, the best first.

    If such a node follows no node that leads several shards, the result is the last transfer of a shortest chain from
    one. The giving node then leads nothing, and the next search finds a shorter chain.

    While a shard that can have a leader has none, the result is empty, because an election may give a node that shard.
    """

    def leaders_of(part: Sequence[ShardDescriptor]) -> list[NodeId]:
        return [leader for info in part if (leader := leader_of(info)) or _can_be_led(shard_map, info)]

    led = Counter((yield from in_slices(list(shard_map.shards.values()), leaders_of)))
    if "" in led:
        return []  # an election may give the node a shard
    nodes = [node for node in shard_map.nodes.values() if node.accepts_replicas]
    idle = [node for node in nodes if node.node not in led]
    shards = _balanced_by_count(shard_map, frozenset()) if idle else []
    weight = sum(node.weight for node in nodes)
    wanting = {node.node for node in idle if len(shards) * node.weight >= weight}

    givers = {node for node, count in led.items() if count > 1}
    reached = set(givers)

    def search(part: Sequence[ShardDescriptor]) -> list[Transfer]:
        movable = [info for info in part if leader_of(info) in givers and movable_leader(shard_map, info)]
        return [
            (info, voter) for info in movable for voter in _candidates(info, preferences) if voter.node not in reached
        ]

    found: list[Transfer] = []
    while wanting and givers and not found:
        possible = yield from in_slices(shards, search)
        found = [(info, voter) for info, voter in possible if voter.node in wanting]
        givers = {voter.node for _, voter in possible}
        reached |= givers
    found = yield from _most_uneven_table_first(shard_map, found, shards)
    return sorted(found, key=lambda transfer: -led[leader_of(transfer[0])])


def _transfers_by_count(
    shard_map: ShardMap, by_requests: Collection[ShardId], preferences: LeaderPreferences
) -> Steps[list[Transfer]]:
    """Return transfers from nodes whose `excess_leaders` is above one, to voters with at least two fewer.

    Of the nodes that can give a leader away, only those with the highest excess do.
    """
    excess = (yield from excess_leaders(shard_map, by_requests)) or {}
    most = max(excess.values(), default=0)

    def search(part: Sequence[ShardDescriptor]) -> Iterator[tuple[float, Transfer]]:
        for info in part:
            own = excess.get(leader_of(info), 0)
            if own > 1 and movable_leader(shard_map, info) and (voters := _candidates(info, preferences)):
                target = min(voters, key=lambda voter: (excess.get(voter.node, most), voter.node))
                yield from [(own, (info, target))] if own - excess.get(target.node, most) >= 2 else []

    shards = _balanced_by_count(shard_map, by_requests) if most > 1 else []
    possible = yield from in_slices(shards, search)
    highest = max([own for own, _ in possible], default=0)
    found = [transfer for own, transfer in possible if own == highest]
    return (yield from _most_uneven_table_first(shard_map, found, shards))


def _most_uneven_table_first(
    shard_map: ShardMap, transfers: list[Transfer], shards: Sequence[ShardDescriptor]
) -> Steps[list[Transfer]]:
    """Sort transfers by how far the leader's node is ahead of the target's node in the shard's table.

    The leaders of a node among `shards` count relative to its fair share by weight. In the order of the map, a node
    that has returned would get all its leaders from the oldest tables, and serve no request of the others.
    """
    weights = {node.node: node.weight for node in shard_map.nodes.values() if node.accepts_replicas}
    total = sum(weights.values())
    shares = {node: weight / total for node, weight in weights.items()}
    sizes: Counter[TableId] = Counter()

    def leaders_of(part: Sequence[ShardDescriptor]) -> list[tuple[TableId, NodeId]]:
        sizes.update([info.table for info in part])
        return [(info.table, leader_of(info)) for info in part]

    led = Counter((yield from in_slices(shards if transfers else (), leaders_of)))

    def gap(table: TableId, source: NodeId, target: NodeId) -> float:
        fair_gap = sizes[table] * (shares.get(source, 0) - shares.get(target, 0))
        return led[table, source] - led[table, target] - fair_gap

    def gaps_of(part: Sequence[Transfer]) -> list[float]:
        return [gap(info.table, leader_of(info), target.node) for info, target in part]

    gaps = yield from in_slices(transfers, gaps_of)
    return [transfers[index] for index in sorted(range(len(transfers)), key=gaps.__getitem__, reverse=True)]


def excess_leaders(shard_map: ShardMap, by_requests: Collection[ShardId] = ()) -> Steps[dict[NodeId, float] | None]:
    """Return how many leaders each node has above its fair share, among the shards balanced by count.

    None: an active shard has no leader yet, or one on a node that accepts no replicas. Shards without a live majority
    cannot have a leader and are ignored.
    """
    weights = {node.node: node.weight for node in shard_map.nodes.values() if node.accepts_replicas}
    holders: set[NodeId] = set()

    def leaders_of(part: Sequence[ShardDescriptor]) -> list[NodeId]:
        active = [info for info in part if info.state == ShardState.ACTIVE and _can_be_led(shard_map, info)]
        holders.update([voter.node for info in active for voter in info.membership.voters])
        return [leader_of(info) for info in active]

    led = Counter((yield from in_slices(_balanced_by_count(shard_map, by_requests), leaders_of)))
    if led.keys() - weights.keys():
        return None
    weights = {node: weight for node, weight in weights.items() if node in holders}
    shards, total = led.total(), sum(weights.values())
    return {node: led[node] - shards * weight / total for node, weight in weights.items()}


def _balanced_by_count(shard_map: ShardMap, by_requests: Collection[ShardId]) -> list[ShardDescriptor]:
    """Return the shards whose leaders are balanced by their number: those of hash tables, except `by_requests`.

    If the setting `balance` is off, this returns all shards.
    """
    if not shard_map.tuning.balance:
        return list(shard_map.shards.values())
    hashed = {table.table for table in shard_map.tables.values() if table.partitioner == Partitioner.HASH}
    return [info for info in shard_map.shards.values() if info.table in hashed and info.shard not in by_requests]


def _next_transfer(
    shard_map: ShardMap, busy: Collection[ShardId], transfers: "deque[ReplicaMove]", preferences: LeaderPreferences
) -> tuple[NodeId, TransferLeader] | None:
    """Return the first valid transfer of the queue as a command, with the leader's node. None: there is none.

    It is removed from `transfers`, and so are all before it.
    """
    while transfers:
        transfer = transfers.popleft()
        info = shard_map.shards.get(transfer.shard)
        if info is None or transfer.shard in busy:
            continue
        leader, voters = movable_leader(shard_map, info), _candidates(info, preferences)
        target = next((voter for voter in voters if voter.node == transfer.target), None)
        if leader is not None and leader.node == transfer.source and target is not None:
            return leader.node, TransferLeader(transfer.shard, target.replica)
    return None


def _candidates(info: ShardDescriptor, preferences: LeaderPreferences) -> list[Member]:
    """Return the voters that may lead the shard.

    If the leader is not among them, the list is empty: `preferred_transfers` moves it.
    """
    allowed = preferences.allowed(info)
    return allowed if info.leader_member() in allowed else []


def movable_leader(shard_map: ShardMap, info: ShardDescriptor) -> Member | None:
    """Return the leader. None: there is none, the shard is not active, or a voter's node is down or leaving."""
    is_complete = all(_may_lead(shard_map, voter.node) for voter in info.membership.voters)
    return info.leader_member() if info.state == ShardState.ACTIVE and is_complete else None


def _can_be_led(shard_map: ShardMap, info: ShardDescriptor) -> bool:
    return live_voters(shard_map, info) >= majority(len(info.membership.voters))


def _may_lead(shard_map: ShardMap, node: NodeId) -> bool:
    info: NodeInfo | None = shard_map.nodes.get(node)
    return info is not None and info.accepts_replicas
