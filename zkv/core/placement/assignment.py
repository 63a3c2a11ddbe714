"""Places the shards of one table by the hash ring, under a bound on each node's load.

This is consistent hashing with bounded loads (Mirrokni et al. 2018). A shard counts with its size: the slots that it
has. The ring says which node gets a replica and which replica a node gets; the bound says whether it may. Placement
starts from the present replicas, and its work follows the replicas that change, not the size of the table.
"""

from bisect import bisect_left, insort
from collections.abc import Collection, Iterator, Mapping, Sequence
from heapq import heapify, heappop
from itertools import chain, islice
from typing import Final, NamedTuple

from zkv.core.placement.hash_ring import Ring
from zkv.core.placement.machines import crowds_a_machine, fewest_on_a_machine, on_machine_of

SLACK: Final = 0.1  # a load within this fraction of the fair share causes no move
_GAP_USED: Final = 0.9  # a moved size is at most this part of the gap between two nodes; else they only change places
_CANDIDATES: Final = 32  # if no node has room, the emptiest of so many nodes on the ring gets the replica
_FAILURES_MAX: Final = 500  # pairs of nodes without a movable shard; then the search ends
_FULL: Final = 1 - 1e-9  # a zone with this part of a table has all of it: weights are floats

Owners = tuple[str, ...]
_Ranked = list[tuple[float, str]]  # excess and node, in rising order


class PlacedShard(NamedTuple):
    """A shard with its position on the ring, its size and its nodes."""

    token: int
    size: int
    owners: Owners


class TableLoads:
    """The placement of one table.

    `shards` has its shards by number. `held` has the shards on each node, and `loads` their total size.
    """

    def __init__(self) -> None:
        self.shards: dict[int, PlacedShard] = {}
        self.sizes: dict[int, int] = {}  # the number of shards of each size
        self.held: dict[str, set[int]] = {}
        self.loads: dict[str, int] = {}
        self.total = 0

    def add(self, shard: int, placed: PlacedShard) -> None:
        """Add a new shard, and add its size to the load of each of its nodes."""
        self.shards[shard] = placed
        self.sizes[placed.size] = self.sizes.get(placed.size, 0) + 1
        self.total += placed.size
        for node in placed.owners:
            self.held.setdefault(node, set()).add(shard)
            self.loads[node] = self.loads.get(node, 0) + placed.size

    def remove(self, shard: int) -> None:
        """Remove a known shard, and subtract its size from the load of each of its nodes."""
        placed = self.shards.pop(shard)
        self.sizes[placed.size] -= 1
        if not self.sizes[placed.size]:
            del self.sizes[placed.size]
        self.total -= placed.size
        for node in placed.owners:
            self.held[node].remove(shard)
            self.loads[node] -= placed.size
            if not self.held[node]:
                del self.held[node], self.loads[node]

    def twice_in_a_zone(self, zones: Mapping[str, str]) -> set[int]:
        """Return the shards with two replicas in one zone. Nodes without an entry in `zones` do not count."""
        by_zone: dict[str, set[int]] = {}
        found: set[int] = set()
        for node in self.held.keys() & zones.keys():
            inside = by_zone.setdefault(zones[node], set())
            found |= inside & self.held[node]
            inside |= self.held[node]
        return found


def assign(ring: Ring, tokens: Sequence[int], replicas: int) -> list[Owners]:
    """Place the equally large shards of a new table, given by their ring tokens. Return the nodes of each."""
    table = TableLoads()
    for position, token in enumerate(tokens):
        table.add(position, PlacedShard(token, 1, ()))
    assignment = Assignment(ring, table, replicas)
    assignment.fill(table.shards)
    assignment.rebalance(len(tokens) * replicas)
    return [assignment.owners(position) for position in range(len(tokens))]


class Assignment:
    """Computes changes to the placement of one table, without modifying the table itself.

    `changed` has the new nodes of each changed shard.
    """

    def __init__(self, ring: Ring, table: TableLoads, replicas: int) -> None:
        self.changed: dict[int, Owners] = {}
        self._ring = ring
        self._table = table
        self._count = min(replicas, len(ring.nodes))
        self._parts = ring.fair_parts(self._count)
        self._loads = dict(table.loads)
        self._filled: dict[str, list[int]] = {}  # the shards that `fill` has given to each node
        self._queues: dict[tuple[str, str], list[tuple[int, int]]] = {}  # see `_first_movable`
        self._failures = 0

    def owners(self, shard: int) -> Owners:
        """Return the nodes of a shard after the changes."""
        return self.changed.get(shard, self._table.shards[shard].owners)

    def put(self, shard: int, owners: Owners) -> None:
        """Record new nodes for a shard in `changed`, and update the loads.

        Use it to remove the nodes that are not on the ring, before `fill` and `rebalance`.
        """
        loads, size = self._loads, self._table.shards[shard].size
        for node in self.owners(shard):
            loads[node] -= size
            if not loads[node]:
                del loads[node]
        for node in owners:
            loads[node] = loads.get(node, 0) + size
        self.changed[shard] = owners

    def fill(self, shards: Collection[int]) -> None:
        """Give these shards their missing replicas, in the order of their tokens. No other replica moves."""
        for shard in sorted(shards, key=lambda shard: (self._table.shards[shard].token, shard)):
            while len(self.owners(shard)) < self._count:
                node = self._next_owner(shard)
                self.put(shard, (*self.owners(shard), node))
                self._filled.setdefault(node, []).append(shard)

    def spread_over_machines(self, shard: int) -> None:
        """Move each replica that can share its machine with fewer replicas of the shard. Call it after `fill`."""
        for node in reversed(self.owners(shard)):
            others = tuple([other for other in self.owners(shard) if other != node])
            if on_machine_of(node, others) > fewest_on_a_machine(others, self._ring.nodes):
                self.put(shard, others)
                self.fill([shard])

    def rebalance(self, moves_max: int, fixed: Collection[int] = ()) -> int:
        """Move replicas until every load is within SLACK of its fair share, or no move helps.

        It makes at most `moves_max` moves, records them in `changed`, and returns their number. Each move lowers the
        sum of the squared excesses, so replicas never move back and forth. No move leaves a shard in fewer zones, and
        the shards in `fixed` stay.
        """
        smallest, moves = min(self._table.sizes, default=0), 0
        if not self._loads or self._widest_gap() * _GAP_USED < smallest:
            return 0
        for nodes in self._exchanging_nodes():
            ranked = sorted([(self._excess(node), node) for node in nodes])
            while moves < moves_max and (move := self._next_move(ranked, smallest, fixed)):
                self._move(ranked, *move)
                moves += 1
        return moves

    def _excess(self, node: str) -> float:
        return self._loads.get(node, 0) - self._parts[node] * self._table.total

    def _tolerance(self, node: str) -> float:
        return SLACK * self._parts[node] * self._table.total

    def _next_owner(self, shard: int) -> str:
        """Return the node for one more replica: the first after the shard's token on the ring that has room.

        Its zone is a new one for the shard while there is one, and its machine has the fewest replicas of the shard.
        If no candidate has room, the emptiest one is chosen.
        """
        token, size, _ = self._table.shards[shard]
        owners, zones = self.owners(shard), self._ring.zones
        used = {zones[node] for node in owners}
        is_any_zone = len(used) >= len(self._ring.zone_nodes)
        free = (node for node in self._ring.walk(token) if node not in owners)
        if is_any_zone:
            fewest = fewest_on_a_machine(owners, zones)
            free = (node for node in free if on_machine_of(node, owners) == fewest)
        passed: list[str] = []
        for node in islice((node for node in free if is_any_zone or zones[node] not in used), _CANDIDATES):
            if node not in self._loads or self._excess(node) + size <= self._tolerance(node):
                return node
            passed.append(node)
        return min(passed, key=self._excess)

    def _widest_gap(self) -> float:
        """Return an upper bound of the difference between two nodes' loads above their fair shares.

        Nodes without a replica are not visited.
        """
        parts, total = self._parts, self._table.total
        excesses = [load - parts[node] * total for node, load in self._loads.items()]
        is_on_all = len(excesses) == len(parts)
        return max(excesses) - (min(excesses) if is_on_all else -self._ring.largest_part(self._count) * total)

    def _exchanging_nodes(self) -> Iterator[Sequence[str]]:
        """Yield the sets of nodes that can exchange replicas.

        A zone that must keep one replica of each shard is a set of its own.
        """
        zone_nodes = self._ring.zone_nodes
        if not self._count <= len(zone_nodes) < len(self._parts):
            yield list(self._parts)
            return
        rest: list[str] = []
        for nodes in zone_nodes.values():
            has_all = sum([self._loads.get(node, 0) for node in nodes]) == self._table.total
            if has_all and sum([self._parts[node] for node in nodes]) >= _FULL:
                yield nodes
            else:
                rest += nodes
        yield rest

    def _next_move(self, ranked: _Ranked, smallest: int, fixed: Collection[int]) -> tuple[int, str, str] | None:
        """Return shard, source and target of a move from a full node to an empty one, or None.

        At least one of the two nodes is outside the bounds of its fair share.
        """
        parts, slack = self._parts, SLACK * self._table.total
        low = [(excess, node) for excess, node in ranked[: bisect_left(ranked, (0,))] if -excess > slack * parts[node]]
        for high, source in reversed(ranked):
            for excess, target in ranked if high > slack * parts[source] else low:
                size_max = (high - excess) * _GAP_USED
                if size_max < smallest or self._failures >= _FAILURES_MAX:
                    break
                shard = self._first_movable(source, target, size_max, fixed)
                if shard is not None:
                    return shard, source, target
        return None

    def _first_movable(self, source: str, target: str, size_max: float, fixed: Collection[int]) -> int | None:
        """Return the source's shard that lies nearest before a point of the target, among those that may move there.

        It has at most `size_max` and is not `fixed`. None: there is none. No shard is examined twice for these nodes.
        """
        shards, queue = self._table.shards, self._queues.get((source, target))
        if queue is None:
            held, distance = chain(self._table.held.get(source, ()), self._filled.get(source, ())), self._ring.distance
            queue = self._queues[source, target] = [(distance(shards[shard].token, target), shard) for shard in held]
            heapify(queue)
        elif not queue:
            return None
        while queue:
            _, shard = heappop(queue)
            if shards[shard].size <= size_max and shard not in fixed and self._may_move(shard, source, target):
                return shard
        self._failures += 1
        return None

    def _may_move(self, shard: int, source: str, target: str) -> bool:
        owners, zones = self.owners(shard), self._ring.zones
        if source not in owners or target in owners or crowds_a_machine(owners, source, target):
            return False
        others = {zones[node] for node in owners if node != source}
        return zones[target] not in others or zones[source] in others

    def _move(self, ranked: _Ranked, shard: int, source: str, target: str) -> None:
        for node in (source, target):
            del ranked[bisect_left(ranked, (self._excess(node), node))]
        self.put(shard, tuple([target if node == source else node for node in self.owners(shard)]))
        for node in (source, target):
            insort(ranked, (self._excess(node), node))
