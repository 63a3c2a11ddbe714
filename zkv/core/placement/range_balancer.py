"""Balances the bytes, writes and requests of range tables over the nodes: proposes replica moves and leader transfers.

Every replica stores the bytes of its shard and applies its writes. So replicas move from nodes with too much of either
to nodes with little. A node's fair share of both follows its weight and zone (`fair_shares.fair_by_zone`).

A node's requests are those of the shards that it leads, and FOLLOWER_COST of the writes of those that it follows. Its
fair share of them follows its weight. Leadership moves from nodes with many requests to voters with few. If no voter
has few, the leading replica itself moves. The hash ring places the replicas of hash tables, so only their leaders move.

Five rules prevent oscillation:

- Hysteresis. Balancing of a node begins when it is `begin` away from its share, and goes on until it is within `end`.
- Gain. A move must lower the fuller of its two nodes by `gain` of the moved size. The opposite move is then no gain.
- Rest. When nothing is left to do, all balancing ends, and the next move needs a higher gain. Otherwise, noise in the
  reports would sooner or later start each move that has narrowly failed.
- Cool-down. A moved shard stays for a time that grows with its size, like the cost of another move.
- Averages. Replicas move for loads that are averaged over many minutes, so short bursts move none.
"""

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple

from zkv.core.placement.fair_shares import fair_by_zone
from zkv.core.placement.hash_ring import RingNode
from zkv.core.placement.machines import crowds_a_machine
from zkv.core.placement.sliced_work import Steps, at_once
from zkv.ids import NodeId, ShardId

SHARD_BYTES: Final = 1024 * 1024  # added to the size of each replica, so that small shards are balanced by number
LEADER_REQUESTS: Final = 10.0  # added to the requests of each leader, for the same reason
_REQUESTS_TOLERANCE: Final = 2 * LEADER_REQUESTS  # smaller differences in requests cause no transfer
FOLLOWER_COST: Final = 0.5  # what a write costs a follower, as a fraction of what it costs the leader
_WRITES_TOLERANCE: Final = 0.1  # of the average node's requests; smaller differences in writes cause no move
_FEW_WRITES: Final = 0.1  # of the average replica on its node; a replica with fewer writes does not move for them
_NEGLIGIBLE: Final = 0.02  # of a node's fair share; a replica with less load overloads no node
_GAIN_AT_REST: Final = 1.5  # times `gain`
_COOLDOWN_BYTES_PER_MS: Final = 1_000  # a second for each MB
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

    `requests`: recent average, per second. `requests_long`: average over many minutes. `is_free`: may be moved.
    `writes` and `writes_long`: the parts of these requests that every replica applies.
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
    writes: float = 0.0
    writes_long: float = 0.0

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
    move_cooldown_ms: int = 600_000  # after a replica move of a large shard
    transfer_cooldown_ms: int = 120_000  # after a leader transfer
    moves_per_node: int = 2  # running at a time
    transfers_max: int = 8  # per decision

    def cooldown_ms(self, size: float) -> int:
        """Return how long a shard of `size` bytes stays after the balancer has moved one of its replicas."""
        return min(int(size / _COOLDOWN_BYTES_PER_MS), self.move_cooldown_ms)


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
        if size <= max(self.size_max(source, target), 0):
            return True
        return size - self.excess(source) <= self._bound(source) and self.excess(target) + size <= self._bound(target)

    def overloads(self, source: NodeId, target: NodeId, size: float) -> bool:
        """Return whether a move made for another measure leaves the target out of bounds and fuller than the source."""
        if size <= _NEGLIGIBLE * self.shares[target] or self.excess(target) + size <= self._bound(target):
            return False
        return self.fullness_after(source, target, size) > self.fullness(source)

    def _bound(self, node: NodeId) -> float:
        """Return how far the node may be from its fair share without being balanced."""
        part, factor = (self.bounds.end, 0.5) if node in self.off else (self.bounds.begin, 1.0)
        return max(part * self.shares[node], factor * self.tolerance)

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
    off_by_writes: set[NodeId] = field(default_factory=set)
    off_by_requests: set[NodeId] = field(default_factory=set)
    off_by_requests_long: set[NodeId] = field(default_factory=set)
    cooldown_until_ms: dict[ShardId, int] = field(default_factory=dict)  # end of each shard's cool-down after a move
    transferred: dict[ShardId, int] = field(default_factory=dict)  # the same after a leader transfer
    loads: dict[NodeId, tuple[ShareLoad, ShareLoad]] = field(default_factory=dict)  # bytes and requests, last decision
    is_at_rest: bool = False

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
        yield from decision.balance_writes()  # first, so that busy shards do not wait for the copies of idle ones
        yield from decision.balance_bytes()
        yield from decision.balance_leaders()
        yield from decision.balance_requests()
        by_bytes, by_requests = decision.by_bytes, decision.by_requests
        self.off_by_bytes, self.off_by_requests = by_bytes.off, by_requests.off
        self.off_by_writes, self.off_by_requests_long = decision.by_writes.off, decision.by_requests_long.off
        self.loads = {
            node: (by_bytes.load_of(node), by_requests.load_of(node)._replace(load=led))
            for node, led in decision.led.items()
        }
        self.cooldown_until_ms |= {own.shard: now_ms + self.settings.cooldown_ms(own.bytes) for own in decision.moved}
        self.transferred |= dict.fromkeys(decision.transferred, now_ms + self.settings.transfer_cooldown_ms)
        self.is_at_rest = not (self.cooldown_until_ms or self.transferred or any(busy.values()))
        if self.is_at_rest:
            for off in (self.off_by_bytes, self.off_by_writes, self.off_by_requests, self.off_by_requests_long):
                off.clear()
        return BalanceDecision(decision.moves, decision.handovers)


class _Decision:
    """The working state of one run of the balancer: its proposals so far, and the nodes' loads after them."""

    def __init__(self, balancer: RangeBalancer, nodes: Sequence[BalancerNode], busy: Mapping[NodeId, int]) -> None:
        self.moves: list[ReplicaMove] = []
        self.moved: list[BalancerShard] = []
        self.handovers: list[ReplicaMove] = []
        self.transferred: set[ShardId] = set()  # shards with a new leader, by a transfer or a move
        self._balancer = balancer
        bounds = balancer.settings
        self._bounds = replace(bounds, gain=_GAIN_AT_REST * bounds.gain) if balancer.is_at_rest else bounds
        self._zones = {own.node: own.zone for own in nodes}
        self.led = dict.fromkeys(self._zones, 0.0)  # the requests of the shards that each node leads
        self._free_moves = {own.node: bounds.moves_per_node - busy.get(own.node, 0) for own in nodes}
        self._receiving = {own.node for own in nodes if own.accepts_replicas}
        self._changed: set[ShardId] = set()
        self._replicas: dict[NodeId, list[BalancerShard]] = {node: [] for node in self._zones}
        self._leaders: dict[NodeId, list[BalancerShard]] = {node: [] for node in self._zones}

    def weigh(self, nodes: Sequence[BalancerNode], shards: Sequence[BalancerShard], replicas: int) -> Steps[None]:
        """Sum each node's loads, compute the fair shares, and find the nodes to balance."""
        balancer, bounds, size = self._balancer, self._bounds, dict.fromkeys(self._zones, 0.0)
        writes, requests, requests_long = dict(size), dict(size), dict(size)
        for shard in shards:
            yield 1
            for voter in () if shard.is_on_ring else shard.voters:
                if voter in size:
                    size[voter] += _size(shard)
                    self._replicas[voter].append(shard)
            for voter in shard.voters if shard.writes_long else ():
                if voter in writes:
                    writes[voter] += shard.writes_long
                    requests[voter] += FOLLOWER_COST * shard.writes
                    requests_long[voter] += FOLLOWER_COST * shard.writes_long
            if shard.leader in requests:
                requests[shard.leader] += _leading(shard)
                requests_long[shard.leader] += _leading_long(shard)
                self.led[shard.leader] += shard.requests + LEADER_REQUESTS
                self._leaders[shard.leader].append(shard)
        by_zone, by_weight = _parts_by_zone(nodes, len(shards), replicas), {own.node: own.weight for own in nodes}
        tolerance = max(_REQUESTS_TOLERANCE, _WRITES_TOLERANCE * sum(requests_long.values()) / len(nodes))
        self.by_bytes = LoadScale("holds", size, _shares(by_zone, size), SHARD_BYTES, bounds)
        self.by_writes = LoadScale("writes", writes, _shares(by_zone, writes), tolerance, bounds)
        fair = _shares(by_weight, requests_long)
        self.by_requests_long = LoadScale("serves", requests_long, fair, _REQUESTS_TOLERANCE, bounds)
        # The bounds of transfers refer to the requests of leaders, so that the work of followers does not widen them.
        led = sum(self.led.values())
        part = led / sum(requests.values()) if led else 1.0
        bounds = replace(bounds, begin=part * bounds.begin, end=part * bounds.end)
        self.by_requests = LoadScale("serves", requests, _shares(by_weight, requests), _REQUESTS_TOLERANCE, bounds)
        self.by_bytes.update_off(balancer.off_by_bytes)
        self.by_writes.update_off(balancer.off_by_writes)
        self.by_requests.update_off(balancer.off_by_requests)
        self.by_requests_long.update_off(balancer.off_by_requests_long)

    def balance_writes(self) -> Steps[None]:
        """Propose replica moves from the nodes that apply most writes to those that apply fewest."""
        for source in self._sources(self.by_writes):
            held = self._replicas[source]
            few = _FEW_WRITES * self.by_writes.loads[source] / max(len(held), 1)
            yield from self._move_from(self.by_writes, source, [own for own in held if _writes(own) > few], _writes)
            yield len(held)

    def balance_bytes(self) -> Steps[None]:
        """Propose replica moves from the nodes furthest above their fair share of bytes to those furthest below."""
        for source in self._sources(self.by_bytes):
            yield from self._move_from(self.by_bytes, source, self._replicas[source], _size)
            yield len(self._replicas[source])

    def balance_requests(self) -> Steps[None]:
        """Move leading replicas to nodes with few requests, if no other voter of the shard could lead instead."""
        for source in self._sources(self.by_requests_long):
            led = self._leaders[source]
            shards = [own for own in led if not own.is_on_ring and not self._can_transfer(own, source)]
            yield from self._move_from(self.by_requests_long, source, shards, _requests_long)
            yield len(led)

    def _move_from(
        self, scale: LoadScale, source: NodeId, shards: list[BalancerShard], size: Callable[[BalancerShard], float]
    ) -> Steps[None]:
        """Propose moves of these shards from the source, while it may start moves and they are a gain."""
        movable = sorted(self._movable(shards, self._balancer.cooldown_until_ms), key=size)
        while self._free_moves[source] > 0 and self._move_one(scale, source, movable, size):
            yield len(self._zones) // _NODES_A_SHARD
        yield len(self._zones) // _NODES_A_SHARD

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
                if self._fits(shard, source, target) and self._other_scales_allow(shard, source, target, scale):
                    self._move(shard, source, target, scale)
                    shards.remove(shard)
                    return True
        return False

    def _other_scales_allow(self, shard: BalancerShard, source: NodeId, target: NodeId, scale: LoadScale) -> bool:
        """Whether a move for one measure does no harm by the others. A move for requests avoids barred nodes.

        The measures have an order: bytes, writes, requests. A move must keep the earlier ones balanced, so that they do
        not undo it. By the later ones, it only must not overload the target.
        """
        if scale is not self.by_bytes and not self.by_bytes.allows(source, target, _size(shard)):
            return False
        if scale is self.by_requests_long:
            return target not in shard.barred and self.by_writes.allows(source, target, _writes(shard))
        if self.by_writes.overloads(source, target, _writes(shard)):
            return False
        requests = _requests_long(shard) if shard.leader == source else FOLLOWER_COST * _writes(shard)
        return not self.by_requests_long.overloads(source, target, requests)

    def _can_transfer(self, shard: BalancerShard, source: NodeId) -> bool:
        return any(
            voter in self._receiving and _leading_long(shard) <= self.by_requests_long.size_max(source, voter)
            for voter in shard.voters
            if voter != source
        )

    def _move(self, shard: BalancerShard, source: NodeId, target: NodeId, scale: LoadScale) -> None:
        self.moves.append(ReplicaMove(shard.shard, source, target, scale.reason(source, target)))
        self._changed.add(shard.shard)
        self._free_moves[source] -= 1
        self._free_moves[target] -= 1
        self.moved.append(shard)
        self.by_bytes.move(source, target, _size(shard))
        self.by_writes.move(source, target, _writes(shard))
        self.by_requests.move(source, target, FOLLOWER_COST * shard.writes)
        self.by_requests_long.move(source, target, FOLLOWER_COST * shard.writes_long)
        if shard.leader == source:
            self._move_leadership(shard, source, target)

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
                self._move_leadership(shard, source, target)
                shards.remove(shard)
            yield len(shards)

    def _best_transfer(self, source: NodeId, shards: Sequence[BalancerShard]) -> tuple[BalancerShard, NodeId] | None:
        """Return the transfer after which the fuller of its two nodes is least full, or None if none is a gain."""
        scale = self.by_requests
        least = (scale.fullness(source), 0.0)
        best: tuple[BalancerShard, NodeId] | None = None
        for shard in shards:
            if shard.is_on_ring and len(self._leaders[source]) == 1:
                continue  # the leader scheduler would give a hash shard back to a node that leads nothing
            size = _leading(shard)
            for voter in shard.voters:
                may_lead = voter in self._receiving and voter not in shard.barred
                if voter == source or not may_lead or not scale.off & {source, voter}:
                    continue
                after = (scale.fullness_after(source, voter, size), scale.fullness(voter))
                if after < least and size <= scale.size_max(source, voter):
                    least, best = after, (shard, voter)
        return best

    def _move_leadership(self, shard: BalancerShard, source: NodeId, target: NodeId) -> None:
        self.transferred.add(shard.shard)
        self._leaders[source].remove(shard)
        self.led[source] -= shard.requests + LEADER_REQUESTS
        self.led[target] += shard.requests + LEADER_REQUESTS
        self.by_requests.move(source, target, _leading(shard))
        self.by_requests_long.move(source, target, _leading_long(shard))


def _size(shard: BalancerShard) -> float:
    return shard.bytes + SHARD_BYTES


def _writes(shard: BalancerShard) -> float:
    return shard.writes_long


def _leading(shard: BalancerShard) -> float:
    """Return how many requests more the shard's leader has than a follower."""
    return shard.requests + LEADER_REQUESTS - FOLLOWER_COST * shard.writes


def _leading_long(shard: BalancerShard) -> float:
    return shard.requests_long + LEADER_REQUESTS - FOLLOWER_COST * shard.writes_long


def _requests_long(shard: BalancerShard) -> float:
    return shard.requests_long + LEADER_REQUESTS


def _shares(parts: Mapping[NodeId, float], loads: Mapping[NodeId, float]) -> dict[NodeId, float]:
    """Divide the sum of the loads among the nodes, in proportion to their `parts`."""
    total, whole = sum(loads.values()), sum(parts.values())
    return {node: max(total * part / whole, 1e-9) for node, part in parts.items()}


def _parts_by_zone(nodes: Sequence[BalancerNode], shards: int, replicas: int) -> dict[NodeId, float]:
    """Return each node's fair number of replicas, as far as zones and weights allow."""
    ring_nodes = [RingNode(own.node, own.weight, own.zone) for own in nodes]
    zones = {str(own.node): own.zone for own in nodes}
    fair = fair_by_zone(ring_nodes, zones, shards, min(replicas, len(nodes)))
    return {own.node: fair[own.node] for own in nodes}


def _format(load: float) -> str:
    """Return a load for people: three digits and a unit prefix."""
    for unit in ("", "k", "M", "G"):
        if load < 1_000:
            return f"{load:.3g}{unit}"
        load /= 1_000
    return f"{load:.3g}T"
