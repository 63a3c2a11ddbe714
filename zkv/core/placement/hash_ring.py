"""Consistent hashing of shards to nodes, so that joining and leaving nodes move little.

Keys and the points of nodes lie on a circle of 64-bit tokens. A key belongs to the first point at or after its token
(Karger et al. 1997). A node has virtual nodes in proportion to its weight (Dynamo, DeCandia et al. 2007, 6.2). Each of
them has several points (ketama uses 4). This narrows the spread of the shares without a bound that would move keys
between old nodes.

The ring has about POINTS_MAX points at most: as the number of nodes doubles, each keeps half of its virtual nodes. That
moves no replica, because whole shards are placed from their present nodes and under a bound: see `assignment`. The ring
depends only on the set of nodes, not on their order.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from functools import cached_property, lru_cache
from hashlib import blake2b
from itertools import chain
from math import floor, isfinite, log2
from struct import Struct
from typing import Final, NamedTuple

from zkv.core.placement.fair_shares import fair_by_zone
from zkv.ids import machine_of

TOKENS: Final = 2**64
VIRTUAL_NODES: Final = 128  # of a node of weight 1, if no weight is 2 or more
POINTS_PER_VIRTUAL_NODE: Final = 16  # 2,048 points per node: the standard deviation of a share is 1/sqrt(2048) = 2.2 %
POINTS_MAX: Final = 32_768  # 16 nodes have all their points; above 2,048 nodes, each has one virtual node
_TOKEN_BYTES: Final = 8
_DIGEST_BYTES: Final = 64  # the maximum of blake2b: 8 points
_DIGEST: Final = Struct(f">{_DIGEST_BYTES // _TOKEN_BYTES}Q")


class RingNode(NamedTuple):
    """A node on the ring. `weight` is relative to the others, `zone` its failure domain ("": its machine)."""

    id: str
    weight: float = 1.0
    zone: str = ""


def token_of(name: bytes) -> int:
    """Return the token of a name: 64 bits of its BLAKE2b hash."""
    return int.from_bytes(blake2b(name, digest_size=_TOKEN_BYTES).digest(), "big")


def zone_of(node: RingNode) -> str:
    """Return the node's failure domain. Without a zone, that is its machine, which no zone name can equal."""
    return node.zone or f"\0{machine_of(node.id)}"


class Ring:
    """The points of a set of nodes. Immutable. They are computed on first use, in at most about 30 ms."""

    def __init__(self, nodes: Sequence[RingNode], virtual_nodes: int = VIRTUAL_NODES) -> None:
        """Raises ValueError if there are no nodes, an id occurs twice, or a weight is not a positive number."""
        self.nodes = {node.id: node for node in nodes}
        if not nodes or len(self.nodes) != len(nodes):
            raise ValueError(f"a ring needs nodes, each once: {[node.id for node in nodes]}")
        if any(not (isfinite(node.weight) and node.weight > 0) for node in nodes):
            raise ValueError(f"a weight is a positive number: {[node.weight for node in nodes]}")
        # Weights are relative: they are scaled so that the largest is 1 to 2. The scale is a power of two. So a new
        # node leaves the points of the others in place, unless it is by far the heaviest.
        scale = 2.0 ** floor(log2(max(node.weight for node in nodes)))
        while virtual_nodes > 1 and virtual_nodes * POINTS_PER_VIRTUAL_NODE * len(nodes) > POINTS_MAX:
            virtual_nodes //= 2
        self._virtual_nodes = {node.id: max(1, round(virtual_nodes / scale * node.weight)) for node in nodes}
        self.machines = {node.id: machine_of(node.id) for node in nodes}
        # A machine lies in one zone: that of its first node, while its nodes disagree.
        self.machine_zones = {self.machines[node.id]: zone_of(node) for node in sorted(nodes, reverse=True)}
        self.zones = {node: self.machine_zones[machine] for node, machine in self.machines.items()}
        self.zone_nodes: dict[str, list[str]] = {}
        for node in sorted(self.nodes):
            self.zone_nodes.setdefault(self.zones[node], []).append(node)
        self._parts: dict[int, tuple[dict[str, float], float]] = {}  # by replica count: all parts, and the largest

    @cached_property
    def _owner_at(self) -> dict[int, str]:
        return {token: node for node, count in sorted(self._virtual_nodes.items()) for token in _points(node, count)}

    @cached_property
    def _tokens(self) -> list[int]:
        return sorted(self._owner_at)

    def points_of(self, node: str) -> int:
        """Return the number of the node's points."""
        return self._virtual_nodes[node] * POINTS_PER_VIRTUAL_NODE

    def owner(self, token: int) -> str:
        """Return the node that owns a key at this token."""
        return next(self.walk(token))

    def owners(self, token: int, count: int) -> tuple[str, ...]:
        """Return the first `count` distinct nodes from the token on, in distinct zones. The owner is the first.

        If there are fewer zones than `count`, the skipped nodes follow in their order. If there are fewer nodes, all
        are returned.
        """
        chosen, skipped = self._first_in_zones(token, count)
        return tuple((chosen + skipped)[:count])

    def shares(self) -> dict[str, float]:
        """Return the part of all keys that each node owns. The parts sum to 1."""
        owned = dict.fromkeys(self.nodes, 0)
        previous = self._tokens[-1] - TOKENS
        for token in self._tokens:
            owned[self._owner_at[token]] += token - previous
            previous = token
        return {node: arc / TOKENS for node, arc in owned.items()}

    def walk(self, token: int) -> Iterator[str]:
        """Iterate over all nodes in the order of their first points from the token on."""
        tokens, owner_at, seen = self._tokens, self._owner_at, set[str]()
        first = bisect_left(tokens, token)
        for position in chain(range(first, len(tokens)), range(first)):
            node = owner_at[tokens[position]]
            if node not in seen:
                seen.add(node)
                yield node
                if len(seen) == len(self.nodes):
                    return

    def distance(self, token: int, node: str) -> int:
        """Return the length of the arc from the token to the node's next point."""
        points = _points(node, self._virtual_nodes[node])
        return (points[bisect_left(points, token) % len(points)] - token) % TOKENS

    def fair_parts(self, replicas: int) -> dict[str, float]:
        """Return the part of a table with so many replicas that each node should hold, at most 1.

        The parts sum to `replicas`, which must not exceed the number of nodes.
        """
        return self._parts_of(replicas)[0]

    def largest_part(self, replicas: int) -> float:
        """Return the largest of the `fair_parts`."""
        return self._parts_of(replicas)[1]

    def _parts_of(self, replicas: int) -> tuple[dict[str, float], float]:
        if replicas not in self._parts:
            parts = fair_by_zone(sorted(self.nodes.values()), self.zones, 1, replicas)
            self._parts[replicas] = (parts, max(parts.values()))
        return self._parts[replicas]

    def _first_in_zones(self, token: int, count: int) -> tuple[list[str], list[str]]:
        """Return the first `count` nodes in distinct zones, and the nodes skipped because of their zone."""
        chosen: list[str] = []
        skipped: list[str] = []
        zones: set[str] = set()
        for node in self.walk(token):
            zone = self.zones[node]
            if zone in zones:
                skipped.append(node)
                continue
            zones.add(zone)
            chosen.append(node)
            if len(chosen) == count:
                break
        return chosen, skipped


@lru_cache(maxsize=2_048)
def _points(node: str, virtual_nodes: int) -> list[int]:
    """Return the node's points in rising order. Cached, so that a change of one node hashes only that node."""
    parts = range(POINTS_PER_VIRTUAL_NODE * _TOKEN_BYTES // _DIGEST_BYTES)
    names = [f"{node}\0{number}\0{part}".encode() for number in range(virtual_nodes) for part in parts]
    return sorted(chain.from_iterable([_DIGEST.unpack(blake2b(name).digest()) for name in names]))
