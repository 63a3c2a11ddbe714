"""Balances the bytes and requests of range tables over the nodes: proposes replica moves and leader transfers.

A node's fair share of the bytes follows its weight and zone (`fair_shares.fair_by_zone`). Its fair share of the
requests follows its weight. Replicas move from full nodes to empty ones. Leadership moves from nodes with many requests
to voters with few. If no voter has few, the leading replica itself moves to a node with few requests. The hash ring
places the replicas of hash tables, so only their leaders move here.

Four rules prevent oscillation. Hysteresis: balancing of a node begins when it is `begin` away from its share and goes
on until it is within `end` of it. Gain: a move must lower the fuller of its two nodes by `gain` of the moved size. By
the same measure, the opposite move is then no gain. Cool-down: a moved shard stays for `move_cooldown_ms`. Averages:
replicas move for requests averaged over about that time, so short bursts move none.
"""

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from zkv.core.placement.fair_shares import fair_by_zone
from zkv.core.placement.hash_ring import RingNode
from zkv.core.placement.machines import crowds_a_machine
from zkv.core.placement.sliced_work import Steps, at_once
from zkv.ids import NodeId, ShardId

SHARD_BYTES: Final = 1024 * 1024  # added to the size of each replica, so that small shards are balanced by number
LEADER_REQUESTS: Final = 10.0  # added to the requests of each leader, for the same reason
_REQUESTS_TOLERANCE: Final = 2 * LEADER_REQUESTS  # smaller differences in requests cause no transfer
_NODES_A_SHARD: Final = 8  # ranking so many targets takes as long as examining one shard
_TARGETS_MAX: Final = 8  # how many of the emptiest nodes are tried as the target of a move


class BalancerNode(NamedTuple):
    """A node as the balancer sees it. With `accepts_replicas`, it may get replicas and leaderships now."""

    node: NodeId
    weight: float
    zone: str
    accepts_replicas: bool = True


class BalancerShard(NamedTuple):
    """A shard as it will be after its running operators.

    `requests`: recent average, per second. `requests_long`: average over about the cool-down. `is_free`: may be moved.
    `is_on_ring`: it belongs to a hash table, so its replicas stay and its bytes do not count.
    `barred`: nodes that do not get it for its requests, because one of its voters is preferred as the leader.
    """

    shard: ShardId
    voters: tuple[NodeId, ...]
    leader: NodeId
    bytes: float
    requests: float
    requests_long: float
    is_free: bool = True
    is_on_ring: bool = False
    barred: frozenset[NodeId] = frozenset()

    def moved(self, source: NodeId, target: NodeId) -> "BalancerShard":
        """Return the shard after a replica move. If that replica leads, the leadership moves with it."""
        voters = tuple(target if voter == source else voter for voter in self.voters)
        return self._replace(voters=voters, leader=target if self.leader == source else self.leader)


class ReplicaMove(NamedTuple):
    """A proposed move of a replica, or of the leadership, from one node to another."""

    shard: ShardId
    source: NodeId
    target: NodeId
    reason: str


class BalanceDecision(NamedTuple):
    """The replica moves and leader transfers that one run of the balancer proposes."""

    moves: list[ReplicaMove]
    leader_transfers: list[ReplicaMove]


@dataclass(frozen=True, slots=True)
class BalancerSettings:
    """Thresholds and limits. `begin` and `end` are fractions of a node's fair share."""

    begin: float = 0.20
    end: float = 0.10
    gain: float = 0.5  # minimum decrease of the fuller node's load, as a fraction of the moved size
    move_cooldown_ms: int = 600_000  # after a replica move
    transfer_cooldown_ms: int = 120_000  # after a leader transfer
    moves_per_node: int = 2  # running at a time
    transfers_max: int = 8  # per decision


class ShareLoad(NamedTuple):
    """A node's load, also as a multiple of its fair share. It also says whether the node is being balanced."""

    load: float
    fullness: float
    is_being_balanced: bool


@dataclass(slots=True)
class LoadScale:
    """The load of all nodes by one measure, compared with their fair shares.

    `off` is the set of nodes to balance. It is kept from one decision to the next, for the hysteresis.
    """

    verb: str  # in the reasons of moves
    loads: dict[NodeId, float]
    shares: Mapping[NodeId, float]
    tolerance: float  # smaller absolute differences are ignored
    bounds: BalancerSettings
    off: set[NodeId] = field(default_factory=set)

    def update_off(self, before: Collection[NodeId]) -> None:
        """Add to `off` the nodes whose load is too far from their fair share.

        `before` has the nodes in `off` at the last decision. They get a narrower bound.
        """
        for node in self.loads:
            part, factor = (self.bounds.end, 0.5) if node in before else (self.bounds.begin, 1.0)
            if self._is_away(node, part, factor):
                self.off.add(node)

    def _is_away(self, node: NodeId, part: float, factor: float) -> bool:
        return abs(self.excess(node)) > max(part * self.shares[node], factor * self.tolerance)

    def fullness(self, node: NodeId) -> float:
        """Return the node's load as a multiple of its fair share."""
        return self.loads[node] / self.shares[node]

    def load_of(self, node: NodeId) -> ShareLoad:
        """Return the node's load, its fullness and whether it is being balanced, for the status."""
        return ShareLoad(self.loads[node], self.fullness(node), node in self.off)

    def excess(self, node: NodeId) -> float:
        """Return the node's load above its fair share; negative below it."""
        return self.loads[node] - self.shares[node]

    def size_max(self, source: NodeId, target: NodeId) -> float:
        """Return the largest size of a move that lowers the fuller of the two nodes by `gain` of that size."""
        share, gain = self.shares[target], self.bounds.gain
        return (self.fullness(source) * share - self.loads[target]) / (1 + gain * share / self.shares[source])

    def fullness_after(self, source: NodeId, target: NodeId, size: float) -> float:
        """Return the fullness of the fuller of the two nodes after a move of that size."""
        left, right = (self.loads[source] - size) / self.shares[source], self.loads[target] + size
        return max(left, right / self.shares[target])

    def fullest(self) -> list[NodeId]:
        """Return the nodes above their fair shares, the fullest first."""
        above = [node for node in self.loads if self.excess(node) > 0]
        return sorted(above, key=lambda node: (-self.fullness(node), node))

    def emptiest(self, nodes: Collection[NodeId]) -> list[NodeId]:
        """Return the given nodes that are below their fair shares, the emptiest first."""
        below = [node for node in nodes if self.excess(node) < 0]
        return sorted(below, key=lambda node: (self.fullness(node), node))

    def allows(self, source: NodeId, target: NodeId, size: float) -> bool:
        """Return whether a move made for another measure is a gain by this one, or keeps both nodes within bounds."""
        if size <= self.size_max(source, target):
            return True
        away = {source: self.excess(source) - size, target: self.excess(target) + size}
        bound = {node: max(self.bounds.begin * self.shares[node], self.tolerance) for node in away}
        return not self.off & away.keys() and all(abs(away[node]) <= bound[node] for node in away)

    def move(self, source: NodeId, target: NodeId, size: float) -> None:
        """Shift `size` of load from `source` to `target`. A node that is then near its fair share leaves `off`."""
        self.loads[source] -= size
        self.loads[target] += size
        self.off -= {node for node in (source, target) if not self._is_away(node, self.bounds.end, 0.5)}

    def reason(self, source: NodeId, target: NodeId) -> str:
        """Return the reason for a move, with the loads of both nodes."""
        return (
            f"{source} {self.verb} {self.fullness(source):.2f} times its share ({_format(self.loads[source])}), "
            f"{target} {self.fullness(target):.2f} times ({_format(self.loads[target])})"
        )


@dataclass(slots=True)
class RangeBalancer:
    """Decides on moves and transfers, and keeps the hysteresis and the cool-downs from one decision to the next.

    If this state is lost, they only start anew.
    """

    settings: BalancerSettings = BalancerSettings()
    off_by_bytes: set[NodeId] = field(default_factory=set)  # nodes being balanced, for the hysteresis
    off_by_requests: set[NodeId] = field(default_factory=set)
    off_by_requests_long: set[NodeId] = field(default_factory=set)
    cooldown_until_ms: dict[ShardId, int] = field(default_factory=dict)  # end of each shard's cool-down after a move
    transferred: dict[ShardId, int] = field(default_factory=dict)  # the same after a leader transfer
    loads: dict[NodeId, tuple[ShareLoad, ShareLoad]] = field(default_factory=dict)  # bytes and requests, last decision

    def decide(
        self,
        nodes: Sequence[BalancerNode],
        shards: Sequence[BalancerShard],
        busy: Mapping[NodeId, int],
        replicas: int,
        now_ms: int,
    ) -> BalanceDecision:
        """Return the replica moves and leader transfers to make now, and start the cool-downs of their shards.

        `busy` counts the running moves of each node. `replicas` is the usual number of voters of a shard.
        """
        return at_once(self.decide_in_steps(nodes, shards, busy, replicas, now_ms))

    def decide_in_steps(
        self,
        nodes: Sequence[BalancerNode],
        shards: Sequence[BalancerShard],
        busy: Mapping[NodeId, int],
        replicas: int,
        now_ms: int,
    ) -> Steps[BalanceDecision]:
        """Make the decision of `decide` as a computation that can be spread over several turns."""
        self.cooldown_until_ms = {shard: until for shard, until in self.cooldown_until_ms.items() if now_ms < until}
        self.transferred = {shard: until for shard, until in self.transferred.items() if now_ms < until}
        if not nodes or not shards:
            self.loads = {}
            return BalanceDecision([], [])
        decision = _Decision(self, nodes, busy)
        yield from decision.weigh(nodes, shards, replicas)
        yield from decision.balance_bytes()
        yield from decision.balance_leaders()
        yield from decision.balance_requests()
        by_bytes, by_requests = decision.by_bytes, decision.by_requests
        self.off_by_bytes, self.off_by_requests = by_bytes.off, by_requests.off
        self.off_by_requests_long = decision.by_requests_long.off
        self.loads = {own.node: (by_bytes.load_of(own.node), by_requests.load_of(own.node)) for own in nodes}
        self.cooldown_until_ms |= {move.shard: now_ms + self.settings.move_cooldown_ms for move in decision.moves}
        self.transferred |= dict.fromkeys(decision.transferred, now_ms + self.settings.transfer_cooldown_ms)
        return BalanceDecision(decision.moves, decision.handovers)


class _Decision:
    """The working state of one run of the balancer: its proposals so far, and the nodes' loads after them."""

    def __init__(self, balancer: RangeBalancer, nodes: Sequence[BalancerNode], busy: Mapping[NodeId, int]) -> None:
        self.moves: list[ReplicaMove] = []
        self.handovers: list[ReplicaMove] = []
        self.transferred: set[ShardId] = set()  # shards with a new leader, by a transfer or a move
        self._balancer = balancer
        self._bounds = bounds = balancer.settings
        self._zones = {own.node: own.zone for own in nodes}
        self._free_moves = {own.node: bounds.moves_per_node - busy.get(own.node, 0) for own in nodes}
        self._receiving = {own.node for own in nodes if own.accepts_replicas}
        self._changed: set[ShardId] = set()
        self._replicas: dict[NodeId, list[BalancerShard]] = {node: [] for node in self._zones}
        self._leaders: dict[NodeId, list[BalancerShard]] = {node: [] for node in self._zones}

    def weigh(self, nodes: Sequence[BalancerNode], shards: Sequence[BalancerShard], replicas: int) -> Steps[None]:
        """Sum each node's bytes and requests, compute the fair shares, and find the nodes to balance."""
        balancer, bounds, size = self._balancer, self._bounds, dict.fromkeys(self._zones, 0.0)
        requests, requests_long = dict(size), dict(size)
        for shard in shards:
            yield 1
            for voter in () if shard.is_on_ring else shard.voters:
                if voter in size:
                    size[voter] += _size(shard)
                    self._replicas[voter].append(shard)
            if shard.leader in requests:
                requests[shard.leader] += _requests(shard)
                requests_long[shard.leader] += _requests_long(shard)
                self._leaders[shard.leader].append(shard)
        fair = _shares_by_zone(nodes, len(shards), replicas, sum(size.values()))
        self.by_bytes = LoadScale("holds", size, fair, SHARD_BYTES, bounds)
        fair = _shares_by_weight(nodes, sum(requests.values()))
        self.by_requests = LoadScale("serves", requests, fair, _REQUESTS_TOLERANCE, bounds)
        fair = _shares_by_weight(nodes, sum(requests_long.values()))
        self.by_requests_long = LoadScale("serves", requests_long, fair, _REQUESTS_TOLERANCE, bounds)
        self.by_bytes.update_off(balancer.off_by_bytes)
        self.by_requests.update_off(balancer.off_by_requests)
        self.by_requests_long.update_off(balancer.off_by_requests_long)

    def balance_bytes(self) -> Steps[None]:
        """Propose replica moves from the nodes furthest above their fair share of bytes to those furthest below."""
        for source in self._sources(self.by_bytes):
            shards = sorted(self._movable(self._replicas[source], self._balancer.cooldown_until_ms), key=_size)
            while self._free_moves[source] > 0 and self._move_one(self.by_bytes, source, shards, _size):
                yield len(self._zones) // _NODES_A_SHARD
            yield len(shards) + len(self._zones) // _NODES_A_SHARD

    def balance_requests(self) -> Steps[None]:
        """Move leading replicas to nodes with few requests, if no other voter of the shard could lead instead."""
        scale = self.by_requests_long
        for source in self._sources(scale):
            movable = self._movable(self._leaders[source], self._balancer.cooldown_until_ms)
            shards = [own for own in movable if not own.is_on_ring and not self._can_transfer(own, source)]
            shards.sort(key=_requests_long)
            while self._free_moves[source] > 0 and self._move_one(scale, source, shards, _requests_long):
                yield len(self._zones) // _NODES_A_SHARD
            yield len(self._leaders[source]) + len(self._zones) // _NODES_A_SHARD

    def _move_one(
        self, scale: LoadScale, source: NodeId, shards: list[BalancerShard], size: Callable[[BalancerShard], float]
    ) -> bool:
        """Propose one move from the source if one is a gain, remove its shard from `shards`, and return whether it did.

        `shards` are sorted by `size`, the smallest first. The largest shard that overshoots neither node's fair share
        is preferred, then the smallest larger one.
        """
        for target in self._targets(scale, source)[:_TARGETS_MAX]:
            wanted = min(scale.excess(source), -scale.excess(target))
            end = bisect_right(shards, scale.size_max(source, target), key=size)
            best = min(bisect_right(shards, wanted, key=size), end)
            for shard in (*reversed(shards[:best]), *shards[best:end]):
                if self._fits(shard, source, target) and self._other_scale_allows(shard, source, target, scale):
                    self._move(shard, source, target, scale)
                    shards.remove(shard)
                    return True
        return False

    def _other_scale_allows(self, shard: BalancerShard, source: NodeId, target: NodeId, scale: LoadScale) -> bool:
        """Whether a move for bytes keeps the requests balanced, or a move for requests keeps the bytes balanced.

        The leadership moves with its replica. A move for requests must not go to a barred node.
        """
        if scale is not self.by_bytes:
            return target not in shard.barred and self.by_bytes.allows(source, target, _size(shard))
        return shard.leader != source or self.by_requests_long.allows(source, target, _requests_long(shard))

    def _can_transfer(self, shard: BalancerShard, source: NodeId) -> bool:
        return any(
            voter in self._receiving and _requests_long(shard) <= self.by_requests_long.size_max(source, voter)
            for voter in shard.voters
            if voter != source
        )

    def _move(self, shard: BalancerShard, source: NodeId, target: NodeId, scale: LoadScale) -> None:
        self.moves.append(ReplicaMove(shard.shard, source, target, scale.reason(source, target)))
        self._changed.add(shard.shard)
        self._free_moves[source] -= 1
        self._free_moves[target] -= 1
        self.by_bytes.move(source, target, _size(shard))
        if shard.leader == source:
            self._move_requests(shard, source, target)

    def _movable(self, shards: Sequence[BalancerShard], cooling: Collection[ShardId]) -> Iterator[BalancerShard]:
        return (own for own in shards if own.is_free and own.shard not in cooling and own.shard not in self._changed)

    def _fits(self, shard: BalancerShard, source: NodeId, target: NodeId) -> bool:
        """Return whether the target has no replica of the shard, and its zone and machine get no more of them."""
        if target in shard.voters or crowds_a_machine(shard.voters, source, target):
            return False
        rest = [self._zones.get(voter) for voter in shard.voters if voter != source]
        return rest.count(self._zones[target]) <= rest.count(self._zones[source])

    def _targets(self, scale: LoadScale, source: NodeId) -> list[NodeId]:
        """Return the possible targets, the emptiest first. Unless the source is in `off`, the target must be."""
        free = [node for node in self._receiving if self._free_moves[node] > 0 and node != source]
        return scale.emptiest(free if source in scale.off else [node for node in free if node in scale.off])

    def _sources(self, scale: LoadScale) -> list[NodeId]:
        return [node for node in scale.fullest() if self._free_moves[node] > 0] if scale.off else []

    def balance_leaders(self) -> Steps[None]:
        """Transfer leaderships from the nodes with most requests to voters with fewer, the best transfers first."""
        for source in self.by_requests.fullest() if self.by_requests.off else []:
            shards = list(self._movable(self._leaders[source], self._balancer.transferred))
            while len(self.handovers) < self._bounds.transfers_max and (best := self._best_transfer(source, shards)):
                shard, target = best
                self.handovers.append(ReplicaMove(shard.shard, source, target, self.by_requests.reason(source, target)))
                self._changed.add(shard.shard)
                self._move_requests(shard, source, target)
                shards.remove(shard)
            yield len(shards)

    def _best_transfer(self, source: NodeId, shards: Sequence[BalancerShard]) -> tuple[BalancerShard, NodeId] | None:
        """Return the transfer after which the fuller of its two nodes is least full, or None if none is a gain."""
        scale = self.by_requests
        least = (scale.fullness(source), 0.0)
        best: tuple[BalancerShard, NodeId] | None = None
        for shard in shards:
            size = _requests(shard)
            for voter in shard.voters:
                may_lead = voter in self._receiving and voter not in shard.barred
                if voter == source or not may_lead or not scale.off & {source, voter}:
                    continue
                after = (scale.fullness_after(source, voter, size), scale.fullness(voter))
                if after < least and size <= scale.size_max(source, voter):
                    least, best = after, (shard, voter)
        return best

    def _move_requests(self, shard: BalancerShard, source: NodeId, target: NodeId) -> None:
        self.transferred.add(shard.shard)
        self.by_requests.move(source, target, _requests(shard))
        self.by_requests_long.move(source, target, _requests_long(shard))


def _size(shard: BalancerShard) -> float:
    return shard.bytes + SHARD_BYTES


def _requests(shard: BalancerShard) -> float:
    return shard.requests + LEADER_REQUESTS


def _requests_long(shard: BalancerShard) -> float:
    return shard.requests_long + LEADER_REQUESTS


def _shares_by_weight(nodes: Sequence[BalancerNode], total: float) -> dict[NodeId, float]:
    weight = sum(own.weight for own in nodes)
    return {own.node: max(total * own.weight / weight, 1e-9) for own in nodes}


def _shares_by_zone(nodes: Sequence[BalancerNode], shards: int, replicas: int, total: float) -> dict[NodeId, float]:
    """Return each node's fair share of the bytes, as far as zones and weights allow."""
    ring_nodes = [RingNode(own.node, own.weight, own.zone) for own in nodes]
    zones = {str(own.node): own.zone for own in nodes}
    fair = fair_by_zone(ring_nodes, zones, shards, min(replicas, len(nodes)))
    return {own.node: max(total * fair[own.node] / sum(fair.values()), 1e-9) for own in nodes}


def _format(load: float) -> str:
    """Return a load for people: three digits and a unit prefix."""
    for unit in ("", "k", "M", "G"):
        if load < 1_000:
            return f"{load:.3g}{unit}"
        load /= 1_000
    return f"{load:.3g}T"
